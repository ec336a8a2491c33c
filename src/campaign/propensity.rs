//! The probability with which a campaign promotes a candidate, for the decision log.
//!
//! Two draws decide: the random factor on the campaign's score, and the lot among campaigns that pay the same price.
//! The probability covers both. All other bids of the request count with the scores that they really had.

use std::collections::BTreeMap;

use crate::merge::Bid;

/// An interval of draws is halved until it can change the probability by less than this.
const PRECISION: f64 = 1e-6;

fn boosted(relevances: &[f64], candidate: u32, score: f64) -> f64 {
    relevances[candidate as usize] * (1.0 + score)
}

/// The bids for one candidate.
#[derive(Debug, Default)]
struct Rivals {
    /// The price and the score of each bid, by falling price and then by falling score.
    bids: Vec<(u64, f64)>,
    /// The highest score up to each bid.
    highest_so_far: Vec<f64>,
    /// The two highest scores.
    highest: [f64; 2],
}

/// The bids that have competed in one round of a request.
#[derive(Debug)]
pub struct Field<'a> {
    /// Candidates rank by their relevance with the boost.
    relevances: &'a [f64],
    /// The value that the first, the second and each further winner must exceed.
    hurdles: Vec<f64>,
    /// The score of each bid, by candidate and campaign.
    scores: BTreeMap<(u32, u64), f64>,
    rivals: BTreeMap<u32, Rivals>,
    /// The highest value of each candidate with its position, best first.
    ranking: Vec<(f64, u32)>,
}

impl<'a> Field<'a> {
    /// The field of these bids. There is one hurdle for each place that a winner can take, and they never fall.
    pub fn new(relevances: &'a [f64], hurdles: Vec<f64>, mut bids: Vec<Bid>) -> Self {
        bids.sort_unstable_by(|a, b| b.price_micros.cmp(&a.price_micros).then(b.score.total_cmp(&a.score)));
        let mut rivals: BTreeMap<u32, Rivals> = BTreeMap::new();
        for &Bid { candidate, price_micros, score, .. } in &bids {
            let Rivals { bids, highest_so_far, highest } = rivals.entry(candidate).or_default();
            *highest = [highest[0].max(score), highest[1].max(highest[0].min(score))];
            bids.push((price_micros, score));
            highest_so_far.push(highest[0]);
        }
        let mut ranking: Vec<_> =
            rivals.iter().map(|(at, rivals)| (boosted(relevances, *at, rivals.highest[0]), *at)).collect();
        ranking.sort_by(|a, b| b.0.total_cmp(&a.0));
        let scores = bids.iter().map(|bid| ((bid.candidate, bid.campaign), bid.score)).collect();
        Self { relevances, hurdles, scores, rivals, ranking }
    }

    /// The probability that a campaign wins a candidate. `score_at` returns its score for a draw from 0 to 1, or 0 if it
    /// makes no bid. The score must not fall as the draw rises.
    pub fn probability(&self, candidate: u32, campaign: u64, price_micros: u64, score_at: impl Fn(f64) -> f64) -> f64 {
        let drawn = self.scores.get(&(candidate, campaign)).copied();
        let share = |draw| self.share_of_lot(candidate, (price_micros, score_at(draw)), drawn);
        mean(&share, (0.0, share(0.0)), (1.0, share(1.0)))
    }

    /// The probability that a bid wins, if it takes the place of its campaign's real bid with the score `drawn`.
    fn share_of_lot(&self, candidate: u32, (price_micros, score): (u64, f64), drawn: Option<f64>) -> f64 {
        let none = Rivals::default();
        let Rivals { bids, highest_so_far, highest } = self.rivals.get(&candidate).unwrap_or(&none);
        let best = score.max(highest[usize::from(drawn == Some(highest[0]))]);
        let competes = |score: f64| self.enters(candidate, score);
        let dearer = bids.partition_point(|(price, _)| *price > price_micros);
        let is_outbid = highest_so_far[..dearer].last().is_some_and(|score| competes(*score));
        if score <= 0.0 || !self.enters(candidate, best) || !competes(score) || is_outbid {
            return 0.0;
        }
        let equals = bids[dearer..].partition_point(|(price, score)| *price == price_micros && competes(*score));
        let others = equals.saturating_sub(drawn.is_some_and(competes).into());
        1.0 / (1 + others) as f64
    }

    /// Whether a candidate gets a place if this is its highest score. Of two equal values, the earlier candidate's wins.
    fn enters(&self, candidate: u32, score: f64) -> bool {
        let value = boosted(self.relevances, candidate, score);
        let ahead = self.ranking.partition_point(|(other, at)| *other > value || *other == value && *at < candidate);
        let real = self.rivals.get(&candidate).map(|rivals| boosted(self.relevances, candidate, rivals.highest[0]));
        let entry = ahead - usize::from(real.is_some_and(|real| real > value));
        self.hurdles.get(entry).is_some_and(|hurdle| value > *hurdle)
    }
}

/// The integral of a function that never falls, between two arguments with their values.
fn mean(function: &impl Fn(f64) -> f64, low: (f64, f64), high: (f64, f64)) -> f64 {
    let width = high.0 - low.0;
    if (high.1 - low.1) * width < PRECISION {
        return low.1.midpoint(high.1) * width;
    }
    let middle = low.0.midpoint(high.0);
    let middle = (middle, function(middle));
    mean(function, low, middle) + mean(function, middle, high)
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::{
        score::scattered,
        slate::{Organic, SlateRule},
    };

    const DRAWS: u32 = 1_000;

    /// Repeats the real choice with fresh draws for one bid and fresh lots, and compares how often that bid wins.
    #[test]
    fn the_probability_is_the_frequency_in_slates_offers_and_slots() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut uncertain = 0;
        for case in 0..120 {
            // Few distinct numbers and a cap make ties common.
            let mut relevances = vec![1.0, 0.99, 0.98];
            relevances.extend((0..4).map(|_| [0.8, 0.81, 0.82][rng.random_range(0..3)]));
            let room = rng.random_range(1..4);
            let cap = [0.235, 1.0][rng.random_range(0..2)];
            let mut bid = |campaign: u64| {
                let boost = [0.115, 0.22, 0.23, 0.24, 0.24][rng.random_range(0..5)];
                let candidate = rng.random_range(3..7);
                let price_micros = rng.random_range(1..3);
                let score = scattered(boost, rng.random()).min(cap);
                (boost, Bid { candidate, entry: 0, campaign, score, price_micros, chance: 0 })
            };
            let (boosts, mut bids): (Vec<f64>, Vec<Bid>) = (0..6).map(&mut bid).unzip();
            let own = bids[0];
            let score_at = |draw| scattered(boosts[0], draw).min(cap);
            bids.sort_by_key(|bid| bid.candidate);
            let organic = Organic::new(SlateRule { length: 3, ..SlateRule::default() }, &relevances);
            let contest = |bids: &[Bid]| organic.contest(&relevances, bids, room, |_| false);
            let field = Field::new(&relevances, contest(&bids).hurdles(room), bids.clone());
            let expected = field.probability(own.candidate, 0, own.price_micros, score_at);

            let wins = (0..DRAWS).filter(|draw| {
                for bid in &mut bids {
                    bid.chance = rng.random();
                    bid.score =
                        if bid.campaign == 0 { score_at(f64::from(*draw) / f64::from(DRAWS)) } else { bid.score };
                }
                contest(&bids).winners.iter().any(|winner| winner.campaign == 0)
            });
            let observed = wins.count() as f64 / f64::from(DRAWS);
            let tolerance = 0.002 + 4.0 * (expected * (1.0 - expected) / f64::from(DRAWS)).sqrt();
            assert!((observed - expected).abs() < tolerance, "case {case}: {observed} against {expected}: {bids:?}");
            uncertain += u32::from(expected > 0.0 && expected < 1.0);
        }
        assert!(uncertain >= 15, "{uncertain}");
    }
}
