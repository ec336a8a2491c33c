//! Finished slates, and what nodes have measured of them.

use andante_api::v1;

/// Only the finished slates of returning listeners use this surface.
pub const RETURNING_SURFACE: &str = "returning";

/// A call for a finished slate that was answered.
#[derive(Clone, Copy)]
pub struct Built<'a> {
    /// Position of the node that received the request.
    pub node: usize,
    /// The request.
    pub request: &'a v1::BuildSlateRequest,
    /// For FinishSlate, the positions of the proposal's tracks among the request's candidates.
    pub proposal: Option<&'a [u32]>,
    /// The reply.
    pub reply: &'a v1::BuildSlateResponse,
    /// When the client sent the request, in true, simulated milliseconds.
    pub called_ms: u64,
    /// When the client received the reply.
    pub returned_ms: u64,
}

impl Built<'_> {
    /// The reply's placements, including those of a hold-out.
    pub fn placements(&self) -> impl Iterator<Item = &v1::Placement> {
        self.reply.placements().chain(&self.reply.held_out)
    }

    /// The ids of the proposal's tracks, in order. A reply of BuildSlate has none.
    pub fn proposed(&self) -> Vec<&str> {
        let mut proposed = Vec::new();
        for position in self.proposal.unwrap_or_default() {
            let position = *position as usize;
            match self.request.candidates.get(position) {
                Some(candidate) => proposed.push(candidate.track_id.as_str()),
                None => proposed.push(self.request.track_ids[position].as_str()),
            }
        }
        proposed
    }

    /// The ids of the tracks that the proposal adds to the own slate.
    pub fn added(&self) -> Vec<&str> {
        let mut added = Vec::new();
        for (position, track_id) in self.proposal.unwrap_or_default().iter().zip(self.proposed()) {
            if *position >= self.request.slate_length {
                added.push(track_id);
            }
        }
        added
    }
}

/// Two prompt replies of one node for one listener. Their requests came in random order, and differ in the album's tracks.
pub struct Compared<'a> {
    /// Position of the node.
    pub node: usize,
    /// The reply to the request with those tracks.
    pub with_album: &'a v1::BuildSlateResponse,
    /// The reply to the other one.
    pub without_album: &'a v1::BuildSlateResponse,
}

/// What a node's meter shows for the surface of the returning listeners. Times are true, simulated milliseconds.
pub struct Measured {
    /// Position of the node.
    pub node: usize,
    /// When its process began to serve.
    pub started_ms: u64,
    /// When the meter was read.
    pub at_ms: u64,
    /// The summed weight of its recent slates.
    pub slates: f64,
    /// Their mean listener cost.
    pub cost: f64,
}
