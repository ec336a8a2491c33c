//! Reads a group's metrics into values for [`crate::placement`].

use openraft::{Instant as _, async_runtime::watch::WatchReceiver};

use super::{Leadership, group::Group};
use crate::{
    NodeId,
    placement::{Progress, ProgressOf, membership},
    raft::types::LogId,
};

/// A group as its leader sees it, with the log entry of its membership.
pub(super) struct GroupObservation {
    pub(super) group: membership::Group,
    pub(super) membership_id: Option<LogId>,
    /// The term in which it leads.
    pub(super) term: u64,
}

impl GroupObservation {
    /// Its voters, unless they are changing.
    pub(super) fn voters(&self) -> Option<Vec<NodeId>> {
        match self.group.voter_sets.as_slice() {
            [voters] if self.group.committed => Some(voters.iter().copied().collect()),
            _ => None,
        }
    }
}

/// Whether this node leads the group.
pub(super) fn leads(group: &Group) -> bool {
    matches!(*group.leadership.borrow(), Leadership::Leader { .. })
}

/// Observes a group; `None`: this node does not lead it.
pub(super) fn observe(group: &Group) -> Option<GroupObservation> {
    let metrics = group.raft.metrics();
    let metrics = metrics.borrow_watched();
    let matched = metrics.replication.as_ref()?;
    let last_replies = metrics.heartbeat.as_ref()?;
    let progress: ProgressOf = matched
        .iter()
        .map(|(node, matched)| {
            let last_reply_ago = last_replies.get(node).and_then(Option::as_ref).map(|at| at.elapsed());
            (*node, Progress { matched: matched.as_ref().map(|id| id.index), last_reply_ago })
        })
        .collect();
    let members = &metrics.membership_config;
    let group = membership::Group {
        leader: metrics.id,
        voter_sets: members.get_joint_config().clone(),
        learners: members.membership().non_write_voter_ids().collect(),
        configured_at: members.log_id().map_or(0, |id| id.index),
        committed: metrics.membership_config.log_id() == metrics.committed_membership_config.log_id(),
        last_log: metrics.last_log_index.unwrap_or(0),
        progress,
    };
    Some(GroupObservation { group, membership_id: *members.log_id(), term: metrics.vote.leader_id.term })
}
