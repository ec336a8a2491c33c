//! The daily rhythm of a file's requests.
//!
//! Traffic may pause at the same time each day: briefly for live requests, and nearly all day for a daily batch. That
//! *daily pause* belongs to a day with requests, so it earns its part of the budgets. A much longer pause is missing traffic.

use crate::market::DAY_MS;

/// A time counts as empty if it has at most this share of the requests.
pub(super) const TRICKLE_ONE_IN: usize = 20;

/// The longest time of day that is empty when all days are laid over each other. There must be a request.
fn daily_pause_ms(times_ms: &[u64]) -> u64 {
    let mut of_day_ms = Vec::from_iter(times_ms.iter().map(|time_ms| time_ms % DAY_MS));
    of_day_ms.sort_unstable();
    let count = of_day_ms.len();
    let mut longest_ms = 0;
    for from in 0..count {
        let to = from + count / TRICKLE_ONE_IN + 1;
        let to_ms = if to < count { of_day_ms[to] } else { of_day_ms[to - count] + DAY_MS };
        longest_ms = longest_ms.max(to_ms - of_day_ms[from]);
    }
    longest_ms
}

/// The longest time that may be empty. Half a day allows for a late batch, and is too short to hide a missing day.
pub(super) fn gap_max_ms(times_ms: &[u64]) -> u64 {
    daily_pause_ms(times_ms) + DAY_MS / 2
}

/// The time whose budgets these requests earn, from the first of them on. The times must be in order.
///
/// It includes the last day's pause, so three daily batches earn the budgets of three days.
pub(super) fn period_ms(times_ms: &[u64]) -> u64 {
    let last = times_ms.len() - 1;
    let span_ms = times_ms[last] + 1 - times_ms[0];
    // A trickle at either end already lies in the pause, which must not count twice.
    let trickle = times_ms.len() / TRICKLE_ONE_IN / 2;
    let with_pause_ms = times_ms[last - trickle] - times_ms[trickle] + daily_pause_ms(times_ms);
    // One day does not show whether the traffic pauses or the file just ends.
    let has_several_days = with_pause_ms > DAY_MS + DAY_MS / 2;
    if has_several_days { span_ms.max(with_pause_ms) } else { span_ms }
}
