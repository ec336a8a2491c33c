//! Selects the candidates that a node gets. Nothing here calls a node.

use std::collections::{HashMap, HashSet, hash_map::Entry};

use andante_api::CANDIDATES_MAX;

/// The longest track id that a node accepts.
const TRACK_ID_BYTES_MAX: usize = 64;
/// The highest relevance with which a track can be promoted.
const RELEVANCE_MAX: f64 = 1_000_000.0;

/// Whether a node accepts this text as the id of a track.
pub(super) fn is_track_id(text: &str) -> bool {
    (1..=TRACK_ID_BYTES_MAX).contains(&text.len())
}

/// One of the caller's candidates.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    /// Its position in the caller's list.
    pub(super) position: usize,
    pub(super) track_id: &'a str,
    pub(super) relevance: f64,
}

impl Candidate<'_> {
    /// The id to send. An invalid id gets a placeholder, so that the candidate keeps its rank.
    pub(super) fn sent_id(&self) -> String {
        if is_track_id(self.track_id) {
            self.track_id.to_owned()
        } else {
            format!("(faulty candidate {})", self.position)
        }
    }
}

/// All candidates in the caller's order.
pub(super) fn numbered(pairs: &[(String, f64)]) -> Vec<Candidate<'_>> {
    let mut candidates = Vec::with_capacity(pairs.len());
    for (position, (track_id, relevance)) in pairs.iter().enumerate() {
        candidates.push(Candidate { position, track_id, relevance: *relevance });
    }
    candidates
}

/// The `count` most relevant tracks, best first. Equal ones keep their order, and a relevance of NaN comes last. A repeated
/// track appears once, with its first position and its highest relevance.
pub(super) fn most_relevant<'a>(candidates: &[Candidate<'a>], count: usize) -> Vec<Candidate<'a>> {
    let mut tracks: Vec<Candidate<'a>> = Vec::with_capacity(candidates.len());
    let mut indexes: HashMap<&str, usize> = HashMap::with_capacity(candidates.len());
    for candidate in candidates {
        match indexes.entry(candidate.track_id) {
            Entry::Occupied(index) => {
                let first = &mut tracks[*index.get()];
                first.relevance = first.relevance.max(candidate.relevance);
            }
            Entry::Vacant(index) => {
                index.insert(tracks.len());
                tracks.push(*candidate);
            }
        }
    }
    tracks.sort_by(|one, other| match other.relevance.partial_cmp(&one.relevance) {
        Some(order) => order,
        None => one.relevance.is_nan().cmp(&other.relevance.is_nan()),
    });
    tracks.truncate(count);
    tracks
}

/// The whole own slate, and then the most relevant of the other candidates that can be promoted.
pub(super) fn slate_first<'a>(own: &[Candidate<'a>], candidates: &[Candidate<'a>]) -> Vec<Candidate<'a>> {
    let in_slate: HashSet<&str> = own.iter().map(|track| track.track_id).collect();
    let mut further = Vec::new();
    for candidate in candidates {
        let is_valid = is_track_id(candidate.track_id) && (0.0..=RELEVANCE_MAX).contains(&candidate.relevance);
        if is_valid && !in_slate.contains(candidate.track_id) {
            further.push(*candidate);
        }
    }
    let room = CANDIDATES_MAX - own.len();
    if further.len() > room {
        further.sort_by(|one, other| other.relevance.total_cmp(&one.relevance));
        further.truncate(room);
    }
    [own, &further].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ties_repeats_and_odd_relevances_have_a_fixed_order() {
        let pairs = [("n", f64::NAN), ("a", 0.5), ("m", -0.1), ("b", 0.2), ("c", 0.5), ("b", 0.5), ("o", f64::NAN)];
        let pairs = pairs.map(|(track_id, relevance)| (track_id.to_owned(), relevance));
        let tracks = most_relevant(&numbered(&pairs), usize::MAX);
        assert_eq!(tracks.iter().map(|track| track.track_id).collect::<String>(), "abcmno");
        assert_eq!((tracks[1].position, tracks[1].relevance), (3, 0.5));
    }
}
