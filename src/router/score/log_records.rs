//! Makes the decision log's records of score requests.

use andante_api::v1::{self, BidRecord, ClaimStatus, DecisionReason, DecisionRecord};
use andante_campaign::merge::Bid;

use super::{explain::Decided, odds::Odds, scoring::Scoring, winners::Placing};
use crate::{decision_log::Record, router::Router, tokens::offer_id, topology::Entry};

impl Router {
    /// Logs a score request with its result. A finished slate is logged as offers with their claims.
    pub(super) fn log_score<L: AsRef<[Entry]>>(
        &self,
        scoring: &Scoring<L>,
        placing: &Placing,
        (decided, odds): (&[Decided], Vec<Odds>),
        bids_omitted: u32,
    ) {
        let Scoring { request, query, candidates, .. } = scoring;
        let with_offer =
            |(winner, placement): &'_ (Bid, v1::Placement)| Some((self.offer(scoring, winner)?, placement.clone()));
        let claimed: Vec<(v1::Offer, v1::Placement)> = placing.placements.iter().filter_map(with_offer).collect();
        let offers = || placing.offers.iter().map(|(_, offer)| offer).chain(claimed.iter().map(|(offer, _)| offer));
        let id_seed = if scoring.claims.is_some() { query.seed } else { 0 };
        let bid =
            |(&Decided { position, cell, reason, score, steady_score, relevance_needed }, odds): (&Decided, Odds)| {
                let view = cell.view();
                let is_promoted = reason == DecisionReason::Promoted;
                let offer = offers().find(|offer| is_promoted && offer.candidate as usize == position);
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
                    offer_id: offer.map(|offer| offer_id(&offer.quote, id_seed)).unwrap_or_default(),

                    cutoff: odds.cutoff,
                    boost_needed: odds.boost_needed,
                    probability: odds.probability,
                    ..BidRecord::default()
                }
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
            mode: "offers".into(),
            track_ids: (0..candidates.len()).map(|position| candidates.track_id(position).into()).collect(),
            relevances: candidates.given_relevances().to_vec(),
            bids: decided.iter().zip(odds).map(bid).collect(),
            bids_omitted,
        };
        self.decision_log.add(query.listener, Record::Decision(record));
        for (offer, placement) in &claimed {
            self.log_claim(&offer.quote, id_seed, placing.claim.options, ClaimStatus::Placed, Some(placement));
        }
    }
}
