//! When the owner of a campaign has something to do. Most ticks only need to show that it lives.

use std::sync::atomic::Ordering;

use super::{Block, Cell};
use crate::actor::side::Turn;
use andante_campaign::{
    pace::{BUSY_MAX_MS, Step, many, pause_ms},
    pacing::StepInput,
};

/// The next allowance is requested when the current one lasts for this many ticks: a grant takes two.
pub(super) const TICKS_AHEAD: u64 = 3;
/// The same where the owner is on another node: if that one dies, the allowance lasts until there is another owner.
const AHEAD_MS: u64 = 3_000;
/// A cell without tokens asks an owner that has some on another node for an allowance, every so many ticks.
const TICKS_BETWEEN_REQUESTS: u64 = 2;

impl Cell {
    /// A new holder begins: its owner steps at every tick, and then ever less often.
    pub(super) fn begin_steps(&self) {
        self.activity().asked.clear();
        self.activity().seen.store(0, Ordering::Relaxed);
        self.activity().pause_ms.store(0, Ordering::Relaxed);
    }

    /// A step begins: what it saw since the last one. `reported`: opportunities of holders on other nodes.
    pub fn observe(&self, monotonic_ms: u64, reported: u64) -> StepInput {
        let seen = self.traffic().drain();
        let view = self.view.load();
        let flight_ms = view.settings.end_ms.saturating_sub(view.settings.start_ms);
        let opportunities = seen.opportunities + reported;
        // A report to an owner elsewhere costs little, and does not wait.
        let all = if self.side.has_owners() { self.activity().seen.load(Ordering::Relaxed) + opportunities } else { 0 };
        self.activity().seen.store(all, Ordering::Relaxed);
        let step = Step {
            pause_ms: self.activity().pause_ms.load(Ordering::Relaxed),
            since_ms: monotonic_ms.saturating_sub(self.activity().stepped_ms.swap(monotonic_ms, Ordering::Relaxed)),
            opportunities,
            seen: all,
        };
        self.activity().pause_ms.store(pause_ms(step, self.side.tick_ms, flight_ms), Ordering::Relaxed);
        seen
    }

    /// Opportunities that are worth a step.
    pub(super) fn many(&self) -> u64 {
        many(self.activity().seen.load(Ordering::Relaxed))
    }

    /// Whether it has seen enough for a step since the last one.
    pub fn is_busy(&self) -> bool {
        self.opportunities() >= self.many()
    }

    /// Whether it has seen opportunities since the owner's last step.
    pub fn has_news(&self) -> bool {
        self.was_used() && self.opportunities() > 0
    }

    /// Its next step comes soon, if it has seen anything: somebody wants to know.
    pub fn hasten(&self) {
        if self.has_news() {
            self.activity().pause_ms.fetch_min(BUSY_MAX_MS, Ordering::Relaxed);
            self.touch_now();
        }
    }

    /// Opportunities since the owner's last step, here and as holders on other nodes have told.
    pub(super) fn opportunities(&self) -> u64 {
        let reported: u64 = self.activity().reports.lock().iter().map(|report| report.seen.opportunities).sum();
        self.traffic().opportunities() + reported
    }

    /// Whether the allowance will be used up or over within some ticks, at the pace since the owner's last step. Without one:
    /// yes.
    pub fn runs_out(&self, now_ms: u64, monotonic_ms: u64) -> bool {
        self.block().is_none_or(|block| self.ends_soon(&block, now_ms) || self.is_used_up_soon(&block, monotonic_ms))
    }

    fn ahead_ms(&self) -> u64 {
        if self.side.has_owners() { TICKS_AHEAD * self.side.tick_ms } else { AHEAD_MS }
    }

    fn ends_soon(&self, block: &Block, now_ms: u64) -> bool {
        block.issue_until_ms <= now_ms + self.ahead_ms()
    }

    pub(super) fn is_used_up_soon(&self, block: &Block, monotonic_ms: u64) -> bool {
        let left = u64::from(block.left());
        let since_ms = self.since_step_ms(monotonic_ms).max(self.side.tick_ms);
        left == 0 || self.traffic().takes().saturating_mul(self.ahead_ms()) >= left * since_ms
    }

    fn since_step_ms(&self, monotonic_ms: u64) -> u64 {
        monotonic_ms.saturating_sub(self.activity().stepped_ms.load(Ordering::Relaxed))
    }

    /// The tick has come to this cell. Whether the owner should step now: pacing is due, the allowance runs out, or there is
    /// something to pass on. If not, another turn comes when it should.
    pub fn take_turn(&self, turn: Turn, now_ms: u64, monotonic_ms: u64) -> bool {
        let waits_until_ms = self.activity().turn_ms.load(Ordering::Relaxed);
        match turn {
            Turn::Touched => self.activity().touched.store(false, Ordering::Release),
            // It has had another turn since.
            Turn::At(at_ms) if at_ms != waits_until_ms => return false,
            Turn::At(_) => {}
        }
        let due_ms = self.due_ms(now_ms, monotonic_ms);
        if due_ms <= monotonic_ms {
            self.end_turn();
            return true;
        }
        if waits_until_ms <= monotonic_ms || due_ms < waits_until_ms {
            self.activity().turn_ms.store(due_ms, Ordering::Relaxed);
            self.side.wait(due_ms, self.key);
        }
        false
    }

    /// Nothing is left to do: the next turn comes with the next traffic.
    pub fn end_turn(&self) {
        self.activity().touched.store(false, Ordering::Release);
        self.activity().turn_ms.store(0, Ordering::Release);
    }

    /// When the owner should step next, monotonic time.
    fn due_ms(&self, now_ms: u64, monotonic_ms: u64) -> u64 {
        let block = self.block();
        let (takes, has_owners) = (self.traffic().takes(), self.side.has_owners());
        let runs_out = block.as_ref().is_some_and(|block| {
            // What was not granted a moment ago, will hardly be now.
            takes > 0 && self.is_used_up_soon(block, monotonic_ms) || now_ms > block.issue_until_ms
        });
        if runs_out
            || !self.activity().shrinks.lock().is_empty()
            || self.activity().reports.lock().iter().any(|report| report.runs_out)
        {
            return monotonic_ms;
        }
        let stepped_ms = self.activity().stepped_ms.load(Ordering::Relaxed);
        let pause_ms = self.activity().pause_ms.load(Ordering::Relaxed);
        // A holder that hands out hears of an owner that has failed.
        let is_busy = block.is_none() || takes > 0 && !has_owners || self.is_busy();
        let due_ms = stepped_ms + if is_busy { pause_ms.min(BUSY_MAX_MS) } else { pause_ms };
        match block {
            Some(block) => {
                let ends_ms = monotonic_ms + block.issue_until_ms.saturating_sub(now_ms);
                let asks_ms = ends_ms.saturating_sub(self.ahead_ms());
                // In time for the next one, but once.
                due_ms.min(if stepped_ms < asks_ms { asks_ms } else { ends_ms + 1 })
            }
            None => {
                let is_held = self.is_held_beside_owner(&self.view.load().settings);
                let asks = is_held && !has_owners && self.owner_has_tokens();
                if asks { due_ms.min(stepped_ms + TICKS_BETWEEN_REQUESTS * self.side.tick_ms) } else { due_ms }
            }
        }
    }
}
