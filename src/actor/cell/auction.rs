//! A cell's part in the auction for a slate.
//!
//! A candidate's cutoff depends on the other campaigns' boosts, so there are two steps. First each cell bids its one
//! boost. After the contest, each cell learns which boost its candidate would have needed.

use andante_api::v1::DecisionReason;
use andante_campaign::{
    explain::LostReason,
    goal::GoalKind,
    listener_cost::SlateCost,
    merge::{Bid, chance},
    opt_in::OptInSlate,
    quote::quoted_score,
    score::{need, value_of_need},
    slate::Contest,
};

use super::{
    BidContext, Cell, PricedScore, ScoreQuery,
    bid::SampledBid,
    scoring::{Admitted, Refusal},
};

/// A campaign's boost for one candidate that it may promote.
#[derive(Debug, Clone, Copy)]
pub struct SlateBid {
    pub(super) relevance: f64,
    /// The track's quality with the random factor.
    factor: f64,
    /// The score, the score without the ceiling, and the campaign's boost cap.
    score: f64,
    wanted: f64,
    pub(super) cap: f64,
    /// The price in the ledger, and as money.
    price_micros: u64,
    money_micros: u64,
    is_opt_in: bool,
    /// Whether the score beats the cutoff of the slate without promotion.
    is_enough: bool,
    pub(super) is_disliked: bool,
    is_held_back: bool,
    /// Why the campaign would get no placement even if its score were enough.
    pub(crate) refusal: Option<Refusal>,
    /// How many placements the frequency cap has room for.
    pub(crate) cap_room: u32,
    /// Whether its cell has counted the opportunity.
    pub(crate) is_counted: bool,
}

impl SlateBid {
    /// The bid as it enters the contest. `position` has its [candidate](Bid::candidate) and its
    /// [entry](Bid::entry). The result is `None` if it cannot win.
    #[inline]
    pub fn to_bid(&self, query: &ScoreQuery, position: (u32, u32), campaign: u64) -> Option<Bid> {
        let Self { score, price_micros, .. } = *self;
        let (candidate, entry) = position;
        self.can_win().then(|| Bid {
            candidate,
            entry,
            campaign,
            score,
            price_micros,
            chance: chance(query.seed, campaign),
        })
    }

    /// Whether the bid would win if it were the only one, and no track were protected.
    #[inline]
    pub fn can_win(&self) -> bool {
        self.refusal.is_none() && self.is_enough
    }

    /// Whether the bid has lost although it would have won alone, and its campaign cannot win by raising its boost. All
    /// opt-ins share one ceiling, so none of them can.
    pub fn is_shut_out(&self, standing: Standing) -> bool {
        let is_highest = self.is_opt_in || self.score < self.wanted || self.wanted >= quoted_score(self.cap).into();
        self.can_win() && standing.winner.is_none() && (is_highest || standing.cutoff.is_infinite())
    }

    /// The campaign's score for the candidate.
    pub fn score(&self) -> f64 {
        self.score
    }

    /// Whether the bid belongs to the second round of the contest.
    pub fn is_opt_in(&self) -> bool {
        self.is_opt_in
    }

    /// What a slate with these bids tells the meter of its surface about paid campaigns.
    pub fn summary<'a>(bids: impl Iterator<Item = &'a Self>, context: BidContext) -> SlateCost {
        let mut is_lowered = false;
        let mut sum_micros = 0.0;
        let mut prices = 0u32;
        for bid in bids {
            is_lowered |= bid.score < bid.wanted;
            // A price that its campaign never has to pay must not move the usual price.
            if bid.money_micros > 0 && bid.refusal.is_none() && bid.wanted > need(bid.relevance, context.cutoff) {
                sum_micros += bid.money_micros as f64;
                prices += 1;
            }
        }
        SlateCost { is_lowered, price_micros: sum_micros / f64::from(prices.max(1)), ..SlateCost::default() }
    }
}

/// How a candidate fared in the contest.
#[derive(Debug, Clone, Copy)]
pub struct Standing {
    /// The value that it had to beat.
    pub cutoff: f64,
    /// The campaign that moved it into the slate.
    pub winner: Option<u64>,
}

impl Standing {
    /// The standing of the candidate at this position among the paid campaigns.
    #[inline]
    pub fn of(contest: &Contest, candidate: u32) -> Self {
        let winner = contest.winner(candidate).filter(|_| !contest.is_opt_in(candidate));
        Self { cutoff: contest.cutoff(candidate), winner: winner.map(|bid| bid.campaign) }
    }

    /// Its standing in the round of the opt-ins.
    #[inline]
    pub fn of_opt_in(contest: &Contest, candidate: u32) -> Self {
        Self { cutoff: contest.opt_in_cutoff(candidate), winner: contest.winner(candidate).map(|bid| bid.campaign) }
    }
}

impl Cell {
    /// The campaign's boost for a candidate outside the slate, or the reason why the candidate is no opportunity. Call
    /// [`Cell::conclude`] or [`Cell::conclude_opt_in`] for every bid.
    #[inline]
    pub fn bid_for_slate(
        &self,
        query: &ScoreQuery,
        context: BidContext,
        (track, relevance): (u64, f64),
    ) -> Result<SlateBid, DecisionReason> {
        let view = self.view.load();
        let Admitted { track_quality, is_held_back } = self.admit(query, &view, (track, relevance))?;
        let SampledBid { factor, wanted, score, competing } =
            view.bid_at(query, context, relevance, track_quality, query.random(self.key, track));
        let delivery = match is_held_back {
            true => Err((Some(LostReason::HeldBack), DecisionReason::HeldBack)),
            // The checks cost more than the rest, and most candidates are out of reach.
            false if wanted > need(relevance, context.cutoff) => self.check_delivery(query, &view),
            false => Ok(0),
        };
        let cap = view.weights.boost_cap;
        let price_micros = view.settings.price_micros;
        let money_micros = view.settings.money(price_micros);
        let is_opt_in = view.settings.goal == GoalKind::OptIn;
        Ok(SlateBid {
            relevance,
            factor,
            score,
            wanted,
            cap,
            price_micros,
            money_micros,
            is_opt_in,
            is_enough: competing > 0.0,
            is_disliked: track_quality.is_disliked,
            is_held_back,
            refusal: delivery.err(),
            cap_room: delivery.unwrap_or(0),
            is_counted: false,
        })
    }

    /// Counts the opportunity of a bid, unless that has been done.
    #[inline]
    pub(crate) fn count_bid(&self, query: &ScoreQuery, bid: &SlateBid, standing: Standing) {
        if bid.is_counted {
            return;
        }
        if bid.is_opt_in {
            return self.count_opportunity(query, (0.0, true), 1);
        }
        let need = need(bid.relevance, standing.cutoff);
        let is_closed = bid.is_held_back || need >= bid.cap && standing.winner != Some(self.key);
        self.count_opportunity(query, (bid.factor * value_of_need(need), is_closed), bid.price_micros);
    }

    /// Counts the opportunity of a paid bid, and what became of it. Returns the decision.
    #[inline]
    pub fn conclude(&self, query: &ScoreQuery, bid: &SlateBid, standing: Standing) -> DecisionReason {
        let need = need(bid.relevance, standing.cutoff);
        let is_won = standing.winner == Some(self.key);
        let is_out_of_reach = need >= bid.cap && !is_won;
        self.count_bid(query, bid, standing);
        let refusal = match bid.refusal {
            _ if is_won => return DecisionReason::Promoted,
            Some(refusal) if bid.is_held_back || bid.wanted > need => refusal,
            _ if is_out_of_reach => (Some(LostReason::BoostCap), DecisionReason::BoostCap),
            _ if bid.wanted <= need => (None, self.why_paced(query)),
            _ if bid.score <= need => (Some(LostReason::ListenerCost), DecisionReason::ListenerCost),
            _ if standing.winner.is_some() => (Some(LostReason::SharedTrack), DecisionReason::Outbid),
            _ => (Some(LostReason::PromotedShare), DecisionReason::NoSlot),
        };
        self.refuse(query, refusal)
    }

    /// The bid for a request on another node. This node does not know the other bids of that request, so it counts the
    /// opportunity as if the campaign were the only bidder.
    pub fn bid_alone(&self, query: &ScoreQuery, context: BidContext, candidate: (u64, f64)) -> Option<PricedScore> {
        let bid = self.bid_for_slate(query, context, candidate).ok()?;
        let winner = bid.can_win().then_some(self.key);
        let standing = Standing { cutoff: context.cutoff, winner };
        if bid.is_opt_in {
            self.conclude_opt_in(query, &bid, (standing, false), &mut OptInSlate::default());
        } else {
            self.conclude(query, &bid, standing);
        }
        winner.map(|_| PricedScore { score: bid.score, price_micros: bid.price_micros })
    }

    /// Counts a candidate that the listener hears without promotion. Returns the decision.
    pub fn pass_organic(&self, query: &ScoreQuery, track: u64) -> DecisionReason {
        match self.wake_for(query, &self.view.load(), track) {
            Ok(()) => self.refuse(query, (Some(LostReason::Organic), DecisionReason::Organic)),
            Err(reason) => reason,
        }
    }

    /// Counts a candidate that its owner's opt-in has moved into the slate. That is no opportunity for a paid campaign.
    pub fn pass_to_opt_in(&self, query: &ScoreQuery) -> DecisionReason {
        self.refuse(query, (Some(LostReason::Organic), DecisionReason::OwnOptIn))
    }

    /// Counts a candidate that would only displace a track of the same campaign, which the listener hears anyway. No
    /// boost changes that, so it is no opportunity.
    pub fn pass_for_own_track(&self, query: &ScoreQuery) -> DecisionReason {
        self.refuse(query, (Some(LostReason::Organic), DecisionReason::NoSlot))
    }

    /// Whether the throttle, the frequency cap and the tokens allow a bid.
    pub fn can_deliver(&self, query: &ScoreQuery) -> bool {
        self.check_delivery(query, &self.view.load()).is_ok()
    }
}
