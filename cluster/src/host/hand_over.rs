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

/// The time for transferring all leaderships. The groups that are left after it elect their leaders themselves.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a hand-over checks its progress.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// The most log entries that a successor may lack. Writes are blocked until it has caught up.
const MAX_LAG: u64 = 1_000;
/// A failover waits for three writes in turn: the candidate's vote, the votes of the others, and the first entry.
const WRITES_OF_A_FAILOVER: u32 = 3;

/// Transfers every leadership of this node to another voter, and announces to the peers that this node is leaving.
/// Returns how many groups with other voters it still leads.
pub(super) async fn hand_over(shared: &Arc<Shared>) -> usize {
    shared.leaders.set_leaving(shared.node_id, true);
    shared.peers.notify_leads();
    let handed_over = async {
        loop {
            let groups = groups_to_hand_over(shared);
            join_all(groups.iter().map(|group| hand_over_group(shared, group))).await;
            // A transfer to this node may already be under way, so the node is done only if it still leads nothing after a
            // pause. If it has just become a leader, the pause also lets it learn how far its followers are.
            sleep(CHECK_EVERY).await;
            if groups.is_empty() && groups_to_hand_over(shared).is_empty() {
                return;
            }
        }
    };
    if timeout(HAND_OVER_TIMEOUT, handed_over).await.is_ok() {
        return 0;
    }
    let left = groups_to_hand_over(shared).len();
    tracing::warn!(left, "leaderships could not be transferred; the remaining voters elect leaders");
    left
}

/// The groups that this node leads and that another node could take over.
fn groups_to_hand_over(shared: &Shared) -> Vec<Arc<Group>> {
    shared.groups.all().into_iter().filter(|group| leads(group) && has_others(group, shared)).collect()
}

/// Whether a group has a voter on another node that is not leaving. Nodes that stop together must not wait for each other.
fn has_others(group: &Group, shared: &Shared) -> bool {
    let stays = |voter: NodeId| voter != shared.node_id && !shared.leaders.is_leaving(voter);
    group.raft.server_metrics().borrow_watched().membership_config.voter_ids().any(stays)
}

pub(super) fn leads(group: &Group) -> bool {
    group.raft.server_metrics().borrow_watched().state == ServerState::Leader
}

/// Returns the voters that can take over a group now, with the best one first. Such a voter is on another node that is not
/// leaving or away, has answered within the lease, and lacks at most [`MAX_LAG`] log entries.
pub(super) fn successors(shared: &Shared, group: &Group) -> Vec<NodeId> {
    let metrics = group.raft.metrics().borrow_watched().clone();
    let last_replies = metrics.heartbeat.unwrap_or_default();
    let matched = metrics.replication.unwrap_or_default();
    let last_index = metrics.last_log_index.unwrap_or(0);
    let mut able = Vec::new();
    for node in metrics.committed_membership_config.voter_ids() {
        if node == shared.node_id || shared.leaders.is_leaving(node) || shared.away(node).is_some() {
            continue;
        }
        // A replica whose data differs from that of the majority must not lead.
        if shared.vitals.differs(node, group.id()) {
            continue;
        }
        let is_answering = matches!(last_replies.get(&node), Some(Some(at)) if at.elapsed() < LEASE);
        let stored = matched.get(&node).and_then(Option::as_ref).map_or(0, |id| id.index);
        if !is_answering || stored + MAX_LAG < last_index {
            continue;
        }
        let is_unfit = shared.unfit(node).is_some();
        let is_slow = !extra_write_time(shared, node).is_zero();
        able.push(Successor { node, stored, is_unfit, is_slow });
    }
    best_first(group.id(), able)
}

#[derive(Debug, Clone, Copy)]
struct Successor {
    node: NodeId,
    /// The index of the last log entry that the node has stored.
    stored: u64,
    is_unfit: bool,
    /// Whether the node's disk is slow.
    is_slow: bool,
}

/// Orders the possible successors, with the best one first. Nodes that are unfit to lead come last. Among nodes of equal
/// fitness, those that both lack log entries and have a slow disk come last.
fn best_first(group: GroupId, mut able: Vec<Successor>) -> Vec<NodeId> {
    able.sort_by_key(|successor| successor.node);
    // Groups start with different voters, so that the leaderships are spread.
    let first = group.0 as usize % able.len().max(1);
    able.rotate_left(first);
    // A successor stands for election only once it has stored the whole log. On a slow disk, its transfer can time out
    // before that, and it would then compete with the next successor. The sort is stable, so equals keep their turns.
    let furthest = able.iter().map(|successor| successor.stored).max().unwrap_or(0);
    able.sort_by_key(|successor| (successor.is_unfit, successor.is_slow && successor.stored < furthest));
    able.iter().map(|successor| successor.node).collect()
}

/// Tries one successor after the other, until this node no longer leads the group.
async fn hand_over_group(shared: &Shared, group: &Group) {
    for successor in successors(shared, group) {
        if !leads(group) || transfer(shared, group, successor).await {
            return;
        }
    }
}

/// How much longer than usual a write may take on a node, judged by its disk's sync time. A node that has just started has
/// not measured its disk yet, so it gets the time of the cluster's slowest disk.
fn extra_write_time(shared: &Shared, node: NodeId) -> Duration {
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
    if shared.unfit(shared.node_id).is_some() {
        return false;
    }
    let failover_time = WRITES_OF_A_FAILOVER * extra_write_time(shared, successor);
    for node in directory.nodes.keys() {
        if let Some((_, link_changed_ago)) = shared.leaders.reachable(*node)
            && link_changed_ago < failover_time
        {
            return true;
        }
    }
    led_for.is_some_and(|led_for| led_for < failover_time)
}

/// Delays other elections so that the successor has time to write its log and its vote to disk. Returns the delay.
pub(super) fn await_successor(shared: &Shared, group: &Group, leader: &Vote, successor: NodeId) -> Duration {
    let delay = extra_write_time(shared, successor);
    group.log.await_successor(leader, successor, delay);
    delay
}

/// Asks `successor` to take over a group, and waits until this replica's vote changes or the time runs out. Returns whether
/// this replica has voted for the successor.
pub(super) async fn transfer(shared: &Shared, group: &Group, successor: NodeId) -> bool {
    let mut metrics = group.raft.server_metrics();
    let vote = metrics.borrow_watched().vote;
    let extra_time = await_successor(shared, group, &vote, successor);
    if group.raft.trigger().transfer_leader(successor).await.is_err() {
        return false;
    }
    let vote_changed = async {
        while metrics.borrow_watched().vote == vote {
            if metrics.changed().await.is_err() {
                // The group has stopped.
                return;
            }
        }
    };
    let timed_out = async {
        sleep(TAKE_OVER_WITHIN).await;
        // On slow disks, an election that has begun gets the time for two more writes. First the successor stores its vote,
        // and then this node does.
        let election = async {
            while group.log.is_electing() {
                sleep(CHECK_EVERY).await;
            }
        };
        let _is_late = timeout(2 * extra_time, election).await.is_err();
    };
    tokio::select! {
        biased;
        () = vote_changed => {}
        () = timed_out => {}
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
