//! Follows the leadership of a group, as its replica on this node knows it.

use std::{sync::Arc, time::Duration};

use openraft::{Instant as _, ServerState, async_runtime::watch::WatchReceiver, errors::Fatal};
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

/// The timer for a group's heartbeats. With openraft's own timers, each group would wake the process and write to the
/// network by itself. Groups with the same `origin` do that together.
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

/// Whether this node alone is a quorum.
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

impl Follow {
    /// Ends with the group.
    pub(crate) async fn run(self, mut applied_by: watch::Receiver<Option<LeaderId>>) {
        let mut server = self.raft.server_metrics();
        let mut heartbeats = heartbeats(self.gate.opened_at, self.group);
        loop {
            let has_followers;
            let (term, now, check_at) = {
                let metrics = server.borrow_watched();
                let members = &metrics.membership_config;
                let may_stand = self.eligibility.is_granted(members);
                // Setting it wakes the group's core.
                if self.raft.runtime_config().is_elect_enabled() != may_stand {
                    self.raft.runtime_config().elect(may_stand);
                }
                let leading = metrics.state == ServerState::Leader;
                has_followers = leading && !is_alone(members, self.node_id);
                let term = metrics.vote.leader_id.term;
                let applied = *applied_by.borrow_and_update();
                let follows = |leader| Leadership::Follower { leader };
                // A new leader first has to apply everything that was acknowledged before its term.
                let is_ready = |node_id: &NodeId| applied == Some(LeaderId { term, node_id: *node_id });
                if !leading {
                    let others = metrics.current_leader.filter(|node| *node != self.node_id);
                    (term, follows(others.filter(is_ready)), None)
                } else if !is_ready(&self.node_id) {
                    (term, follows(None), None)
                } else if is_quorum(members, self.node_id) {
                    (term, Leadership::Leader { term }, None)
                } else {
                    // Without a quorum this leader may have been replaced long ago.
                    let now = Instant::now();
                    match self.acknowledged().map(|at| at + LEASE).filter(|until| *until > now) {
                        Some(until) => (term, Leadership::Leader { term }, Some(until)),
                        None => (term, follows(None), Some(now + QUORUM_CHECK_EVERY)),
                    }
                }
            };
            self.leaders.set_local(self.group, Some((term, now)));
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
        // The machine may end first. The last state that the core published is final once the core has ended.
        while server.changed().await.is_ok() {}
        let running = self.raft.metrics().borrow_watched().running_state.clone();
        if let Some(why) = failure(running)
            && !self.gate.is_stopping()
        {
            self.gate.fatal.fail(format_args!("consensus of {} has stopped: {why}", self.group));
        }
    }

    /// When a quorum last acknowledged this leader.
    fn acknowledged(&self) -> Option<Instant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Instant::now().checked_sub(metrics.last_quorum_acked.as_deref()?.elapsed())
    }
}

/// Why a core has ended, from the last state that it published. `None`: it was shut down.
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
