//! Decides which boosted candidates enter a slate, and which tracks they displace.
//!
//! The slate without promotion is the *organic* one. The candidate with the highest boosted value displaces the least
//! relevant organic track that is not protected, the next candidate displaces the next track, and so on. A candidate's
//! *cutoff* is the value that it must beat after all other boosts.

use std::cmp::Reverse;

use crate::merge::Offer;

/// What a request says about its slate. A value of 0 means that the request does not say.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SlateRule {
    /// The number of tracks that the caller will play.
    pub length: usize,
    /// The lowest relevance in the organic slate, from a caller with rules of its own.
    pub cutoff: f64,
    /// Candidates down to this rank are not promoted.
    pub organic_depth: usize,
}

/// Sorts candidates by falling value, and equal ones by their position. The clients break ties in the same way.
type Rank = (Reverse<u64>, u32);

/// The bits of numbers from 0 on sort like the numbers. The addition turns -0 into 0.
fn rank(position: u32, value: f64) -> Rank {
    (Reverse((value + 0.0).to_bits()), position)
}

fn value_of((Reverse(bits), _): Rank) -> f64 {
    f64::from_bits(bits)
}

/// The candidates that a listener hears without promotion.
#[derive(Clone, Debug, Default)]
pub struct Organic {
    rule: SlateRule,
    /// The organic slate, best first.
    slate: Vec<Rank>,
    /// The last candidate that is in the slate or within the organic depth.
    last: Option<Rank>,
}

impl Organic {
    /// Ranks a request's candidates. Each relevance is at least 0, or NaN for a candidate that takes no part.
    pub fn new(rule: SlateRule, relevances: &[f64]) -> Self {
        if rule == SlateRule::default() {
            return Self::default();
        }
        let mut ranks = Vec::with_capacity(relevances.len());
        let valid = (0..).zip(relevances).filter(|(_, relevance)| !relevance.is_nan());
        ranks.extend(valid.map(|(position, relevance)| rank(position, *relevance)));
        let length = if rule.cutoff > 0.0 {
            ranks.iter().filter(|rank| value_of(**rank) >= rule.cutoff).count()
        } else {
            rule.length
        };
        let depth = length.max(rule.organic_depth);
        if depth < ranks.len() {
            ranks.select_nth_unstable(depth);
            ranks.truncate(depth);
        }
        ranks.sort_unstable();
        let last = ranks.last().copied();
        ranks.truncate(length);
        Self { rule, slate: ranks, last }
    }

    /// Whether the request says where its slate ends.
    pub fn has_slate(&self) -> bool {
        self.rule.length > 0 || self.rule.cutoff > 0.0
    }

    /// The number of tracks that the caller will play.
    pub fn length(&self) -> usize {
        if self.rule.length > 0 { self.rule.length } else { self.slate.len().max(1) }
    }

    /// Whether a candidate is in the slate or within the organic depth.
    #[inline]
    pub fn contains(&self, position: u32, relevance: f64) -> bool {
        self.last.is_some_and(|last| !relevance.is_nan() && rank(position, relevance) <= last)
    }

    /// The lowest relevance in the slate. No candidate has a lower cutoff.
    pub fn cutoff(&self) -> f64 {
        if self.unnamed() > 0 { self.rule.cutoff } else { self.slate.last().copied().map_or(0.0, value_of) }
    }

    /// The tracks of the caller's slate that are not among the candidates. They count as having the cutoff's relevance.
    fn unnamed(&self) -> usize {
        if self.rule.cutoff > 0.0 { self.length().saturating_sub(self.slate.len()) } else { 0 }
    }

    /// The summed relevance of the slate. If more candidates reach the caller's cutoff than it plays, their mean counts.
    fn relevance(&self) -> f64 {
        let named: f64 = self.slate.iter().copied().map(value_of).sum();
        named * (self.length() as f64 / self.slate.len().max(1) as f64).min(1.0)
            + self.unnamed() as f64 * self.rule.cutoff
    }

    /// Lets at most `room` candidates enter the slate. No bid may be for an organic candidate.
    pub fn contest(
        &self,
        relevances: &[f64],
        bids: &[Offer],
        room: usize,
        mut is_protected: impl FnMut(u32) -> bool,
    ) -> Contest {
        let mut displaceable = vec![(None, self.rule.cutoff); self.unnamed()];
        let mut protected = Vec::new();
        for &rank in self.slate.iter().rev() {
            if is_protected(rank.1) {
                protected.push((rank.1, value_of(rank)));
            } else {
                displaceable.push((Some(rank.1), value_of(rank)));
            }
        }
        let boosted = |bid: &Offer| relevances[bid.candidate as usize] * (1.0 + bid.score);
        // A track can have thousands of campaigns, so only the highest of its adjacent bids is sorted.
        let rivals = bids.chunk_by(|a, b| a.candidate == b.candidate);
        let highest =
            rivals.filter_map(|rivals| rivals.iter().max_by(|a, b| a.score.total_cmp(&b.score).then(b.prevails(a))));
        let mut highest: Vec<(f64, Offer)> = highest.map(|bid| (boosted(bid), *bid)).collect();
        highest.sort_unstable_by_key(|(value, bid)| rank(bid.candidate, *value));

        let mut places = vec![None; relevances.len()];
        let (mut winners, mut last_in, mut best_out) = (Vec::new(), f64::INFINITY, 0.0f64);
        for &(value, bid) in &highest {
            if places[bid.candidate as usize].is_some() {
                continue;
            }
            match displaceable.get(winners.len()) {
                Some(&(_, relevance)) if value > relevance && winners.len() < room => {
                    places[bid.candidate as usize] = Some(winners.len() as u16);
                    winners.push(bid);
                    (last_in, best_out) = (value, relevance);
                }
                _ => {
                    best_out = best_out.max(value);
                    break;
                }
            }
        }
        // Every campaign whose own boost is enough competes for the track.
        for bid in bids {
            if let Some(place) = places[bid.candidate as usize].map(usize::from)
                && boosted(bid) > best_out
                && bid.prevails(&winners[place]).is_lt()
            {
                winners[place] = *bid;
            }
        }
        let next = displaceable.get(winners.len()).map_or(f64::INFINITY, |(_, relevance)| *relevance);
        let cutoffs = [last_in.min(next), best_out];
        Contest { winners, places, displaceable, protected, cutoffs, relevance: self.relevance() }
    }
}

/// The result of [`Organic::contest`].
#[derive(Clone, Debug, Default)]
pub struct Contest {
    /// The bids that move their candidates into the slate, one for each candidate.
    pub winners: Vec<Offer>,
    /// For each candidate, its place in `winners`.
    places: Vec<Option<u16>>,
    /// The positions and relevances of the organic tracks, least relevant first.
    displaceable: Vec<(Option<u32>, f64)>,
    protected: Vec<(u32, f64)>,
    /// The cutoff of the candidates that stay out, and of those that enter.
    cutoffs: [f64; 2],
    /// The summed relevance of the organic slate.
    relevance: f64,
}

impl Contest {
    /// The bid that has won a candidate.
    pub fn winner(&self, candidate: u32) -> Option<&Offer> {
        self.places[candidate as usize].map(|place| &self.winners[usize::from(place)])
    }

    /// The value that a candidate must beat, if the slate has room. It is infinite if all tracks are protected.
    pub fn cutoff(&self, candidate: u32) -> f64 {
        self.cutoffs[usize::from(self.places[candidate as usize].is_some())]
    }

    /// The share of the slate's summed relevance that is lost if these winners are played.
    pub fn cost(&self, relevances: &[f64], played: &[Offer]) -> f64 {
        let lost =
            played.iter().zip(&self.displaceable).map(|(bid, (_, out))| out - relevances[bid.candidate as usize]);
        if self.relevance > 0.0 { (lost.sum::<f64>() / self.relevance).min(1.0) } else { 0.0 }
    }

    /// The protected tracks. Each has the smallest score that ranks it above the tracks that `entering` winners displace.
    pub fn protections(&self, entering: usize) -> impl Iterator<Item = (u32, f64)> {
        let highest_out = self.displaceable[..entering].last().map_or(0.0, |(_, relevance)| *relevance);
        // The tiny steps keep the order of the tracks that need a score.
        self.protected.iter().zip(1..).map(move |(&(position, relevance), step)| {
            let score = highest_out * (1.0 + 1e-12 * f64::from(step)) / relevance - 1.0;
            (position, if score.is_finite() { score.max(0.0) } else { 0.0 })
        })
    }

    /// The positions of the slate's tracks if these winners are played, best first.
    pub fn slate(&self, relevances: &[f64], played: &[Offer]) -> Vec<u32> {
        let staying =
            self.displaceable[played.len()..].iter().filter_map(|&(position, value)| Some((position?, value)));
        let entering = played.iter().map(|bid| (bid.candidate, relevances[bid.candidate as usize] * (1.0 + bid.score)));
        let tracks = staying.chain(self.protected.iter().copied()).chain(entering);
        let mut ranks: Vec<Rank> = tracks.map(|(position, value)| rank(position, value)).collect();
        ranks.sort_unstable();
        ranks.into_iter().map(|(_, position)| position).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const RELEVANCES: [f64; 7] = [1.0, 0.9, 0.8, 0.7, 0.6, 0.5, f64::NAN];

    fn bid(candidate: u32, score: f64) -> Offer {
        Offer { candidate, place: 0, campaign: candidate.into(), score, price_micros: 5, chance: 0 }
    }

    fn of_length(length: usize) -> Organic {
        Organic::new(SlateRule { length, ..SlateRule::default() }, &RELEVANCES)
    }

    #[test]
    fn a_boosted_candidate_displaces_the_least_relevant_track_that_is_not_protected() {
        let bids = [bid(3, 0.2), bid(4, 0.6)];
        for (protected, room, slate, cost) in [
            (&[][..], 9, [0, 4, 1], 0.2),
            (&[2], 9, [0, 4, 2], 0.3),
            (&[1, 2], 9, [0, 1, 2], 0.0),
            (&[], 0, [0, 1, 2], 0.0),
        ] {
            let contest = of_length(3).contest(&RELEVANCES, &bids, room, |position| protected.contains(&position));
            assert_eq!(contest.slate(&RELEVANCES, &contest.winners), slate, "{protected:?}");
            assert!((contest.cost(&RELEVANCES, &contest.winners) - cost / 2.7).abs() < 1e-9, "{protected:?}");
        }
    }

    #[test]
    fn a_cutoff_counts_the_boosts_of_the_other_candidates() {
        let contest = of_length(3).contest(&RELEVANCES, &[bid(3, 0.2), bid(4, 0.6)], 9, |_| false);
        assert_eq!([3, 4, 5].map(|candidate| contest.cutoff(candidate)), [0.9, 0.7 * 1.2, 0.9]);
        assert_eq!(of_length(3).contest(&RELEVANCES, &[], 9, |_| true).cutoff(3), f64::INFINITY);
    }

    #[test]
    fn the_highest_price_gets_a_shared_track_only_if_its_own_boost_is_enough() {
        for (score, winner) in [(0.15, 9), (0.14, 3)] {
            let bids = [bid(3, 0.5), Offer { campaign: 9, price_micros: 6, ..bid(3, score) }];
            let contest = of_length(3).contest(&RELEVANCES, &bids, 9, |_| false);
            assert_eq!(contest.winners.iter().map(|bid| bid.campaign).collect::<Vec<_>>(), [winner]);
        }
    }

    #[test]
    fn the_cutoff_and_the_depth_decide_what_is_organic() {
        for (length, cutoff, organic_depth, organic, lowest) in
            [(2, 0.0, 0, 2, 0.9), (2, 0.7, 0, 4, 0.7), (2, 0.0, 5, 5, 0.9), (9, 0.0, 0, 6, 0.5), (3, 0.95, 0, 1, 0.95)]
        {
            let found = Organic::new(SlateRule { length, cutoff, organic_depth }, &RELEVANCES);
            let count =
                (0..).zip(RELEVANCES).filter(|(position, relevance)| found.contains(*position, *relevance)).count();
            assert_eq!((count, found.cutoff()), (organic, lowest), "{length} {cutoff} {organic_depth}");
        }
    }

    #[test]
    fn a_caller_may_send_its_cutoff_without_the_tracks_of_its_slate() {
        let organic = Organic::new(SlateRule { length: 2, cutoff: 1.2, organic_depth: 0 }, &RELEVANCES);
        let contest = organic.contest(&RELEVANCES, &[bid(0, 0.5), bid(1, 0.5), bid(2, 0.6)], 9, |_| true);
        assert_eq!(contest.winners, [bid(0, 0.5), bid(1, 0.5)]);
        assert!((contest.cost(&RELEVANCES, &contest.winners) - 0.5 / 2.4).abs() < 1e-9);
    }

    proptest! {
        #[test]
        fn a_plain_sort_by_boosted_value_gives_the_same_slate_with_all_protected_tracks(
            candidates in prop::collection::vec((1..20u8, any::<bool>(), prop::option::of(0.001..2.0f64)), 1..30),
            length in 1..12usize,
            room in 0..12usize,
        ) {
            let relevances: Vec<f64> = candidates.iter().map(|(relevance, ..)| f64::from(*relevance)).collect();
            let organic = Organic::new(SlateRule { length, ..SlateRule::default() }, &relevances);
            let is_organic = |position: u32| organic.contains(position, relevances[position as usize]);
            let scores = (0..).zip(&candidates).filter(|(position, _)| !is_organic(*position));
            let bids: Vec<Offer> = scores.filter_map(|(position, (.., score))| Some(bid(position, (*score)?))).collect();
            let contest = organic.contest(&relevances, &bids, room, |position| candidates[position as usize].1);
            let mut slate = contest.slate(&relevances, &contest.winners);
            prop_assert!(contest.winners.len() <= room && slate.len() == length.min(relevances.len()));
            prop_assert!((0.0..1.0).contains(&contest.cost(&relevances, &contest.winners)));

            let mut values = relevances.clone();
            let paid = contest.winners.iter().map(|bid| (bid.candidate, bid.score));
            for (position, score) in paid.chain(contest.protections(contest.winners.len())) {
                prop_assert!(slate.contains(&position));
                values[position as usize] *= 1.0 + score;
            }
            let mut sorted: Vec<u32> = (0..values.len() as u32).collect();
            sorted.sort_by_key(|position| rank(*position, values[*position as usize]));
            sorted.truncate(length);
            sorted.sort_unstable();
            slate.sort_unstable();
            prop_assert_eq!(sorted, slate);
        }
    }
}
