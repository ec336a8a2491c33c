//! Campaigns as the API receives and shows them.

use std::collections::HashSet;

use andante_api::{settings::SETTINGS, v1};
use andante_base::{
    calendar,
    wire_spec::{self, plays},
    words,
};
use andante_campaign::{
    limits::{MARKETS_MAX, MICROS_MAX, SURFACES_MAX, TRACKS_MAX},
    proto,
    spec::{FieldError, Limit},
    version::Version,
};
use tonic_types::FieldViolation;

use super::validate::Violations;
use crate::CampaignView;
pub(super) use andante_base::wire_spec::to_wire;

/// Settings for the book, with their defaults.
///
/// # Errors
/// Mistakes that only the API's form allows: an unknown enum value, a repeated entry, a list that is too long.
pub(crate) fn from_wire(spec: &v1::CampaignSpec, now_ms: u64) -> Result<proto::Spec, Vec<FieldViolation>> {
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

/// A campaign for the API, as it stands now.
pub(crate) fn campaign(view: &CampaignView, now_ms: u64) -> v1::Campaign {
    let proto::Campaign { spec, incarnation, created_ms, updated_ms, settled_micros, open_micros, .. } =
        view.campaign.as_ref();
    let counters = view.campaign.counters.unwrap_or_default();
    let in_money = |amount: u64| spec.as_ref().map_or(amount, |spec| spec.money(amount));
    v1::Campaign {
        spec: spec.as_ref().map(to_wire),
        etag: Version::of(&view.campaign).to_string(),
        state: state_to_wire(view.campaign.state()) as i32,
        incarnation: *incarnation,
        created_ms: *created_ms,
        updated_ms: *updated_ms,
        ledger: Some(v1::Ledger {
            settled_micros: in_money(*settled_micros),
            open_micros: in_money(*open_micros),
            billed: counters.billed,
            impressions: counters.impressions,
            streams: counters.streams,
            short_streams: counters.short_streams,
            skips: counters.skips,
            saves: counters.saves,
            released: counters.released,
            expired: counters.expired,
            refused_closed: counters.refused_closed,
            held_out: counters.held_out,
            held_out_streams: counters.held_out_streams,
            billed_late: counters.billed_late,
            unfunded: counters.unfunded,
            reversed: counters.reversed,
            credited_micros: in_money(counters.credited_micros),
            late_reserve_micros: in_money(late_reserve_micros(&view.campaign)),
            open_allowances: view.open_allowances,
        }),
        explanation: view.explanation_at(now_ms).to_owned(),
        phase: view.phase(now_ms) as i32,
        deleted_ms: view.campaign.deleted_ms,
        pause_locked: view.campaign.pause_locked,
        opt_in_artist: spec.as_ref().and_then(|spec| Some(spec.opt_in.as_ref()?.artist.clone())),
        barred_tracks: view.campaign.bars.iter().map(barred).collect(),
        attention: view.attention.clone().filter(|_| view.phase(now_ms) != v1::CampaignPhase::Finished),
        planned_micros: view.planned_micros.map(in_money),
        planned_plays: spec.as_ref().zip(view.planned_micros).map_or(0, |(spec, planned)| plays(spec, planned)),
    }
}

fn barred(bar: &proto::Bar) -> v1::BarredTrack {
    v1::BarredTrack { track_id: bar.track.clone(), reason: bar.why(), since_ms: bar.since_ms }
}

/// The part of a budget that grants leave, for the usual late plays or for those from before a cut.
fn late_reserve_micros(campaign: &proto::Campaign) -> u64 {
    let budget_micros = campaign.spec.as_ref().map_or(0, |spec| spec.budget_micros);
    let free_micros = budget_micros.saturating_sub(campaign.settled_micros + campaign.open_micros);
    let of_budget = campaign.cut_reserves.iter().filter(|reserve| reserve.day.is_none());
    of_budget.map(|reserve| reserve.micros.min(free_micros)).fold(campaign.late_reserve_micros, u64::max)
}

/// A campaign's state as the API shows it.
pub fn state_to_wire(state: proto::State) -> v1::CampaignState {
    match state {
        proto::State::Unspecified => v1::CampaignState::Unspecified,
        proto::State::Active => v1::CampaignState::Active,
        proto::State::Paused => v1::CampaignState::Paused,
        proto::State::Ended => v1::CampaignState::Ended,
        proto::State::Deleting => v1::CampaignState::Deleting,
    }
}

/// `None`: all states.
pub(crate) fn state_from_wire(state: v1::CampaignState) -> Option<proto::State> {
    match state {
        v1::CampaignState::Unspecified => None,
        v1::CampaignState::Active => Some(proto::State::Active),
        v1::CampaignState::Paused => Some(proto::State::Paused),
        v1::CampaignState::Ended => Some(proto::State::Ended),
        v1::CampaignState::Deleting => Some(proto::State::Deleting),
    }
}

/// Errors of the core, with the API's names of the fields.
pub(crate) fn violations(errors: Vec<FieldError>) -> Vec<FieldViolation> {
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
    use std::sync::Arc;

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
        let capped = from_wire(&v1::CampaignSpec { frequency_cap: 3, ..wire() }, 1).unwrap();
        assert_eq!(capped.frequency_window_ms, 86_400_000);
    }

    #[test]
    fn settings_survive_the_way_to_the_wire_and_back() {
        let spec = from_wire(&v1::CampaignSpec { frequency_cap: 3, billable: 1, ..wire() }, 5_000).unwrap();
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

    #[test]
    fn a_campaign_shows_its_ledger() {
        let campaign = proto::Campaign {
            spec: Some(from_wire(&wire(), 1).unwrap()),
            incarnation: 2,
            revision: 4,
            state: proto::State::Paused as i32,
            settled_micros: 30,
            open_micros: 20,
            counters: Some(proto::Counters { billed: 3, skips: 1, ..Default::default() }),
            ..Default::default()
        };
        let view = CampaignView {
            attention: None,
            campaign: Arc::new(campaign),
            open_allowances: 2,
            explanation: "paused".into(),
            planned_micros: None,
        };
        let shown = super::campaign(&view, 5_000);
        assert_eq!((shown.etag.as_str(), shown.state()), ("2-4", v1::CampaignState::Paused));
        assert_eq!(shown.phase(), v1::CampaignPhase::Paused);
        let ledger = shown.ledger.unwrap();
        assert_eq!((ledger.settled_micros, ledger.open_micros, ledger.billed, ledger.skips), (30, 20, 3, 1));
        assert_eq!((ledger.open_allowances, shown.explanation.as_str()), (2, "paused"));
    }
}
