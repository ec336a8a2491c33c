//! Counts a campaign's placements for each listener, for requests that have no history.

use std::collections::BTreeMap;

use super::{CapPlays, FrequencyLimit};
use crate::book::CampaignState;

/// The memory of a play in the book, of a token without an outcome, and of its entry for an open allowance.
const PLAY_BYTES: usize = 60;
const TOKEN_BYTES: usize = 48;
const OPEN_BYTES: usize = 32;
/// A token without an outcome stops counting this part of the window early. A nightly job that begins a few minutes
/// earlier than the night before would otherwise meet its own placements.
const EARLY_PART: u64 = 100;
/// Lapsed tokens are looked for this often in a window, and one step looks at this many tokens.
const SWEEPS_PER_WINDOW: u64 = 16;
const SWEEP_STEP: usize = 1_024;

/// The allowance and the sequence number of a token.
type Token = (u32, u32);

/// Why a frequency cap refuses a placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capped {
    /// The listener has reached the cap.
    Listener,
    /// No further listener or token can be counted.
    Full,
}

/// Counts the plays that the book has recorded, and the tokens that have no outcome yet.
///
/// `now_ms` may step back. No placement is then forgotten early.
#[derive(Clone, Debug, Default)]
pub struct FrequencyFilter {
    limit: FrequencyLimit,
    /// Whether a token can still bill after its allowance has closed. It then goes on counting.
    has_late_window: bool,
    cap_plays: CapPlays,
    /// When each token was handed out, by its listener.
    handed_out: BTreeMap<(u64, Token), u64>,
    /// The listeners of those tokens whose allowances are open.
    open: BTreeMap<Token, u64>,
    /// When the latest sweep began, and where it goes on if it has not ended.
    swept_ms: u64,
    sweep_from: Option<(u64, Token)>,
}

impl FrequencyFilter {
    /// A filter that knows only the limit.
    pub fn new(limit: FrequencyLimit) -> Self {
        Self { limit, ..Self::default() }
    }

    /// Takes over a campaign's settings and plays. After a snapshot, this also catches up with the outcomes and the
    /// closings that it covers. With a late window, all tokens of an allowance that has closed meanwhile go on counting.
    pub fn follow(&mut self, campaign: &CampaignState) {
        self.limit = FrequencyLimit::from(&*campaign.spec);
        self.has_late_window = campaign.spec.late_window_ms > 0;
        self.cap_plays.clone_from(&campaign.cap_plays);
        if !self.limit.is_set() {
            self.handed_out.clear();
            self.open.clear();
        }
        for (token, listener) in self.open.extract_if(.., |token, _| !campaign.awaits_outcome(token.0, token.1)) {
            if !self.has_late_window || campaign.open.contains_key(&token.0) {
                self.handed_out.remove(&(listener, token));
            }
        }
    }

    /// How many more placements a listener may get.
    ///
    /// # Errors
    /// Why the listener may get none.
    pub fn room(&self, listener: u64, now_ms: u64) -> Result<u32, Capped> {
        if !self.limit.is_set() {
            return Ok(u32::MAX);
        }
        let own = self.handed_out.range((listener, (0, 0))..=(listener, (u32::MAX, u32::MAX)));
        let handed_out = own.filter(|(_, at_ms)| self.counts(**at_ms, now_ms)).count();
        let count = self.cap_plays.count(listener, now_ms, self.limit) + handed_out;
        if count >= self.limit.cap as usize {
            Err(Capped::Listener)
        } else if count > 0 || self.cap_plays.has_room(listener, now_ms, self.limit) {
            Ok(self.limit.cap - count as u32)
        } else {
            Err(Capped::Full)
        }
    }

    /// Whether a token without an outcome that was handed out at this time still counts.
    fn counts(&self, at_ms: u64, now_ms: u64) -> bool {
        let early_ms = if self.has_late_window { self.limit.window_ms / EARLY_PART } else { 0 };
        self.limit.covers(at_ms, now_ms + early_ms)
    }

    /// Counts a token that was handed out.
    pub fn hand_out(&mut self, listener: u64, token: Token, now_ms: u64) {
        if self.limit.is_set() {
            self.handed_out.insert((listener, token), now_ms);
            self.open.insert(token, listener);
        }
    }

    /// A token has its first outcome, so only the book counts it from now on. `cap_plays` has the book's plays, and the page
    /// that the outcome has changed.
    pub fn reported(&mut self, listener: u64, token: Token, cap_plays: Option<(&CapPlays, u16)>) {
        self.open.remove(&token);
        self.handed_out.remove(&(listener, token));
        if let Some((book, page)) = cap_plays {
            self.cap_plays.follow_page(book, page);
        }
    }

    /// An allowance has closed. Without a late window, its tokens that were never reported count no longer.
    pub fn closed(&mut self, number: u32) {
        for (token, listener) in self.open.extract_if((number, 0)..=(number, u32::MAX), |_, _| true) {
            if !self.has_late_window {
                self.handed_out.remove(&(listener, token));
            }
        }
    }

    /// Takes one short step of forgetting the tokens that have left the window. Returns whether further steps are due.
    pub fn sweep(&mut self, now_ms: u64) -> bool {
        let from = match self.sweep_from {
            Some(from) => from,
            None if now_ms.abs_diff(self.swept_ms) < self.limit.window_ms / SWEEPS_PER_WINDOW => return false,
            None => {
                self.swept_ms = now_ms;
                (0, (0, 0))
            }
        };
        let mut tokens = self.handed_out.range(from..);
        let step = tokens.by_ref().take(SWEEP_STEP);
        let lapsed: Vec<_> = step.filter(|(_, at_ms)| !self.counts(**at_ms, now_ms)).map(|(key, _)| *key).collect();
        self.sweep_from = tokens.next().map(|(key, _)| *key);
        lapsed.into_iter().for_each(|(listener, token)| self.reported(listener, token, None));
        self.sweep_from.is_some()
    }

    /// An estimate of the memory that the counts take, with the book's part.
    pub fn bytes(&self) -> u64 {
        (self.cap_plays.len() * PLAY_BYTES + self.handed_out.len() * TOKEN_BYTES + self.open.len() * OPEN_BYTES) as u64
    }
}

#[cfg(test)]
mod tests;
