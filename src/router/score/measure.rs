//! Counts the final result of a request. The ceiling learns only from this stage, so that it follows the listener cost of
//! the slates that callers really get.

use andante_api::v1::{self, ClaimStatus};
use andante_base::records::SurfaceCost;
use andante_campaign::merge::Bid;

use super::{
    scoring::{Kind, Scoring},
    slate_reply::reply,
    take::Placed,
    winners::Placing,
};
use crate::{learned::listener_cost::Source, router::Router, topology::Entry};

impl Router {
    /// Measures a request and makes its reply, once every winner has a token or a refusal. `is_remote` names the
    /// campaigns whose bids another node has already counted.
    pub(super) fn finish<L: AsRef<[Entry]>>(
        &self,
        mut scoring: Scoring<L>,
        placing: Placing,
        is_remote: impl Fn(&Entry) -> bool,
    ) -> v1::BuildSlateResponse {
        let placed = self.hand_out(&scoring, placing);
        // Hold-outs count as played, so that a control group does not raise the cost for the other listeners.
        let concluded = scoring.conclude(&placed.awarded, placed.winners());
        let request = &scoring.call.fields;
        let source = Source { surface_hash: scoring.surface.hash, surface: &request.surface, model: &request.model };
        self.listener_costs.observe(source, concluded.cost, scoring.query.monotonic_ms);
        // Count the wins only for a plain slate. For a proposal, `turn_to_proposal` has counted them already.
        if matches!(scoring.kind, Kind::Slate) {
            count_in_cells(&scoring, &placed, is_remote);
        }
        self.count_in_metrics(&scoring, &placed);
        self.count_request(&scoring, &placed);
        self.count_in_funnel(&scoring, &placed);
        if scoring.explains {
            self.log_slate(&scoring, &placed, &concluded.losers);
        }
        reply(&scoring, placed, concluded.cost.cost, scoring.coverage.report(&self.topology.metrics))
    }

    /// Adds the request's candidates, and the result of each winner's claim, to the node's metrics.
    fn count_in_metrics<L>(&self, scoring: &Scoring<L>, placed: &Placed) {
        let metrics = &self.topology.metrics;
        metrics.candidates.inc_by(scoring.candidates.distinct() as u64);
        metrics.promotable.inc_by((placed.placements.len() + placed.refused.len()) as u64);
        for _ in &placed.placements {
            metrics.claim(ClaimStatus::Placed);
        }
        for (_, status) in &placed.refused {
            metrics.claim(*status);
        }
    }

    /// Returns the recent listener cost of each surface, and updates the metrics of those costs.
    pub fn sample_listener_costs(&self) -> Vec<SurfaceCost> {
        let settings = &self.settings.load().settings;
        let limits = |surface: &str| settings.limits(surface);
        self.listener_costs.sample(limits, self.topology.clock.monotonic_ms(), &self.topology.metrics)
    }
}

/// Tells this node's cells which of their bids have won, with or without a token. Pacing compares these wins with the tokens
/// that are really issued.
fn count_in_cells<L: AsRef<[Entry]>>(scoring: &Scoring<L>, placed: &Placed, is_remote: impl Fn(&Entry) -> bool) {
    let count = |winner: &Bid| {
        let entry = scoring.entry(winner);
        if !is_remote(entry) {
            entry.cell.traffic().expect_placement();
        }
    };
    for winner in placed.winners().iter().chain(&placed.surplus) {
        count(winner);
    }
    for (winner, status) in &placed.refused {
        // Skip a winner that the frequency cap refused. A cell that had known the listener's placements would not have bid.
        if *status != ClaimStatus::FrequencyCap {
            count(winner);
        }
    }
}
