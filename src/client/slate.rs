//! A finished slate. Nothing here calls a node.

use andante_api::v1::{Offer, Placement, ScoreRequest};

use super::{
    CallError,
    ranking::{RankedTrack, Ranking, clamped},
};

/// The tracks to play, and what their promotion cost the listener.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Slate {
    /// The tracks, in the order of play. Report an outcome for each one that has a placement.
    pub tracks: Vec<RankedTrack>,
    /// The tracks that promotion pushed out of the slate, most relevant first.
    pub displaced: Vec<RankedTrack>,
    /// The placements that were claimed as hold-outs. Report their outcomes if the listener plays these tracks anyway.
    pub held_out: Vec<Placement>,
    /// The share of the slate's summed relevance that promotion gave up, such as 0.02 for 2 %.
    pub listener_cost: f64,
    /// Why the client had to build the slate without promotion.
    pub error: Option<CallError>,
}

impl Slate {
    /// The slate of this size. Call [`Ranking::apply_claims`] first.
    pub fn new(ranking: &Ranking, size: usize) -> Self {
        Self {
            tracks: ranking.top(size).to_vec(),
            displaced: ranking.displaced(size).into_iter().cloned().collect(),
            held_out: ranking.held_out().cloned().collect(),
            listener_cost: ranking.listener_cost(size),
            error: None,
        }
    }

    /// The placements of the promoted tracks, without hold-outs.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.tracks.iter().filter_map(|track| track.placement.as_ref()).filter(|placement| !placement.hold_out)
    }
}

/// Finishes the slate of a request with slots. It has all placements, and then the most relevant other tracks.
pub(super) fn with_slots(request: &ScoreRequest, placements: &[Placement]) -> Vec<String> {
    let listed = request.candidates.iter().map(|candidate| (&candidate.track_id, candidate.relevance));
    let candidates = listed.chain(request.track_ids.iter().zip(request.relevances.iter().copied()));
    let offer =
        |placed: &Placement| Offer { track_id: placed.track_id.clone(), score: placed.score, ..Offer::default() };
    let candidates = candidates.map(|(track_id, relevance)| (track_id, clamped(relevance)));
    let ranking = Ranking::new(candidates, placements.iter().map(offer).collect());
    let length = placements.len().max(request.slate_length as usize);
    ranking.slate_with(length, |track| track.offer.is_some()).into_iter().map(|track| track.track_id.clone()).collect()
}
