//! When a replica that is new on its node may vote.
//!
//! A replica that is removed from a node loses its vote and the entries that it acknowledged. If the shard later returns to
//! that node, the new replica receives the log from the beginning. That log has old memberships in which the node is a
//! voter, and members that were down since then still believe in them. Two rules keep these members and the new replica
//! from electing an outdated leader:
//!
//! - The replica starts with a vote for the leader that reported the removal, and so rejects all earlier leaders.
//! - The replica neither votes nor stands for election until its log has a newer membership than the one that removed it.
//!   That membership itself is enough if the node is a learner in it. The replica's log is then newer than that of any
//!   member that missed the removal.

use std::io;

use openraft::storage::RaftLogStorage as _;

use crate::{
    GroupId, NodeId,
    directory::{Directory, Replicas},
    raft::{
        log::GroupLog,
        types::{LeaderId, StoredMembership, Vote},
    },
};

/// Whether a replica may vote and stand for election, provided that its log names it as a voter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Eligibility {
    node_id: NodeId,
    /// The log index of the last membership that is known to exclude this node, or 0 if there is none.
    removed_at: u64,
}

impl Eligibility {
    /// Looks up in the directory which membership of the group last excluded this node, if any did.
    pub(crate) fn new(node_id: NodeId, group: GroupId, directory: &Directory) -> Self {
        let removed_at = placed_elsewhere(node_id, group, directory).map_or(0, |replicas| replicas.membership_index);
        Self { node_id, removed_at }
    }

    /// Whether the replica may vote and stand for election, given the latest membership in its log. It may if this node was
    /// never removed, or if that membership is newer than the removal.
    pub(crate) fn is_granted(self, members: &StoredMembership) -> bool {
        let latest = members.log_id().map_or(0, |id| id.index);
        // The removing membership is enough if it keeps this node as a learner. Once that learner is promoted, a majority
        // may need its vote before it learns of the promotion.
        let is_learner = latest == self.removed_at && members.membership().get_node(&self.node_id).is_some();
        self.removed_at == 0 || latest > self.removed_at || is_learner
    }
}

/// Makes a replica that is new on this node reject leaders from before the node left the group.
pub(crate) async fn reject_former_leaders(
    node_id: NodeId,
    directory: &Directory,
    log: &mut GroupLog,
) -> io::Result<()> {
    let Some(replicas) = placed_elsewhere(node_id, log.group(), directory) else { return Ok(()) };
    // No leader has reported the group's members yet, so there is no earlier leader to reject.
    if replicas.confirmed_by == 0 {
        return Ok(());
    }
    let leader_id = LeaderId { term: replicas.confirmed_term, node_id: replicas.confirmed_by };
    log.save_vote(&Vote { leader_id, committed: false }).await
}

/// Returns the directory's record of a group's replicas if this node is not among them, and otherwise `None`. The record also
/// lists a standby, which is the second replica of a shard on two nodes and has no vote. A standby therefore does not count as
/// removed, and may vote as soon as its log makes it a voter.
fn placed_elsewhere(node_id: NodeId, group: GroupId, directory: &Directory) -> Option<&Replicas> {
    directory.replicas.get(&group.shard()?).filter(|replicas| !replicas.nodes.contains(&node_id))
}
