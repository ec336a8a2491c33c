//! The candidates of a score request, whether they came as messages or as packed lists.
//!
//! A request may name a track more than once, as when two generators feed one ranker. The first mention then stands for
//! the track with its highest relevance, and the later ones are not scored.

use andante_actor::cell::Candidate;
use andante_api::CANDIDATES_MAX;
use andante_campaign::limits::RELEVANCE_MAX;

use super::call::SlateCall;

/// The candidates of a valid request, in its order.
pub(super) struct Candidates<'a> {
    call: &'a SlateCall,
    /// The hash of each track.
    pub(super) tracks: &'a [u64],
    /// The relevance of each track. It is NaN for a repeat, and where the caller's value is out of range.
    pub(super) relevances: Vec<f64>,
    /// The position of each repeat with the position of its track's first mention, sorted.
    repeats: Vec<(usize, usize)>,
    /// The positions of the tracks whose relevances are above the range, the highest first.
    pub(super) above_range: Vec<u32>,
    /// Whether the caller gave any relevance that is out of range.
    has_invalid: bool,
}

impl<'a> Candidates<'a> {
    /// Reads the candidates of a call. It replaces relevances that are out of range by NaN, and merges each repeated track
    /// into its first mention.
    pub(super) fn of(call: &'a SlateCall) -> Self {
        let mut relevances = call.relevances.clone();
        let mut has_invalid = false;
        for relevance in &mut relevances {
            if !is_in_range(*relevance) {
                *relevance = f64::NAN;
                has_invalid = true;
            }
        }
        let repeats = repeats(&call.tracks);
        for &(repeat, first) in &repeats {
            // `max` ignores NaN.
            relevances[first] = relevances[first].max(relevances[repeat]);
            relevances[repeat] = f64::NAN;
        }
        let mut candidates =
            Self { call, tracks: &call.tracks, relevances, repeats, above_range: Vec::new(), has_invalid };
        if has_invalid && call.relevances.iter().any(|relevance| *relevance > RELEVANCE_MAX) {
            candidates.above_range = candidates.by_given_relevance(|given| given > RELEVANCE_MAX);
            // A relevance above the range pins its track. Clear any valid relevance that another mention has given it.
            for &position in &candidates.above_range {
                candidates.relevances[position as usize] = f64::NAN;
            }
        }
        candidates
    }

    /// The candidate at a position, as the cells see it.
    #[inline]
    pub(super) fn at(&self, position: usize) -> Candidate {
        Candidate { track: self.tracks[position], relevance: self.relevances[position] }
    }

    /// Returns the positions of the tracks for whose highest given relevance `is_wanted` returns true. They are sorted by
    /// falling relevance with NaN last, and repeats are left out.
    fn by_given_relevance(&self, is_wanted: impl Fn(f64) -> bool) -> Vec<u32> {
        let mut tracks: Vec<(u32, f64)> = Vec::new();
        for position in 0..self.len() {
            if self.is_repeat(position) {
                continue;
            }
            let given = self.given_relevance(position);
            if is_wanted(given) {
                tracks.push((position as u32, given));
            }
        }
        tracks.sort_by(|(_, one), (_, other)| match other.partial_cmp(one) {
            Some(order) => order,
            None => one.is_nan().cmp(&other.is_nan()),
        });
        tracks.into_iter().map(|(position, _)| position).collect()
    }

    fn is_repeat(&self, position: usize) -> bool {
        self.repeats.binary_search_by_key(&position, |repeat| repeat.0).is_ok()
    }

    /// The highest relevance that the caller gave to the track at this position, even if it is out of range.
    pub(super) fn given_relevance(&self, position: usize) -> f64 {
        let mut highest = self.call.relevances[position];
        for &(repeat, first) in &self.repeats {
            if first == position {
                highest = highest.max(self.call.relevances[repeat]);
            }
        }
        highest
    }

    pub(super) fn len(&self) -> usize {
        self.tracks.len()
    }

    /// The number of different tracks.
    pub(super) fn distinct(&self) -> usize {
        self.len() - self.repeats.len()
    }

    /// The positions of the tracks whose relevances are negative or NaN, the highest first. They fill a slate that has too
    /// few valid candidates, so that a ranker which sends negative logits by mistake still gets its own order.
    pub(super) fn below_range(&self) -> impl Iterator<Item = u32> {
        self.by_given_relevance(|given| given.is_nan() || given < 0.0).into_iter()
    }

    /// Counts the candidates whose relevances are negative or NaN. NaN is allowed for the first `own_tracks` candidates,
    /// which are the ranker's own slate.
    pub(super) fn invalid(&self, own_tracks: usize) -> u32 {
        if !self.has_invalid {
            return 0;
        }
        let mut invalid = 0;
        for (position, given) in self.call.relevances.iter().enumerate() {
            if *given < 0.0 || (given.is_nan() && position >= own_tracks) {
                invalid += 1;
            }
        }
        invalid
    }

    /// Returns the first invalid relevance, as an example for the cluster's status, if invalid ones leave nothing to
    /// promote. That is the case if the valid candidates all fit into the slate and are fewer than the invalid ones. NaN
    /// counts as valid for the first `own_tracks` candidates, which are the ranker's own slate.
    pub(super) fn typical_invalid(&self, slate_length: usize, own_tracks: usize) -> Option<f64> {
        if !self.has_invalid {
            return None;
        }
        let mut valid = 0;
        let mut example = None;
        for (position, &given) in self.call.relevances.iter().enumerate() {
            let is_excused = position < own_tracks && given.is_nan();
            if is_excused || !self.relevances[position].is_nan() {
                valid += 1;
            }
            if example.is_none() && !is_excused && !is_in_range(given) {
                example = Some(given);
            }
        }
        if valid > slate_length || 2 * valid >= self.distinct() { None } else { example }
    }

    /// The relevances as the caller gave them.
    pub(super) fn given_relevances(&self) -> &'a [f64] {
        &self.call.relevances
    }

    pub(super) fn track_id(&self, position: usize) -> &'a str {
        self.call.track_id(position)
    }

    /// The position at which the request first names the track that it has at this position.
    pub(super) fn first_mention(&self, position: u32) -> u32 {
        match self.repeats.binary_search_by_key(&(position as usize), |repeat| repeat.0) {
            Ok(at) => self.repeats[at].1 as u32,
            Err(_) => position,
        }
    }

    /// The position of each repeat with the position of its track's first mention.
    pub(super) fn repeats(&self) -> &[(usize, usize)] {
        &self.repeats
    }
}

fn is_in_range(relevance: f64) -> bool {
    (0.0..=RELEVANCE_MAX).contains(&relevance)
}

/// Returns the position of each repeated track with the position of its first mention. It uses a hash table with linear
/// probing that is at most a quarter full, so most lookups need one probe.
fn repeats(tracks: &[u64]) -> Vec<(usize, usize)> {
    const FREE: u16 = u16::MAX;
    assert!(tracks.len() <= CANDIDATES_MAX, "the request was validated");
    let mut table = vec![FREE; (4 * tracks.len()).next_power_of_two()];
    let last_slot = table.len() - 1;
    let mut repeats = Vec::new();
    for (position, track) in tracks.iter().enumerate() {
        let mut slot = *track as usize & last_slot;
        while table[slot] != FREE && tracks[usize::from(table[slot])] != *track {
            slot = (slot + 1) & last_slot;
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

    fn both_forms(candidates: &[(&str, f64)]) -> [SlateCall; 2] {
        let (track_ids, relevances): (Vec<String>, Vec<f64>) =
            candidates.iter().map(|(track_id, relevance)| (String::from(*track_id), *relevance)).unzip();
        let message =
            |(track_id, relevance): &(&str, f64)| v1::Candidate { track_id: (*track_id).into(), relevance: *relevance };
        [
            v1::BuildSlateRequest { candidates: candidates.iter().map(message).collect(), ..Default::default() },
            v1::BuildSlateRequest { track_ids, relevances, ..Default::default() },
        ]
        .map(SlateCall::from)
    }

    fn usable(candidates: &Candidates) -> Vec<Option<f64>> {
        candidates.relevances.iter().map(|relevance| Some(*relevance).filter(|relevance| !relevance.is_nan())).collect()
    }

    #[test]
    fn the_first_mention_of_a_track_gets_its_highest_valid_relevance() {
        for request in both_forms(&[("a", -1.0), ("b", 0.1), ("a", 0.9), ("a", f64::NAN), ("a", 0.2), ("c", 0.0)]) {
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
    fn tracks_above_the_range_keep_their_order_even_if_they_also_have_a_valid_relevance() {
        for request in both_forms(&[("a", 0.5), ("b", 2e6), ("c", -2.0), ("a", 1e9), ("d", f64::NAN), ("e", -1.0)]) {
            let candidates = Candidates::of(&request);
            assert_eq!((&candidates.above_range[..], usable(&candidates)[0]), (&[0, 1][..], None));
            assert_eq!(Vec::from_iter(candidates.below_range()), [5, 2, 4]);
        }
    }

    #[test]
    fn a_request_is_invalid_only_if_its_relevances_leave_nothing_to_promote() {
        for (relevances, own_tracks, invalid, typical) in [
            (&[0.9, 0.8, 0.7][..], 0, 0, None),
            (&[-2.0, -1.0, 0.7], 0, 2, Some(-2.0)),
            (&[0.9, 0.8, 0.7, -1.0, -1.0, -1.0, -1.0], 0, 4, None),
            (&[2e6, 3e6, 4e6], 0, 0, Some(2e6)),
            (&[f64::NAN, 0.8, 0.7, f64::NAN], 2, 1, None),
            (&[f64::NAN, f64::NAN, 0.7], 2, 0, None),
        ] {
            let named: Vec<(&str, f64)> =
                ["a", "b", "c", "d", "e", "f", "g"].into_iter().zip(relevances.to_vec()).collect();
            let [request, _] = both_forms(&named);
            let candidates = Candidates::of(&request);
            assert_eq!(
                (candidates.invalid(own_tracks), candidates.typical_invalid(2, own_tracks)),
                (invalid, typical),
                "{named:?}"
            );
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
