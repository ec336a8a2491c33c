//! Reads the response of BuildSlate.

use crate::v1::{BuildSlateResponse, Placement};

impl BuildSlateResponse {
    /// The placements of the promoted tracks, without hold-outs.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.tracks.iter().filter_map(|track| track.placement.as_ref())
    }
}
