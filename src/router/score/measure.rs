//! Counts the final result of a request. Only this stage steers the ceiling, and it sees the slate that the caller
//! gets.

use andante_actor::auction::Loser;
use andante_api::v1::{self, ClaimStatus};
use andante_campaign::{listener_cost::Usage, merge::Bid};

use super::{
    explain::{cut_to_fit, decided},
    odds::odds,
    scoring::Scoring,
    slate::source,
    winners::Placing,
};
use crate::{router::Router, topology::Entry};

/// What a reply says beside its tracks.
pub(super) struct Measured {
    /// The winners that were measured. Hold-outs count as played, so that a control group does not raise the cost for
    /// the other listeners.
    pub(super) played: Vec<Bid>,
    pub(super) listener_cost: f64,
    pub(super) coverage: v1::Coverage,
    /// If the caller has asked for them, the decisions and the number of those that do not fit.
    pub(super) decisions: Vec<v1::CampaignDecision>,
    pub(super) decisions_omitted: u32,
}

/// The response to one kind of request. Making it changes no state.
pub(super) trait Reply {
    fn new<L: AsRef<[Entry]>>(scoring: &Scoring<L>, placing: Placing, measured: Measured) -> Self;
}

impl Router {
    /// Measures a request and makes its reply, once every winner has a token or a refusal. `is_remote` names the
    /// campaigns whose bids another node has already counted.
    pub(super) fn finish<L: AsRef<[Entry]>, R: Reply>(
        &self,
        mut scoring: Scoring<L>,
        mut placing: Placing,
        is_remote: impl Fn(&Entry) -> bool,
    ) -> R {
        self.hand_out(&scoring, &mut placing);
        let played = placing.played();
        let (listener_cost, losers) = self.measure_slate(&mut scoring, &placing, &played);
        count_in_cells(&scoring, &placing, is_remote);
        self.count_in_metrics(&scoring, &placing);
        self.count_request(&scoring, &placing);
        self.count_in_funnel(&scoring, &placing);
        let (decisions, decisions_omitted) =
            if scoring.explains { self.explain(&scoring, &placing, &played, &losers) } else { (Vec::new(), 0) };
        let coverage = scoring.coverage.report(&self.topology.metrics);
        R::new(&scoring, placing, Measured { played, listener_cost, coverage, decisions, decisions_omitted })
    }

    /// Concludes the auction, and gives its slate to the meter. Returns the cost and the losers.
    fn measure_slate<L: AsRef<[Entry]>>(
        &self,
        scoring: &mut Scoring<L>,
        placing: &Placing,
        played: &[Bid],
    ) -> (f64, Vec<Loser>) {
        let mut auction = std::mem::take(&mut scoring.auction);
        let concluded = scoring.with_auction_request(placing.room, |request| {
            auction.conclude(request, |candidate| scoring.entries(candidate as usize), &placing.awarded, played)
        });
        scoring.auction = auction;
        let mut slate = concluded.cost;
        if scoring.claims.is_none() {
            let v1::OfferUsage { offers, offered_cost, used, used_cost } =
                scoring.request.earlier_usage.unwrap_or_default();
            slate.usage = Some(Usage { offers: offers.into(), offered_cost, used: used.into(), used_cost });
        }
        if !scoring.query.is_dry_run {
            let source = source(scoring.request, scoring.surface.hash);
            self.listener_costs.observe(source, slate, scoring.query.monotonic_ms);
        }
        (slate.cost, concluded.losers)
    }

    fn count_in_metrics<L>(&self, scoring: &Scoring<L>, placing: &Placing) {
        if scoring.query.is_dry_run {
            return;
        }
        let metrics = &self.topology.metrics;
        metrics.candidates.inc_by(scoring.candidates.distinct() as u64);
        if scoring.claims.is_none() {
            metrics.promotable.inc_by(placing.offers.len() as u64);
            metrics.offers.inc_by(placing.offers.len() as u64);
            return;
        }
        // A finished slate counts as offers with their claims.
        let claims = (placing.placements.len() + placing.refused.len()) as u64;
        metrics.promotable.inc_by(claims);
        metrics.offers.inc_by(claims);
        placing.placements.iter().for_each(|_| metrics.claim(ClaimStatus::Placed));
        placing.refused.iter().for_each(|(_, status)| metrics.claim(*status));
    }

    /// Logs the decisions if the listener is sampled. Returns them if the caller has asked for them, with the number of
    /// those that do not fit.
    fn explain<L: AsRef<[Entry]>>(
        &self,
        scoring: &Scoring<L>,
        placing: &Placing,
        played: &[Bid],
        losers: &[Loser],
    ) -> (Vec<v1::CampaignDecision>, u32) {
        let mut decided = decided(scoring, placing, played, losers);
        let omitted = cut_to_fit(&mut decided, scoring);
        if !scoring.request.dry_run && self.decision_log.samples(scoring.query.listener) {
            self.log_score(scoring, placing, (&decided, odds(scoring, placing, &decided)), omitted);
        }
        if !scoring.request.explain {
            return (Vec::new(), 0);
        }
        (decided.iter().map(|one| one.explained(scoring)).collect(), omitted)
    }
}

/// Tells this node's cells which of their bids became offers. Pacing and explanations need it.
fn count_in_cells<L: AsRef<[Entry]>>(scoring: &Scoring<L>, placing: &Placing, is_remote: impl Fn(&Entry) -> bool) {
    let traffic =
        |bid: &Bid| Some(scoring.entry(bid)).filter(|entry| !is_remote(entry)).map(|entry| entry.cell.traffic());
    if scoring.claims.is_some() {
        // A refusal by the frequency cap counts as no offer, because a node that knew the listener would not have bid.
        let refused = placing.refused.iter().filter(|(_, status)| *status != ClaimStatus::FrequencyCap);
        let placed = placing.placements.iter().map(|(bid, _)| bid);
        let claimed = placed.chain(&placing.surplus).chain(refused.map(|(bid, _)| bid));
        claimed.filter_map(traffic).for_each(|traffic| traffic.offered_in_slate());
    } else if !scoring.query.is_dry_run {
        placing.offers.iter().filter_map(|(bid, _)| traffic(bid)).for_each(|traffic| traffic.offered());
    }
}
