//! Applies offers and claims to a ranking. Nothing here calls a node.

use std::{
    cmp::Ordering,
    collections::{HashMap, HashSet},
    sync::OnceLock,
};

use andante_api::v1::{ClaimResult, Offer, Placement};

/// The highest relevance that a node accepts.
pub(super) const RELEVANCE_MAX: f64 = 1_000_000.0;

/// A track that is more than this many times as relevant as the next one is taken for pinned.
const PIN_RATIO: f64 = 20.0;

/// Pins may be more than half of a slate only if they have at least this relevance.
const PIN_MAJORITY_RELEVANCE_MIN: f64 = 1_000.0;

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

    fn is_opt_in(&self) -> bool {
        self.offer.as_ref().is_some_and(|offer| offer.opt_in)
    }
}

/// Candidates in the order of relevance × (1 + score), best first. [`Ranking::top`] gives the slate.
///
/// A track whose offer has `protects` set stays in the slate, is never claimed, and is ordered by its own relevance.
/// Promoted tracks displace the least relevant other tracks and take their positions, so no track moves down. The offers
/// of opt-ins get only what the paid ones leave.
///
/// Equal tracks keep the order of the candidates, and a relevance of NaN comes last. A track that is listed more than
/// once appears once, with its highest relevance.
///
/// ```
/// use andante_client::{Ranking, v1::Offer};
///
/// let offer = Offer { track_id: "c".into(), score: 0.5, ..Default::default() };
/// let mut ranking = Ranking::new([("a", 1.0), ("b", 0.9), ("c", 0.8)], vec![offer.clone()]);
/// assert_eq!(ranking.top(2)[1].track_id, "c");
/// assert_eq!(ranking.moved_into(2), [offer]);
///
/// ranking.drop_lift("c");
/// assert_eq!(ranking.top(2)[1].track_id, "b");
/// ```
#[derive(Debug, Clone, Default)]
pub struct Ranking {
    tracks: Vec<RankedTrack>,
    /// The places in `tracks` of those that have an offer, in ascending order.
    lifted: Vec<usize>,
    /// The protected tracks, each with whether it is protected only against opt-ins.
    protected: HashMap<String, bool>,
    /// With offers, a slate is not a prefix of `tracks`. This holds the slices that `top` lends, by size.
    slates: Vec<OnceLock<Vec<RankedTrack>>>,
}

impl PartialEq for Ranking {
    fn eq(&self, other: &Self) -> bool {
        self.tracks == other.tracks && self.protected == other.protected
    }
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
        let mut protected = HashMap::new();
        for (position, offer) in offers {
            if offer.protects {
                protected.insert(offer.track_id, offer.opt_in);
            } else {
                tracks[position].offer = Some(offer);
            }
        }
        tracks.retain(|track| firsts[track.candidate] == track.candidate);
        let mut ranking = Self { tracks, protected, ..Self::default() };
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
        self.protected.contains_key(track_id)
    }

    /// The slate of `size` tracks, or all tracks if there are fewer. It has the protected tracks that would be in it
    /// without promotion, the paid tracks that would be in it without opt-ins, and the best of the others. The promoted
    /// tracks have the positions of the displaced ones, best first.
    pub fn top(&self, size: usize) -> &[RankedTrack] {
        let Some(slate) = self.slates.get(size) else { return &self.tracks[..size.min(self.tracks.len())] };
        slate.get_or_init(|| {
            let organic = positions(self.organic(size));
            let protection = |track: &RankedTrack| {
                self.protected.get(&track.track_id).copied().filter(|_| organic.contains(&track.candidate))
            };
            let mut without_opt_ins: Vec<&RankedTrack> = self.contenders(size).collect();
            let value = |track: &RankedTrack| if track.is_opt_in() { track.relevance } else { track.lifted() };
            without_opt_ins.sort_by(|one, other| best_first(one, other, value));
            let first =
                positions(best_with(without_opt_ins.into_iter(), size, |track| protection(track) == Some(false)));
            let is_paid = |track: &RankedTrack| track.offer.is_some() && !track.is_opt_in();
            let stays = |track: &RankedTrack| {
                first.contains(&track.candidate) && (is_paid(track) || protection(track).is_some())
            };
            self.slate_with(size, stays).into_iter().cloned().collect()
        })
    }

    /// The tracks that lifts push out of a slate of this size, most relevant first.
    pub fn displaced(&self, size: usize) -> Vec<&RankedTrack> {
        let slate = positions(self.top(size));
        self.organic(size).into_iter().filter(|track| !slate.contains(&track.candidate)).collect()
    }

    /// The share of the summed relevance that lifts take from a slate of this size, such as 0.02 for 2 %. Tracks that
    /// are pinned by a huge relevance are left out of the sum, as they are on a node.
    pub fn listener_cost(&self, size: usize) -> f64 {
        cost_of_promotion(&self.organic(size), self.displaced(size), self.entered(size))
    }

    /// The unclaimed offers of all tracks in a slate of this size, in its order.
    pub fn offers_in(&self, size: usize) -> Vec<Offer> {
        self.top(size).iter().filter_map(unclaimed).cloned().collect()
    }

    /// The unclaimed offers of the tracks that are in a slate of this size, but would not be in it by relevance alone.
    /// If you claim only these, no campaign pays for a play that its track would have had anyway.
    pub fn moved_into(&self, size: usize) -> Vec<Offer> {
        self.entered(size).filter_map(unclaimed).cloned().collect()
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

    /// Ranks this number of the most relevant tracks by their relevance alone, so that none of them is claimed.
    pub fn drop_lifts_within(&mut self, organic_depth: usize) {
        if organic_depth == 0 {
            return;
        }
        let organic = positions(self.organic(organic_depth));
        for track in self.tracks.iter_mut().filter(|track| organic.contains(&track.candidate)) {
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

    /// The tracks that must stay and the best of the others, up to `size` in all, in the order of play. Only a track with an
    /// offer, or one of the slate without promotion, can stay.
    pub(super) fn slate_with(&self, size: usize, stays: impl Fn(&RankedTrack) -> bool) -> Vec<&RankedTrack> {
        let members: Vec<&RankedTrack> = best_with(self.contenders(size), size, stays).collect();
        let organic = self.organic(members.len());
        let in_organic = positions(organic.iter().copied());
        let in_slate = positions(members.iter().copied());
        let mut staying = members.iter().copied().filter(|track| in_organic.contains(&track.candidate));
        let mut entering = members.iter().copied().filter(|track| !in_organic.contains(&track.candidate));
        let next =
            |track: &&RankedTrack| if in_slate.contains(&track.candidate) { staying.next() } else { entering.next() };
        organic.iter().filter_map(next).collect()
    }

    /// The tracks that can be in a slate of this size with or without their lifts, best first. Those are the tracks with an
    /// offer, and at least the first `size` of the others.
    fn contenders(&self, size: usize) -> impl Iterator<Item = &RankedTrack> + Clone {
        let first = size.saturating_add(self.lifted.len()).min(self.tracks.len());
        let later = self.lifted.iter().filter(move |place| **place >= first);
        self.tracks[..first].iter().chain(later.map(|place| &self.tracks[*place]))
    }

    /// The slate of this size without promotion.
    fn organic(&self, size: usize) -> Vec<&RankedTrack> {
        let mut tracks: Vec<&RankedTrack> = self.contenders(size).collect();
        tracks.sort_by(|one, other| best_first(one, other, |track| track.relevance));
        tracks.truncate(size);
        tracks
    }

    /// The tracks that are in a slate of this size only because of a lift.
    fn entered(&self, size: usize) -> impl Iterator<Item = &RankedTrack> {
        let organic = positions(self.organic(size));
        self.top(size).iter().filter(move |track| !organic.contains(&track.candidate))
    }

    /// Sorts only the places, because a track is large. After the first time, nearly all of them are in order already.
    fn sort(&mut self) {
        let mut order: Vec<usize> = (0..self.tracks.len()).collect();
        order.sort_by(|one, other| best_first(&self.tracks[*one], &self.tracks[*other], RankedTrack::lifted));
        let mut unsorted: Vec<Option<RankedTrack>> = std::mem::take(&mut self.tracks).into_iter().map(Some).collect();
        self.tracks = order.into_iter().filter_map(|place| unsorted[place].take()).collect();
        self.lifted = (0..self.tracks.len()).filter(|place| self.tracks[*place].offer.is_some()).collect();
        self.slates = vec![OnceLock::new(); if self.lifted.is_empty() { 0 } else { self.tracks.len() }];
    }
}

/// The nearest valid relevance. NaN counts as 0.
pub(super) fn clamped(relevance: f64) -> f64 {
    if relevance > 0.0 { relevance.min(RELEVANCE_MAX) } else { 0.0 }
}

/// The listener cost if the `entered` tracks replace the `displaced` ones. `organic` is the sorted slate without promotion.
pub(super) fn cost_of_promotion<'a>(
    organic: &[&RankedTrack],
    displaced: impl IntoIterator<Item = &'a RankedTrack>,
    entered: impl IntoIterator<Item = &'a RankedTrack>,
) -> f64 {
    let lost: f64 = displaced.into_iter().map(|track| clamped(track.relevance)).sum();
    let gained: f64 = entered.into_iter().map(|track| clamped(track.relevance)).sum();
    if lost > gained { ((lost - gained) / sum_without_pins(organic)).min(1.0) } else { 0.0 }
}

/// The summed relevance of a slate that is sorted by relevance. It leaves out relevances above the valid range, and then
/// the tracks that dwarf all later ones, if they are in the better half or have a relevance of at least 1,000. Either would
/// hide what promotion costs the other tracks.
fn sum_without_pins(slate: &[&RankedTrack]) -> f64 {
    let mut relevances = Vec::with_capacity(slate.len());
    for track in slate {
        if track.relevance <= RELEVANCE_MAX || track.relevance.is_nan() {
            relevances.push(clamped(track.relevance));
        }
    }
    for pins in (1..relevances.len()).rev() {
        let last_pin = relevances[pins - 1];
        let next = relevances[pins];
        let may_be_pins = pins <= relevances.len() / 2 || last_pin >= PIN_MAJORITY_RELEVANCE_MIN;
        if may_be_pins && next > 0.0 && last_pin > PIN_RATIO * next {
            return relevances[pins..].iter().sum();
        }
    }
    relevances.iter().sum()
}

/// The tracks that must stay and the first of the others, up to `size` in all.
fn best_with<'a>(
    tracks: impl Iterator<Item = &'a RankedTrack> + Clone,
    size: usize,
    stays: impl Fn(&RankedTrack) -> bool,
) -> impl Iterator<Item = &'a RankedTrack> {
    let mut room = size.saturating_sub(tracks.clone().filter(|track| stays(track)).count());
    tracks.filter(move |track| {
        let takes_room = room > 0 && !stays(track);
        room -= usize::from(takes_room);
        takes_room || stays(track)
    })
}

fn positions<'a>(tracks: impl IntoIterator<Item = &'a RankedTrack>) -> HashSet<usize> {
    tracks.into_iter().map(|track| track.candidate).collect()
}

fn unclaimed(track: &RankedTrack) -> Option<&Offer> {
    track.offer.as_ref().filter(|_| track.placement.is_none())
}

fn best_first(one: &RankedTrack, other: &RankedTrack, value: fn(&RankedTrack) -> f64) -> Ordering {
    let first = value(one);
    let second = value(other);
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
            [(0, "", ""), (1, "d", "d"), (2, "dc", "dc"), (3, "cda", "d"), (4, "deca", "e"), (9, "dcae", "")]
        {
            assert_eq!(ids(&ranking.offers_in(size)), in_slate, "{size}");
            assert_eq!(ids(&ranking.moved_into(size)), moved, "{size}");
        }
    }

    #[test]
    fn the_contenders_give_the_same_slates_as_all_tracks() {
        let mut state = 1u64;
        let mut below = |limit: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % limit
        };
        for _ in 0..300 {
            let relevance = |draw: u64| if draw == 0 { f64::NAN } else { (draw as f64 - 3.0) / 10.0 };
            let candidates: Vec<_> = (0..below(60)).map(|_| (below(50).to_string(), relevance(below(20)))).collect();
            let offers = (0..below(10)).map(|_| Offer {
                protects: below(4) == 0,
                opt_in: below(3) == 0,
                ..offer(&below(50).to_string(), below(20) as f64 / 10.0)
            });
            let few = Ranking::new(candidates, offers.collect());
            let all = Ranking { lifted: (0..few.tracks.len()).collect(), ..few.clone() };
            for size in [0, 1, 3, 10, 100] {
                let result = |of: &Ranking| format!("{:?}", (of.top(size), of.displaced(size), of.moved_into(size)));
                assert_eq!(result(&few), result(&all));
            }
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
