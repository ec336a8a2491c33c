//! Timers and limits of consensus.

use std::{sync::Arc, time::Duration};

use openraft::{Config, ConfigError, SnapshotPolicy};

use crate::GroupId;

/// The time between two heartbeats of a group. Heartbeats are most of the cost of an idle group.
pub const HEARTBEAT: Duration = Duration::from_millis(300);
/// How long a leader keeps its lease after a quorum's last acknowledgement, and how long a follower refuses to elect
/// another one. It lasts three heartbeats, so that a lost frame or a busy moment causes no election. This is also
/// openraft's longest election timeout.
pub const LEASE: Duration = Duration::from_millis(900);
/// The shortest election timeout. After the leader's last message, a follower waits for the [`LEASE`], and then for a random
/// time between this and the lease. The host starts the election earlier if the leader's connection breaks.
pub const ELECTION_MIN: Duration = Duration::from_millis(550);
/// The longest wait for a vote. The voter first stores it, which takes three syncs. A late vote still counts, and the
/// candidate is free to begin another round meanwhile.
pub const VOTE_WAIT: Duration = Duration::from_secs(30);
/// A leader without a quorum stops sending for this long, so that its followers elect another one. Without this, a
/// one-way partition leaves a group without a usable leader for ever. The time is a little longer than the lease
/// and the longest election timeout together.
const QUORUM_LOSS_PROBE_MS: u64 = 2_200;
/// The timeout for sending and installing a snapshot. It is enough for a large shard at the lowest transfer rate of an
/// operation. The transport ends a transfer that makes no progress much earlier.
const INSTALL_SNAPSHOT_MS: u64 = 24 * 60 * 60 * 1_000;
/// The number of log entries that are kept before a snapshot, so that a follower that was down briefly needs no snapshot.
const ENTRIES_KEPT: u64 = 10_000;
/// The most entries in one replication message. The log reader limits their size in bytes.
const ENTRIES_PER_MESSAGE: u64 = 512;
/// The most proposals that are queued for a group's core. This exceeds the host's admission limit, so the queue never fills.
const API_QUEUE: u64 = 65_536;

/// Builds openraft's settings for a group. After every `snapshot_every` entries, the group builds a snapshot and purges its
/// older log entries.
pub fn config(group: GroupId, snapshot_every: u64) -> Result<Arc<Config>, ConfigError> {
    let config = Config {
        cluster_name: group.to_string(),
        heartbeat_interval: HEARTBEAT.as_millis() as u64,
        // An append never replaces a heartbeat: the interval is too long to skip one.
        heartbeat_min_interval: None,
        election_timeout_min: ELECTION_MIN.as_millis() as u64,
        election_timeout_max: LEASE.as_millis() as u64,
        enable_pre_vote: Some(true),
        quorum_loss_probe_interval: Some(QUORUM_LOSS_PROBE_MS),
        // A restarted leader must be elected again, because its state may be older than what it has acknowledged.
        enable_leader_restore: Some(false),
        install_snapshot_timeout: INSTALL_SNAPSHOT_MS,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_every),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT.min(snapshot_every / 2),
        // Each purge costs a write, so entries are purged in batches.
        purge_batch_size: (snapshot_every / 4).max(1),
        replication_lag_threshold: snapshot_every.saturating_mul(2),
        max_payload_entries: ENTRIES_PER_MESSAGE,
        api_channel_size: Some(API_QUEUE),
        ..Config::default()
    };
    Ok(Arc::new(config.validate()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_outlasts_a_lost_heartbeat_and_a_late_answer() {
        assert!(LEASE >= 3 * HEARTBEAT);
    }

    #[test]
    fn the_settings_are_valid_for_every_snapshot_distance() {
        for snapshot_every in [1, 10, 50_000, u64::MAX] {
            config(GroupId(3), snapshot_every).expect("valid");
        }
    }
}
