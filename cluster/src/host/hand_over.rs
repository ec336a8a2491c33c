//! Transfers a group's leadership to another node. A node that stops does this for every group that it leads.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use openraft::{Instant as _, ServerState, async_runtime::watch::WatchReceiver};
use tokio::time::{sleep, timeout};

use super::{group::Group, shared::Shared};
use crate::{
    GroupId, NodeId,
    directory::Directory,
    placement::{fitness::write_allowance, leaders::TAKE_OVER_WITHIN},
    raft::{config::LEASE, types::Vote},
};

/// Time to transfer all leaderships; groups that are left elect a leader by themselves.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two checks which groups this node still leads.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// A successor that is further behind would block writes until it has caught up.
const MAX_LAG: u64 = 1_000;
/// A failover waits for three writes in turn: the candidate's vote, the votes of the others, and the first entry.
const WRITES_OF_A_FAILOVER: u32 = 3;

/// Transfers every leadership of this node to another voter, and announces to the peers that this node is leaving.
/// Returns how many groups with other voters it still leads.
pub(super) async fn hand_over(shared: &Arc<Shared>) -> usize {
    shared.leaders.set_leaving(shared.node_id, true);
    shared.peers.notify_leads();
    let led = || -> Vec<_> {
        let groups = shared.groups.all().into_iter();
        groups.filter(|group| leads(group) && has_others(group, shared)).collect()
    };
    let handed_over = async {
        loop {
            let groups = led();
            join_all(groups.iter().map(|group| hand_over_group(shared, group))).await;
            // Transfers to this node that have begun complete meanwhile, and a new leader learns how far its followers
            // are.
            sleep(CHECK_EVERY).await;
            if groups.is_empty() && led().is_empty() {
                return;
            }
        }
    };
    if timeout(HAND_OVER_TIMEOUT, handed_over).await.is_ok() {
        return 0;
    }
    let left = led().len();
    tracing::warn!(left, "leaderships could not be transferred; the remaining voters elect leaders");
    left
}

/// Whether a group has voters elsewhere that stay: nodes that are stopped together do not wait for each other.
fn has_others(group: &Group, shared: &Shared) -> bool {
    let stays = |voter: NodeId| voter != shared.node_id && !shared.leaders.is_leaving(voter);
    group.raft.server_metrics().borrow_watched().membership_config.voter_ids().any(stays)
}

pub(super) fn leads(group: &Group) -> bool {
    group.raft.server_metrics().borrow_watched().state == ServerState::Leader
}

/// The voters that can take over now: heard within the lease, caught up, undamaged and not leaving themselves. Those on
/// unfit nodes come last.
pub(super) fn successors(shared: &Shared, group: &Group) -> Vec<NodeId> {
    let metrics = group.raft.metrics().borrow_watched().clone();
    let last_replies = metrics.heartbeat.unwrap_or_default();
    let matched = metrics.replication.unwrap_or_default();
    let stored = |voter: &NodeId| matched.get(voter).and_then(Option::as_ref).map_or(0, |id| id.index);
    let last = metrics.last_log_index.unwrap_or(0);
    let voters = metrics.committed_membership_config.voter_ids();
    let voters = voters.filter(|voter| *voter != shared.node_id && !shared.leaders.is_leaving(*voter));
    let able = voters
        .filter(|voter| shared.away(*voter).is_none() && !shared.vitals.differs(*voter, group.id()))
        .filter(|voter| matches!(last_replies.get(voter), Some(Some(at)) if at.elapsed() < LEASE))
        .filter(|voter| stored(voter) + MAX_LAG >= last)
        .map(|node| Successor {
            node,
            stored: stored(&node),
            is_unfit: shared.unfit(node).is_some(),
            is_slow: !allowance_of(shared, node).is_zero(),
        });
    best_first(group.id(), able.collect())
}

#[derive(Debug, Clone, Copy)]
struct Successor {
    node: NodeId,
    /// The last log entry that it has stored.
    stored: u64,
    is_unfit: bool,
    is_slow: bool,
}

fn best_first(group: GroupId, mut able: Vec<Successor>) -> Vec<NodeId> {
    able.sort_by_key(|successor| successor.node);
    // Groups start with different voters, so that the leaderships are spread.
    let first = group.0 as usize % able.len().max(1);
    able.rotate_left(first);
    // A successor stands only once it has stored the whole log. On a slow disk, that can use up the time of its transfer,
    // and it would then compete with the next successor.
    let furthest = able.iter().map(|successor| successor.stored).max().unwrap_or(0);
    able.sort_by_key(|successor| (successor.is_unfit, successor.is_slow && successor.stored < furthest));
    able.iter().map(|successor| successor.node).collect()
}

async fn hand_over_group(shared: &Shared, group: &Group) {
    for successor in successors(shared, group) {
        if !leads(group) || transfer(shared, group, successor).await {
            return;
        }
    }
}

/// How much longer than usual a write may take on a node. A node that has just started has not measured its disk yet,
/// which then counts as the slowest one.
fn allowance_of(shared: &Shared, node: NodeId) -> Duration {
    let sync = shared.vitals.sync_time(node);
    if sync.is_zero() { shared.write_allowance() } else { write_allowance(sync) }
}

/// Whether a transfer must wait, even if an operation asks for it.
///
/// On slow disks, a transfer and a failover each pause writes for seconds, so one right after the other would be a long
/// outage. A transfer therefore waits for the length of one failover after any node has disconnected or connected, and
/// after this node has become the group's leader. An unfit leader never waits.
pub(super) fn is_too_soon(
    shared: &Shared,
    directory: &Directory,
    successor: NodeId,
    led_for: Option<Duration>,
) -> bool {
    let failover = WRITES_OF_A_FAILOVER * allowance_of(shared, successor);
    let link_changes = directory.nodes.keys().filter_map(|node| Some(shared.leaders.reachable(*node)?.1));
    link_changes.chain(led_for).any(|ago| ago < failover) && shared.unfit(shared.node_id).is_none()
}

/// Delays other elections so that the successor has time to write its log and its vote to disk. Returns the delay.
pub(super) fn await_successor(shared: &Shared, group: &Group, leader: &Vote, successor: NodeId) -> Duration {
    let allowance = allowance_of(shared, successor);
    group.log.await_successor(leader, successor, allowance);
    allowance
}

/// Transfers a leadership, and returns whether this replica has voted for the successor.
pub(super) async fn transfer(shared: &Shared, group: &Group, successor: NodeId) -> bool {
    let mut metrics = group.raft.server_metrics();
    let vote = metrics.borrow_watched().vote;
    let allowance = await_successor(shared, group, &vote, successor);
    if group.raft.trigger().transfer_leader(successor).await.is_err() {
        return false;
    }
    let handed_over = async { while metrics.borrow_watched().vote == vote && metrics.changed().await.is_ok() {} };
    let given_up = async {
        sleep(TAKE_OVER_WITHIN).await;
        let election = async {
            while group.log.is_electing() {
                sleep(CHECK_EVERY).await;
            }
        };
        // The successor stores its vote, and then this node does.
        let _is_late = timeout(2 * allowance, election).await.is_err();
    };
    tokio::select! {
        biased;
        () = handed_over => {}
        () = given_up => {}
    }
    metrics.borrow_watched().vote.leader_id.node_id == successor
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_take_turns_unless_a_successor_is_unfit_or_behind_on_a_slow_disk() {
        let usual = Successor { node: 2, stored: 9, is_unfit: false, is_slow: false };
        let first =
            |other| [0, 1].map(|group| best_first(GroupId(group), vec![Successor { node: 3, ..other }, usual])[0]);
        assert_eq!(first(usual), [2, 3]);
        assert_eq!(first(Successor { stored: 8, ..usual }), [2, 3]);
        assert_eq!(first(Successor { is_slow: true, ..usual }), [2, 3]);
        assert_eq!(first(Successor { stored: 8, is_slow: true, ..usual }), [2, 2]);
        assert_eq!(first(Successor { stored: 10, is_unfit: true, ..usual }), [2, 2]);
    }
}
