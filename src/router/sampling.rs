//! Makes the records of the decision log.

use andante_api::v1::{self, BidRecord, ClaimRecord, DecisionReason, DecisionRecord};
use andante_campaign::score::Intent;
use xxhash_rust::xxh3::xxh3_64;

use super::{Router, decisions::Decided, odds::Odds, score::Scoring};
use crate::decision_log::Record;

impl Router {
    /// Logs a score request with its response.
    pub(super) fn log_score<L>(
        &self,
        scoring: &Scoring<L>,
        (decided, odds): (&[Decided], Vec<Odds>),
        bids_omitted: u32,
        response: &v1::ScoreResponse,
    ) {
        let Scoring { request, query, candidates, .. } = scoring;
        let bid =
            |(&Decided { position, cell, reason, score, steady_score, relevance_needed }, odds): (&Decided, Odds)| {
                let view = cell.view();
                let is_promoted = reason == DecisionReason::Promoted;
                let offer = response.offers.iter().find(|offer| is_promoted && offer.candidate as usize == position);
                let placement = response
                    .placements
                    .iter()
                    .find(|placed| is_promoted && placed.track_id == candidates.track_id(position));
                let (allowance, sequence) = self.token_numbers(placement);
                BidRecord {
                    candidate: position as u32,
                    campaign: String::from(&*view.settings.name),
                    incarnation: cell.incarnation,
                    owner: String::from(&*view.settings.owner),
                    reason: reason.into(),
                    score,
                    score_without_randomness: steady_score,
                    relevance_needed,
                    price_micros: view.settings.money(view.settings.price_micros),
                    offer_id: offer.map(|offer| offer_id(&offer.quote)).unwrap_or_default(),
                    allowance,
                    sequence,
                    placement_id: placement_id(placement),
                    cutoff: odds.cutoff,
                    boost_needed: odds.boost_needed,
                    probability: odds.probability,
                }
            };
        let mode = match query.intent {
            Intent::Offers => "offers",
            Intent::Slots => "slots",
            Intent::Preview => "preview",
        };
        let record = DecisionRecord {
            decision_id: format!("{:016x}", query.seed),
            at_ms: query.now_ms,
            request_id: request.request_id.clone(),
            listener: String::new(),
            surface: request.surface.clone(),
            market: request.market.clone(),
            model: request.model.clone(),
            arm: request.arm,
            mode: mode.into(),
            track_ids: (0..candidates.len()).map(|position| candidates.track_id(position).into()).collect(),
            relevances: candidates.given_relevances().to_vec(),
            bids: decided.iter().zip(odds).map(bid).collect(),
            bids_omitted,
        };
        self.decision_log.add(query.listener, Record::Decision(record));
    }

    /// Logs the result of a claim, if its listener is sampled. An expired or damaged quote has no record.
    pub(super) fn log_claim(&self, signed: &[u8], request: &v1::ClaimRequest, result: &v1::ClaimResult) {
        let Some(quote) = self.open_quote(signed).ok().filter(|quote| self.decision_log.samples(quote.listener)) else {
            return;
        };
        let (allowance, sequence) = self.token_numbers(result.placement.as_ref());
        let record = ClaimRecord {
            at_ms: self.topology.clock.now_ms(),
            offer_id: offer_id(signed),
            listener: String::new(),
            campaign: self.cell_of(&quote).map(|cell| String::from(&*cell.view().settings.name)).unwrap_or_default(),
            incarnation: quote.incarnation,
            track_id: quote.track_id.into(),
            status: result.status,
            hold_out: request.hold_out,
            allowance,
            sequence,
            placement_id: placement_id(result.placement.as_ref()),
            measures_lift: measures_lift(request),
            hold_out_share: request.hold_out_share,
        };
        self.decision_log.add(quote.listener, Record::Claim(record));
    }

    /// The allowance and the sequence number of a placement's token, or zeros.
    fn token_numbers(&self, placement: Option<&v1::Placement>) -> (u32, u32) {
        let token = placement.and_then(|placement| self.keys.load().open(&placement.token).ok());
        token.map_or((0, 0), |token| (token.number, token.sequence))
    }
}

/// Whether the placements of a claim count for lift.
pub(super) fn measures_lift(request: &v1::ClaimRequest) -> bool {
    request.hold_out || request.measures_lift || request.hold_out_share > 0.0
}

fn placement_id(placement: Option<&v1::Placement>) -> String {
    placement.map(|placement| placement.placement_id.clone()).unwrap_or_default()
}

fn offer_id(quote: &[u8]) -> String {
    format!("{:016x}", xxh3_64(quote))
}
