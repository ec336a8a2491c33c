//! Edits that stop a running campaign by moving its start into the future, as next month's sheet does if it keeps this
//! month's names.

use andante_api::v1::FieldChange;

use crate::{
    look::{counted, first_of},
    output::Output,
};

/// The campaigns that a warning names.
const NAMES_SHOWN: usize = 5;

/// Whether these changes move the start of a flight that is under way into the future.
pub fn is_postponed(changes: &[FieldChange], now_ms: u64) -> bool {
    let is_moved_ahead = |field: &str| {
        let is_past = |text: &str| text.parse().is_ok_and(|at_ms: u64| at_ms <= now_ms);
        changes.iter().any(|change| change.field == field && is_past(&change.before) && !is_past(&change.after))
    };
    // If the end was in the past too, the flight was over.
    is_moved_ahead("start_ms") && !is_moved_ahead("end_ms")
}

/// The warning about the campaigns with these names, if there are any.
pub fn warning(names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| {
        format!(
            "this moves the start of {} into the future ({}). Delivery stops until then, and what was spent so far \
             counts against the new budget. For a new flight, create a campaign with another name",
            counted(names.len() as u64, "running campaign"),
            first_of(names, NAMES_SHOWN)
        )
    })
}

/// Fails unless a person accepts the [`warning`].
pub async fn confirm(warning: Option<String>, output: Output) -> anyhow::Result<()> {
    let Some(warning) = warning else { return Ok(()) };
    output.approve(&format!("warning: {warning}."), "Move the start anyway?").await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_flight_that_is_under_way_is_postponed() {
        let change = |field: &str, [before, after]: [u64; 2]| FieldChange {
            field: field.into(),
            before: before.to_string(),
            after: after.to_string(),
        };
        for (start, end, expected) in [
            ([100, 101], [150, 250], true),
            ([50, 100], [150, 250], false),
            ([101, 120], [150, 250], false),
            ([50, 120], [100, 250], false),
        ] {
            assert_eq!(is_postponed(&[change("start_ms", start), change("end_ms", end)], 100), expected, "{start:?}");
        }
    }
}
