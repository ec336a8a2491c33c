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
    BidContext, Candidate, Cell, PricedScore, ScoreQuery,
    bid::SampledBid,
    scoring::{Admitted, Refusal},
};

/// A campaign's boost for one candidate that it may promote.
#[derive(Debug, Clone, Copy)]
pub struct SlateBid {
    pub(super) relevance: f64,
    /// The track's quality with the random factor.
    factor: f64,
    score: f64,
    /// The score that the campaign would bid without the ceiling.
    wanted: f64,
    /// The campaign's boost cap.
    pub(super) cap: f64,
    /// What a play takes from the ledger. A goal in plays is counted there in units that are no money.
    price_micros: u64,
    /// What a play costs the owner.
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
    /// The bid as it enters the contest, for this [candidate](Bid::candidate) and [entry](Bid::entry).
    #[inline]
    pub fn to_bid(&self, query: &ScoreQuery, candidate: u32, entry: u32, campaign: u64) -> Bid {
        let Self { score, price_micros, .. } = *self;
        Bid { candidate, entry, campaign, score, price_micros, chance: chance(query.seed, campaign) }
    }

    /// Whether the bid would win if it were the only one, and no track were protected.
    #[inline]
    pub fn can_win(&self) -> bool {
        self.refusal.is_none() && self.is_enough
    }

    /// Whether the bid has lost although it would have won alone, and its campaign cannot win by raising its boost. That is
    /// so if the boost is at the ceiling or the boost cap, or if no track can be displaced. An opt-in always bids at its
    /// ceiling.
    pub fn is_shut_out(&self, standing: Standing) -> bool {
        let has_lost = self.can_win() && standing.winner.is_none();
        let is_at_ceiling = self.is_opt_in || self.score < self.wanted;
        let is_at_cap = self.wanted >= quoted_score(self.cap).into();
        has_lost && (is_at_ceiling || is_at_cap || standing.cutoff.is_infinite())
    }

    /// The campaign's score for the candidate.
    pub fn score(&self) -> f64 {
        self.score
    }

    /// Whether the bid belongs to the second round of the contest.
    pub fn is_opt_in(&self) -> bool {
        self.is_opt_in
    }

    /// Summarises a slate's bids for the surface's meter of listener cost: whether the ceiling has lowered any bid, and the
    /// mean price of the paid bids that could have won without the ceiling.
    pub fn summary<'a>(bids: impl Iterator<Item = &'a Self>, context: BidContext) -> SlateCost {
        let mut is_lowered = false;
        let mut sum_micros = 0.0;
        let mut prices = 0u32;
        for bid in bids {
            is_lowered |= bid.score < bid.wanted;
            // Average only the bids that could win, so that a price which is never paid does not move the usual price.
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
        let winner = if contest.is_opt_in(candidate) { None } else { contest.winner(candidate) };
        Self { cutoff: contest.cutoff(candidate), winner: winner.map(|bid| bid.campaign) }
    }

    /// The standing of the candidate at this position in the round of the opt-ins.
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
        candidate: Candidate,
    ) -> Result<SlateBid, DecisionReason> {
        let Candidate { track, relevance } = candidate;
        let view = self.view.load();
        let Admitted { track_quality, is_held_back } = self.admit(query, &view, candidate)?;
        let SampledBid { factor, wanted, score, competing } =
            view.bid_at(query, context, relevance, track_quality, query.random(self.key, track));
        let delivery = if is_held_back {
            Err(Refusal::loss(LostReason::HeldBack, DecisionReason::HeldBack))
        } else if wanted > need(relevance, context.cutoff) {
            self.check_delivery(query, &view)
        } else {
            // The bid cannot win, as most bids cannot, so the costly checks are left out.
            Ok(0)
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

    /// Counts a bid's opportunity for pacing, unless it is counted already. The lower the boost that the candidate needed,
    /// the higher is the opportunity's value.
    #[inline]
    pub(crate) fn count_bid(&self, query: &ScoreQuery, bid: &SlateBid, standing: Standing) {
        if bid.is_counted {
            return;
        }
        if bid.is_opt_in {
            // An opt-in has no threshold, so only the number of its opportunities matters.
            return self.count_opportunity(query, 0.0, true, 1);
        }
        let need = need(bid.relevance, standing.cutoff);
        let is_out_of_reach = need >= bid.cap && standing.winner != Some(self.key);
        let value = bid.factor * value_of_need(need);
        self.count_opportunity(query, value, bid.is_held_back || is_out_of_reach, bid.price_micros);
    }

    /// Counts the opportunity of a paid bid, and the loss if the bid did not win. Returns `Promoted` or the reason for the
    /// loss.
    #[inline]
    pub fn conclude(&self, query: &ScoreQuery, bid: &SlateBid, standing: Standing) -> DecisionReason {
        self.count_bid(query, bid, standing);
        if standing.winner == Some(self.key) {
            return DecisionReason::Promoted;
        }
        // Report the first reason that applies. The bid's own refusal applies only if the track is held back, or if the
        // boost that pacing wanted would have been enough.
        let need = need(bid.relevance, standing.cutoff);
        let refusal = if let Some(obstacle) = bid.refusal
            && (bid.is_held_back || bid.wanted > need)
        {
            obstacle
        } else if need >= bid.cap {
            Refusal::loss(LostReason::BoostCap, DecisionReason::BoostCap)
        } else if bid.wanted <= need {
            Refusal::uncounted(self.why_paced(query))
        } else if bid.score <= need {
            Refusal::loss(LostReason::ListenerCost, DecisionReason::ListenerCost)
        } else if standing.winner.is_some() {
            Refusal::loss(LostReason::SharedTrack, DecisionReason::Outbid)
        } else {
            Refusal::loss(LostReason::PromotedShare, DecisionReason::NoSlot)
        };
        self.refuse(query, refusal)
    }

    /// Bids for a request on another node, and returns the score and price if the bid can win. This node does not know the
    /// request's other bids, so it counts the opportunity as if the campaign were the only bidder.
    pub fn bid_alone(&self, query: &ScoreQuery, context: BidContext, candidate: Candidate) -> Option<PricedScore> {
        let bid = self.bid_for_slate(query, context, candidate).ok()?;
        let winner = bid.can_win().then_some(self.key);
        let standing = Standing { cutoff: context.cutoff, winner };
        if bid.is_opt_in {
            self.conclude_opt_in(query, &bid, standing, false, &mut OptInSlate::default());
        } else {
            self.conclude(query, &bid, standing);
        }
        bid.can_win().then_some(PricedScore { score: bid.score, price_micros: bid.price_micros })
    }

    /// Counts a candidate that the listener hears without promotion. Returns the decision.
    pub fn pass_organic(&self, query: &ScoreQuery, track: u64) -> DecisionReason {
        match self.wake_for(query, &self.view.load(), track) {
            Ok(()) => self.refuse(query, Refusal::loss(LostReason::Organic, DecisionReason::Organic)),
            Err(reason) => reason,
        }
    }

    /// Counts a candidate that its owner's opt-in has moved into the slate. That is no opportunity for a paid campaign.
    pub fn count_lost_to_own_opt_in(&self, query: &ScoreQuery) -> DecisionReason {
        self.refuse(query, Refusal::loss(LostReason::Organic, DecisionReason::OwnOptIn))
    }

    /// Counts a candidate that would only displace a track of the same campaign, which the listener hears anyway. No
    /// boost changes that, so it is no opportunity.
    pub fn count_lost_to_own_track(&self, query: &ScoreQuery) -> DecisionReason {
        self.refuse(query, Refusal::loss(LostReason::Organic, DecisionReason::NoSlot))
    }

    /// Whether the throttle, the frequency cap and the tokens allow a bid.
    pub fn can_deliver(&self, query: &ScoreQuery) -> bool {
        self.check_delivery(query, &self.view.load()).is_ok()
    }
}
