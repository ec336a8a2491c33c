//! Applies offers and claims to a ranking. Nothing here calls a node.

use std::collections::{HashMap, HashSet};

use andante_api::v1::{ClaimResult, Offer, Placement};

/// One track of a [`Ranking`].
#[derive(Debug, Clone, PartialEq)]
pub struct RankedTrack {
    /// The track's first position among the candidates, starting at 0.
    pub candidate: usize,
    /// The track's id.
    pub track_id: String,
    /// The track's relevance without promotion.
    pub relevance: f64,
    /// The offer that lifts the track. It is `None` if there was no paid offer or its lift has been dropped.
    pub offer: Option<Offer>,
    /// The placement, once the offer has been claimed. Report the track's outcomes with its token.
    pub placement: Option<Placement>,
}

impl RankedTrack {
    /// The value that the track is ranked by, which is relevance × (1 + score).
    pub fn lifted(&self) -> f64 {
        self.relevance * (1.0 + self.offer.as_ref().map_or(0.0, |offer| offer.score))
    }
}

/// Candidates in the order of relevance × (1 + score), best first. Choose your slate from [`Ranking::tracks`].
///
/// A track whose offer has `protects` set is never claimed, and is ordered by its own relevance.
///
/// Equal tracks keep the order of the candidates, and a relevance of NaN comes last. A track that is listed more than
/// once appears once, with its highest relevance.
///
/// ```
/// use andante_client::{Ranking, v1::Offer};
///
/// let offer = Offer { track_id: "c".into(), score: 0.5, ..Default::default() };
/// let ranking = Ranking::new([("a", 1.0), ("b", 0.9), ("c", 0.8)], vec![offer]);
/// assert_eq!(ranking.tracks()[0].track_id, "c");
/// ```
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Ranking {
    tracks: Vec<RankedTrack>,
    protected: HashSet<String>,
}

impl Ranking {
    /// Applies offers to pairs of a track id and its relevance. Offers for other tracks are ignored.
    pub fn new<T: Into<String>>(candidates: impl IntoIterator<Item = (T, f64)>, offers: Vec<Offer>) -> Self {
        let track = |(candidate, (track_id, relevance)): (usize, (T, f64))| RankedTrack {
            candidate,
            track_id: track_id.into(),
            relevance,
            offer: None,
            placement: None,
        };
        Self::of_tracks(candidates.into_iter().enumerate().map(track).collect(), offers)
    }

    /// `tracks` are the candidates in their order, with repeats.
    fn of_tracks(mut tracks: Vec<RankedTrack>, offers: Vec<Offer>) -> Self {
        let mut positions: HashMap<&str, usize> = HashMap::with_capacity(tracks.len());
        let firsts: Vec<usize> =
            tracks.iter().map(|track| *positions.entry(&track.track_id).or_insert(track.candidate)).collect();
        let offers: Vec<(usize, Offer)> =
            offers.into_iter().filter_map(|offer| Some((*positions.get(&*offer.track_id)?, offer))).collect();
        for (repeat, &first) in firsts.iter().enumerate().filter(|(position, first)| position != *first) {
            tracks[first].relevance = tracks[first].relevance.max(tracks[repeat].relevance);
        }
        let mut protected = HashSet::new();
        for (position, offer) in offers {
            if offer.protects {
                protected.insert(offer.track_id);
            } else {
                tracks[position].offer = Some(offer);
            }
        }
        tracks.retain(|track| firsts[track.candidate] == track.candidate);
        let mut ranking = Self { tracks, protected };
        ranking.sort();
        ranking
    }

    /// All tracks, best first. Walk through them to build a slate under rules of your own, and keep those that
    /// [`Ranking::protects`] if your rules would choose them without promotion.
    pub fn tracks(&self) -> &[RankedTrack] {
        &self.tracks
    }

    /// Whether the track has a protecting offer, so that promoted tracks should displace others.
    pub fn protects(&self, track_id: &str) -> bool {
        self.protected.contains(track_id)
    }

    /// The placements that were claimed as hold-outs, including those of tracks outside the slate. Report their
    /// outcomes if the listener plays these tracks anyway.
    pub fn held_out(&self) -> impl Iterator<Item = &Placement> {
        self.tracks.iter().filter_map(|track| track.placement.as_ref()).filter(|placement| placement.hold_out)
    }

    /// Gives each claimed track its placement, and drops every lift that nobody pays for. These are the lifts of
    /// refused claims, of hold-outs and of offers that were not claimed. If the claim failed, pass no results.
    pub fn apply_claims(&mut self, results: impl IntoIterator<Item = ClaimResult>) {
        for placement in results.into_iter().filter_map(|result| result.placement) {
            if let Some(track) = self.tracks.iter_mut().find(|track| track.track_id == placement.track_id) {
                track.placement = Some(placement);
            }
        }
        for track in &mut self.tracks {
            if track.placement.as_ref().is_none_or(|placement| placement.hold_out) {
                track.offer = None;
            }
        }
        self.sort();
    }

    fn sort(&mut self) {
        self.tracks.sort_by(|one, other| {
            let by_value = other.lifted().partial_cmp(&one.lifted());
            let by_value = by_value.unwrap_or_else(|| one.lifted().is_nan().cmp(&other.lifted().is_nan()));
            by_value.then(one.candidate.cmp(&other.candidate))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::ClaimStatus;

    fn offer(track: &str, score: f64) -> Offer {
        Offer { track_id: track.into(), score, ..Default::default() }
    }

    fn placed(track: &str, hold_out: bool) -> ClaimResult {
        let placement = Placement { track_id: track.into(), hold_out, ..Default::default() };
        ClaimResult { status: ClaimStatus::Placed.into(), placement: Some(placement), ..Default::default() }
    }

    /// The lifted values are a 1.1, b 0.9, c 1.2, d 1.4 and e 0.96.
    fn ranking() -> Ranking {
        let candidates = [("a", 1.0), ("b", 0.9), ("c", 0.8), ("d", 0.7), ("e", 0.6)];
        Ranking::new(candidates, vec![offer("a", 0.1), offer("c", 0.5), offer("d", 1.0), offer("e", 0.6)])
    }

    fn order(ranking: &Ranking) -> String {
        ranking.tracks().iter().map(|track| track.track_id.as_str()).collect()
    }

    #[test]
    fn after_the_claim_only_paid_lifts_remain() {
        let refused = ClaimResult { status: ClaimStatus::NoBudget.into(), ..Default::default() };
        for (results, expected, with_token) in [
            (vec![placed("d", false), placed("c", false)], "dcabe", "dc"),
            (vec![refused, placed("c", false)], "cabde", "c"),
            (vec![placed("d", true), placed("c", true)], "abcde", "cd"),
            (vec![], "abcde", ""),
        ] {
            let mut ranking = ranking();
            ranking.apply_claims(results);
            let placements = ranking.tracks().iter().filter_map(|track| track.placement.as_ref());
            assert_eq!(placements.map(|placement| placement.track_id.as_str()).collect::<String>(), with_token);
            assert_eq!(order(&ranking), expected);
        }
    }

    #[test]
    fn ties_repeats_and_odd_relevances_have_a_fixed_order() {
        let candidates =
            [("n", f64::NAN), ("a", 0.5), ("m", -0.1), ("b", 0.2), ("c", 0.5), ("b", 0.5), ("o", f64::NAN)];
        let ranking = Ranking::new(candidates, vec![offer("unknown", 1.0)]);
        assert_eq!(order(&ranking), "abcmno");
        assert_eq!((ranking.tracks()[1].candidate, ranking.tracks()[1].relevance), (3, 0.5));
    }
}
