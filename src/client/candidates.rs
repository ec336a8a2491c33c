//! Turns any candidates into a list that a node accepts. Nothing here calls a node.

use andante_api::CANDIDATES_MAX;

use super::ranking::{RELEVANCE_MAX, Ranking};

/// The longest track id that a node accepts.
const TRACK_ID_BYTES_MAX: usize = 64;

/// Whether a node accepts this text as the id of a track.
pub(super) fn is_track_id(text: &str) -> bool {
    (1..=TRACK_ID_BYTES_MAX).contains(&text.len())
}

/// Whether a node would refuse or misplace this candidate.
fn is_faulty(track_id: &str, relevance: f64) -> bool {
    relevance > RELEVANCE_MAX || !is_track_id(track_id)
}

/// The id that a node gets in place of a faulty candidate's.
pub(super) fn placeholder(position: usize) -> String {
    format!("(faulty candidate {position})")
}

/// The 500 most relevant candidates, with a placeholder for each one that a node would refuse or misplace. The
/// placeholder keeps the candidate's rank, so that the node finds the same slate as the ranker.
pub(super) fn sendable(candidates: &[(String, f64)]) -> (Vec<String>, Vec<f64>) {
    let send = |(position, (track_id, relevance)): (usize, (&String, f64))| {
        if is_faulty(track_id, relevance) {
            (placeholder(position), relevance.clamp(f64::NEG_INFINITY, RELEVANCE_MAX))
        } else {
            (track_id.clone(), relevance)
        }
    };
    let all = candidates.iter().map(|(track_id, relevance)| (track_id, *relevance));
    if candidates.len() <= CANDIDATES_MAX {
        return all.enumerate().map(send).unzip();
    }
    let ranking = Ranking::new(all, Vec::new());
    ranking.top(CANDIDATES_MAX).iter().map(|track| (&track.track_id, track.relevance)).enumerate().map(send).unzip()
}
