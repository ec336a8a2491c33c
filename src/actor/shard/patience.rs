//! When the outcomes of patient reports move on.
//!
//! A log entry costs every replica as much as a hundred outcomes inside one. Patient outcomes therefore wait twice. The
//! node that has received them sends them to their leaders at the end of a period. Each leader writes one entry for each
//! shard a moment later, when the outcomes of all nodes have arrived.
//!
//! The periods follow the wall clock, so they end together on all nodes, and the entries also share their syncs and
//! messages. A clock that is wrong only makes the second wait longer.

use tokio::time::{Duration, Instant};

const PERIOD_MS: u64 = 250;
/// How long after the end of a period a leader writes its entries.
const ARRIVAL_MS: u64 = 25;
/// Both waits together are never longer.
pub const WAIT_MAX_MS: u64 = 2 * PERIOD_MS;

/// How soon outcomes need their entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// They wait for the end of a period.
    Patient,
    /// Their caller has not said, so [`Spacing`](super::Spacing) decides.
    Unstated,
    /// Their caller flushes, or they have waited already.
    Immediate,
}

/// Whether a report with this deadline has the time to wait. It must leave as much for its entry.
pub fn can_wait(deadline: Instant) -> bool {
    // The node keeps a part of a call's timeout for the reply, so a timeout of one second leaves a little less.
    deadline >= Instant::now() + Duration::from_millis(2 * WAIT_MAX_MS - 100)
}

/// When a node whose clock shows `now_ms` sends the outcomes that it holds.
pub fn next_departure(now_ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(PERIOD_MS - now_ms % PERIOD_MS)
}

/// When a leader whose clock shows `now_ms` writes the patient outcomes that it has got.
pub(super) fn next_entry(now_ms: u64) -> Instant {
    next_departure(now_ms + PERIOD_MS - ARRIVAL_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_outcome_waits_little_more_than_a_period_and_with_a_wrong_clock_at_most_two() {
        let in_ms = |at: Instant| (at - Instant::now()).as_millis() as u64;
        for arrived_ms in 1_000..1_000 + PERIOD_MS {
            let sent_ms = arrived_ms + in_ms(next_departure(arrived_ms));
            let waited_ms = |ahead_ms| sent_ms + in_ms(next_entry(sent_ms + ahead_ms)) - arrived_ms;
            assert_eq!(arrived_ms + waited_ms(0), 1_000 + PERIOD_MS + ARRIVAL_MS);
            assert!((0..PERIOD_MS).all(|ahead_ms| waited_ms(ahead_ms) <= WAIT_MAX_MS));
        }
    }
}
