//! A finished slate. Nothing here calls a node.

use andante_api::v1::{self, Placement};

use super::{CallError, candidates::Candidate};

/// The tracks to play, and what their promotion cost the listener.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Slate {
    /// The tracks, in the order of play. Report an outcome for each one that has a placement.
    pub tracks: Vec<RankedTrack>,
    /// The tracks that promotion pushed out of the slate, most relevant first.
    pub displaced: Vec<RankedTrack>,
    /// The placements that a held-out listener would have got. Report their outcomes if the listener plays these tracks anyway.
    pub held_out: Vec<Placement>,
    /// The share of the slate's summed relevance that promotion gave up, such as 0.02 for 2 %.
    pub listener_cost: f64,
    /// Why the client had to build the slate without promotion.
    pub error: Option<CallError>,
}

/// One track of a [`Slate`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RankedTrack {
    /// The track's first position among the candidates, starting at 0.
    pub candidate: usize,
    /// The track's id.
    pub track_id: String,
    /// The track's relevance without promotion.
    pub relevance: f64,
    /// Set only if the track is promoted. Report the track's outcomes with its token.
    pub placement: Option<Placement>,
    /// The owner of the campaign that promotes the track. It is empty if the track is not promoted.
    pub owner: String,
    /// Whether an opt-in promotes the track.
    pub opt_in: bool,
}

impl Slate {
    /// The placements of the promoted tracks, without hold-outs.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.tracks.iter().filter_map(|track| track.placement.as_ref()).filter(|placement| !placement.hold_out)
    }

    pub(super) fn unpromoted(tracks: &[Candidate<'_>], error: Option<CallError>) -> Self {
        let tracks = tracks.iter().map(RankedTrack::unpromoted).collect();
        Self { tracks, error, ..Self::default() }
    }

    /// Reads the reply to a request with these candidates.
    pub(super) fn of_reply(sent: &[Candidate<'_>], reply: v1::BuildSlateResponse) -> Self {
        Self {
            tracks: ranked(sent, reply.tracks),
            displaced: ranked(sent, reply.displaced),
            held_out: reply.held_out,
            listener_cost: reply.listener_cost,
            error: None,
        }
    }
}

impl RankedTrack {
    pub(super) fn unpromoted(candidate: &Candidate<'_>) -> Self {
        Self {
            candidate: candidate.position,
            track_id: candidate.track_id.to_owned(),
            relevance: candidate.relevance,
            ..Self::default()
        }
    }
}

/// The tracks of a reply, with the positions and ids that the caller has given them.
fn ranked(sent: &[Candidate<'_>], tracks: Vec<v1::SlateTrack>) -> Vec<RankedTrack> {
    let mut ranked = Vec::with_capacity(tracks.len());
    for v1::SlateTrack { candidate, relevance, placement, owner, opt_in, .. } in tracks {
        if let Some(candidate) = sent.get(candidate as usize) {
            ranked.push(RankedTrack { relevance, placement, owner, opt_in, ..RankedTrack::unpromoted(candidate) });
        }
    }
    ranked
}
