//! Markets: which there are, their local time, and roughly how many listeners they have.

mod table;

use crate::{
    traffic::{HOURS, Shape},
    week::typical,
};
use table::ZONES;

/// Codes that are often taken for another one: those of languages, and what European institutions write.
const MISTAKEN: [(&str, &str); 6] =
    [("DA", "DK"), ("EL", "GR"), ("EN", "GB"), ("JA", "JP"), ("KO", "KR"), ("UK", "GB")];

/// Whether a code is a market's: one of ISO 3166-1 alpha-2 in capital letters, or `XK`, in use for Kosovo.
pub fn is_market(code: &str) -> bool {
    !zones(code.as_bytes()).is_empty()
}

/// The market that is probably meant by a code that is none: `GB` for `UK`, `SE` for `se`.
pub fn suggest(code: &str) -> Option<&'static str> {
    let capitals = code.to_ascii_uppercase();
    let meant = MISTAKEN.iter().find(|(mistaken, _)| *mistaken == capitals).map_or(&*capitals, |(_, meant)| *meant);
    let (market, ..) = zones(meant.as_bytes()).first()?;
    (*market != code).then_some(*market)
}

/// The market as which a code is served: the United Kingdom and Greece have a second one, which callers may use.
pub fn served_as(code: [u8; 2]) -> [u8; 2] {
    match &code {
        b"EL" => *b"GR",
        b"UK" => *b"GB",
        _ => code,
    }
}

/// The typical week of the listeners of some markets together; of the whole world if none of them is a market.
pub fn typical_shape<M: AsRef<[u8]>>(markets: &[M]) -> Shape {
    let mut named = markets.iter().flat_map(|market| zones(market.as_ref())).peekable();
    if named.peek().is_some() { add_up(named) } else { add_up(ZONES) }
}

/// The time zones of a market; none if it is no market.
fn zones(market: &[u8]) -> &'static [(&'static str, i16, u16)] {
    let first = ZONES.partition_point(|(code, ..)| code.as_bytes() < market);
    let len = ZONES[first..].partition_point(|(code, ..)| code.as_bytes() == market);
    &ZONES[first..first + len]
}

fn add_up<'a>(zones: impl IntoIterator<Item = &'a (&'static str, i16, u16)>) -> Shape {
    let mut weights = [0.0; HOURS];
    for (_, east_minutes, listeners) in zones {
        let week = typical(*east_minutes);
        weights.iter_mut().zip(week).for_each(|(sum, weight)| *sum += f64::from(*listeners) * weight);
    }
    Shape::from_weights(&weights)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_every_market_in_order_and_each_zone_once() {
        assert!(ZONES.is_sorted_by(|(a, east_a, _), (b, east_b, _)| (a, east_a) < (b, east_b)));
        let mut codes: Vec<_> = ZONES.iter().map(|(code, ..)| *code).collect();
        codes.dedup();
        assert_eq!(codes.len(), 250, "249 of ISO 3166-1, and Kosovo");
        for (code, east_minutes, listeners) in ZONES {
            assert!(code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_uppercase()), "{code}");
            assert!((-720..=840).contains(east_minutes) && *listeners > 0, "{code}");
        }
    }

    #[test]
    fn what_is_no_market_gets_the_one_that_is_meant() {
        for (code, market, meant) in [
            ("GB", true, None),
            ("XK", true, None),
            ("UK", false, Some("GB")),
            ("uk", false, Some("GB")),
            ("se", false, Some("SE")),
            ("EL", false, Some("GR")),
            ("ZZ", false, None),
            ("SWE", false, None),
            ("S", false, None),
            ("", false, None),
        ] {
            assert_eq!((is_market(code), suggest(code)), (market, meant), "{code}");
        }
        assert!(MISTAKEN.iter().all(|(mistaken, meant)| !is_market(mistaken) && is_market(meant)));
    }

    #[test]
    fn a_market_with_two_codes_is_served_by_either() {
        for (code, market) in [(b"UK", b"GB"), (b"GB", b"GB"), (b"EL", b"GR"), (b"SE", b"SE"), (b"ZZ", b"ZZ")] {
            assert_eq!(served_as(*code), *market);
        }
    }

    /// The hour UTC of Monday at which the nights of some markets are quietest.
    fn quietest(markets: &[&str]) -> usize {
        let shape = typical_shape(markets);
        (0..24).min_by(|a, b| shape.weight(*a).total_cmp(&shape.weight(*b))).expect("a day has hours")
    }

    #[test]
    fn nights_are_where_the_listeners_live() {
        for (markets, hour) in [(["GB"], 4), (["JP"], 19), (["IN"], 22), (["BR"], 7), (["NZ"], 15)] {
            assert!(quietest(&markets).abs_diff(hour) <= 1, "{markets:?}: {}", quietest(&markets));
        }
        let depth = |markets: &[&str]| typical_shape(markets).weights().iter().copied().fold(f64::MAX, f64::min);
        assert!(depth(&["DE"]) < depth(&["US"]), "nights of several zones overlap in part");
        assert!(depth(&["US"]) < depth(&[]), "somebody is awake at any time");
        assert_eq!(typical_shape(&["ZZ"]), typical_shape::<&str>(&[]));
        assert_eq!(typical_shape(&["SE".to_owned()]), typical_shape(&[*b"SE"]));
    }
}
