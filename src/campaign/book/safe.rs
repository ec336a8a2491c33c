//! The checks of settings that `apply` makes itself. Proposers check more, in [`crate::spec`].

use crate::{
    book::limits::*,
    proto::{Kind, Spec},
};

/// Checks that settings are safe for `apply`.
///
/// # Errors
/// The first thing that is wrong.
pub fn check_safe(spec: &Spec) -> Result<(), &'static str> {
    let finite = spec.relevance_floor.is_finite()
        && spec.boost_cap.is_finite()
        && spec.expected_billable_share.is_finite()
        && spec.relevance_floor >= 0.0
        && spec.boost_cap >= 0.0
        && spec.expected_billable_share >= 0.0;
    for (holds, reason) in [
        (is_name(&spec.name), "name"),
        (spec.budget_micros <= MICROS_MAX, "budget_micros"),
        ((1..=spec.budget_micros).contains(&spec.price_micros), "price_micros"),
        (!spec.counts_plays || spec.price_micros == 1, "price_micros"),
        (spec.daily_cap_micros <= MICROS_MAX, "daily_cap_micros"),
        (spec.start_ms < spec.end_ms && spec.end_ms <= TIME_MAX_MS, "end_ms"),
        ((HOLD_MIN_MS..=HOLD_MAX_MS).contains(&spec.hold_ms), "hold_ms"),
        (spec.late_window_ms <= LATE_WINDOW_MAX_MS, "late_window_ms"),
        (is_billable(spec.billable), "billable"),
        ((MIN_STREAM_MIN_MS..=MIN_STREAM_MAX_MS).contains(&spec.min_stream_ms), "min_stream_ms"),
        (finite, "relevance_floor, boost_cap or expected_billable_share"),
    ] {
        if !holds {
            return Err(reason);
        }
    }
    Ok(())
}

/// Whether a name is 1-63 characters `[a-z0-9._-]` that starts and ends with a letter or digit.
pub fn is_name(name: &str) -> bool {
    let alphanumeric = |b: Option<&u8>| b.is_some_and(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9'));
    let bytes = name.as_bytes();
    bytes.len() <= NAME_BYTES_MAX
        && alphanumeric(bytes.first())
        && alphanumeric(bytes.last())
        && bytes.iter().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-'))
}

pub(crate) fn is_billable(kind: i32) -> bool {
    kind == Kind::Impression as i32 || kind == Kind::Stream as i32
}
