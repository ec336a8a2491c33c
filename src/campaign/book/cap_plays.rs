//! Records which listeners played a campaign that has a frequency cap. The book keeps each play for as long as the cap
//! counts it, so caps survive restarts, leader changes and shard moves.

pub(crate) mod groups;

use std::mem;

use crate::{
    book::{
        Book, Effect, Reported,
        cap_plays::groups::{CapPlays, FrequencyLimit, Play},
        limits::CLOSINGS_PER_COMMAND_MAX,
    },
    proto::{CapPlayGroup, Outcome},
};

/// Rewriting a page of this many plays costs about as much as closing an allowance.
const PLAYS_PER_CLOSING: usize = 16;

/// How a command records plays.
#[derive(Clone, Copy)]
pub(super) struct Recording {
    /// Whether a full group of listeners overflows into further groups.
    pub(super) overflows: bool,
    /// Whether the campaign keeps its plays in pages from now on.
    pub(super) pages_plays: bool,
}

impl Book {
    /// Handles the first outcome of a token whose campaign has a frequency cap. `played_ms` is the time of the play, or
    /// `None` if the token was released.
    pub(super) fn count_for_cap(&mut self, at: u32, outcome: &Outcome, played_ms: Option<u64>, recording: Recording) {
        let play = played_ms.map(|played_ms| Play { listener: outcome.listener, played_ms });
        let cap_plays = play.map(|play| self.record_play(at, play, recording));
        self.report_to_cap(outcome, cap_plays);
    }

    /// Tells the cells that a token was not used, after its allowance has closed. They may still count it, even if the book
    /// has forgotten it.
    #[cold]
    pub(super) fn release_for_cap(&mut self, outcome: &Outcome) {
        let at = self.position(outcome.campaign, outcome.incarnation);
        if !outcome.has_history && at.is_some_and(|at| FrequencyLimit::from(&*self.state(at).spec).is_set()) {
            self.report_to_cap(outcome, None);
        }
    }

    fn report_to_cap(&mut self, outcome: &Outcome, cap_plays: Option<u16>) {
        let Outcome { campaign: key, incarnation, number, sequence, listener, .. } = *outcome;
        self.effects.reported.push(Reported { key, incarnation, number, sequence, listener, cap_plays });
    }

    /// Records a play and returns the page of its listener.
    fn record_play(&mut self, at: u32, play: Play, recording: Recording) -> u16 {
        let before = self.state(at).forgets_listeners_ms();
        if let Some(bits) = self.state(at).cap_plays.bits_to_grow(recording.pages_plays) {
            self.set_page_bits(at, bits);
        }
        let state = self.state_mut(at);
        let limit = FrequencyLimit::from(&*state.spec);
        let page = state.cap_plays.add(play, limit, recording.overflows);
        let key = state.key;
        let after = state.forgets_listeners_ms();
        if before != after {
            self.listener_expiries.extend(after.map(|at_ms| (at_ms, key)));
            if let Some(at_ms) = before {
                self.listener_expiries.remove(&(at_ms, key));
            }
        }
        self.mark_cap_plays(at, page);
        page
    }

    /// Splits or merges the pages of a campaign. The caller updates the index by time.
    fn set_page_bits(&mut self, at: u32, bits: u8) {
        let state = self.state_mut(at);
        let cap_plays = state.cap_plays.with_page_bits(bits);
        let pages: Vec<u16> = cap_plays.pages().map(|(page, _)| page).collect();
        let key = state.key;
        let old = mem::replace(&mut state.cap_plays, cap_plays);
        self.changes.remove_cap_plays(key, &old);
        pages.into_iter().for_each(|page| self.mark_cap_plays(at, page));
    }

    /// Removes the recorded plays that have left their frequency windows. A campaign whose plays are not in pages keeps
    /// them until the latest one has left.
    pub(super) fn forget_listeners(&mut self) {
        let now_ms = self.shard_time_ms;
        let mut work = 0;
        while work < CLOSINGS_PER_COMMAND_MAX
            && let Some((at_ms, key)) = self.listener_expiries.first().copied()
            && at_ms <= now_ms
        {
            self.listener_expiries.pop_first();
            let at = self.by_key[&key];
            let state = self.state_mut(at);
            let incarnation = state.incarnation;
            if let Some(from_ms) = state.cap_plays.kept_from_ms(state.spec.frequency_window_ms, now_ms) {
                let plays_max = (CLOSINGS_PER_COMMAND_MAX - work) * PLAYS_PER_CLOSING;
                work += self.forget_plays(at, from_ms, plays_max).div_ceil(PLAYS_PER_CLOSING);
            } else {
                let cap_plays = mem::take(&mut state.cap_plays);
                work += cap_plays.pages().count();
                self.changes.remove_cap_plays(key, &cap_plays);
                self.queue_for_packing(at);
            }
            self.effects.events.push(Effect::ListenersForgotten { key, incarnation });
        }
    }

    /// Removes older plays of a campaign that also has a later one. Returns how many plays it has visited.
    fn forget_plays(&mut self, at: u32, from_ms: u64, plays_max: usize) -> usize {
        let state = self.state_mut(at);
        let key = state.key;
        let (pages, visited) = state.cap_plays.forget_before(from_ms, plays_max);
        for page in pages {
            if self.state(at).cap_plays.page(page).is_some() {
                self.mark_cap_plays(at, page);
            } else {
                self.changes.remove_cap_play_page(key, page);
            }
        }
        if let Some(bits) = self.state(at).cap_plays.bits_to_shrink() {
            self.set_page_bits(at, bits);
        }
        self.listener_expiries.extend(self.state(at).forgets_listeners_ms().map(|at_ms| (at_ms, key)));
        visited
    }
}

/// Converts the plays of a page to their record.
pub(super) fn to_proto(plays: &[Play], page_bits: Option<u8>) -> CapPlayGroup {
    let (listeners, played_ms) = plays.iter().map(|play| (play.listener, play.played_ms)).unzip();
    CapPlayGroup { listeners, played_ms, page_bits: page_bits.map(u32::from) }
}

/// Adds the record of a page to a campaign's plays.
pub(super) fn load(cap_plays: &mut CapPlays, page: u16, record: CapPlayGroup) -> Result<(), String> {
    let CapPlayGroup { listeners, played_ms, page_bits } = record;
    if listeners.len() != played_ms.len() {
        return Err("listeners and times don't match".into());
    }
    let plays = listeners.into_iter().zip(played_ms).map(|(listener, played_ms)| Play { listener, played_ms });
    cap_plays.load_page(page, plays.collect(), page_bits)
}
