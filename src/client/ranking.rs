//! Applies offers and claims to a ranking. Nothing here calls a node.

use std::{cmp::Ordering, collections::HashMap};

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
    /// The offer that lifts the track. It is `None` if there was no offer or its lift has been dropped.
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

/// Candidates in the order of relevance × (1 + score), best first. The slate is the first few of them.
///
/// Equal tracks keep the order of the candidates, and a relevance of NaN comes last. A track that is listed more than
/// once appears once, with its highest relevance.
///
/// ```
/// use andante_client::{Ranking, v1::Offer};
///
/// let offer = Offer { track_id: "c".into(), score: 0.5, ..Default::default() };
/// let mut ranking = Ranking::new([("a", 1.0), ("b", 0.9), ("c", 0.8)], vec![offer.clone()]);
/// assert_eq!(ranking.top(2)[0].track_id, "c");
/// assert_eq!(ranking.moved_into(2), [offer]);
///
/// ranking.drop_lift("c");
/// assert_eq!(ranking.top(2)[0].track_id, "a");
/// ```
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Ranking {
    tracks: Vec<RankedTrack>,
}

impl Ranking {
    /// Applies offers to pairs of a track id and its relevance. Offers for other tracks are ignored.
    pub fn new<T: Into<String>>(candidates: impl IntoIterator<Item = (T, f64)>, offers: Vec<Offer>) -> Self {
        let mut tracks: Vec<RankedTrack> = Vec::new();
        let mut positions: HashMap<String, usize> = HashMap::new();
        for (candidate, (track_id, relevance)) in candidates.into_iter().enumerate() {
            let track_id: String = track_id.into();
            let position = *positions.entry(track_id.clone()).or_insert(tracks.len());
            match tracks.get_mut(position) {
                Some(repeated) => repeated.relevance = repeated.relevance.max(relevance),
                None => tracks.push(RankedTrack { candidate, track_id, relevance, offer: None, placement: None }),
            }
        }
        for offer in offers {
            if let Some(&position) = positions.get(&offer.track_id) {
                tracks[position].offer = Some(offer);
            }
        }
        let mut ranking = Self { tracks };
        ranking.sort();
        ranking
    }

    /// All tracks, best first. Walk through them to build a slate under rules of your own.
    pub fn tracks(&self) -> &[RankedTrack] {
        &self.tracks
    }

    /// The slate of the best `size` tracks, or all tracks if there are fewer.
    pub fn top(&self, size: usize) -> &[RankedTrack] {
        &self.tracks[..size.min(self.tracks.len())]
    }

    /// The unclaimed offers of all tracks in a slate of this size, best first.
    pub fn offers_in(&self, size: usize) -> Vec<Offer> {
        self.top(size).iter().filter_map(unclaimed).cloned().collect()
    }

    /// The unclaimed offers of the tracks that are in a slate of this size, but would not be in it by relevance alone.
    /// If you claim only these, no campaign pays for a play that its track would have had anyway.
    pub fn moved_into(&self, size: usize) -> Vec<Offer> {
        let was_outside = |track: &RankedTrack| {
            let is_ahead = |other: &&RankedTrack| best_first(other, track, |track| track.relevance).is_lt();
            self.tracks.iter().filter(is_ahead).count() >= size
        };
        self.top(size).iter().filter_map(|track| unclaimed(track).filter(|_| was_outside(track))).cloned().collect()
    }

    /// The placements that were claimed as hold-outs, including those of tracks outside the slate. Report their
    /// outcomes if the listener plays these tracks anyway.
    pub fn held_out(&self) -> impl Iterator<Item = &Placement> {
        self.tracks.iter().filter_map(|track| track.placement.as_ref()).filter(|placement| placement.hold_out)
    }

    /// Ranks a track by its relevance alone, for example because its claim was refused. Another lifted track may then
    /// move into the slate.
    pub fn drop_lift(&mut self, track_id: &str) {
        if let Some(track) = self.tracks.iter_mut().find(|track| track.track_id == track_id) {
            track.offer = None;
        }
        self.sort();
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
        self.tracks.sort_unstable_by(|one, other| best_first(one, other, RankedTrack::lifted));
    }
}

fn unclaimed(track: &RankedTrack) -> Option<&Offer> {
    track.offer.as_ref().filter(|_| track.placement.is_none())
}

fn best_first(one: &RankedTrack, other: &RankedTrack, value: fn(&RankedTrack) -> f64) -> Ordering {
    let (first, second) = (value(one), value(other));
    let by_value = second.partial_cmp(&first).unwrap_or_else(|| first.is_nan().cmp(&second.is_nan()));
    by_value.then(one.candidate.cmp(&other.candidate))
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

    fn ids(offers: &[Offer]) -> String {
        offers.iter().map(|offer| offer.track_id.as_str()).collect()
    }

    #[test]
    fn an_offer_moves_a_track_only_if_relevance_alone_leaves_it_out() {
        let ranking = ranking();
        assert_eq!(order(&ranking), "dcaeb");
        for (size, in_slate, moved) in
            [(0, "", ""), (1, "d", "d"), (2, "dc", "dc"), (3, "dca", "d"), (4, "dcae", "e"), (9, "dcae", "")]
        {
            assert_eq!(ids(&ranking.offers_in(size)), in_slate, "{size}");
            assert_eq!(ids(&ranking.moved_into(size)), moved, "{size}");
        }
    }

    #[test]
    fn a_dropped_lift_makes_room_for_the_next_offer() {
        let mut ranking = ranking();
        ranking.drop_lift("d");
        assert_eq!((order(&ranking), ids(&ranking.moved_into(3))), ("caebd".into(), "e".into()));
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
            assert_eq!(ranking.offers_in(5), [], "nothing is left to claim twice");
        }
    }

    #[test]
    fn ties_repeats_and_odd_relevances_have_a_fixed_order() {
        let candidates =
            [("n", f64::NAN), ("a", 0.5), ("m", -0.1), ("b", 0.2), ("c", 0.5), ("b", 0.5), ("o", f64::NAN)];
        let ranking = Ranking::new(candidates, vec![offer("unknown", 1.0)]);
        assert_eq!(order(&ranking), "abcmno");
        assert_eq!((ranking.top(2)[1].candidate, ranking.top(2)[1].relevance), (3, 0.5));
        assert_eq!(ranking.offers_in(9), []);
    }
}
