//! Makes the decision log's records of a slate.

use andante_actor::auction::Loser;
use andante_api::v1::{self, BidRecord, ClaimRecord, ClaimStatus, DecisionReason, DecisionRecord};
use andante_campaign::merge::{Bid, chance};

use super::{
    explain::{Decided, cut_to_fit, decided},
    odds::{Odds, odds},
    scoring::{Kind, Scoring},
    take::Placed,
};
use crate::{decision_log::Record, router::Router, topology::Entry};

impl Router {
    /// Logs the decisions of a request, and each of its placements.
    pub(super) fn log_slate<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, placed: &Placed, losers: &[Loser]) {
        let Scoring { call, query, candidates, .. } = scoring;
        let mut decided = decided(scoring, &placed.awarded, losers);
        let bids_omitted = cut_to_fit(&mut decided, scoring);
        // Only the ranker's model knows what a bid in a proposal had to beat.
        let (mode, odds) = match scoring.kind {
            Kind::Proposal { .. } => ("proposal", vec![Odds::default(); decided.len()]),
            _ => ("offers", odds(scoring, &placed.awarded, &decided)),
        };
        let record = DecisionRecord {
            decision_id: format!("{:016x}", scoring.id),
            at_ms: query.now_ms,
            request_id: call.fields.request_id.clone(),
            listener: String::new(),
            surface: call.fields.surface.clone(),
            market: call.fields.market.clone(),
            model: call.fields.model.clone(),
            arm: call.fields.arm,
            mode: mode.into(),
            track_ids: (0..candidates.len()).map(|position| candidates.track_id(position).into()).collect(),
            relevances: candidates.given_relevances().to_vec(),
            bids: decided.iter().zip(odds).map(|(decided, odds)| bid_record(scoring.id, decided, odds)).collect(),
            bids_omitted,
        };
        self.decision_log.add(query.listener, Record::Decision(record));
        for (winner, placement) in placed.winners().iter().zip(&placed.placements) {
            let record = self.claim_record(scoring, placed, winner, placement);
            self.decision_log.add(query.listener, Record::Claim(record));
        }
    }

    fn claim_record<L: AsRef<[Entry]>>(
        &self,
        scoring: &Scoring<L>,
        placed: &Placed,
        winner: &Bid,
        placement: &v1::Placement,
    ) -> ClaimRecord {
        // A leader may have signed the token with a key that has not reached this node yet.
        let token = self.keys.load().open(&placement.token).ok();
        let (allowance, sequence) = token.map_or((0, 0), |token| (token.number, token.sequence));
        ClaimRecord {
            at_ms: self.topology.clock.now_ms(),
            offer_id: offer_id(scoring.id, winner.candidate as usize),
            listener: String::new(),
            campaign: placement.campaign.clone(),
            incarnation: scoring.entry(winner).cell.incarnation,
            track_id: placement.track_id.clone(),
            status: ClaimStatus::Placed.into(),
            hold_out: placed.options.hold_out,
            allowance,
            sequence,
            placement_id: placement.placement_id.clone(),
            measures_lift: placed.options.measures_lift,
            hold_out_share: placed.options.hold_out_share,
        }
    }
}

fn bid_record(request_id: u64, decided: &Decided, odds: Odds) -> BidRecord {
    let Decided { position, cell, reason, score, steady_score, relevance_needed } = *decided;
    let view = cell.view();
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
        offer_id: if reason == DecisionReason::Promoted { offer_id(request_id, position) } else { String::new() },
        cutoff: odds.cutoff,
        boost_needed: odds.boost_needed,
        probability: odds.probability,
        ..BidRecord::default()
    }
}

/// The id that joins the winning bid for a candidate with its placement.
fn offer_id(request_id: u64, position: usize) -> String {
    format!("{:016x}", chance(request_id, position as u64))
}
