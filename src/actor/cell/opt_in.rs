//! What is different for the cell of an opt-in: when it may bid, and what it counts after the contest.

use andante_api::v1::DecisionReason;
use andante_campaign::{
    explain::LostReason,
    opt_in::{OptInSlate, OptInTerms},
    score::need,
};

use super::{Cell, OffTarget, Refusal, ScoreQuery, SlateBid, Standing};

/// Whether opt-ins may bid in a request. Only a limit on listener cost bounds them.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum OptInAccess {
    /// Its surface has no limit.
    NoLimit,
    /// They bid on these terms.
    Open(OptInTerms),
}

/// A meter has terms for opt-ins only under a limit.
impl From<Option<OptInTerms>> for OptInAccess {
    #[inline]
    fn from(terms: Option<OptInTerms>) -> Self {
        terms.map_or(Self::NoLimit, Self::Open)
    }
}

impl OptInAccess {
    /// The terms, or the reason why opt-ins do not bid.
    #[inline]
    pub fn terms(self) -> Result<OptInTerms, OffTarget> {
        match self {
            Self::NoLimit => Err(OffTarget::NoLimit),
            Self::Open(terms) => Ok(terms),
        }
    }
}

impl Cell {
    /// Counts the opportunity of an opt-in's bid and what became of it, here and in `slate`. Returns the decision.
    /// `lacks_room` says that the bid could have entered the slate, had the slate allowed more promoted tracks.
    ///
    /// The artist's *floor* promises an opt-in a share of its opportunities as placements. An opportunity counts towards
    /// that promise only if the opt-in has won it, or would have won it with a score at the boost cap.
    #[inline]
    pub fn conclude_opt_in(
        &self,
        query: &ScoreQuery,
        bid: &SlateBid,
        standing: Standing,
        lacks_room: bool,
        slate: &mut OptInSlate,
    ) -> DecisionReason {
        let Ok(terms) = query.opt_ins.terms() else { return DecisionReason::NoCostLimit };
        let is_won = standing.winner == Some(self.key);
        let is_open = standing.winner.is_none() && need(bid.relevance, standing.cutoff) < bid.cap;
        self.count_bid(query, bid, standing);
        slate.boost_cap = slate.boost_cap.max(bid.cap);
        let counts_for_floor = (is_won || is_open) && !bid.is_disliked && bid.refusal.is_none();
        if counts_for_floor && !query.is_dry_run {
            self.traffic().due(terms.floor_share);
            slate.opportunities += 1;
            slate.wins += u32::from(is_won);
        }
        if is_won {
            return DecisionReason::Promoted;
        }
        let refusal = match bid.refusal {
            Some(refusal) => refusal,
            None if standing.winner.is_some() => Refusal::loss(LostReason::SharedTrack, DecisionReason::Outbid),
            None if lacks_room => Refusal::loss(LostReason::PromotedShare, DecisionReason::NoSlot),
            None if !is_open => Refusal::loss(LostReason::BoostCap, DecisionReason::BoostCap),
            None if terms.is_crowded_out => Refusal::loss(LostReason::PaidFirst, DecisionReason::ListenerCost),
            None => Refusal::loss(LostReason::ListenerCost, DecisionReason::ListenerCost),
        };
        self.refuse(query, refusal)
    }
}
