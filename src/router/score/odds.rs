//! What each bid of a logged request had to beat, and how likely it was to win.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use andante_actor::{auction::Awarded, cell::Standing};
use andante_api::v1::DecisionReason;
use andante_campaign::{goal::GoalKind, merge::Bid, propensity::Field, score::need};

use super::{explain::Decided, scoring::Scoring};
use crate::topology::Entry;

/// The figures of one decision that depend on the other bids.
#[derive(Clone, Copy, Default)]
pub(super) struct Odds {
    pub(super) cutoff: Option<f64>,
    pub(super) boost_needed: Option<f64>,
    pub(super) probability: Option<f64>,
}

/// The odds of each decision, in order.
pub(super) fn odds<L: AsRef<[Entry]>>(scoring: &Scoring<L>, awarded: &Awarded, decided: &[Decided]) -> Vec<Odds> {
    let Scoring { query, candidates, .. } = scoring;
    let contest = &awarded.contest;
    let bids = bids(scoring, awarded, decided);
    // This request's wins may have used up a campaign's tokens or its throttle, so a bidder is not checked again.
    let bidders: BTreeSet<u64> = bids.iter().flatten().map(|bid| bid.campaign).collect();
    let [paid_bids, opt_in_bids] = bids;
    let relevances = &candidates.relevances;
    let paid = Field::new(relevances, contest.hurdles(scoring.room), paid_bids);
    let opt_ins = Field::new(relevances, contest.opt_in_hurdles(relevances, scoring.room), opt_in_bids);
    // Another node does not send the bids that it has dropped.
    let is_known = scoring.coverage.remote().is_empty();
    let beyond_cap: BTreeSet<(u32, u64)> = awarded.beyond_cap.iter().copied().collect();
    let own_rivals = OwnRivals::of(scoring);
    let of_one = |&Decided { position, cell, reason, .. }: &Decided| {
        let candidate = position as u32;
        let is_opt_in = cell.view().settings.goal == GoalKind::OptIn;
        let relevance = candidates.relevances[position];
        let standing = if is_opt_in { Standing::of_opt_in } else { Standing::of };
        let cutoff = Some(standing(contest, candidate).cutoff)
            .filter(|cutoff| cutoff.is_finite() && !scoring.organic.contains(candidate, relevance));
        let probability = || {
            let is_taken = is_opt_in && Standing::of(contest, candidate).winner.is_some();
            let is_withdrawn = awarded.withdrawn.contains(&cell.key);
            if is_taken || is_withdrawn || !(depends_on_chance(reason) || beyond_cap.contains(&(candidate, cell.key))) {
                return 0.0;
            }
            let (admitted, price_micros, score_at) =
                cell.bid_by_draw(query, scoring.auction.context, candidates.at(position));
            let to_beat = own_rivals.to_beat(cell.key, candidate);
            let has_room = |score: &f64| {
                to_beat.is_none_or(|rival| best_first(&(relevance * (1.0 + score), candidate), &rival).is_lt())
            };
            let score_at = |draw: f64| Some(score_at(draw)).filter(has_room).unwrap_or(0.0);
            let won = if is_opt_in { &opt_ins } else { &paid }.probability(candidate, cell.key, price_micros, score_at);
            if won > 0.0 && (bidders.contains(&cell.key) || cell.can_deliver(query)) { admitted * won } else { 0.0 }
        };
        // The campaign's weights may have changed since its bid. An estimator must never divide by 0.
        let probability = is_known.then(probability).filter(|p| *p > 0.0 || reason != DecisionReason::Promoted);
        let boost_needed = cutoff.map(|cutoff| need(relevance, cutoff)).filter(|need| need.is_finite());
        Odds { cutoff, boost_needed, probability }
    };
    decided.iter().map(of_one).collect()
}

/// For each campaign with a frequency cap, its room, and the boosted values and the candidates of its bids, the highest first.
struct OwnRivals(BTreeMap<u64, (usize, Vec<(f64, u32)>)>);

impl OwnRivals {
    fn of<L>(scoring: &Scoring<L>) -> Self {
        let auction = &scoring.auction;
        let mut values: BTreeMap<u64, Vec<(f64, u32)>> = BTreeMap::new();
        for bid in auction.paid.iter().chain(&auction.opt_ins) {
            let value = scoring.candidates.relevances[bid.candidate as usize] * (1.0 + bid.score);
            values.entry(bid.campaign).or_default().push((value, bid.candidate));
        }
        let with_room = |(campaign, mut values): (u64, Vec<(f64, u32)>)| {
            values.sort_unstable_by(best_first);
            Some((campaign, (auction.cap_room(campaign)?, values)))
        };
        Self(values.into_iter().filter_map(with_room).collect())
    }

    /// The bid that a candidate must beat to be among those that its campaign's cap has room for.
    fn to_beat(&self, campaign: u64, candidate: u32) -> Option<(f64, u32)> {
        let (room, values) = self.0.get(&campaign)?;
        values.iter().filter(|(_, other)| *other != candidate).nth(room - 1).copied()
    }
}

/// Orders boosted values with their candidates as the contest does. Of two equal values, the earlier candidate's wins.
fn best_first(one: &(f64, u32), other: &(f64, u32)) -> Ordering {
    other.0.total_cmp(&one.0).then(one.1.cmp(&other.1))
}

/// The bids that have competed in the round of the paid campaigns, and in that of the opt-ins.
fn bids<L: AsRef<[Entry]>>(scoring: &Scoring<L>, awarded: &Awarded, decided: &[Decided]) -> [Vec<Bid>; 2] {
    let decided_as = |reason: DecisionReason| -> BTreeSet<(u32, u64)> {
        decided.iter().filter(|one| one.reason == reason).map(|one| (one.position as u32, one.cell.key)).collect()
    };
    let auction = &scoring.auction;

    let left_to_opt_ins = decided_as(DecisionReason::OwnOptIn);
    let beyond_cap: BTreeSet<(u32, u64)> = awarded.beyond_cap.iter().copied().collect();
    let has_competed = |bid: &Bid| {
        !beyond_cap.contains(&(bid.candidate, bid.campaign))
            && !awarded.withdrawn.contains(&bid.campaign)
            && !left_to_opt_ins.contains(&(bid.candidate, bid.campaign))
    };
    let is_free = |bid: &&Bid| Standing::of(&awarded.contest, bid.candidate).winner.is_none();
    [
        auction.paid.iter().copied().filter(has_competed).collect(),
        auction.opt_ins.iter().filter(is_free).copied().filter(has_competed).collect(),
    ]
}

/// Whether other draws could have turned this decision into a promotion, or a promotion into it.
fn depends_on_chance(reason: DecisionReason) -> bool {
    use DecisionReason::{BoostCap, DailyCap, HeldBack, ListenerCost, NoSlot, Outbid, Pacing, Promoted};
    matches!(reason, Promoted | Outbid | NoSlot | Pacing | DailyCap | ListenerCost | BoostCap | HeldBack)
}
