//! Counts in the funnel how far a request has got.

use andante_api::v1::DecisionReason;
use andante_base::funnel::{Counts, Step};

use super::{explain::detail, scoring::Scoring, winners::Placing};
use crate::{
    funnel::{Cause, Surface},
    router::Router,
    topology::Entry,
};

/// The cause of a request without a placement is taken from this many of its candidates with a campaign.
const CANDIDATES_EXAMINED: usize = 16;

impl Router {
    /// Counts a request that has passed the validation. Claims count the placements of offers later.
    pub(super) fn count_in_funnel<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, placing: &Placing) {
        let Scoring { request, candidates, surface, .. } = scoring;
        if request.dry_run {
            return;
        }
        let surface = Surface::Named(&request.surface, surface.hash);
        let mut counts = Counts::of([(Step::Requests, 1)]);
        if let Some(relevance) = candidates.typical_invalid(scoring.organic.length()) {
            return self.funnels.count_loss(surface, counts, Step::Valid, || Cause::Relevance(relevance));
        }
        counts[Step::Valid] = 1;
        counts[Step::Candidates] = scoring.lists.iter().filter(|list| list.is_some()).count() as u64;
        if counts[Step::Candidates] == 0 {
            let cause = || Cause::Track(candidates.track_id(0).to_owned());
            return self.funnels.count_loss(surface, counts, Step::Candidates, cause);
        }
        if placing.placements.is_empty() || placing.claim.options.hold_out {
            let cause = || why_not_placed(scoring, placing);
            return self.funnels.count_loss(surface, counts, Step::Placements, cause);
        }
        counts[Step::Placements] = placing.placements.len() as u64;
        self.funnels.count(surface, counts);
    }
}

/// Why none of a request's candidates with a campaign has become a placement.
fn why_not_placed<L: AsRef<[Entry]>>(scoring: &Scoring<L>, placing: &Placing) -> Cause {
    use DecisionReason::{BudgetExhausted, DailyCap, NotActive, OutsideFlight};
    if placing.claim.options.hold_out {
        return Cause::Text("the listener is held out".into());
    }
    if !placing.offers.is_empty() {
        return Cause::Text("the ranker gets offers, but does not claim them, or its claims are refused".into());
    }
    let obstacle = |position: usize| {
        let cell = &scoring.entries(position).first()?.cell;
        let candidate = (scoring.candidates.tracks[position], scoring.candidates.relevances[position]);
        Some(cell.obstacle(&scoring.query, candidate).or_else(|| scoring.why_excluded(position)))
    };
    let obstacles: Vec<Option<DecisionReason>> =
        (0..scoring.lists.len()).filter_map(obstacle).take(CANDIDATES_EXAMINED).collect();
    let count = |obstacle: &&Option<DecisionReason>| obstacles.iter().filter(|other| other == obstacle).count();
    match obstacles.iter().max_by_key(count) {
        Some(Some(reason @ (NotActive | OutsideFlight | BudgetExhausted | DailyCap))) => {
            Cause::Resting(detail(*reason))
        }
        Some(Some(reason)) => Cause::Text(detail(*reason).into()),
        _ if !placing.refused.is_empty() => Cause::Text("the winners get no tokens".into()),
        _ => Cause::NoWinner,
    }
}
