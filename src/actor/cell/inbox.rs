//! A cell's work on the shard's leader: it queues other nodes' reports for the actor, answers them, and detects that
//! the actor hangs.

use andante_machine::mutant;
use parking_lot::Mutex;

use super::{Cell, Granted, HolderState, pending_messages::PendingMessages};
use andante_campaign::{
    book::CampaignState,
    controller::{Guidance, schedule::Moment, sharing::TrafficUpdate},
    proto::Shrink,
    quality::{Qualities, Quality, changes::QualityLog},
    score::Weights,
};

#[derive(Default)]
pub(super) struct State {
    /// The reports since the actor's previous step, merged into one for each node.
    reports: Mutex<Vec<TrafficUpdate>>,
    guidance: Mutex<Guidance>,
    pending: PendingMessages,
    qualities: Mutex<QualityLog>,
}

/// The leader's answer to a report. It shows the result of the actor's previous step, so a grant that the report asks
/// for arrives with a later answer.
#[derive(Debug)]
pub struct LeaderAnswer {
    /// The state of the campaign's actor. A dormant one starts at the next tick.
    pub actor: HolderState,
    /// The weights to score with.
    pub weights: Weights,
    /// The qualities of the campaign's tracks, unless the cell has them already.
    pub qualities: Option<Qualities>,
    /// How long the cell may be quiet.
    pub quiet_ms: u64,
    /// Whether the reporting node gets no allowance for now.
    pub is_refused: bool,
    /// Whether the leader can issue tokens for a node that has none.
    pub has_tokens: bool,
    /// Whether the campaign's free money does not pay for another token.
    pub nothing_free: bool,
    /// Until this time, the daily cap leaves nothing for another allowance.
    pub capped_until_ms: u64,
    /// The allowances that were applied for the reporting holder and that it has not received yet.
    pub granted: Vec<Granted>,
}

/// What waits for a campaign's actor.
#[derive(Clone, Copy)]
pub struct Inbox<'a>(pub(super) &'a Cell);

impl<'a> Inbox<'a> {
    fn state(self) -> &'a State {
        &self.0.activity().inbox
    }

    /// Queues another node's report and shrinks for the actor's next step, and answers the report. `campaign` is the
    /// campaign's state in the leader's book.
    pub fn receive(
        self,
        report: TrafficUpdate,
        shrinks: Vec<Shrink>,
        campaign: Option<&CampaignState>,
        at: Moment,
    ) -> LeaderAnswer {
        let guidance = self.state().guidance.lock();
        let quiet_ms = guidance.quiet_ms;
        let is_refused = guidance.refused.contains(&report.holder.node_id);
        drop(guidance);
        self.0.tokens().add_shrinks(shrinks);
        // A refused node would not fetch a grant, so its request does not count.
        self.queue(TrafficUpdate { runs_out: report.runs_out && !is_refused, ..report });
        let needs_own_tokens = report.seen.has_demand() && (is_refused || report.current.is_none() && !report.runs_out);
        let has_own_tokens = || self.0.tokens().block().is_some_and(|block| block.has_left());
        if needs_own_tokens && !has_own_tokens() && self.0.can_get_allowance(at) {
            self.0.wait_for_allowance();
        }
        let newer = campaign.into_iter().flat_map(|campaign| campaign.open.range(report.newest_received() + 1..));
        let granted = newer.filter(|(_, allowance)| allowance.holder == report.holder || mutant!(GrantedToAnybody));
        LeaderAnswer {
            actor: match self.0.state() {
                HolderState::Running if self.is_suspended(at.monotonic_ms) => HolderState::Failed,
                state => state,
            },
            weights: self.0.view().weights,
            qualities: Some(self.0.view().qualities.clone()),
            quiet_ms,
            is_refused,
            has_tokens: self.0.tokens().can_issue(at.monotonic_ms),
            nothing_free: self.0.funds.is_nothing_free(),
            capped_until_ms: self.0.capped_until_ms(),
            granted: granted.map(|(_, allowance)| Granted::from(&**allowance)).collect(),
        }
    }

    fn queue(self, report: TrafficUpdate) {
        let mut reports = self.state().reports.lock();
        match reports.iter_mut().find(|earlier| earlier.holder.node_id == report.holder.node_id) {
            Some(earlier) => earlier.merge(&report),
            None => reports.push(report),
        }
        let spared: u64 = reports.iter().map(|report| report.seen.spared).sum();
        drop(reports);
        let schedule = self.0.schedule();
        if spared > 0 && spared as f32 >= self.0.view().weights.protection_credit {
            // Until the actor steps, each answer would hand out the same protection credit again.
            schedule.request_step();
        } else if report.runs_out || schedule.is_busy() {
            schedule.wake_now();
        } else if report.seen.opportunities + report.seen.takes > 0 || !report.seen.lost.is_empty() {
            schedule.wake();
        }
    }

    /// Remembers a change of the qualities for other nodes.
    pub(super) fn record_qualities(self, before: &Qualities, after: &Qualities) {
        self.state().qualities.lock().record(before, after);
    }

    /// The tracks whose qualities have changed since they had this digest, if the cell remembers them all.
    pub fn qualities_since(self, digest: u64) -> Option<Vec<(u64, Quality)>> {
        self.state().qualities.lock().since(digest, &self.0.view().qualities)
    }

    /// Replaces what the cell tells and allows other nodes.
    pub(crate) fn publish_guidance(self, guidance: &Guidance) {
        self.state().guidance.lock().clone_from(guidance);
    }

    /// Whether the campaign's plan allows a token for another node now. That node has bid with older weights, and without
    /// knowing what the others have won.
    pub fn admits_take(self, now_ms: u64) -> bool {
        let throttle = self.state().guidance.lock().token_throttle;
        !self.0.shard.hosts_actors() || throttle.allows(self.0.traffic().takes(), now_ms)
    }

    /// Removes and returns the queued reports.
    pub(crate) fn take_reports(self) -> Vec<TrafficUpdate> {
        std::mem::take(&mut *self.state().reports.lock())
    }

    /// Counts the opportunities in the queued reports. The second number counts only those that needed more than the boost cap.
    pub(super) fn reported_opportunities(self) -> [u64; 2] {
        let reports = self.state().reports.lock();
        let sum = |of: fn(&TrafficUpdate) -> u64| reports.iter().map(of).sum();
        [sum(|report| report.seen.opportunities), sum(|report| report.seen.out_of_reach)]
    }

    pub(super) fn has_request_for_allowance(self) -> bool {
        self.state().reports.lock().iter().any(|report| report.runs_out)
    }

    /// Counts a message before it is sent to the actor. Returns `false` if the actor hangs and must not get more.
    pub(crate) fn admit_message(self, monotonic_ms: u64) -> bool {
        self.state().pending.admit(monotonic_ms)
    }

    /// Records that the actor has handled a message. Returns whether the cell had suspended itself while it waited.
    pub(crate) fn message_handled(self, monotonic_ms: u64) -> bool {
        let since_ms = self.state().pending.handled(monotonic_ms);
        self.0.shard.is_late(since_ms, monotonic_ms)
    }

    /// Forgets the messages and the guidance of the previous actor.
    pub(super) fn forget_actor(self) {
        self.state().pending.clear();
        self.publish_guidance(&Guidance::default());
    }

    /// The monotonic time since which the actor has had its oldest unhandled message, or 0.
    pub(super) fn pending_since_ms(self) -> u64 {
        self.state().pending.since_ms()
    }

    /// Whether this node runs the campaign's actor, and that actor or its supervisor hangs.
    pub(super) fn is_suspended(self, monotonic_ms: u64) -> bool {
        let shard = &self.0.shard;
        let hangs = shard.is_late(self.pending_since_ms(), monotonic_ms) || shard.supervisor_hangs(monotonic_ms);
        hangs && shard.hosts_actors() && !mutant!(OrphanServes)
    }
}
