//! Elects a new leader as soon as the connection to the old one breaks, without waiting for the election timeout.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::sleep;

use super::{group::Group, shared::Shared};
use crate::{NodeId, raft::config::LEASE};

/// Delay between the candidacies of two voters, so that they do not split the votes; about as long as an election takes
/// on a busy machine.
const STAGGER: Duration = Duration::from_millis(150);
/// Margin after the lease of the last heartbeat: another voter may have received it a little later.
const AFTER_LEASE: Duration = Duration::from_millis(20);
/// Attempts of one voter.
const TRIES: u32 = 3;

/// The connection to a node broke: starts an election in each group that it led, once its lease is over. A pre-vote
/// makes sure that the other voters lost it, too; if the election fails, the usual timeout follows.
pub(super) fn leader_lost(shared: &Arc<Shared>, node: NodeId) {
    for group in shared.groups.all() {
        group.log.give_up_successor(node);
        if let Some(rank) = rank(&group, shared.node_id, node) {
            tokio::spawn(stand_for_election(Arc::downgrade(&group), node, LEASE + AFTER_LEASE + STAGGER * rank));
        }
    }
}

/// The number of voters whose turn comes before this node's in a group that `lost` leads. Different groups begin with
/// different voters, so that the leaders are spread. `None`: `lost` does not lead it, or this node does not vote.
fn rank(group: &Group, me: NodeId, lost: NodeId) -> Option<u32> {
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    if metrics.current_leader != Some(lost) {
        return None;
    }
    let voters: Vec<NodeId> = metrics.membership_config.voter_ids().filter(|voter| *voter != lost).collect();
    let place = voters.iter().position(|voter| *voter == me)?;
    let count = voters.len();
    Some(((place + count - group.id().0 as usize % count) % count) as u32)
}

async fn stand_for_election(group: Weak<Group>, lost: NodeId, after: Duration) {
    sleep(after).await;
    for _ in 0..TRIES {
        let Some(group) = group.upgrade() else { return };
        // Another voter may have started an election, or the node may be back.
        let still_lost = group.raft.server_metrics().borrow_watched().vote.leader_id.node_id == lost;
        // Refused during the lease: then the node is alive. A stopped group needs no leader.
        if !still_lost || !group.may_vote() || group.raft.trigger().elect(true).await.is_err() {
            return;
        }
        drop(group);
        sleep(STAGGER / TRIES).await;
    }
}
