//! A campaign's settings as the API receives them.

use std::collections::HashSet;

use andante_api::{settings::SETTINGS, v1};
use andante_base::{calendar, wire_spec, words};
use andante_campaign::{
    limits::{MARKETS_MAX, MICROS_MAX, SURFACES_MAX, TRACKS_MAX},
    proto,
    spec::{FieldError, Limit},
};
use tonic_types::FieldViolation;

use super::validate::Violations;
pub use andante_base::wire_spec::to_wire;

/// Settings for the book, with their defaults.
///
/// # Errors
/// Mistakes that only the API's form allows: an unknown enum value, a repeated entry, a list that is too long.
pub fn from_wire(spec: &v1::CampaignSpec, now_ms: u64) -> Result<proto::Spec, Vec<FieldViolation>> {
    let mut bad = Violations::default();
    for (field, list, max) in [
        ("spec.track_ids", &spec.track_ids, TRACKS_MAX),
        ("spec.surfaces", &spec.surfaces, SURFACES_MAX),
        ("spec.markets", &spec.markets, MARKETS_MAX),
    ] {
        let count = list.len();
        bad.check(count <= max, || field.into(), || format!("must have at most {max} entries, but has {count}"));
        if let Some((position, entry)) = repeated(&list[..count.min(max)]) {
            bad.check(false, || format!("{field}[{position}]"), || format!("{entry:?} is listed more than once"));
        }
    }
    let why = || format!("must be IMPRESSION or STREAM, but is {}", spec.billable);
    bad.check(v1::BillableKind::try_from(spec.billable).is_ok(), || "spec.billable".into(), why);
    for setting in SETTINGS.iter().filter(|setting| !setting.applies_to(spec)) {
        let why = || match spec.goal_plays {
            0 => "needs a goal in plays, but this campaign has a budget".into(),
            _ => "can't be combined with a goal in plays, because a campaign has either money or a goal".into(),
        };
        bad.check(!setting.is_set(spec), || format!("spec.{}", setting.field), why);
    }
    for (field, plays) in [("goal_plays", spec.goal_plays), ("daily_cap_plays", spec.daily_cap_plays)] {
        bad.check(plays <= MICROS_MAX, || format!("spec.{field}"), || format!("must be at most {MICROS_MAX}"));
    }
    let zone = calendar::zone(&spec.time_zone);
    bad.check(zone.is_ok(), || "spec.time_zone".into(), || zone.clone().err().unwrap_or_default());
    bad.finish()?;
    // Each zone has one spelling, and that of UTC is empty.
    let time_zone = zone.ok().and_then(|zone| zone.iana_name().filter(|name| *name != "UTC").map(str::to_owned));
    Ok(proto::Spec { time_zone: time_zone.unwrap_or_default(), ..wire_spec::to_book(spec, now_ms) })
}

/// Errors of the core, with the API's names of the fields.
pub fn violations(errors: Vec<FieldError>) -> Vec<FieldViolation> {
    let wire_name = |field| if field == "tracks" { "track_ids" } else { field };
    let violation = |FieldError { field, reason, limit }| {
        let why = match limit {
            Some(Limit::Micros(micros)) => format!("{reason} {}", words::amount(micros)),
            Some(Limit::RangeMs(min_ms, max_ms)) => format!("{reason} {}", words::lengths(min_ms, max_ms)),
            None => reason,
        };
        FieldViolation::new(format!("spec.{}", wire_name(field)), why)
    };
    errors.into_iter().map(violation).collect()
}

/// The first repeated entry, with its position.
fn repeated(list: &[String]) -> Option<(usize, &str)> {
    let mut seen = HashSet::with_capacity(list.len());
    list.iter().enumerate().find(|(_, entry)| !seen.insert(entry.as_str())).map(|(i, entry)| (i, entry.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_campaign::spec::validate_new;

    fn wire() -> v1::CampaignSpec {
        v1::CampaignSpec {
            name: "c".into(),
            owner: "o".into(),
            track_ids: vec!["b".into(), "a".into()],
            end_ms: 100_000,
            budget_micros: 1_000,
            price_micros: 10,
            ..Default::default()
        }
    }

    fn fields<T>(result: Result<T, Vec<FieldViolation>>) -> Vec<String> {
        result.err().into_iter().flatten().map(|v| v.field).collect()
    }

    #[test]
    fn zero_becomes_the_default_that_the_contract_promises() {
        let spec = from_wire(&wire(), 5_000).unwrap();
        assert_eq!(spec.start_ms, 5_000);
        assert_eq!(spec.billable(), proto::Kind::Stream);
        assert_eq!((spec.min_stream_ms, spec.hold_ms), (30_000, 2_700_000));
        assert_eq!((spec.boost_cap, spec.expected_billable_share), (1.0, 0.5));
        assert_eq!((spec.frequency_cap, spec.frequency_window_ms), (0, 0));
        assert_eq!(spec.tracks, ["a", "b"]);
        assert_eq!(validate_new(&spec, 5_000), Ok(()));
        let capped = from_wire(&v1::CampaignSpec { frequency_cap: Some(3), ..wire() }, 1).unwrap();
        assert_eq!(capped.frequency_window_ms, 86_400_000);
    }

    #[test]
    fn settings_survive_the_way_to_the_wire_and_back() {
        let spec = from_wire(&v1::CampaignSpec { frequency_cap: Some(3), billable: 1, ..wire() }, 5_000).unwrap();
        assert_eq!(from_wire(&to_wire(&spec), 9_999).unwrap(), spec);
    }

    #[test]
    fn what_only_the_wire_can_get_wrong_is_named() {
        type Change = fn(&mut v1::CampaignSpec);
        let table: &[(&str, Change)] = &[
            ("spec.track_ids[2]", |s| s.track_ids.push("b".into())),
            ("spec.track_ids", |s| s.track_ids = (0..501).map(|i| i.to_string()).collect()),
            ("spec.markets[1]", |s| s.markets = vec!["SE".into(), "SE".into()]),
            ("spec.surfaces[1]", |s| s.surfaces = vec!["mix".into(), "mix".into()]),
            ("spec.billable", |s| s.billable = 3),
            ("spec.daily_cap_plays", |s| s.daily_cap_plays = 1),
            ("spec.price_micros", |s| (s.goal_plays, s.budget_micros) = (5, 0)),
        ];
        for (field, change) in table {
            let mut spec = wire();
            change(&mut spec);
            assert_eq!(fields(from_wire(&spec, 1)), [*field]);
        }
    }

    #[test]
    fn what_the_core_finds_wrong_has_the_wires_names() {
        let spec = from_wire(&v1::CampaignSpec { track_ids: vec![], price_micros: 0, ..wire() }, 5_000).unwrap();
        let named: Vec<String> =
            violations(validate_new(&spec, 5_000).unwrap_err()).into_iter().map(|v| v.field).collect();
        assert_eq!(named, ["spec.track_ids", "spec.price_micros"]);
    }

    #[test]
    fn numbers_that_are_none_reach_the_cores_check() {
        let wire = v1::CampaignSpec { boost_cap: f64::NAN, expected_billable_share: f64::NAN, ..wire() };
        let spec = from_wire(&wire, 5_000).unwrap();
        assert_eq!(validate_new(&spec, 5_000).unwrap_err().len(), 2);
    }
}
