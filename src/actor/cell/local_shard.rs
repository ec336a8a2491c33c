//! The state that the cells of one shard share on one node: whether they may issue tokens, which of them the next tick
//! must poll, and which tokens other nodes must count for frequency caps.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use andante_campaign::{controller::schedule::Site, quality::usual::UsualSkips};
use andante_cluster::ShardId;
use andante_machine::mutant;
use parking_lot::{Mutex, MutexGuard};

use super::{CapMemory, NodeMemory};

/// Cells issue tokens for this long after the shard's leader last answered their node. An election ends much sooner.
pub const LEADER_SILENCE_MS: u64 = 5_000;

/// After a request with a history, a node without a replica holds allowances of capped campaigns for this long.
const HISTORY_LASTS_MS: u64 = 600_000;
/// The news that another replica has no memory left for frequency caps holds for this long. Nodes repeat it each second.
const CAP_MEMORY_NEWS_MS: u64 = 3_000;

/// The most issued tokens that wait to be sent to other nodes. Those nodes count further ones when they have outcomes.
const ISSUED_MAX: usize = 65_536;

/// An issued token of a campaign that has a frequency cap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IssuedToken {
    /// The campaign's key.
    pub campaign: u64,
    /// Its incarnation.
    pub incarnation: u32,
    /// The allowance.
    pub number: u32,
    /// Sequence number within it.
    pub sequence: u32,
    /// Hash of the listener.
    pub listener: u64,
    /// When it was issued, in UTC milliseconds.
    pub at_ms: u64,
}

/// Why a tick polls a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WakeReason {
    /// The cell was woken by traffic or by urgent work.
    Requested,
    /// The cell's timer for this monotonic time is due.
    Timer(u64),
}

/// An answer from the shard's leader.
#[derive(Debug)]
struct Answer {
    /// The monotonic time at which this node sent the call.
    called_ms: u64,
    /// The leader had applied the shard's log up to this index.
    applied_index: u64,
}

/// The state that the cells of one shard share on one node.
#[derive(Debug)]
pub struct LocalShard {
    /// The shard.
    pub id: ShardId,
    /// Time between two ticks.
    pub tick_ms: u64,
    /// The campaigns' actors are on this node.
    hosts_actors: AtomicBool,
    /// The cells may issue tokens until this monotonic time.
    until_ms: AtomicU64,
    /// Answers that count only once this node has followed the log as far as the leader had. Before that, the node may
    /// not know that a campaign was paused.
    answers: Mutex<VecDeque<Answer>>,
    /// One of those answers has waited in vain for [`LEADER_SILENCE_MS`].
    has_stalled: AtomicBool,
    /// The campaigns whose cells the next tick polls.
    woken: Mutex<Vec<u64>>,
    /// The monotonic time and the campaign of each cell's timer.
    timers: Mutex<BTreeSet<(u64, u64)>>,
    /// Campaigns whose actors on this node failed too often.
    quarantined: Mutex<Vec<u64>>,
    /// The cells have the counts for frequency caps.
    knows_listeners: AtomicBool,
    /// Until this monotonic time, the node expects further requests with a history for capped campaigns.
    histories_until_ms: AtomicU64,
    /// Until this monotonic time, another replica has no memory left for frequency caps.
    cap_memory_full_until_ms: AtomicU64,
    /// Issued tokens that other nodes do not know of yet.
    issued: Mutex<Vec<IssuedToken>>,
    /// The monotonic time of the first take since the supervisor's previous tick, or 0 if there was none.
    unseen_take_ms: AtomicU64,
    /// What it shares with the other shards of its node.
    pub(super) memory: Arc<NodeMemory>,
}

impl LocalShard {
    /// A shard without a known leader.
    pub fn new(id: ShardId, tick_ms: u64) -> Arc<Self> {
        Self::of_node(id, tick_ms, Arc::default())
    }

    /// The same for a node with several shards.
    pub(crate) fn of_node(id: ShardId, tick_ms: u64, memory: Arc<NodeMemory>) -> Arc<Self> {
        Arc::new(Self {
            memory,
            id,
            tick_ms,
            hosts_actors: AtomicBool::new(false),
            until_ms: AtomicU64::new(0),
            answers: Mutex::default(),
            has_stalled: AtomicBool::new(false),
            woken: Mutex::default(),
            timers: Mutex::default(),
            quarantined: Mutex::default(),
            knows_listeners: AtomicBool::new(false),
            histories_until_ms: AtomicU64::new(0),
            cap_memory_full_until_ms: AtomicU64::new(0),
            issued: Mutex::default(),
            unseen_take_ms: AtomicU64::new(0),
        })
    }

    /// Locks what all shards of this node have learned about skips. Take no other lock meanwhile.
    pub fn usual_skips(&self) -> MutexGuard<'_, UsualSkips> {
        self.memory.usual_skips.lock()
    }

    /// Whether this node runs the actors of the shard's campaigns.
    pub fn hosts_actors(&self) -> bool {
        self.hosts_actors.load(Ordering::Acquire)
    }

    pub(super) fn site(&self) -> Site {
        Site { tick_ms: self.tick_ms, is_leader: self.hosts_actors() }
    }

    /// Whether cells may issue tokens. They may if this node leads the shard, led it recently, or recently got an
    /// answer from its leader.
    pub fn may_issue(&self, monotonic_ms: u64) -> bool {
        monotonic_ms <= self.until_ms.load(Ordering::Acquire) || mutant!(SilenceIgnored)
    }

    /// Records that this node leads the shard.
    pub fn lead(&self) {
        self.unseen_take_ms.store(0, Ordering::Relaxed);
        self.until_ms.store(u64::MAX, Ordering::Release);
        self.hosts_actors.store(true, Ordering::Release);
    }

    /// Records that this node has lost its quorum. Another node may lead and pause campaigns, so the silence counts
    /// from now.
    pub(crate) fn isolate(&self, monotonic_ms: u64) {
        self.until_ms.fetch_min(monotonic_ms + LEADER_SILENCE_MS, Ordering::AcqRel);
    }

    /// Records that this node does not lead the shard. Its cells keep issuing tokens for up to [`LEADER_SILENCE_MS`].
    pub fn follow(&self, monotonic_ms: u64) {
        self.isolate(monotonic_ms);
        self.hosts_actors.store(false, Ordering::Release);
    }

    /// Records that the leader, which had applied its log up to this index, answered a call sent at `called_ms`. The
    /// answer takes effect in [`LocalShard::follow_log`].
    pub fn leader_answered(&self, called_ms: u64, applied_index: u64) {
        let mut answers = self.answers.lock();
        while answers.front().is_some_and(|answer| answer.called_ms + LEADER_SILENCE_MS <= called_ms) {
            answers.pop_front();
            self.has_stalled.store(true, Ordering::Relaxed);
        }
        answers.push_back(Answer { called_ms, applied_index });
    }

    /// Whether this node has stayed behind the leader's log for [`LEADER_SILENCE_MS`], and has not caught up since.
    pub fn has_stalled(&self) -> bool {
        self.has_stalled.load(Ordering::Relaxed)
    }

    /// Whether answers wait until this node has followed the log.
    pub fn awaits_log(&self) -> bool {
        !self.answers.lock().is_empty()
    }

    /// Records that this node's cells reflect the shard's log up to this index.
    pub fn follow_log(&self, applied_index: u64) {
        let mut answers = self.answers.lock();
        while let Some(Answer { called_ms, .. }) = answers.pop_front_if(|answer| answer.applied_index <= applied_index)
        {
            // If this node has become leader meanwhile, its time is already later than any other.
            self.until_ms.fetch_max(called_ms + LEADER_SILENCE_MS, Ordering::AcqRel);
            self.has_stalled.store(false, Ordering::Relaxed);
        }
    }

    /// Whether cells on this node can enforce frequency caps without a history. That needs a local replica that is in sync.
    pub fn knows_listeners(&self) -> bool {
        self.knows_listeners.load(Ordering::Acquire)
    }

    /// Sets [`LocalShard::knows_listeners`].
    pub fn set_knows_listeners(&self, knows: bool) {
        self.knows_listeners.store(knows, Ordering::Release);
    }

    /// Records a request with a history for a capped campaign.
    #[inline]
    pub(super) fn note_history(&self, monotonic_ms: u64) {
        let until_ms = monotonic_ms + HISTORY_LASTS_MS;
        // Writing at each request would take the cache line from the other threads that score.
        if until_ms >= self.histories_until_ms.load(Ordering::Relaxed) + 1_000 {
            self.histories_until_ms.store(until_ms, Ordering::Relaxed);
        }
    }

    /// Whether there was such a request lately.
    pub(super) fn gets_histories(&self, monotonic_ms: u64) -> bool {
        monotonic_ms < self.histories_until_ms.load(Ordering::Relaxed)
    }

    /// The memory of the frequency caps in all shards of this node.
    pub fn cap_memory(&self) -> &CapMemory {
        &self.memory.caps
    }

    /// Whether a node with a replica has no memory left for frequency caps. Every replica counts each placement of a
    /// request without a history, so no node may make one.
    pub fn is_cap_memory_full(&self, monotonic_ms: u64) -> bool {
        monotonic_ms < self.cap_memory_full_until_ms.load(Ordering::Relaxed)
            || self.memory.caps.is_full() && (self.knows_listeners() || self.hosts_actors())
    }

    /// Records the news that another replica has no memory left for frequency caps.
    pub fn note_cap_memory_full(&self, monotonic_ms: u64) {
        self.cap_memory_full_until_ms.store(monotonic_ms + CAP_MEMORY_NEWS_MS, Ordering::Relaxed);
    }

    /// Queues a token that other nodes must count for a frequency cap.
    pub fn queue_issued(&self, token: IssuedToken) {
        let mut issued = self.issued.lock();
        if issued.len() < ISSUED_MAX {
            issued.push(token);
        }
    }

    /// Removes and returns the queued tokens.
    pub fn take_issued(&self) -> Vec<IssuedToken> {
        std::mem::take(&mut *self.issued.lock())
    }

    /// Whether tokens are queued.
    pub fn has_issued(&self) -> bool {
        !self.issued.lock().is_empty()
    }

    /// Records a take. It makes the shard need a tick, by which the supervisor shows that it still works.
    pub(super) fn note_take(&self, monotonic_ms: u64) {
        if self.unseen_take_ms.load(Ordering::Relaxed) == 0 {
            // Two takes may race here, but their times hardly differ.
            self.unseen_take_ms.store(monotonic_ms.max(1), Ordering::Relaxed);
        }
    }

    /// Records a tick of the supervisor. Returns whether the cells had suspended themselves while they waited for it.
    pub fn supervisor_ticked(&self, monotonic_ms: u64) -> bool {
        let was_late = self.supervisor_hangs(monotonic_ms);
        self.unseen_take_ms.store(0, Ordering::Relaxed);
        was_late
    }

    pub(super) fn supervisor_hangs(&self, monotonic_ms: u64) -> bool {
        self.is_late(self.unseen_take_ms.load(Ordering::Relaxed), monotonic_ms)
    }

    /// Whether more than two ticks have passed since `since_ms`. A time of 0 means that nothing is waiting.
    pub(super) fn is_late(&self, since_ms: u64, monotonic_ms: u64) -> bool {
        since_ms != 0 && monotonic_ms > since_ms + 2 * self.tick_ms
    }

    /// Has the next tick poll this campaign's cell.
    pub(super) fn wake(&self, campaign: u64) {
        self.woken.lock().push(campaign);
    }

    /// Has the first tick after this monotonic time poll the campaign's cell.
    pub(super) fn set_timer(&self, until_ms: u64, campaign: u64) {
        self.timers.lock().insert((until_ms, campaign));
    }

    /// Removes and returns the campaigns whose cells this tick must poll.
    pub fn take_woken(&self, monotonic_ms: u64) -> Vec<(u64, WakeReason)> {
        let woken = std::mem::take(&mut *self.woken.lock());
        let mut due: Vec<_> = woken.into_iter().map(|campaign| (campaign, WakeReason::Requested)).collect();
        let mut timers = self.timers.lock();
        while let Some((at_ms, campaign)) = timers.first().copied().filter(|(at_ms, _)| *at_ms <= monotonic_ms) {
            timers.pop_first();
            due.push((campaign, WakeReason::Timer(at_ms)));
        }
        due
    }

    /// Records that a campaign was quarantined on this node, or that its quarantine was lifted.
    pub(crate) fn set_quarantined(&self, campaign: u64, quarantined: bool) {
        let mut all = self.quarantined.lock();
        all.retain(|other| *other != campaign);
        if quarantined {
            all.push(campaign);
        }
    }

    /// The campaigns whose actors on this node failed too often.
    pub fn quarantined(&self) -> Vec<u64> {
        self.quarantined.lock().clone()
    }

    /// Whether a cell must be polled or a token was issued.
    pub(crate) fn needs_tick(&self, monotonic_ms: u64) -> bool {
        self.due_ms() <= monotonic_ms
    }

    /// The monotonic time from which the shard needs a tick, or `u64::MAX` if it needs none.
    pub fn due_ms(&self) -> u64 {
        if self.unseen_take_ms.load(Ordering::Relaxed) != 0 || !self.woken.lock().is_empty() {
            return 0;
        }
        self.timers.lock().first().map_or(u64::MAX, |(at_ms, _)| *at_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_issue_tokens_on_the_leader_and_for_a_while_after_its_answer() {
        let shard = LocalShard::new(ShardId(0), 100);
        assert!(!shard.may_issue(1));
        shard.leader_answered(1_000, 7);
        shard.follow_log(7);
        assert!(shard.may_issue(1_000 + LEADER_SILENCE_MS) && !shard.may_issue(1_001 + LEADER_SILENCE_MS));
        shard.lead();
        shard.leader_answered(2_000, 7);
        shard.follow_log(7);
        assert!(shard.hosts_actors() && shard.may_issue(u64::MAX - 1), "an answer that came late");
        shard.follow(3_000);
        shard.follow(4_000);
        assert!(!shard.hosts_actors() && shard.may_issue(3_000 + LEADER_SILENCE_MS));
        assert!(!shard.may_issue(3_001 + LEADER_SILENCE_MS), "knowing a leader does not extend the time");
    }

    #[test]
    fn the_silence_of_a_leader_counts_from_the_loss_of_its_quorum() {
        let shard = LocalShard::new(ShardId(0), 100);
        shard.lead();
        shard.isolate(1_000);
        assert!(shard.hosts_actors() && shard.may_issue(1_000 + LEADER_SILENCE_MS));
        assert!(!shard.may_issue(1_001 + LEADER_SILENCE_MS));
        shard.follow(20_000);
        assert!(!shard.may_issue(20_000), "it knows of a leader, but not what that one has paused");
        shard.lead();
        assert!(shard.may_issue(30_000));
    }

    #[test]
    fn an_answer_counts_once_the_node_knows_what_the_leader_knew() {
        let shard = LocalShard::new(ShardId(0), 100);
        shard.leader_answered(1_000, 10);
        shard.leader_answered(2_000, 20);
        shard.follow_log(9);
        assert!(!shard.may_issue(1_001), "a campaign may be paused by entry 10");
        shard.follow_log(19);
        assert!(shard.may_issue(1_000 + LEADER_SILENCE_MS) && !shard.may_issue(1_001 + LEADER_SILENCE_MS));
        assert!(shard.awaits_log());
        shard.leader_answered(2_000 + LEADER_SILENCE_MS, 30);
        shard.follow_log(29);
        assert!(!shard.may_issue(2_000 + LEADER_SILENCE_MS), "too old to count");
        shard.follow_log(30);
        assert!(shard.may_issue(2_000 + 2 * LEADER_SILENCE_MS) && !shard.awaits_log());
    }

    #[test]
    fn a_tick_gets_the_cells_that_were_woken_and_those_whose_timers_are_due() {
        let shard = LocalShard::new(ShardId(0), 100);
        [3, 1].into_iter().for_each(|campaign| shard.wake(campaign));
        [(700, 2), (500, 4), (500, 3)].into_iter().for_each(|(at_ms, campaign)| shard.set_timer(at_ms, campaign));
        assert_eq!(shard.take_woken(499), [(3, WakeReason::Requested), (1, WakeReason::Requested)]);
        assert!(!shard.needs_tick(499) && shard.needs_tick(500));
        assert_eq!(shard.take_woken(699), [(3, WakeReason::Timer(500)), (4, WakeReason::Timer(500))]);
        assert_eq!(shard.take_woken(700), [(2, WakeReason::Timer(700))]);
        assert!(shard.take_woken(u64::MAX).is_empty() && shard.due_ms() == u64::MAX);
    }
}
