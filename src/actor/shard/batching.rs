//! The timetable of patient reports. Every other report is written as soon as the shard's previous entry is done.
//!
//! A log entry costs every replica as much as a hundred outcomes inside one. A node therefore holds its patient outcomes
//! until the end of a period, and then sends them to their leader. A leader's periods follow the wall clock, so they end
//! together on all nodes. The leader waits a moment for all of them, and writes one entry for each shard. These entries also
//! share their syncs and messages. A clock that is wrong causes further entries, but no longer wait.
//!
//! The periods of different leaders end at different moments, because slates would wait for a node that applies the entries
//! of all its shards at once.

use andante_cluster::NodeId;
use tokio::time::{Duration, Instant};

/// The API promises that a report waits no longer than this.
pub const WAIT_MAX_MS: u64 = 500;
/// How long a leader waits for the outcomes of the other nodes.
pub(super) const ARRIVAL_MS: u64 = 20;
/// The length of a period.
pub const PERIOD_MS: u64 = WAIT_MAX_MS - ARRIVAL_MS;
/// The periods of successive node ids end this far apart. It divides a period in the golden ratio, which spreads any number
/// of leaders evenly.
const LEADER_STEP_MS: u64 = 297;

/// How soon outcomes need their entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// They follow the timetable.
    Batched,
    /// They wait only for the shard's previous entry.
    Immediate,
}

/// Whether a report with this deadline has the time to be held. It needs about twice [`WAIT_MAX_MS`], once for the wait and
/// once for writing its log entry.
pub fn can_wait(deadline: Instant) -> bool {
    // Subtract 100 ms, so that a call with a timeout of one second qualifies. The node keeps a part of it for the reply.
    deadline >= Instant::now() + Duration::from_millis(2 * WAIT_MAX_MS - 100)
}

/// Returns the end of this leader's current period, when the node sends the outcomes that it holds for that leader. `now_ms`
/// is the node's wall clock. Each leader's periods are shifted by its id, so that they end at different moments.
pub fn next_departure(leader: NodeId, now_ms: u64) -> Instant {
    let shift_ms = leader % PERIOD_MS * LEADER_STEP_MS;
    Instant::now() + Duration::from_millis(PERIOD_MS - (now_ms + shift_ms) % PERIOD_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_outcomes_of_one_period_leave_together_and_are_written_within_the_promised_time() {
        let in_ms = |at: Instant| (at - Instant::now()).as_millis() as u64;
        for leader in [1, 2, NodeId::MAX] {
            let start_ms = 1_000 + in_ms(next_departure(leader, 1_000));
            for arrived_ms in start_ms..start_ms + PERIOD_MS {
                let held_ms = in_ms(next_departure(leader, arrived_ms));
                assert_eq!(arrived_ms + held_ms, start_ms + PERIOD_MS);
                assert!(held_ms + ARRIVAL_MS <= WAIT_MAX_MS);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_leaders_of_a_cluster_write_at_different_moments() {
        for (nodes, apart_ms) in [(3, 100), (12, 20)] {
            let mut departures: Vec<Instant> = (1..=nodes).map(|leader| next_departure(leader, 1_000)).collect();
            departures.sort_unstable();
            assert!(departures.windows(2).all(|pair| pair[1] - pair[0] >= Duration::from_millis(apart_ms)), "{nodes}");
        }
    }
}
