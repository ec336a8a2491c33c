//! The slate that a listener gets without promotion.

use std::cmp::Reverse;

use andante_machine::mutant;

use super::proposal::Proposal;

const MANY_CANDIDATES: usize = 50;
/// A track that is this many times as relevant as the next one was put first by a rule, and not by a model.
const PIN_RATIO: f64 = 20.0;

/// What a request says about its slate.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SlateRule {
    /// The number of tracks that the caller will play.
    pub length: usize,
    /// Candidates down to this rank are not promoted.
    pub organic_depth: usize,
    /// Whether the first `length` candidates are the slate, in their order.
    pub is_own: bool,
}

/// Sorts candidates by falling value, and equal ones by their position.
pub(super) type Rank = (Reverse<u64>, u32);

/// The sort key of a candidate with this value. The bits of floats that are not negative sort like the floats, and the
/// addition turns -0 into 0.
pub(super) fn rank(position: u32, value: f64) -> Rank {
    (Reverse((value + 0.0).to_bits()), position)
}

fn value_of((Reverse(bits), _): Rank) -> f64 {
    f64::from_bits(bits)
}

/// The ranks of the `count` most relevant candidates, best first. A candidate without a relevance has none.
fn best_ranks(relevances: &[f64], count: usize) -> Vec<Rank> {
    let mut ranks = Vec::with_capacity(relevances.len());
    for (position, &relevance) in (0..).zip(relevances) {
        if !relevance.is_nan() {
            ranks.push(rank(position, relevance));
        }
    }
    if count < ranks.len() {
        ranks.select_nth_unstable(count);
        ranks.truncate(count);
    }
    ranks.sort_unstable();
    ranks
}

/// The candidates that a listener hears without promotion.
#[derive(Clone, Debug, Default)]
pub struct Organic {
    rule: SlateRule,
    /// The tracks of the slate that can be displaced, best first.
    pub(super) slate: Vec<Rank>,
    /// The positions of the tracks that stay in any case.
    pinned: Vec<u32>,
    /// The last candidate that is within the slate's length or the organic depth by its relevance.
    last: Option<Rank>,
    /// The last candidate that is within the organic depth.
    last_in_depth: Option<Rank>,
    candidates: usize,
    pub(super) proposal: Option<Proposal>,
}

impl Organic {
    /// Ranks a request's candidates. Each relevance is at least 0, or NaN for a candidate that takes no part.
    pub fn new(rule: SlateRule, relevances: &[f64]) -> Self {
        Self::with_pins(rule, relevances, Vec::new())
    }

    /// Ranks a request's candidates, and keeps the `pinned` tracks in the slate. A pinned track is never displaced, and is
    /// left out of the listener cost. Each relevance is at least 0, or NaN.
    ///
    /// A pinned track whose relevance is NaN ranks above all others. Unless the request has an own slate, all pinned tracks
    /// must have a NaN relevance, and they begin the slate in the given order.
    pub fn with_pins(rule: SlateRule, relevances: &[f64], mut pinned: Vec<u32>) -> Self {
        pinned.retain(|position| (*position as usize) < relevances.len());
        pinned.truncate(rule.length);
        // The pinned tracks without a relevance have the first ranks, so fewer are left for the other candidates.
        let leading = pinned.iter().filter(|position| relevances[**position as usize].is_nan()).count();
        let length = rule.length.saturating_sub(leading);
        let organic_depth = rule.organic_depth.saturating_sub(leading);
        let mut ranks = best_ranks(relevances, length.max(organic_depth));
        let last = ranks.last().copied();
        let last_in_depth = ranks[..organic_depth.min(ranks.len())].last().copied();
        if rule.is_own {
            ranks.clear();
            for (position, &relevance) in (0..).zip(relevances).take(rule.length) {
                if !relevance.is_nan() && (!pinned.contains(&position) || mutant!(PinMoved)) {
                    ranks.push(rank(position, relevance));
                }
            }
            ranks.sort_unstable();
        } else {
            ranks.truncate(length);
        }
        Self { rule, slate: ranks, pinned, last, last_in_depth, candidates: relevances.len(), proposal: None }
    }

    /// The rule by which it was ranked.
    pub fn rule(&self) -> SlateRule {
        self.rule
    }

    /// Whether the request has as many candidates as a real ranker sends. A trial by hand has fewer.
    pub fn has_many_candidates(&self) -> bool {
        self.candidates >= MANY_CANDIDATES
    }

    /// The number of tracks that the caller will play.
    pub fn length(&self) -> usize {
        self.rule.length
    }

    /// The number of those tracks that are not pinned.
    pub fn unpinned_length(&self) -> usize {
        self.length() - self.pinned.len()
    }

    /// The positions of the pinned tracks.
    pub fn pinned(&self) -> &[u32] {
        &self.pinned
    }

    /// The position and the relevance of each candidate in the slate that is not pinned, best first.
    pub fn slate(&self) -> impl DoubleEndedIterator<Item = (u32, f64)> {
        self.slate.iter().map(|rank| (rank.1, value_of(*rank)))
    }

    /// Whether a candidate is in the slate or within the organic depth.
    #[inline]
    pub fn contains(&self, position: u32, relevance: f64) -> bool {
        let is_own = self.rule.is_own && (position as usize) < self.rule.length;
        if relevance.is_nan() {
            return is_own || self.pinned.contains(&position);
        }
        is_own || self.last.is_some_and(|last| rank(position, relevance) <= last)
    }

    /// Whether the listener hears a candidate without promotion, however the ranker builds its slate. A ranker's own model
    /// may leave out even the most relevant candidate, so a rank within the slate's length does not count here.
    #[inline]
    pub fn plays_anyway(&self, position: u32, relevance: f64) -> bool {
        if self.rule.is_own && (position as usize) < self.rule.length {
            return !mutant!(OwnTrackBills);
        }
        !relevance.is_nan() && self.last_in_depth.is_some_and(|last| rank(position, relevance) <= last)
    }

    /// The lowest relevance in the slate. No candidate has a lower cutoff.
    pub fn cutoff(&self) -> f64 {
        self.slate.last().copied().map_or(0.0, value_of)
    }

    /// The summed relevance of the slate's unpinned tracks, against which listener cost is measured. Unless the slate is the
    /// ranker's own, the sum leaves out the outliers that [`counted_from`] finds.
    pub(super) fn relevance(&self) -> f64 {
        let from = if self.rule.is_own { 0 } else { counted_from(self.slate.len(), |at| value_of(self.slate[at])) };
        self.slate[from..].iter().copied().map(value_of).sum()
    }
}

/// Returns the index of the first track that counts for listener cost, in a slate of `length` tracks sorted by falling
/// relevance. `relevance` returns the relevance at an index.
///
/// The tracks before that index are over `PIN_RATIO` times as relevant as the rest. A ranker that pins a track with a huge
/// relevance would otherwise hide the cost of all others. At most half of the slate is left out, because a later drop in
/// relevance more likely means that the ranker has padded the slate.
pub fn counted_from(length: usize, relevance: impl Fn(usize) -> f64) -> usize {
    for at in (1..=length / 2).rev() {
        if relevance(at) > 0.0 && relevance(at - 1) > PIN_RATIO * relevance(at) {
            return at;
        }
    }
    0
}
