//! The score path of a request that says where its slate ends.
//!
//! A candidate's cutoff depends on the other campaigns' boosts, so there are two steps. First each cell bids its one
//! boost. After the contest, each cell learns which boost its candidate would have needed.

use andante_api::v1::DecisionReason;
use andante_campaign::{
    explain::LostReason,
    goal::GoalKind,
    listener_cost::{Ceiling, SlateCost},
    merge::{Offer, chance},
    opt_in::OptInSlate,
    quote::quoted_score,
    score::{Intent, bounded, need, scattered, value_of_need},
    slate::Contest,
};

use super::{
    Bid, Cell, ScoreQuery, View,
    scoring::{Admitted, Refusal},
};

/// What all bids of a request have in common.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SlateTerms {
    /// The lowest relevance in the slate without promotion.
    pub cutoff: f64,
    /// The limit on the boosts of paid campaigns.
    pub ceiling: Ceiling,
    /// Whether a new campaign with a small budget can count on better opportunities than its first one.
    pub has_choice: bool,
}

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
    pub(super) is_disliked: bool,
    is_held_back: bool,
    /// Why the campaign would get no placement even if its score were enough.
    pub(super) refusal: Option<Refusal>,
}

impl SlateBid {
    /// The bid as it enters the contest. `position` has its [candidate](Offer::candidate) and its
    /// [place](Offer::place). The result is `None` if it cannot win.
    #[inline]
    pub fn offer(&self, query: &ScoreQuery, terms: SlateTerms, position: (u32, u32), campaign: u64) -> Option<Offer> {
        let Self { score, price_micros, .. } = *self;
        let (candidate, place) = position;
        self.can_win(terms).then(|| Offer {
            candidate,
            place,
            campaign,
            score,
            price_micros,
            chance: chance(query.seed, campaign),
        })
    }

    /// Whether the bid would win if it were the only one, and no track were protected.
    #[inline]
    pub fn can_win(&self, terms: SlateTerms) -> bool {
        self.refusal.is_none() && self.score > need(self.relevance, terms.cutoff)
    }

    /// Whether the bid has lost although it would have won alone, and its campaign cannot win by raising its boost. All
    /// opt-ins share one ceiling, so none of them can.
    pub fn is_shut_out(&self, terms: SlateTerms, standing: Standing) -> bool {
        let is_highest = self.is_opt_in || self.score < self.wanted || self.wanted >= quoted_score(self.cap).into();
        self.can_win(terms) && standing.winner.is_none() && (is_highest || standing.cutoff.is_infinite())
    }

    /// The campaign's score for the candidate.
    pub fn score(&self) -> f64 {
        self.score
    }

    /// Whether the bid belongs to the second round of the contest.
    pub fn is_opt_in(&self) -> bool {
        self.is_opt_in
    }

    /// What a slate with these bids and this cost tells the meter of its surface about paid campaigns.
    pub fn summary<'a>(bids: impl Iterator<Item = &'a Self>, terms: SlateTerms, cost: f64) -> SlateCost {
        let mut is_lowered = false;
        let mut sum_micros = 0.0;
        let mut prices = 0u32;
        for bid in bids {
            is_lowered |= bid.score < bid.wanted;
            // A price that its campaign never has to pay must not move the usual price.
            if bid.money_micros > 0 && bid.refusal.is_none() && bid.wanted > need(bid.relevance, terms.cutoff) {
                sum_micros += bid.money_micros as f64;
                prices += 1;
            }
        }
        SlateCost { cost, is_lowered, price_micros: sum_micros / f64::from(prices.max(1)), ..SlateCost::default() }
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

/// The score of a candidate with this factor, and the score without the ceiling of paid campaigns. Both fit into a quote
/// exactly. A disliked track gets nothing from its artist's floor.
#[inline]
fn scores(view: &View, query: &ScoreQuery, (factor, is_disliked): (f64, bool), terms: SlateTerms) -> [f64; 2] {
    let boosts = if view.settings.goal == GoalKind::OptIn {
        let floor_factor = if is_disliked { 1.0 } else { f64::from(view.weights.floor_factor) };
        [query.opt_ins.terms().map_or(0.0, |terms| terms.ceiling * floor_factor); 2]
    } else {
        let boost = view.weights.for_intent(query.intent).boost(view.settings.price_micros);
        let boost = if terms.has_choice { boost.min(view.weights.patient_boost()) } else { boost };
        [boost.min(terms.ceiling.at(view.settings.money(view.settings.price_micros))), boost]
    };
    boosts.map(|boost| quoted_score((boost * factor).min(view.weights.boost_cap)).into())
}

impl Cell {
    /// The campaign's boost for a candidate outside the slate, or the reason why the candidate is no opportunity. Call
    /// [`Cell::conclude`] or [`Cell::conclude_opt_in`] for every bid.
    #[inline]
    pub fn bid_for_slate(
        &self,
        query: &ScoreQuery,
        terms: SlateTerms,
        (track, relevance): (u64, f64),
        is_dry_run: bool,
    ) -> Result<SlateBid, DecisionReason> {
        let view = self.view.load();
        let Admitted { quality, is_disliked, is_held_back } =
            self.admit(query, &view, (track, relevance), is_dry_run)?;
        let factor = scattered(quality, query.random(self.key, track));
        let [score, wanted] = scores(&view, query, (factor, is_disliked), terms);
        let refusal = match is_held_back {
            true => Some((Some(LostReason::HeldBack), DecisionReason::HeldBack)),
            // The checks cost more than the rest, and most candidates are out of reach.
            false if wanted > need(relevance, terms.cutoff) => self.check_delivery(query, &view).err(),
            false => None,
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
            is_disliked,
            is_held_back,
            refusal,
        })
    }

    /// Counts the opportunity of a paid bid, and what became of it. Returns the decision.
    #[inline]
    pub fn conclude(&self, query: &ScoreQuery, bid: &SlateBid, standing: Standing, is_dry_run: bool) -> DecisionReason {
        let need = need(bid.relevance, standing.cutoff);
        let is_won = standing.winner == Some(self.key);
        let is_out_of_reach = need >= bid.cap && !is_won;
        let value = bid.factor * value_of_need(need);
        self.count_opportunity(query, (value, bid.is_held_back || is_out_of_reach), bid.price_micros, is_dry_run);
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

    /// Takes both steps for a contest on another node. The campaign counts as the only bidder.
    pub fn bid_alone(&self, query: &ScoreQuery, terms: SlateTerms, candidate: (u64, f64)) -> Option<Bid> {
        let bid = self.bid_for_slate(query, terms, candidate, false).ok()?;
        let winner = bid.offer(query, terms, (0, 0), self.key).map(|offer| offer.campaign);
        let standing = Standing { cutoff: terms.cutoff, winner };
        if bid.is_opt_in {
            self.conclude_opt_in(query, &bid, (standing, false), &mut OptInSlate::default(), false);
        } else {
            self.conclude(query, &bid, standing, false);
        }
        winner.map(|_| Bid { score: bid.score, price_micros: bid.price_micros })
    }

    /// Counts a candidate that the listener hears without promotion. Returns the decision.
    pub fn pass_organic(&self, query: &ScoreQuery, track: u64, is_dry_run: bool) -> DecisionReason {
        match self.wake_for(query, &self.view.load(), track, is_dry_run) {
            Ok(()) => self.refuse(query, (Some(LostReason::Organic), DecisionReason::Organic)),
            Err(reason) => reason,
        }
    }

    /// Counts a candidate that its owner's opt-in has moved into the slate. That is no opportunity for a paid campaign.
    pub fn pass_to_opt_in(&self, query: &ScoreQuery) -> DecisionReason {
        self.refuse(query, (Some(LostReason::Organic), DecisionReason::OwnOptIn))
    }

    /// Counts a candidate that would only displace a track of the same campaign, which the listener hears anyway. No boost
    /// changes that, so it is no opportunity.
    pub fn pass_for_own_track(&self, query: &ScoreQuery) -> DecisionReason {
        self.refuse(query, (Some(LostReason::Organic), DecisionReason::NoSlot))
    }

    /// Applies the surface's ceiling to a bid of a request that does not say where its slate ends. A caller plays a slot
    /// whatever its score, so a slot is refused unless the ceiling would lift its candidate above the cutoff.
    ///
    /// # Errors
    /// The candidate is too far from the cutoff.
    #[inline]
    pub fn limit_bid(
        &self,
        query: &ScoreQuery,
        terms: SlateTerms,
        relevance: f64,
        bid: Bid,
    ) -> Result<Bid, DecisionReason> {
        let ceiling = terms.ceiling.at(self.view.load().settings.money(bid.price_micros));
        if query.intent == Intent::Slots && relevance * (1.0 + ceiling) < terms.cutoff {
            return Err(self.refuse(query, (Some(LostReason::ListenerCost), DecisionReason::ListenerCost)));
        }
        Ok(Bid { score: bid.score.min(ceiling), ..bid })
    }

    /// What chance can make of an opportunity, for the decision log. Returns the probability that its track is not held
    /// back, the price, and the score for a draw from 0 to 1. That score is 0 if the campaign would make no bid.
    pub fn bid_by_draw<'a>(
        &self,
        query: &'a ScoreQuery,
        terms: Option<SlateTerms>,
        (track, relevance): (u64, f64),
    ) -> (f64, u64, impl Fn(f64) -> f64 + use<'a>) {
        let view = self.view.load();
        let quality = view.qualities.get(track);
        let price_micros = view.settings.price_micros;
        let is_disliked = quality.is_held_back(query.skip_margin);
        let (admitted, quality) =
            if is_disliked { (view.weights.probe_chance, 1.0) } else { (1.0, quality.factor.into()) };
        let score_at = move |draw| match terms {
            Some(terms) => {
                let [score, _] = scores(&view, query, (scattered(quality, draw), is_disliked), terms);
                if score > need(relevance, terms.cutoff) { score } else { 0.0 }
            }
            None => {
                let value = quality * scattered(bounded(relevance / query.typical_relevance), draw);
                view.weights.for_intent(query.intent).evaluate(relevance, value, price_micros).score()
            }
        };
        (admitted.min(1.0), price_micros, score_at)
    }

    /// Whether the throttle, the frequency cap and the tokens allow a bid.
    pub fn can_deliver(&self, query: &ScoreQuery) -> bool {
        self.check_delivery(query, &self.view.load()).is_ok()
    }

    /// A track's score without the random factor, and the relevance from which that score beats the cutoff.
    pub fn steady_bid(&self, query: &ScoreQuery, track: u64, terms: SlateTerms) -> (f64, f64) {
        let view = self.view.load();
        let quality = view.qualities.get(track);
        let [score, _] = scores(&view, query, (quality.factor.into(), quality.is_held_back(query.skip_margin)), terms);
        (score, (terms.cutoff / (1.0 + score)).max(view.floor(query)).min(f64::MAX))
    }
}
