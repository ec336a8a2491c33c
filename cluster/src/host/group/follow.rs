//! Follows the leadership of a group, as its replica on this node knows it.

use std::{sync::Arc, time::Duration};

use openraft::{
    Instant as _, ServerState, async_runtime::watch::WatchReceiver, errors::Fatal, metrics::RaftServerMetrics,
};
use tokio::{
    sync::watch,
    time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until},
};

use super::{Leadership, eligibility::Eligibility, leaders::LeaderTable};
use crate::{
    GroupId, NodeId,
    host::gate::Gate,
    raft::{
        config::{HEARTBEAT, LEASE},
        types::{LeaderId, Raft, StoredMembership, TypeConfig},
    },
};

/// How often a leader without a quorum checks whether it has one again.
const QUORUM_CHECK_EVERY: Duration = Duration::from_millis(200);
/// This many groups in a row send their heartbeats together. A larger batch would delay the node's other work.
const GROUPS_PER_BATCH: u32 = 32;
/// The number of moments within [`HEARTBEAT`] at which a batch may be sent.
const PHASES: u32 = 4;

/// Creates the timer for a group's heartbeats. All timers count from the same `origin`, so each batch of groups sends its
/// heartbeats at the same moment. With openraft's own timers, each group would wake the process and write to the network
/// alone.
fn heartbeats(origin: Instant, group: GroupId) -> Interval {
    let phase = group.0 / GROUPS_PER_BATCH % PHASES;
    let mut timer = interval_at(origin + HEARTBEAT / PHASES * phase, HEARTBEAT);
    timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
    timer
}

/// Whether this node is the only member.
pub(crate) fn is_alone(membership: &StoredMembership, me: NodeId) -> bool {
    let mut members = membership.nodes().map(|(id, _)| *id);
    members.next() == Some(me) && members.next().is_none()
}

/// Whether this node is the only voter, and so a quorum by itself.
pub(crate) fn is_quorum(membership: &StoredMembership, me: NodeId) -> bool {
    let mut voters = membership.voter_ids();
    voters.next() == Some(me) && voters.next().is_none()
}

/// Publishes the leadership of a group as its replica on this node knows it, and triggers its heartbeats.
pub(crate) struct Follow {
    pub(crate) node_id: NodeId,
    pub(crate) group: GroupId,
    pub(crate) raft: Raft,
    pub(crate) eligibility: Eligibility,
    pub(crate) gate: Arc<Gate>,
    pub(crate) leaders: Arc<LeaderTable>,
}

/// The state of a group at one moment.
struct Observed {
    term: u64,
    leadership: Leadership,
    /// When the leadership must be judged again, even if openraft reports no change.
    check_at: Option<Instant>,
    /// Whether this replica leads other members, and so has to send heartbeats.
    has_followers: bool,
}

impl Follow {
    /// Publishes each change of the group's leadership and triggers its heartbeats, until the group stops. An unexpected
    /// stop fails the node. `applied_by` names the leader who wrote the last entry that this replica has applied.
    pub(crate) async fn run(self, mut applied_by: watch::Receiver<Option<LeaderId>>) {
        let mut server = self.raft.server_metrics();
        let mut heartbeats = heartbeats(self.gate.opened_at, self.group);
        loop {
            let Observed { term, leadership, check_at, has_followers } = {
                let metrics = server.borrow_watched();
                self.update_candidacy(&metrics.membership_config);
                let applied = *applied_by.borrow_and_update();
                self.observe(&metrics, applied)
            };
            self.leaders.set_local(self.group, Some((term, leadership)));
            let alive = tokio::select! {
                changed = server.changed() => changed.is_ok(),
                changed = applied_by.changed() => changed.is_ok(),
                _ = heartbeats.tick(), if has_followers => self.raft.trigger().heartbeat().await.is_ok(),
                () = async { sleep_until(check_at.unwrap_or_else(Instant::now)).await }, if check_at.is_some() => true,
            };
            if !alive {
                break;
            }
        }
        self.leaders.set_local(self.group, None);
        // Wait for openraft's core task to end, because only then does it say why. The state machine may have ended earlier.
        while server.changed().await.is_ok() {}
        let running = self.raft.metrics().borrow_watched().running_state.clone();
        if let Some(why) = failure(running)
            && !self.gate.is_stopping()
        {
            self.gate.fatal.fail(format_args!("consensus of {} has stopped: {why}", self.group));
        }
    }

    /// Lets openraft start elections only while this replica is eligible.
    fn update_candidacy(&self, members: &StoredMembership) {
        let may_stand = self.eligibility.is_granted(members);
        // Each write of the setting wakes openraft's core task, so it is written only when it changes.
        if self.raft.runtime_config().is_elect_enabled() != may_stand {
            self.raft.runtime_config().elect(may_stand);
        }
    }

    /// Decides who counts as the leader. Being elected is not enough. A leader must have applied an entry of its own term,
    /// because only then has it applied all acknowledged writes, and it must still reach a quorum.
    fn observe(&self, metrics: &RaftServerMetrics<TypeConfig>, applied_by: Option<LeaderId>) -> Observed {
        let members = &metrics.membership_config;
        let term = metrics.vote.leader_id.term;
        let is_elected = metrics.state == ServerState::Leader;
        let is_ready = |node_id: NodeId| applied_by == Some(LeaderId { term, node_id });
        let has_followers = is_elected && !is_alone(members, self.node_id);
        let no_leader =
            Observed { term, leadership: Leadership::Follower { leader: None }, check_at: None, has_followers };
        if !is_elected {
            let leader = metrics.current_leader.filter(|node| *node != self.node_id && is_ready(*node));
            return Observed { leadership: Leadership::Follower { leader }, ..no_leader };
        }
        if !is_ready(self.node_id) {
            return no_leader;
        }
        let leadership = Leadership::Leader { term };
        if is_quorum(members, self.node_id) {
            return Observed { leadership, ..no_leader };
        }
        let now = Instant::now();
        match self.acknowledged().map(|at| at + LEASE) {
            Some(lease_end) if now < lease_end => Observed { leadership, check_at: Some(lease_end), ..no_leader },
            // Report no leader, because without a quorum this node may have been replaced long ago.
            _ => Observed { check_at: Some(now + QUORUM_CHECK_EVERY), ..no_leader },
        }
    }

    /// When a quorum last acknowledged this leader.
    fn acknowledged(&self) -> Option<Instant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Instant::now().checked_sub(metrics.last_quorum_acked.as_deref()?.elapsed())
    }
}

/// Why openraft's core task has ended, from the last state that it published. Returns `None` after an orderly shutdown.
fn failure(running: Result<(), Fatal<TypeConfig>>) -> Option<String> {
    match running {
        Err(Fatal::Stopped) => None,
        Err(why) => Some(why.to_string()),
        // A panicking core publishes nothing.
        Ok(()) => Some("it panicked".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn groups_that_begin_to_lead_at_different_times_send_their_heartbeats_together() {
        let origin = Instant::now();
        for (group, offset_ms) in [(1, 0), (31, 0), (32, 75), (127, 225), (128, 0)] {
            tokio::time::advance(Duration::from_millis(1_234)).await;
            let mut timer = heartbeats(origin, GroupId(group));
            timer.tick().await;
            let begun = Instant::now();
            timer.tick().await;
            assert!(begun.elapsed() <= HEARTBEAT, "group {group}");
            assert_eq!(origin.elapsed().as_millis() % HEARTBEAT.as_millis(), offset_ms, "group {group}");
        }
    }

    #[test]
    fn a_core_that_ends_without_a_shutdown_has_failed() {
        assert_eq!(failure(Err(Fatal::Stopped)), None);
        assert_eq!(failure(Err(Fatal::Panicked)).as_deref(), Some("panicked"));
        assert_eq!(failure(Ok(())).as_deref(), Some("it panicked"));
    }
}
