//! Makes the response of a score request.

use andante_api::v1;
use andante_campaign::{merge::Bid, quote::QUOTE_LIFE_MS, score::Intent};

use super::{
    measure::{Measured, Reply},
    scoring::Scoring,
    slate::arrange,
    winners::Placing,
};
use crate::topology::Entry;

impl Reply for v1::ScoreResponse {
    fn new<L: AsRef<[Entry]>>(scoring: &Scoring<L>, placing: Placing, measured: Measured) -> Self {
        let Placing { awarded, shown, placements, mut offers, .. } = placing;
        let Measured { played, listener_cost, coverage, decisions, decisions_omitted } = measured;
        let mut slate = Vec::new();
        if let Some(awarded) = &awarded {
            if scoring.query.intent == Intent::Slots && scoring.request.cutoff == 0.0 {
                let positions = arrange(&scoring.candidates, &scoring.organic, &awarded.contest, &played);
                slate.extend(positions.into_iter().map(|at| scoring.candidates.track_id(at as usize).into()));
            }
            if !offers.is_empty() {
                offers.extend(scoring.protections(awarded, &played));
                offers.sort_unstable_by_key(|offer| offer.candidate);
            }
        }
        let mut placements: Vec<_> = placements.into_iter().map(|(_, placement)| placement).collect();
        // Placements of later rounds may have higher scores than those of earlier ones.
        placements.sort_by(|a, b| b.score.total_cmp(&a.score));
        Self {
            scores: scores(scoring, &shown),
            placements,
            coverage: Some(coverage),
            offers_expire_ms: if offers.is_empty() { 0 } else { scoring.query.now_ms + QUOTE_LIFE_MS },
            offers,
            decisions,
            decisions_omitted,
            slate,
            listener_cost,
            used_history: scoring.query.history.is_some(),
            invalid_candidates: scoring.candidates.invalid(0),
        }
    }
}

/// The field `scores` of the reply. `shown` is sorted by candidate.
fn scores<L: AsRef<[Entry]>>(scoring: &Scoring<L>, shown: &[Bid]) -> Vec<v1::CandidateScore> {
    let candidates = &scoring.candidates;
    let score = |position: usize, bid: Option<&Bid>| v1::CandidateScore {
        track_id: candidates.track_id(position).into(),
        score: bid.map_or(0.0, |bid| bid.score),
        campaign: bid.map(|bid| scoring.entry(bid).name()).unwrap_or_default(),
    };
    if candidates.is_packed() {
        let listed = if scoring.query.intent == Intent::Offers { &[] } else { shown };
        return listed.iter().map(|bid| score(bid.candidate as usize, Some(bid))).collect();
    }
    let mut shown = shown.iter().peekable();
    let each = |position| score(position, shown.next_if(|bid| bid.candidate as usize == position));
    let mut scores: Vec<_> = (0..candidates.len()).map(each).collect();
    for &(repeat, first) in candidates.repeats() {
        scores[repeat] = scores[first].clone();
    }
    scores
}
