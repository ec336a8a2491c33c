//! The countries and the time zones that a form offers.

use std::sync::LazyLock;

use andante_base::calendar;

/// The code and the English name of each market, sorted by name. Most names are those of the time zone database, which
/// is in the public domain.
const COUNTRIES: &str = include_str!("countries.txt");
/// The time zone database also has old and technical names, which lie outside these areas.
const AREAS: [&str; 10] =
    ["Africa", "America", "Antarctica", "Arctic", "Asia", "Atlantic", "Australia", "Europe", "Indian", "Pacific"];

/// Each zone's name and title. A title begins with the city, so that typing its first letters selects it.
static ZONES: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
    let mut zones = Vec::new();
    for name in calendar::zones().available() {
        let name = name.as_str();
        let Some((area, _)) = name.split_once('/').filter(|(area, _)| AREAS.contains(area)) else { continue };
        let city = name.rsplit('/').next().unwrap_or_default().replace('_', " ");
        zones.push((name.to_owned(), format!("{city} ({area})")));
    }
    zones.sort_by(|one, other| one.1.cmp(&other.1));
    zones.insert(0, ("UTC".to_owned(), "UTC".to_owned()));
    zones
});

/// Each market's code and name.
pub(super) fn countries() -> impl Iterator<Item = (&'static str, &'static str)> {
    COUNTRIES.lines().filter_map(|line| line.split_once(' '))
}

/// The name of a market. An unknown code stays as it is.
pub(crate) fn country(code: &str) -> String {
    countries().find(|(other, _)| other.eq_ignore_ascii_case(code)).map_or(code, |(_, name)| name).to_owned()
}

/// Each time zone's name and title. The list always has the chosen one.
pub(super) fn zones(chosen: &str) -> Vec<(String, String)> {
    let mut zones = ZONES.clone();
    if !chosen.is_empty() && zones.iter().all(|(name, _)| name != chosen) {
        zones.insert(0, (chosen.to_owned(), chosen.to_owned()));
    }
    zones
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_market_has_a_name() {
        let codes: BTreeSet<&str> = countries().map(|(code, _)| code).collect();
        assert!(codes.len() == 250 && codes.iter().all(|code| andante_campaign::markets::is_market(code)));
        assert_eq!(["gb", "XX"].map(country), ["United Kingdom", "XX"]);
    }

    #[test]
    fn a_zone_with_an_old_name_stays_chosen() {
        assert!(zones("UTC").contains(&("America/New_York".to_owned(), "New York (America)".to_owned())));
        assert_eq!((zones("US/Eastern")[0].0.as_str(), zones("Europe/Oslo")[0].0.as_str()), ("US/Eastern", "UTC"));
    }
}
