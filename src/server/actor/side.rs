//! This node's side of a shard, as the shard's cells see it: where their campaigns' owners are, which cells wait for the next
//! tick, and which listeners other nodes have to hear of.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use andante_cluster::ShardId;
use andante_machine::mutant;
use parking_lot::Mutex;

/// Cells hand out for this long after their node last heard of the shard's leader, where their campaigns have their owners.
/// An election is over long before.
pub const OWNER_SILENCE_MS: u64 = 5_000;

/// Tokens that wait until other nodes hear of them. Of further ones they hear when these have outcomes.
const HANDED_OUT_MAX: usize = 65_536;

/// A token of a campaign with a frequency cap that a node handed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandedOut {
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
    /// When, node time.
    pub at_ms: u64,
}

/// Why a tick comes to a campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// Its cell has asked for it.
    Touched,
    /// It has waited until this moment, monotonic time.
    At(u64),
}

/// What the shard's leader answered.
#[derive(Debug)]
struct Answer {
    /// When it was called, monotonic time.
    called_ms: u64,
    /// It had applied the shard's log up to here.
    applied_index: u64,
}

/// One node's side of a shard.
#[derive(Debug)]
pub struct ShardSide {
    /// The shard.
    pub id: ShardId,
    /// Time between two ticks.
    pub tick_ms: u64,
    /// The campaigns' actors are on this node.
    has_owners: AtomicBool,
    /// Until when its cells may hand out, monotonic time.
    until_ms: AtomicU64,
    /// Answers of the leader that count once this node has followed the log as far: until then it may not know that
    /// campaigns were paused.
    answers: Mutex<VecDeque<Answer>>,
    /// Campaigns whose turn comes with the next tick.
    touched: Mutex<Vec<u64>>,
    /// Those that saw traffic, but have nothing to do before this moment, monotonic time.
    waiting: Mutex<BTreeSet<(u64, u64)>>,
    /// Campaigns whose actors on this node failed too often.
    quarantined: Mutex<Vec<u64>>,
    /// Its cells know who heard their campaigns.
    knows_listeners: AtomicBool,
    /// Of the latest tokens: other nodes don't know of them yet.
    handed_out: Mutex<Vec<HandedOut>>,
    /// Since when tokens have been handed out that the shard's supervisor has not seen, monotonic time; 0: none.
    unseen_take_ms: AtomicU64,
}

impl ShardSide {
    /// A shard without a known leader.
    pub fn new(id: ShardId, tick_ms: u64) -> Arc<Self> {
        Arc::new(Self {
            id,
            tick_ms,
            has_owners: AtomicBool::new(false),
            until_ms: AtomicU64::new(0),
            answers: Mutex::default(),
            touched: Mutex::default(),
            waiting: Mutex::default(),
            quarantined: Mutex::default(),
            knows_listeners: AtomicBool::new(false),
            handed_out: Mutex::default(),
            unseen_take_ms: AtomicU64::new(0),
        })
    }

    /// Whether the campaigns have their owners on this node.
    pub fn has_owners(&self) -> bool {
        self.has_owners.load(Ordering::Acquire)
    }

    /// Whether cells may hand out: this node leads the shard, or has lately led it or heard of its leader.
    pub fn may_hand_out(&self, monotonic_ms: u64) -> bool {
        monotonic_ms <= self.until_ms.load(Ordering::Acquire) || mutant!(SilenceIgnored)
    }

    /// This node leads the shard.
    pub fn lead(&self) {
        self.unseen_take_ms.store(0, Ordering::Relaxed);
        self.until_ms.store(u64::MAX, Ordering::Release);
        self.has_owners.store(true, Ordering::Release);
    }

    /// This node has lost its quorum. Another one may lead and pause campaigns, so the silence counts from now.
    pub(super) fn isolate(&self, monotonic_ms: u64) {
        self.until_ms.fetch_min(monotonic_ms + OWNER_SILENCE_MS, Ordering::AcqRel);
    }

    /// Another node leads it, or none. Cells that handed out until now go on for a while.
    pub(super) fn follow(&self, monotonic_ms: u64) {
        self.isolate(monotonic_ms);
        self.has_owners.store(false, Ordering::Release);
    }

    /// The shard's leader, with its log applied up to this index, answered a call that was sent at this moment. It counts
    /// with [`ShardSide::follow_log`].
    pub fn heard(&self, called_ms: u64, applied_index: u64) {
        let mut answers = self.answers.lock();
        while answers.front().is_some_and(|answer| answer.called_ms + OWNER_SILENCE_MS <= called_ms) {
            answers.pop_front();
        }
        answers.push_back(Answer { called_ms, applied_index });
    }

    /// Whether answers wait until this node has followed the log.
    pub fn awaits_log(&self) -> bool {
        !self.answers.lock().is_empty()
    }

    /// Cells on this node have followed the shard's log up to this index.
    pub fn follow_log(&self, applied_index: u64) {
        let mut answers = self.answers.lock();
        while let Some(Answer { called_ms, .. }) = answers.pop_front_if(|answer| answer.applied_index <= applied_index)
        {
            // This node may have become leader meanwhile: that is later than any other moment.
            self.until_ms.fetch_max(called_ms + OWNER_SILENCE_MS, Ordering::AcqRel);
        }
    }

    /// Whether cells on this node can count for frequency caps: they follow a replica that is in sync.
    pub fn knows_listeners(&self) -> bool {
        self.knows_listeners.load(Ordering::Acquire)
    }

    /// Sets [`ShardSide::knows_listeners`].
    pub fn set_knows_listeners(&self, knows: bool) {
        self.knows_listeners.store(knows, Ordering::Release);
    }

    /// Other nodes have to hear of this token.
    pub fn tell_handed_out(&self, token: HandedOut) {
        let mut waiting = self.handed_out.lock();
        if waiting.len() < HANDED_OUT_MAX {
            waiting.push(token);
        }
    }

    /// The tokens since the last call that other nodes have to hear of.
    pub fn take_handed_out(&self) -> Vec<HandedOut> {
        std::mem::take(&mut *self.handed_out.lock())
    }

    /// Whether there are any.
    pub fn has_handed_out(&self) -> bool {
        !self.handed_out.lock().is_empty()
    }

    /// A token was handed out: the supervisor's next tick comes, and shows that it lives.
    pub(super) fn note_take(&self, monotonic_ms: u64) {
        if self.unseen_take_ms.load(Ordering::Relaxed) == 0 {
            // Two takes may race here; their times hardly differ.
            self.unseen_take_ms.store(monotonic_ms.max(1), Ordering::Relaxed);
        }
    }

    /// The supervisor lives. Returns whether its cells had suspended themselves.
    pub(super) fn see_takes(&self, monotonic_ms: u64) -> bool {
        let was_late = self.supervisor_hangs(monotonic_ms);
        self.unseen_take_ms.store(0, Ordering::Relaxed);
        was_late
    }

    pub(super) fn supervisor_hangs(&self, monotonic_ms: u64) -> bool {
        self.is_late(self.unseen_take_ms.load(Ordering::Relaxed), monotonic_ms)
    }

    /// Whether more than two ticks have passed since this moment, monotonic time; 0: there is none.
    pub(super) fn is_late(&self, since_ms: u64, monotonic_ms: u64) -> bool {
        since_ms != 0 && monotonic_ms > since_ms + 2 * self.tick_ms
    }

    /// Adds a campaign to the next tick.
    pub fn touch(&self, campaign: u64) {
        self.touched.lock().push(campaign);
    }

    /// A campaign has nothing to do before this moment, monotonic time.
    pub(super) fn wait(&self, until_ms: u64, campaign: u64) {
        self.waiting.lock().insert((until_ms, campaign));
    }

    /// Takes the campaigns whose turn has come.
    pub fn take_turns(&self, monotonic_ms: u64) -> Vec<(u64, Turn)> {
        let touched = std::mem::take(&mut *self.touched.lock());
        let mut turns: Vec<_> = touched.into_iter().map(|campaign| (campaign, Turn::Touched)).collect();
        let mut waiting = self.waiting.lock();
        while let Some((at_ms, campaign)) = waiting.first().copied().filter(|(at_ms, _)| *at_ms <= monotonic_ms) {
            waiting.pop_first();
            turns.push((campaign, Turn::At(at_ms)));
        }
        turns
    }

    /// A campaign's actor on this node has failed too often, or may start again.
    pub(super) fn set_quarantined(&self, campaign: u64, quarantined: bool) {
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

    /// Whether the shard's supervisor has something to do: the turn of a campaign has come, or tokens were handed out.
    pub fn has_turns(&self, monotonic_ms: u64) -> bool {
        self.unseen_take_ms.load(Ordering::Relaxed) != 0
            || !self.touched.lock().is_empty()
            || self.waiting.lock().first().is_some_and(|(at_ms, _)| *at_ms <= monotonic_ms)
    }

    /// Whether cells saw traffic lately.
    pub fn has_traffic(&self) -> bool {
        !self.touched.lock().is_empty() || !self.waiting.lock().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_hand_out_while_their_owners_are_here_or_were_heard_of() {
        let side = ShardSide::new(ShardId(0), 100);
        assert!(!side.may_hand_out(1));
        side.heard(1_000, 7);
        side.follow_log(7);
        assert!(side.may_hand_out(1_000 + OWNER_SILENCE_MS) && !side.may_hand_out(1_001 + OWNER_SILENCE_MS));
        side.lead();
        side.heard(2_000, 7);
        side.follow_log(7);
        assert!(side.has_owners() && side.may_hand_out(u64::MAX - 1), "an answer that came late");
        side.follow(3_000);
        side.follow(4_000);
        assert!(!side.has_owners() && side.may_hand_out(3_000 + OWNER_SILENCE_MS));
        assert!(!side.may_hand_out(3_001 + OWNER_SILENCE_MS), "to follow is not to hear");
    }

    #[test]
    fn the_silence_of_a_leader_counts_from_the_loss_of_its_quorum() {
        let side = ShardSide::new(ShardId(0), 100);
        side.lead();
        side.isolate(1_000);
        assert!(side.has_owners() && side.may_hand_out(1_000 + OWNER_SILENCE_MS));
        assert!(!side.may_hand_out(1_001 + OWNER_SILENCE_MS));
        side.follow(20_000);
        assert!(!side.may_hand_out(20_000), "it knows of a leader, but not what that one has paused");
        side.lead();
        assert!(side.may_hand_out(30_000));
    }

    #[test]
    fn an_answer_counts_once_the_node_knows_what_the_owner_knew() {
        let side = ShardSide::new(ShardId(0), 100);
        side.heard(1_000, 10);
        side.heard(2_000, 20);
        side.follow_log(9);
        assert!(!side.may_hand_out(1_001), "a campaign may be paused by entry 10");
        side.follow_log(19);
        assert!(side.may_hand_out(1_000 + OWNER_SILENCE_MS) && !side.may_hand_out(1_001 + OWNER_SILENCE_MS));
        assert!(side.awaits_log());
        side.heard(2_000 + OWNER_SILENCE_MS, 30);
        side.follow_log(29);
        assert!(!side.may_hand_out(2_000 + OWNER_SILENCE_MS), "too old to count");
        side.follow_log(30);
        assert!(side.may_hand_out(2_000 + 2 * OWNER_SILENCE_MS) && !side.awaits_log());
    }

    #[test]
    fn campaigns_get_their_turns_when_they_asked_for_them_and_in_time() {
        let side = ShardSide::new(ShardId(0), 100);
        [3, 1].into_iter().for_each(|campaign| side.touch(campaign));
        [(700, 2), (500, 4), (500, 3)].into_iter().for_each(|(at_ms, campaign)| side.wait(at_ms, campaign));
        assert_eq!(side.take_turns(499), [(3, Turn::Touched), (1, Turn::Touched)]);
        assert!(!side.has_turns(499) && side.has_turns(500) && side.has_traffic());
        assert_eq!(side.take_turns(699), [(3, Turn::At(500)), (4, Turn::At(500))]);
        assert_eq!(side.take_turns(700), [(2, Turn::At(700))]);
        assert!(side.take_turns(u64::MAX).is_empty() && !side.has_traffic());
    }
}
