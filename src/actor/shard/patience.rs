//! When the outcomes of patient reports move on.
//!
//! A log entry costs every replica as much as a hundred outcomes inside one. Patient outcomes therefore wait twice. The
//! node that has received them sends them to their leaders at the end of a period. Each leader writes one entry for each
//! shard a moment later, when the outcomes of all nodes have arrived.
//!
//! A leader's periods follow the wall clock, so they end together on all nodes, and its entries also share their syncs and
//! messages. A clock that is wrong only makes the second wait longer. The periods of different leaders end at different
//! moments, because scores would wait for a node that applies the entries of all its shards at once.

use andante_cluster::NodeId;
use tokio::time::{Duration, Instant};

const PERIOD_MS: u64 = 250;
/// How long after the end of a period a leader writes its entries.
const ARRIVAL_MS: u64 = 25;
/// The periods of successive node ids end this far apart. It divides a period in the golden ratio, which spreads any number
/// of leaders evenly.
const LEADER_STEP_MS: u64 = 154;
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

/// When a node whose clock shows `now_ms` sends the outcomes that it holds for this leader.
pub fn next_departure(leader: NodeId, now_ms: u64) -> Instant {
    let shift_ms = leader % PERIOD_MS * LEADER_STEP_MS;
    Instant::now() + Duration::from_millis(PERIOD_MS - (now_ms + shift_ms) % PERIOD_MS)
}

/// When a leader whose clock shows `now_ms` writes the patient outcomes that it has got.
pub(super) fn next_entry(leader: NodeId, now_ms: u64) -> Instant {
    next_departure(leader, now_ms + PERIOD_MS - ARRIVAL_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_outcome_waits_little_more_than_a_period_and_with_a_wrong_clock_at_most_two() {
        let in_ms = |at: Instant| (at - Instant::now()).as_millis() as u64;
        for leader in [1, 2, NodeId::MAX] {
            let start_ms = 1_000 + in_ms(next_departure(leader, 1_000));
            for arrived_ms in start_ms..start_ms + PERIOD_MS {
                let sent_ms = arrived_ms + in_ms(next_departure(leader, arrived_ms));
                let waited_ms = |ahead_ms| sent_ms + in_ms(next_entry(leader, sent_ms + ahead_ms)) - arrived_ms;
                assert_eq!(arrived_ms + waited_ms(0), start_ms + PERIOD_MS + ARRIVAL_MS);
                assert!((0..PERIOD_MS).all(|ahead_ms| waited_ms(ahead_ms) <= WAIT_MAX_MS));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_leaders_of_a_cluster_write_at_different_moments() {
        for (nodes, apart_ms) in [(3, 50), (12, 10)] {
            let mut entries: Vec<Instant> = (1..=nodes).map(|leader| next_entry(leader, 1_000)).collect();
            entries.sort_unstable();
            assert!(entries.windows(2).all(|pair| pair[1] - pair[0] >= Duration::from_millis(apart_ms)), "{nodes}");
        }
    }
}
