//! Converts a campaign's settings between the API's message and the book's.

use andante_api::v1;
use andante_campaign::{
    goal::Goal,
    limits::{
        BILLABLE_SHARE_DEFAULT, BOOST_CAP_DEFAULT, FREQUENCY_WINDOW_DEFAULT_MS, HOLD_DEFAULT_MS, MIN_STREAM_DEFAULT_MS,
    },
    proto,
    spec::normalise,
};

/// Settings for the book. Defaults replace zeros as the .proto file says, and lists are sorted. Nothing is checked.
pub fn to_book(spec: &v1::CampaignSpec, now_ms: u64) -> proto::Spec {
    fn or<T: PartialEq + Default>(value: T, default: T) -> T {
        if value == T::default() { default } else { value }
    }
    let counts_plays = spec.goal_plays > 0;
    let billable = match spec.billable() {
        v1::BillableKind::Impression => proto::Kind::Impression,
        v1::BillableKind::Stream | v1::BillableKind::Unspecified => proto::Kind::Stream,
    };
    let window_ms = match (spec.frequency_cap(), spec.frequency_window_ms) {
        (1.., 0) => FREQUENCY_WINDOW_DEFAULT_MS,
        (_, window_ms) => window_ms,
    };
    let mut spec = proto::Spec {
        name: spec.name.clone(),
        owner: spec.owner.clone(),
        labels: spec.labels.clone(),
        tracks: spec.track_ids.clone(),
        surfaces: spec.surfaces.clone(),
        markets: spec.markets.clone(),
        start_ms: or(spec.start_ms, now_ms),
        end_ms: spec.end_ms,
        budget_micros: if counts_plays { spec.goal_plays } else { spec.budget_micros },
        price_micros: if counts_plays { 1 } else { spec.price_micros },
        daily_cap_micros: if counts_plays { spec.daily_cap_plays } else { spec.daily_cap_micros },
        counts_plays,
        time_zone: spec.time_zone.clone(),
        display_name: spec.display_name.clone(),
        late_window_ms: spec.late_window_ms.unwrap_or(0),
        billable: billable as i32,
        min_stream_ms: or(spec.min_stream_ms, MIN_STREAM_DEFAULT_MS),
        hold_ms: or(spec.hold_ms, HOLD_DEFAULT_MS),
        relevance_floor: spec.relevance_floor,
        relative_floor: spec.relative_floor,
        boost_cap: or(spec.boost_cap, BOOST_CAP_DEFAULT),
        frequency_cap: spec.frequency_cap(),
        frequency_window_ms: window_ms,
        expected_billable_share: or(spec.expected_billable_share, BILLABLE_SHARE_DEFAULT),
        opt_in: None,
    };
    normalise(&mut spec);
    spec
}

/// Settings for the API. The goal and the end of an opt-in part exist only for the book, so they are left out.
pub fn to_wire(spec: &proto::Spec) -> v1::CampaignSpec {
    let billable = match spec.billable() {
        proto::Kind::Impression => v1::BillableKind::Impression,
        proto::Kind::Stream => v1::BillableKind::Stream,
        _ => v1::BillableKind::Unspecified,
    };
    v1::CampaignSpec {
        name: spec.name.clone(),
        owner: spec.owner.clone(),
        labels: spec.labels.clone(),
        track_ids: spec.tracks.clone(),
        surfaces: spec.surfaces.clone(),
        markets: spec.markets.clone(),
        start_ms: spec.start_ms,
        end_ms: if spec.goal() == Goal::OptIn { 0 } else { spec.end_ms },
        budget_micros: spec.money(spec.budget_micros),
        price_micros: spec.money(spec.price_micros),
        daily_cap_micros: spec.money(spec.daily_cap_micros),
        goal_plays: spec.goal().plays(),
        daily_cap_plays: plays(spec, spec.daily_cap_micros),
        time_zone: spec.time_zone.clone(),
        display_name: spec.display_name.clone(),
        late_window_ms: Some(spec.late_window_ms),
        billable: billable as i32,
        min_stream_ms: spec.min_stream_ms,
        hold_ms: spec.hold_ms,
        relevance_floor: spec.relevance_floor,
        relative_floor: spec.relative_floor,
        boost_cap: spec.boost_cap,
        frequency_cap: Some(spec.frequency_cap),
        frequency_window_ms: spec.frequency_window_ms,
        expected_billable_share: spec.expected_billable_share,
    }
}

/// An amount of the book if it is a number of plays, and otherwise 0.
pub fn plays(spec: &proto::Spec, amount: u64) -> u64 {
    if spec.counts_plays { amount } else { 0 }
}
