//! Counts in the funnel how far a request has got.

use andante_api::v1::DecisionReason;
use andante_base::funnel::{Step, StepCounts};

use super::{explain::detail, scoring::Scoring, take::Placed};
use crate::{
    funnel::{Cause, Surface},
    router::Router,
    topology::Entry,
};

/// The cause of a request without a placement is taken from this many of its candidates with a campaign.
const CANDIDATES_EXAMINED: usize = 16;

impl Router {
    /// Counts a request that has passed the validation.
    pub(super) fn count_in_funnel<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, placed: &Placed) {
        let Scoring { call, candidates, surface, .. } = scoring;
        let surface = Surface::Named(&call.fields.surface, surface.hash);
        let mut counts = StepCounts::of([(Step::Requests, 1)]);
        let length = scoring.organic.length();
        let own_tracks = if call.fields.own_slate { length } else { 0 };
        if placed.placements.is_empty()
            && let Some(relevance) = candidates.typical_invalid(length, own_tracks)
        {
            return self.funnels.count_loss(surface, counts, Step::Valid, || Cause::Relevance(relevance));
        }
        // A slate whose tracks are all pinned asks for no promotion.
        if scoring.organic.unpinned_length() == 0 {
            return;
        }
        counts[Step::Valid] = 1;
        counts[Step::Candidates] = scoring.lists.iter().filter(|list| list.is_some()).count() as u64;
        if counts[Step::Candidates] == 0 {
            let cause = || Cause::Track(candidates.track_id(0).to_owned());
            return self.funnels.count_loss(surface, counts, Step::Candidates, cause);
        }
        if placed.placements.is_empty() || placed.options.hold_out {
            let cause = || why_not_placed(scoring, placed);
            return self.funnels.count_loss(surface, counts, Step::Placements, cause);
        }
        counts[Step::Placements] = placed.placements.len() as u64;
        self.funnels.count(surface, counts);
    }
}

/// Why none of a request's candidates with a campaign has become a placement.
fn why_not_placed<L: AsRef<[Entry]>>(scoring: &Scoring<L>, placed: &Placed) -> Cause {
    use DecisionReason::{BudgetExhausted, DailyCap, NotActive, OutsideFlight};
    if placed.options.hold_out {
        return Cause::Text("the listener is held out".into());
    }
    // An entry is `None` if nothing but its boost has kept the candidate out.
    let mut obstacles: Vec<Option<DecisionReason>> = Vec::new();
    for position in 0..scoring.lists.len() {
        let Some(entry) = scoring.entries(position).first() else { continue };
        let of_campaign = entry.cell.obstacle(&scoring.query, scoring.candidates.at(position));
        obstacles.push(of_campaign.or_else(|| scoring.why_excluded(position)));
        if obstacles.len() == CANDIDATES_EXAMINED {
            break;
        }
    }
    let count = |obstacle: &Option<DecisionReason>| obstacles.iter().filter(|other| *other == obstacle).count();
    let commonest = obstacles.iter().copied().max_by_key(count).flatten();
    match commonest {
        Some(reason @ (NotActive | OutsideFlight | BudgetExhausted | DailyCap)) => Cause::Resting(detail(reason)),
        Some(reason) => Cause::Text(detail(reason).into()),
        None if !placed.refused.is_empty() => Cause::Text("the winners get no tokens".into()),
        None => Cause::NoWinner,
    }
}
