//! The cluster's status, from the reports of all nodes.

use andante_api::v1;
use andante_cluster::{NodeId, directory::Directory, placement::fitness::is_only_slow};
use andante_macros::boxed;
use andante_status::{self as status, Condition, Reports, Seen, Stuck};
use tokio::{
    sync::Mutex,
    time::{Duration, Instant, sleep},
};

use super::{Node, backup_schedules::overdue_backups, condition::note_differences, verified_time};

/// A node that does not answer within this counts as down: a probe takes milliseconds, an election about a second.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Number of replicas that each shard should have.
pub(super) fn replication_factor(directory: &Directory) -> u32 {
    directory.nodes.len().min(directory.replication()) as u32
}

/// Longest wait for the directory's latest state, and at most a quarter of the caller's time. Without a majority this
/// node's copy is used.
const DIRECTORY_TIMEOUT: Duration = Duration::from_millis(500);

/// A replica that lacks entries for this long does not get them: replication takes milliseconds.
const STUCK_AFTER: Duration = Duration::from_secs(2);
/// Time between two looks at replicas that lack entries, and for each look: nodes that are down are known by then.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const LOOK_TIMEOUT: Duration = Duration::from_millis(300);

/// For so long a shard that does not answer is asked again: it may be handing over its leadership, or electing.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1500);
/// Between two questions.
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// The latest status for callers that accept an older one, with the time at which it was complete.
pub(super) type SharedStatus = Mutex<Option<(Instant, v1::GetClusterStatusResponse)>>;

/// Whether a node's disk was slow before and after the wait for its replicas, and has not begun to stall. The sync time of a
/// stalled disk grows with that wait.
fn is_steadily_slow(before: Option<&Condition>, after: Option<&Condition>) -> bool {
    let sync = |condition: Option<&Condition>| Duration::from_micros(condition.map_or(0, |known| known.sync_micros));
    is_only_slow(sync(before)) && is_only_slow(sync(after)) && sync(after) < sync(before) + STUCK_AFTER / 4
}

impl Node {
    /// Waits for a short time until this node's copy of the directory is current: a node that has just started may be
    /// behind. Returns whether it is.
    pub(crate) async fn catch_up(&self, deadline: Instant) -> bool {
        let now = Instant::now();
        self.host.read_directory(now + DIRECTORY_TIMEOUT.min(deadline.duration_since(now) / 4)).await.is_ok()
    }

    /// The cluster's status, from a fresh report of every node. A shard that changes its leader is not an outage. Takes
    /// two seconds longer if a replica does not get what it lacks.
    #[boxed]
    pub async fn cluster_status(&self, deadline: Instant) -> v1::GetClusterStatusResponse {
        let elected = deadline.min(Instant::now() + ELECTION_TIMEOUT);
        loop {
            let status = self.status_now(deadline).await;
            if status.health() != v1::ClusterHealth::Unavailable || Instant::now() + ASK_AGAIN >= elected {
                return status;
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// A status that is at most `max_age` old. Callers that come while one is being collected wait for it and share it.
    #[boxed]
    pub async fn recent_cluster_status(&self, max_age: Duration, deadline: Instant) -> v1::GetClusterStatusResponse {
        // A caller in a hurry cannot wait for others, and may take a working node for one that is down.
        let has_time = || Instant::now() + NODE_TIMEOUT <= deadline;
        if max_age.is_zero() || !has_time() {
            return self.cluster_status(deadline).await;
        }
        let Ok(mut shared) = tokio::time::timeout_at(deadline, self.shared_status.lock()).await else {
            return self.cluster_status(deadline).await;
        };
        if let Some((_, status)) = shared.as_ref().filter(|(at, _)| at.elapsed() <= max_age) {
            return status.clone();
        }
        let is_shared = has_time();
        let status = self.cluster_status(deadline).await;
        if is_shared {
            *shared = Some((Instant::now(), status.clone()));
        }
        status
    }

    async fn status_now(&self, deadline: Instant) -> v1::GetClusterStatusResponse {
        let answered = deadline.min(Instant::now() + NODE_TIMEOUT);
        let is_current = self.catch_up(answered).await;
        let (reports, catalogs, conditions) = tokio::join!(
            self.host.reports(answered),
            self.topology.catalog_lags(answered),
            self.condition.and_others(&self.host, answered)
        );
        // Whoever reads of a damaged replica in the status can rely on the cluster knowing it too.
        note_differences(&self.host, &conditions);
        // A node that has just started may not have had links at the first try.
        let is_current = is_current || self.catch_up(answered).await;
        let is_slow = |condition: &Condition| is_only_slow(Duration::from_micros(condition.sync_micros));
        // A disk that is slower than the others may be about to stall, so it is watched first.
        let are_all_slow = conditions.values().filter(|condition| condition.sync_micros > 0).all(is_slow);
        let is_slow = |node| are_all_slow && conditions.get(&node).is_some_and(is_slow);
        let mut stuck = self.stuck(&reports, is_slow, deadline).await;
        if !stuck.is_empty() {
            let later = self.condition.and_others(&self.host, deadline.min(Instant::now() + LOOK_TIMEOUT)).await;
            stuck.retain(|(_, node)| !is_steadily_slow(conditions.get(node), later.get(node)));
        }
        let directory = self.host.directory().borrow().clone();
        let judged = status::judge(&Seen {
            directory: &directory,
            is_current,
            replication_factor: replication_factor(&directory),
            reports: &reports,
            stuck: &stuck,
            catalogs: &catalogs,
            conditions: &conditions,
            overdue_backups: &overdue_backups(&directory, self.agreed_ms()),
            now_ms: self.now_ms(),
            unverified_hours: verified_time::unverified_hours(&self.clock),
        });
        v1::GetClusterStatusResponse { backups: self.backups(), ..judged }
    }

    /// The replicas that lack entries and don't get them. At any moment some lack a few, and have them a moment later.
    /// None, if there is no time to find out. If all disks are slow, that takes longer than the status can wait.
    async fn stuck(&self, reports: &Reports, is_slow: impl Fn(NodeId) -> bool, deadline: Instant) -> Stuck {
        let last_look = Instant::now() + STUCK_AFTER;
        let look =
            |now: &Reports| status::stuck(reports, now).into_iter().filter(|(_, node)| !is_slow(*node)).collect();
        let mut stuck: Stuck = look(reports);
        while !stuck.is_empty() && Instant::now() < last_look {
            if Instant::now() + LOOK_EVERY + LOOK_TIMEOUT >= deadline {
                return Stuck::new();
            }
            sleep(LOOK_EVERY).await;
            let now = self.host.reports_without_probes(Instant::now() + LOOK_TIMEOUT).await;
            stuck = look(&now);
        }
        stuck
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_that_stays_about_as_slow_explains_a_replicas_lag() {
        let syncing = |ms: u64| Condition { sync_micros: 1_000 * ms, ..Condition::default() };
        for (before_ms, after_ms, expected) in [
            (400, 400, true),
            (1_000, 1_200, true),
            (2, 2, false),
            (2, 400, false),
            (400, 1_400, false),
            (3_000, 3_000, false),
        ] {
            let found = is_steadily_slow(Some(&syncing(before_ms)), Some(&syncing(after_ms)));
            assert_eq!(found, expected, "from {before_ms} to {after_ms} ms");
        }
        assert!(!is_steadily_slow(Some(&syncing(400)), None), "the node has fallen silent");
    }
}
