//! Lets BuildSlate serve a ranker that pins tracks with relevances above 1,000,000. Nothing here calls a node.
//!
//! A 0.7.0 node ranks such a track last. So the node gets a placeholder with exactly 1,000,000 for each pin, and the client
//! puts the pins back into the reply.

use std::collections::HashSet;

use super::{
    RankRequest, RankedTrack, Slate,
    ranking::{RELEVANCE_MAX, cost_of_promotion},
};

/// A boost multiplies a relevance by at most 11, so a track up to this relevance cannot displace a placeholder.
const UNPINNED_RELEVANCE_MAX: f64 = 50_000.0;

/// The number of pins, which may be 0. It is `None` if a node might not return their placeholders as the first tracks of
/// a slate of this length, or might return a pinned track again.
pub(super) fn count(candidates: &[(String, f64)], length: usize) -> Option<usize> {
    let mut pinned = HashSet::new();
    for (track_id, relevance) in candidates {
        if *relevance > RELEVANCE_MAX && !pinned.insert(track_id) {
            return None;
        }
    }
    if pinned.is_empty() {
        return Some(0);
    }
    for (track_id, relevance) in candidates {
        let is_pin = *relevance > RELEVANCE_MAX;
        if !is_pin && (*relevance > UNPINNED_RELEVANCE_MAX || pinned.contains(track_id)) {
            return None;
        }
    }
    (pinned.len() <= length).then_some(pinned.len())
}

/// Replaces the placeholders with the pins, in their true order. It also computes the listener cost again, because a 0.7.0
/// node includes the placeholders in the sum.
pub(super) fn restore(slate: &mut Slate, request: &RankRequest, pins: usize) {
    if pins == 0 {
        return;
    }
    let ranking = request.without_offers();
    let organic: Vec<&RankedTrack> = ranking.top(slate.tracks.len()).iter().collect();
    for (track, pin) in slate.tracks.iter_mut().zip(ranking.top(pins)) {
        track.clone_from(pin);
    }
    let promoted = slate.tracks.iter().filter(|track| track.placement.is_some());
    slate.listener_cost = cost_of_promotion(&organic, &slate.displaced, promoted);
}
