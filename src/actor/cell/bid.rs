//! The one function that makes a bid. Requests, other nodes' requests, explanations and the decision log
//! all call [`View::bid_at`], so they cannot disagree.

use andante_campaign::{
    goal::GoalKind,
    listener_cost::Ceiling,
    quote::quoted_score,
    score::{need, scattered},
};

use super::{Candidate, Cell, ScoreQuery, View};

/// The random number for which `scattered` returns its value unchanged.
const NEUTRAL_DRAW: f64 = 0.5;

/// What all bids of a request have in common.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct BidContext {
    /// The lowest relevance in the slate without promotion.
    pub cutoff: f64,
    /// The limit on the boosts of paid campaigns.
    pub ceiling: Ceiling,
    /// Whether the request has as many candidates as a real ranker sends. A new campaign with a small budget then starts
    /// with a low boost, because it can wait for better opportunities.
    pub has_choice: bool,
}

/// A campaign's bid for one candidate after one draw.
#[derive(Debug, Clone, Copy)]
pub(super) struct SampledBid {
    /// The track's quality with the random factor.
    pub(super) factor: f64,
    /// The score that pacing wants, and what the ceiling leaves of it.
    pub(super) wanted: f64,
    pub(super) score: f64,
    /// The score with which the bid competes, or 0 if it cannot win.
    pub(super) competing: f64,
}

/// What a campaign knows about a track.
#[derive(Debug, Clone, Copy)]
pub(super) struct TrackQuality {
    /// The factor on its value.
    pub(super) quality: f64,
    /// Whether listeners skip it too often.
    pub(super) is_disliked: bool,
}

impl View {
    /// Looks up the factor on a track's value, and whether listeners skip the track too often.
    #[inline]
    pub(super) fn track_quality(&self, query: &ScoreQuery, track: u64) -> TrackQuality {
        let quality = self.qualities.get(track);
        let is_disliked = quality.is_held_back(query.skip_margin);
        // Give a disliked track the neutral factor 1. It competes only rarely, and must then be able to win and recover.
        TrackQuality { quality: if is_disliked { 1.0 } else { quality.factor.into() }, is_disliked }
    }

    /// The highest score that a paid campaign may have in this context.
    #[inline]
    pub fn ceiling(&self, context: BidContext) -> f64 {
        context.ceiling.at(self.settings.money(self.settings.price_micros))
    }

    /// Computes the campaign's bid for a candidate. The boost comes from pacing, or for an opt-in from the opt-ins'
    /// ceiling. It is limited by the ceiling, multiplied by the track's quality and a random factor, and limited by the
    /// boost cap.
    ///
    /// `draw` is a random number from 0 to 1. A higher draw never gives a lower score.
    #[inline]
    pub(super) fn bid_at(
        &self,
        query: &ScoreQuery,
        context: BidContext,
        relevance: f64,
        track_quality: TrackQuality,
        draw: f64,
    ) -> SampledBid {
        let factor = scattered(track_quality.quality, draw);
        let weights = &self.weights;
        let is_opt_in = self.settings.goal == GoalKind::OptIn;
        let wanted_boost = if is_opt_in {
            // The floor factor raises the boost of an opt-in that has fewer than its minimum number of placements. A disliked
            // track has no such minimum.
            let floor_factor = if track_quality.is_disliked { 1.0 } else { f64::from(weights.floor_factor) };
            query.opt_ins.terms().map_or(0.0, |terms| terms.ceiling * floor_factor)
        } else {
            let paced_boost = weights.boost(self.settings.price_micros);
            if context.has_choice { paced_boost.min(weights.initial_boost()) } else { paced_boost }
        };
        // An opt-in's boost already comes from a ceiling of its own.
        let allowed_boost = if is_opt_in { wanted_boost } else { wanted_boost.min(self.ceiling(context)) };
        // A score is rounded as in a quote, so that the node which issues the token sees the same number.
        let score_of = |boost: f64| f64::from(quoted_score((boost * factor).min(weights.boost_cap)));
        let score = score_of(allowed_boost);
        let competing = if score > need(relevance, context.cutoff) { score } else { 0.0 };
        SampledBid { factor, wanted: score_of(wanted_boost), score, competing }
    }
}

/// A campaign's bid without the random factor.
#[derive(Debug, Clone, Copy)]
pub struct SteadyBid {
    /// The candidate's score, or 0 if it would get none.
    pub score: f64,
    /// The relevance from which the campaign promotes the track.
    pub relevance_needed: f64,
}

impl Cell {
    /// Describes how a bid depends on chance, for the decision log. Returns the probability that the track is not held back,
    /// the price, and a function from a random draw between 0 and 1 to the competing score.
    pub fn bid_by_draw<'a>(
        &self,
        query: &'a ScoreQuery,
        context: BidContext,
        candidate: Candidate,
    ) -> (f64, u64, impl Fn(f64) -> f64 + use<'a>) {
        let Candidate { track, relevance } = candidate;
        let view = self.view.load();
        let track_quality = view.track_quality(query, track);
        let admitted = if track_quality.is_disliked { view.weights.probe_chance.min(1.0) } else { 1.0 };
        (admitted, view.settings.price_micros, move |draw| {
            view.bid_at(query, context, relevance, track_quality, draw).competing
        })
    }

    /// Computes the bid for a candidate without the random factor, and the relevance that the candidate would need to be
    /// promoted. Explanations use it.
    pub fn steady_bid(&self, query: &ScoreQuery, context: BidContext, candidate: Candidate) -> SteadyBid {
        let Candidate { track, relevance } = candidate;
        let view = self.view.load();
        let quality = view.qualities.get(track).factor.into();
        let track_quality = TrackQuality { quality, ..view.track_quality(query, track) };
        let sampled = view.bid_at(query, context, relevance, track_quality, NEUTRAL_DRAW);
        let floor = view.floor(query);
        let is_promoted = sampled.competing > 0.0 && relevance >= floor;
        let to_beat_cutoff = context.cutoff / (1.0 + sampled.score);
        SteadyBid {
            score: if is_promoted { sampled.score } else { 0.0 },
            relevance_needed: to_beat_cutoff.max(floor).min(f64::MAX),
        }
    }
}
