//! Makes the response of a score request.

use andante_api::v1;
use andante_campaign::quote::QUOTE_LIFE_MS;

use super::{
    measure::{Measured, Reply},
    scoring::Scoring,
    winners::Placing,
};
use crate::topology::Entry;

impl Reply for v1::ScoreResponse {
    fn new<L: AsRef<[Entry]>>(scoring: &Scoring<L>, placing: Placing, measured: Measured) -> Self {
        let mut offers: Vec<v1::Offer> = placing.offers.into_iter().map(|(_, offer)| offer).collect();
        let Measured { played, listener_cost, coverage, decisions, decisions_omitted } = measured;
        if !offers.is_empty() {
            offers.extend(scoring.protections(&placing.awarded, &played));
            offers.sort_unstable_by_key(|offer| offer.candidate);
        }
        Self {
            coverage: Some(coverage),
            offers_expire_ms: if offers.is_empty() { 0 } else { scoring.query.now_ms + QUOTE_LIFE_MS },
            offers,
            decisions,
            decisions_omitted,
            listener_cost,
            used_history: scoring.query.history.is_some(),
            invalid_candidates: scoring.candidates.invalid(0),
        }
    }
}
