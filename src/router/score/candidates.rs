//! The candidates of a score request, whether they came as messages or as packed lists.
//!
//! A request may name a track more than once, as when two generators feed one ranker. The first mention then stands for
//! the track with its highest relevance, and the later ones are not scored.

use andante_api::CANDIDATES_MAX;
use andante_campaign::limits::RELEVANCE_MAX;

use super::call::ScoreCall;

/// The candidates of a valid request, in its order.
pub(super) struct Candidates<'a> {
    call: &'a ScoreCall,
    /// The hash of each track.
    pub(super) tracks: &'a [u64],
    /// The relevance of each track. It is NaN for a repeat, and where the caller's value is out of range.
    pub(super) relevances: Vec<f64>,
    /// The position of each repeat with the position of its track's first mention, sorted.
    repeats: Vec<(usize, usize)>,
}

impl<'a> Candidates<'a> {
    pub(super) fn of(call: &'a ScoreCall) -> Self {
        let usable = |relevance: f64| if (0.0..=RELEVANCE_MAX).contains(&relevance) { relevance } else { f64::NAN };
        let tracks = &call.tracks;
        let mut relevances: Vec<f64> = call.relevances.iter().copied().map(usable).collect();
        let repeats = repeats(tracks);
        for &(repeat, first) in &repeats {
            // `max` ignores NaN.
            relevances[first] = relevances[first].max(std::mem::replace(&mut relevances[repeat], f64::NAN));
        }
        Self { call, tracks, relevances, repeats }
    }

    pub(super) fn len(&self) -> usize {
        self.tracks.len()
    }

    /// The number of different tracks.
    pub(super) fn distinct(&self) -> usize {
        self.len() - self.repeats.len()
    }

    pub(super) fn is_packed(&self) -> bool {
        self.call.is_packed()
    }

    pub(super) fn builds_slate(&self) -> bool {
        self.call.builds_slate
    }

    /// The positions of the tracks that have no valid relevance, without repeats.
    pub(super) fn invalid(&self) -> impl Iterator<Item = usize> {
        let is_repeat = |position: &usize| self.repeats.binary_search_by_key(position, |repeat| repeat.0).is_ok();
        (0..self.len()).filter(move |at| self.relevances[*at].is_nan() && !is_repeat(at))
    }

    /// The relevances as the caller gave them.
    pub(super) fn given_relevances(&self) -> &'a [f64] {
        &self.call.relevances
    }

    pub(super) fn track_id(&self, position: usize) -> &'a str {
        self.call.track_id(position)
    }

    /// The position of each repeat with the position of its track's first mention.
    pub(super) fn repeats(&self) -> &[(usize, usize)] {
        &self.repeats
    }
}

/// Finds the repeats among at most [`CANDIDATES_MAX`] tracks. The hash table is on the stack and so empty that most lookups need one probe.
fn repeats(tracks: &[u64]) -> Vec<(usize, usize)> {
    const SLOTS: usize = (CANDIDATES_MAX * 8).next_power_of_two();
    const FREE: u16 = u16::MAX;
    assert!(tracks.len() <= CANDIDATES_MAX, "the request was validated");
    let mut table = [FREE; SLOTS];
    let mut repeats = Vec::new();
    for (position, track) in tracks.iter().enumerate() {
        let mut slot = *track as usize % SLOTS;
        while table[slot] != FREE && tracks[usize::from(table[slot])] != *track {
            slot = (slot + 1) % SLOTS;
        }
        match table[slot] {
            FREE => table[slot] = position as u16,
            first => repeats.push((position, first.into())),
        }
    }
    repeats
}

#[cfg(test)]
mod tests {
    use andante_api::v1;

    use super::*;
    use andante_actor::cell::track_key;

    fn both_forms(candidates: &[(&str, f64)]) -> [ScoreCall; 2] {
        let (track_ids, relevances): (Vec<String>, Vec<f64>) =
            candidates.iter().map(|(track_id, relevance)| (String::from(*track_id), *relevance)).unzip();
        let message =
            |(track_id, relevance): &(&str, f64)| v1::Candidate { track_id: (*track_id).into(), relevance: *relevance };
        [
            v1::ScoreRequest { candidates: candidates.iter().map(message).collect(), ..Default::default() },
            v1::ScoreRequest { track_ids, relevances, ..Default::default() },
        ]
        .map(|request| ScoreCall::from(&request))
    }

    fn usable(candidates: &Candidates) -> Vec<Option<f64>> {
        candidates.relevances.iter().map(|relevance| Some(*relevance).filter(|relevance| !relevance.is_nan())).collect()
    }

    #[test]
    fn the_first_mention_of_a_track_gets_its_highest_valid_relevance() {
        for request in both_forms(&[("a", -1.0), ("b", 0.1), ("a", 0.9), ("a", 1e9), ("a", 0.2), ("c", 0.0)]) {
            let candidates = Candidates::of(&request);
            assert_eq!(usable(&candidates), [Some(0.9), Some(0.1), None, None, None, Some(0.0)]);
            assert_eq!((candidates.repeats(), candidates.distinct()), (&[(2, 0), (3, 0), (4, 0)][..], 3));
            assert_eq!(candidates.track_id(5), "c");
        }
    }

    #[test]
    fn a_relevance_out_of_range_is_not_usable() {
        let values = [("a", -0.003), ("b", f64::INFINITY), ("c", f64::NAN), ("d", 1_000_000.5), ("e", RELEVANCE_MAX)];
        for request in both_forms(&values) {
            assert_eq!(usable(&Candidates::of(&request)), [None, None, None, None, Some(RELEVANCE_MAX)]);
        }
    }

    #[test]
    fn a_repeat_is_found_in_a_full_request() {
        let mut tracks: Vec<u64> = (0..CANDIDATES_MAX).map(|i| track_key(format!("track{i}"))).collect();
        assert_eq!(repeats(&tracks), []);
        tracks[CANDIDATES_MAX - 1] = tracks[0];
        assert_eq!(repeats(&tracks), [(CANDIDATES_MAX - 1, 0)]);
    }
}
