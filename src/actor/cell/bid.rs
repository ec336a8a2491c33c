//! The one function that makes a bid. Requests of every mode, other nodes' requests, explanations and the decision log
//! all call [`View::bid_at`], so they cannot disagree.

use andante_campaign::{
    goal::GoalKind,
    listener_cost::Ceiling,
    quote::quoted_score,
    score::{Intent, bounded, need, scattered},
};

use super::{Cell, ScoreQuery, View};

/// The draw that leaves a value as it is.
const NEUTRAL_DRAW: f64 = 0.5;

/// What all bids of a request have in common.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BidTerms {
    /// Whether the request says where its slate ends.
    pub has_slate: bool,
    /// The lowest relevance in the slate without promotion. Without a slate, it is an estimate that judges slots, or 0.
    pub cutoff: f64,
    /// The limit on the boosts of paid campaigns.
    pub ceiling: Ceiling,
    /// Whether a new campaign with a small budget can count on better opportunities than its first one.
    pub has_choice: bool,
}

impl BidTerms {
    /// The terms of a request without a slate, on a surface without a limit.
    pub const OPEN: Self = Self { has_slate: false, cutoff: 0.0, ceiling: Ceiling::NONE, has_choice: false };
}

/// A campaign's bid for one candidate after one draw.
#[derive(Debug, Clone, Copy)]
pub(super) struct Drawn {
    /// The track's quality with the random factor.
    pub(super) factor: f64,
    /// The score that pacing wants, and what the ceiling leaves of it.
    pub(super) wanted: f64,
    pub(super) score: f64,
    /// The score with which the bid competes, or 0 if it cannot win.
    ///
    /// Without a slate, this is the wanted score. The ceiling would make all scores equal, and the order of the candidates
    /// would then choose the winners.
    pub(super) competing: f64,
}

/// What a campaign knows about a track.
#[derive(Debug, Clone, Copy)]
pub(super) struct Liking {
    /// The factor on its value.
    pub(super) quality: f64,
    /// Whether listeners skip it too often.
    pub(super) is_disliked: bool,
}

impl View {
    #[inline]
    pub(super) fn liking(&self, query: &ScoreQuery, track: u64) -> Liking {
        let quality = self.qualities.get(track);
        let is_disliked = quality.is_held_back(query.skip_margin);
        // The few candidates that a disliked track keeps must be able to win, so that it can recover.
        Liking { quality: if is_disliked { 1.0 } else { quality.factor.into() }, is_disliked }
    }

    /// The highest score that a paid campaign may have under these terms.
    #[inline]
    pub fn ceiling(&self, terms: BidTerms) -> f64 {
        terms.ceiling.at(self.settings.money(self.settings.price_micros))
    }

    /// The bid for a candidate with a random number from 0 to 1. A higher number never gives a lower score.
    #[inline]
    pub(super) fn bid_at(
        &self,
        query: &ScoreQuery,
        terms: BidTerms,
        relevance: f64,
        liking: Liking,
        draw: f64,
    ) -> Drawn {
        let factor = scattered(liking.quality, draw);
        let weights = self.weights.for_intent(query.intent);
        let price_micros = self.settings.price_micros;
        let ceiling = self.ceiling(terms);
        if !terms.has_slate {
            let value = factor * bounded(relevance / query.typical_relevance);
            let wanted = weights.evaluate(relevance, value, price_micros).score();
            // A caller plays a slot whatever its score, so the ceiling must be able to lift it above the cutoff.
            let is_too_far = query.intent == Intent::Slots && relevance * (1.0 + ceiling) < terms.cutoff;
            return Drawn {
                factor,
                wanted,
                score: wanted.min(ceiling),
                competing: if is_too_far { 0.0 } else { wanted },
            };
        }
        let boosts = if self.settings.goal == GoalKind::OptIn {
            // A disliked track gets nothing from its artist's floor.
            let floor_factor = if liking.is_disliked { 1.0 } else { f64::from(weights.floor_factor) };
            [query.opt_ins.terms().map_or(0.0, |terms| terms.ceiling * floor_factor); 2]
        } else {
            let boost = weights.boost(price_micros);
            let boost = if terms.has_choice { boost.min(weights.patient_boost()) } else { boost };
            [boost.min(ceiling), boost]
        };
        // Both fit into a quote exactly.
        let [score, wanted] = boosts.map(|boost| f64::from(quoted_score((boost * factor).min(weights.boost_cap))));
        Drawn { factor, wanted, score, competing: if score > need(relevance, terms.cutoff) { score } else { 0.0 } }
    }
}

impl Cell {
    /// What chance can make of an opportunity, for the decision log. Returns the probability that its track is not held
    /// back, the price, and the competing score for a draw from 0 to 1.
    pub fn bid_by_draw<'a>(
        &self,
        query: &'a ScoreQuery,
        terms: BidTerms,
        (track, relevance): (u64, f64),
    ) -> (f64, u64, impl Fn(f64) -> f64 + use<'a>) {
        let view = self.view.load();
        let liking = view.liking(query, track);
        let admitted = if liking.is_disliked { view.weights.probe_chance.min(1.0) } else { 1.0 };
        (admitted, view.settings.price_micros, move |draw| view.bid_at(query, terms, relevance, liking, draw).competing)
    }

    /// A candidate's score without the random factor, or 0 if it would get none. The second value is the relevance from
    /// which the campaign promotes its track.
    pub fn steady_bid(&self, query: &ScoreQuery, terms: BidTerms, (track, relevance): (u64, f64)) -> (f64, f64) {
        let view = self.view.load();
        let quality = view.qualities.get(track).factor.into();
        let drawn = view.bid_at(query, terms, relevance, Liking { quality, ..view.liking(query, track) }, NEUTRAL_DRAW);
        let needed = if terms.has_slate {
            terms.cutoff / (1.0 + drawn.score)
        } else {
            let value = view.weights.for_intent(query.intent).value_needed(view.settings.price_micros);
            (value / quality * query.typical_relevance).max(terms.cutoff / (1.0 + view.ceiling(terms)))
        };
        let is_promoted = drawn.competing > 0.0 && relevance >= view.floor(query);
        (if is_promoted { drawn.score } else { 0.0 }, needed.max(view.floor(query)).min(f64::MAX))
    }
}
