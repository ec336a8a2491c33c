//! A finished slate. Nothing here calls a node.

use andante_api::v1::Placement;

use super::{
    CallError,
    ranking::{RankedTrack, Ranking},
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
    pub(super) fn unpromoted(tracks: Vec<RankedTrack>, error: Option<CallError>) -> Self {
        Self { tracks, displaced: Vec::new(), held_out: Vec::new(), listener_cost: 0.0, error }
    }

    /// The slate of these tracks of a [`Ranking`], for [`History::record`](super::History::record). Call
    /// [`Ranking::apply_claims`] first.
    pub fn chosen(ranking: &Ranking, tracks: Vec<RankedTrack>) -> Self {
        Self { held_out: ranking.held_out().cloned().collect(), ..Self::unpromoted(tracks, None) }
    }

    /// The placements of the promoted tracks, without hold-outs.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.tracks.iter().filter_map(|track| track.placement.as_ref()).filter(|placement| !placement.hold_out)
    }
}
