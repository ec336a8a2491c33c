//! Starts an election early when the connection to a leader breaks. It waits for the leader's lease to end, but not for the
//! random election timeout after it.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::sleep;

use super::{group::Group, shared::Shared};
use crate::{NodeId, raft::config::LEASE};

/// The delay between the candidacies of two voters, so that they do not split the votes. An election takes about this long
/// on a busy machine.
const STAGGER: Duration = Duration::from_millis(150);
/// A candidate waits this long beyond the old leader's lease, because another voter may have got the last heartbeat later.
const AFTER_LEASE: Duration = Duration::from_millis(20);
/// How often a voter stands for election during its turn.
const TRIES: u32 = 3;

/// Schedules an election in each group that `node` led, because the connection to it has broken.
///
/// The election begins with a pre-vote, which fails if the other voters still reach the leader. If no leader is elected
/// here, Raft's ordinary election timeout still applies.
pub(super) fn leader_lost(shared: &Arc<Shared>, node: NodeId) {
    for group in shared.groups.all() {
        group.log.give_up_successor(node);
        if let Some(rank) = rank(&group, shared.node_id, node) {
            tokio::spawn(stand_for_election(Arc::downgrade(&group), node, LEASE + AFTER_LEASE + STAGGER * rank));
        }
    }
}

/// Returns this node's place in the order in which the group's voters stand for election, starting at 0. Returns `None` if
/// the node `lost` does not lead the group, or if this node is not a voter.
fn rank(group: &Group, me: NodeId, lost: NodeId) -> Option<u32> {
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    if metrics.current_leader != Some(lost) {
        return None;
    }
    let mut voters: Vec<NodeId> = metrics.membership_config.voter_ids().filter(|voter| *voter != lost).collect();
    // Each group begins with a different voter, so that the new leaders are spread over the nodes.
    let first = group.id().0 as usize % voters.len().max(1);
    voters.rotate_left(first);
    let rank = voters.iter().position(|voter| *voter == me)?;
    Some(rank as u32)
}

/// Waits for this node's turn, and then starts elections until the group has moved on from its `lost` leader.
async fn stand_for_election(group: Weak<Group>, lost: NodeId, after: Duration) {
    sleep(after).await;
    for _ in 0..TRIES {
        let Some(group) = group.upgrade() else { return };
        // If this replica's vote has changed, an election has already begun.
        let voted_for = group.raft.server_metrics().borrow_watched().vote.leader_id.node_id;
        if voted_for != lost || !group.may_vote() {
            return;
        }
        // Ask openraft for an election. It begins none while the leader's lease lasts, because the leader is then alive. The
        // call fails only in a stopped group.
        let with_pre_vote = true;
        if group.raft.trigger().elect(with_pre_vote).await.is_err() {
            return;
        }
        // The task must not keep a removed group alive while it sleeps.
        drop(group);
        sleep(STAGGER / TRIES).await;
    }
}
