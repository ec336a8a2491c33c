//! Finds the slate that a request's listener gets without promotion.

use andante_campaign::slate::{Organic, SlateRule};

use super::{call::SlateCall, candidates::Candidates};

/// Returns the slate without promotion. Tracks with a relevance above the valid range are pinned, so that no promotion
/// displaces them. An own slate also pins the tracks that the caller names, and those that it contains twice.
pub(super) fn organic(call: &SlateCall, candidates: &Candidates) -> Organic {
    let length = call.fields.slate_length as usize;
    let is_own = call.fields.own_slate;
    let rule = SlateRule { length, organic_depth: call.fields.organic_depth as usize, is_own };
    let mut pinned = candidates.above_range.clone();
    if is_own {
        pinned.retain(|position| (*position as usize) < length);
        pinned.extend(call.pinned_positions().map(|position| position as u32));
        // Pin a track that is in the slate twice. The listener would still hear it if one mention were displaced.
        for &(repeat, first) in candidates.repeats() {
            if repeat < length {
                pinned.push(first as u32);
            }
        }
        pinned.sort_unstable();
        pinned.dedup();
    }
    Organic::with_pins(rule, &candidates.relevances, pinned)
}
