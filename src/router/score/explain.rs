//! Explains what each campaign decided about each candidate of a score request.

use std::collections::BTreeMap;

use andante_actor::{
    auction::{Awarded, Loser},
    cell::{BidContext, Cell, Standing},
};
use andante_api::v1::{self, DecisionReason};
use andante_campaign::goal::GoalKind;

use super::scoring::Scoring;
use crate::topology::Entry;

/// The most bytes of decisions in a reply or a logged record. gRPC clients refuse messages above 4 MiB by default.
const DECISIONS_BYTES_MAX: usize = 3 << 20;
/// The most bytes of a decision's numbers, tags and offer id.
const FIXED_BYTES: usize = 80;
/// The bytes of the cutoff, the needed boost and the probability in a logged record.
const ODDS_BYTES: usize = 28;

/// What one campaign decided about the candidate at one position.
#[derive(Clone, Copy)]
pub(super) struct Decided<'a> {
    pub(super) position: usize,
    pub(super) cell: &'a Cell,
    pub(super) reason: DecisionReason,
    pub(super) score: f64,
    /// The score without the random factor, and the relevance from which the campaign promotes the track.
    pub(super) steady_score: f64,
    pub(super) relevance_needed: f64,
}

/// The decisions of all campaigns that contain a candidate, in the order of the candidates.
pub(super) fn decided<'a, L: AsRef<[Entry]>>(
    scoring: &'a Scoring<L>,
    awarded: &Awarded,
    losers: &[Loser],
) -> Vec<Decided<'a>> {
    let known = known_decisions(scoring, awarded, losers);
    let mut decisions = Vec::new();
    let mut blocks = scoring.blocked.iter().peekable();
    for position in 0..scoring.candidates.len() {
        let blocked = blocks.next_if(|(blocked, _)| *blocked == position);
        let unknown = if blocked.is_some() { DecisionReason::TrackBlocked } else { DecisionReason::Unknown };
        for Entry { cell } in blocked.map_or(scoring.entries(position), |(_, entries)| entries.as_ref()) {
            let (reason, score) = known.get(&(position as u32, cell.key)).copied().unwrap_or((unknown, 0.0));
            // The catalog may still list a campaign for a track that it no longer contains.
            if reason != DecisionReason::Unspecified {
                let (steady_score, relevance_needed) = steady(scoring, awarded, position, cell);
                decisions.push(Decided { position, cell, reason, score, steady_score, relevance_needed });
            }
        }
    }
    decisions
}

/// Drops decisions until the others fit into a message, and returns how many it has dropped. The promotions stay, and
/// every candidate may keep equally many other decisions.
pub(super) fn cut_to_fit<L>(decisions: &mut Vec<Decided>, scoring: &Scoring<L>) -> u32 {
    let mut turns = Vec::with_capacity(decisions.len());
    for rivals in decisions.chunk_by(|a, b| a.position == b.position) {
        turns
            .extend((1..).zip(rivals).map(|(turn, one)| if one.reason == DecisionReason::Promoted { 0 } else { turn }));
    }
    let mut bytes_of_turn = vec![0; turns.iter().max().map_or(0, |last| last + 1)];
    for (turn, Decided { position, cell, reason, .. }) in turns.iter().zip(&*decisions) {
        let settings = &cell.view().settings;
        // A reply has the track and the detail, and a logged record has the owner and the odds.
        let texts = (scoring.candidates.track_id(*position).len() + detail(*reason).len())
            .max(settings.owner.len() + ODDS_BYTES);
        bytes_of_turn[*turn] += FIXED_BYTES + settings.name.len() + texts;
    }
    let mut bytes = 0;
    let fits = |more: &&usize| {
        bytes += **more;
        bytes <= DECISIONS_BYTES_MAX
    };
    let turns_kept = bytes_of_turn.iter().take_while(fits).count();
    let all = turns.len();
    let mut turns = turns.into_iter();
    decisions.retain(|_| turns.next().is_some_and(|turn| turn < turns_kept));
    (all - decisions.len()) as u32
}

/// The values of [`Decided`] that do not depend on chance.
fn steady<L>(scoring: &Scoring<L>, awarded: &Awarded, position: usize, cell: &Cell) -> (f64, f64) {
    let query = &scoring.query;
    let candidate = scoring.candidates.at(position);
    let is_opt_in = cell.view().settings.goal == GoalKind::OptIn;
    if is_opt_in && query.opt_ins.terms().is_err() {
        return (0.0, f64::MAX);
    }
    let standing = if is_opt_in { Standing::of_opt_in } else { Standing::of };
    let context = BidContext { cutoff: standing(&awarded.contest, position as u32).cutoff, ..scoring.auction.context };
    let bid = cell.steady_bid(query, context, candidate);
    let is_organic = scoring.organic.contains(position as u32, candidate.relevance);
    (if is_organic { 0.0 } else { bid.score }, bid.relevance_needed)
}

impl Decided<'_> {
    /// The decision as a response explains it.
    pub(super) fn explained<L>(&self, scoring: &Scoring<L>) -> v1::CampaignDecision {
        let Self { position, reason, score, relevance_needed, .. } = *self;
        let view = self.cell.view();
        v1::CampaignDecision {
            candidate: position as u32,
            track_id: scoring.candidates.track_id(position).into(),
            campaign: String::from(&*view.settings.name),
            reason: reason.into(),
            detail: detail(reason).into(),
            score,
            price_micros: view.settings.money(view.settings.price_micros),
            relevance_needed,
        }
    }
}

/// The reason and the score by candidate and campaign. Later entries replace earlier ones.
fn known_decisions<L>(
    scoring: &Scoring<L>,
    awarded: &Awarded,
    losers: &[Loser],
) -> BTreeMap<(u32, u64), (DecisionReason, f64)> {
    let mut known = BTreeMap::new();
    known.extend(scoring.refusals.iter().map(|&(candidate, campaign, reason)| ((candidate, campaign), (reason, 0.0))));
    known.extend(
        losers.iter().map(|&Loser { candidate, campaign, reason, score }| ((candidate, campaign), (reason, score))),
    );
    for winner in &awarded.contest.winners {
        known.insert((winner.candidate, winner.campaign), (DecisionReason::Promoted, winner.score));
    }
    known
}

pub(super) fn detail(reason: DecisionReason) -> &'static str {
    match reason {
        DecisionReason::Unspecified => "",
        DecisionReason::Promoted => "the campaign promotes the track",
        DecisionReason::NotActive => "the campaign is paused or ended",
        DecisionReason::OutsideFlight => "the campaign's flight has not started or is over",
        DecisionReason::OtherMarket => "the campaign does not target this market",
        DecisionReason::OtherSurface => "the campaign does not target this surface",
        DecisionReason::BudgetExhausted => "the campaign's budget is exhausted",
        DecisionReason::InvalidRelevance => "the relevance is not a number from 0 to 1,000,000",
        DecisionReason::RelevanceFloor => "the relevance is below the campaign's floor",
        DecisionReason::Pacing => "pacing saves the budget for more relevant candidates, or for later",
        DecisionReason::FrequencyCap => "the listener has reached the campaign's frequency cap",
        DecisionReason::BudgetReserved => "the remaining budget is reserved for placements that have no outcome yet",
        DecisionReason::NoAllowance => "the campaign is waiting for its next allowance",
        DecisionReason::Outbid => "another campaign got the track",
        DecisionReason::NoSlot => {
            "candidates with higher scores filled the promoted share, or the campaign would displace its own track"
        }
        DecisionReason::HeldBack => "the track is held back, because listeners skip it far more often than is usual",
        DecisionReason::ListenerLimit => {
            "the campaign's frequency cap cannot count another listener. Send the listener's history"
        }
        DecisionReason::TrackBlocked => "the track is blocked, or the owner is suspended",
        DecisionReason::DailyCap => "the campaign has reached its daily cap",
        DecisionReason::Organic => "the listener hears the track without promotion",
        DecisionReason::ListenerCost => "the limit on listener cost lowers the campaign's boost too far",
        DecisionReason::ListenerCap => "the listener has had the most promoted tracks that the cluster allows",
        DecisionReason::Skipped => "the listener has skipped the track",
        DecisionReason::BoostCap => "even the boost cap would not move the track into the slate",
        DecisionReason::OwnOptIn => "an opt-in of the same owner moves the track into the slate",
        DecisionReason::NoCostLimit => "opt-ins bid only on surfaces with a limit on listener cost",
        DecisionReason::NotProposed => "the proposal of the ranker's model does not have the track",
        DecisionReason::Unknown => "this node has lost contact with the leader of the campaign's shard",
    }
}
