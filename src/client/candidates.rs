//! Turns any candidates into a list that a node accepts. Nothing here calls a node.

use andante_api::CANDIDATES_MAX;

use super::ranking::Ranking;

/// The longest track id that a node accepts.
const TRACK_ID_BYTES_MAX: usize = 64;

/// Whether a node accepts this text as the id of a track.
pub(super) fn is_track_id(text: &str) -> bool {
    (1..=TRACK_ID_BYTES_MAX).contains(&text.len())
}

/// The candidates that a node gets.
#[derive(Default)]
pub(super) struct Sent {
    pub(super) track_ids: Vec<String>,
    pub(super) relevances: Vec<f64>,
    /// The position of each among the caller's candidates.
    pub(super) positions: Vec<usize>,
}

impl Sent {
    /// The 500 most relevant candidates.
    pub(super) fn most_relevant(candidates: &[(String, f64)]) -> Self {
        let mut sent = Self::default();
        if candidates.len() <= CANDIDATES_MAX {
            for (position, (track_id, relevance)) in candidates.iter().enumerate() {
                sent.add(position, track_id, *relevance);
            }
        } else {
            let ranking = Ranking::new(candidates.iter().cloned(), Vec::new());
            for track in ranking.tracks().iter().take(CANDIDATES_MAX) {
                sent.add(track.candidate, &track.track_id, track.relevance);
            }
        }
        sent
    }

    /// Adds a candidate. An invalid id gets a placeholder, so that the candidate keeps its rank.
    pub(super) fn add(&mut self, position: usize, track_id: &str, relevance: f64) {
        self.track_ids.push(if is_track_id(track_id) {
            track_id.to_owned()
        } else {
            format!("(faulty candidate {position})")
        });
        self.relevances.push(relevance);
        self.positions.push(position);
    }
}
