//! Picks the winners among the bids of a request, and further ones if some of them get no token.

use andante_actor::auction::{Awarded, Refused};
use andante_api::v1::{self, ClaimStatus};
use andante_campaign::{
    explain::LostReason,
    guardrails::{max_placements, slate_placements},
    merge::{Bid, Selection, best_per_candidate},
    score::Intent,
};

use super::scoring::Scoring;
use crate::{
    tokens::{Claim, Token},
    topology::Entry,
};

/// The winners of a request so far.
pub(super) struct Placing {
    /// The latest contest, if the request says where its slate ends.
    pub(super) awarded: Option<Awarded>,
    /// Picks the winners of any other request. It is empty if there is a contest.
    pub(super) selection: Selection,
    /// The most winners that the request can have.
    pub(super) room: usize,
    /// Why the other bids of the selection lose.
    pub(super) lost: LostReason,
    /// The bids whose scores the reply shows, in the order of their candidates. With offers, these are the offers.
    pub(super) shown: Vec<Bid>,
    /// All bids of the selection or all winners of the contest, if the request is explained.
    pub(super) bids: Vec<Bid>,
    /// The winners of the latest contest that have not asked for a token yet.
    untried: Vec<Bid>,
    /// The winners for which only the leader may have a token.
    pub(super) at_leaders: Vec<Bid>,
    /// The winners that got a token, and those that got none. The latest contest knows of the first `known_refusals`.
    pub(super) tokens: Vec<(Bid, Token)>,
    pub(super) refused: Vec<(Bid, ClaimStatus)>,
    known_refusals: usize,
    /// What the claims of a finished slate have in common. Slots use only its history.
    pub(super) claim: Claim<'static>,
    /// The winners of earlier contests whose tokens were released.
    pub(super) surplus: Vec<Bid>,
    /// What the caller gets, once all tokens are decided.
    pub(super) placements: Vec<(Bid, v1::Placement)>,
    pub(super) offers: Vec<v1::Offer>,
}

impl Placing {
    /// Picks the winners in the request's auction, or else among these bids.
    pub(super) fn new<L: AsRef<[Entry]>>(scoring: &Scoring<L>, mut bids: Vec<Bid>) -> Self {
        let request = scoring.request;
        let intent = scoring.query.intent;
        let candidates = &scoring.candidates;
        let wanted = if intent == Intent::Slots { request.slots } else { u32::MAX }.min(candidates.distinct() as u32);
        let length = if scoring.auction.is_some() { scoring.organic.length() as u32 } else { 0 };
        let of_size = [request.slate_size, length].map(|size| slate_placements(size, scoring.promoted_share));
        let winners_max = match of_size.into_iter().flatten().min() {
            Some(placements) => placements.min(wanted as usize),
            None => max_placements(wanted, candidates.distinct(), scoring.promoted_share),
        };
        let room = winners_max.min(scoring.listener_room);
        let awarded = scoring.contest(room);
        if let Some(awarded) = &awarded {
            bids.clone_from(&awarded.contest.winners);
        }
        let mut placing = Self {
            awarded,
            selection: Selection::new(0, Vec::new(), 0),
            room,
            lost: if room < wanted as usize { LostReason::PromotedShare } else { LostReason::NoSlot },
            shown: Vec::new(),
            bids: if scoring.explains { bids.clone() } else { Vec::new() },
            untried: Vec::new(),
            at_leaders: Vec::new(),
            tokens: Vec::new(),
            refused: Vec::new(),
            known_refusals: 0,
            claim: Claim::default(),
            surplus: Vec::new(),
            placements: Vec::new(),
            offers: Vec::new(),
        };
        if scoring.takes_tokens() && !bids.is_empty() {
            placing.claim.options = scoring.claims.unwrap_or_default();
            placing.claim.history = scoring.query.history.cloned();
            placing.tokens.reserve(bids.len().min(room));
        }
        if placing.awarded.is_some() && scoring.takes_tokens() {
            placing.untried = bids;
        } else if placing.awarded.is_some() {
            placing.shown = bids;
        } else if intent == Intent::Offers {
            placing.selection = Selection::for_ranker(candidates.len(), bids, room);
            placing.shown = placing.selection.winners();
        } else {
            placing.shown = best_per_candidate(candidates.len(), &bids).into_iter().flatten().collect();
            if intent == Intent::Slots {
                placing.selection = Selection::new(candidates.len(), bids, room);
            }
        }
        placing.shown.sort_unstable_by_key(|bid| bid.candidate);
        placing
    }

    /// The winners that should ask for a token now. After a refusal, the contest runs again once all its winners are decided.
    pub(super) fn next_winners<L: AsRef<[Entry]>>(&mut self, scoring: &mut Scoring<L>) -> Vec<Bid> {
        let Some(auction) = &mut scoring.auction else { return self.selection.winners() };
        if self.known_refusals < self.refused.len() && !self.waits_for_leaders() {
            let has_token = |bid: &Bid| self.tokens.iter().any(|(other, _)| other.is_for_same(bid));
            let refused = |&(Bid { campaign, .. }, status): &(Bid, ClaimStatus)| Refused {
                campaign,
                is_capped: status == ClaimStatus::FrequencyCap,
            };
            auction.exclude(self.refused[self.known_refusals..].iter().map(refused), has_token);
            self.known_refusals = self.refused.len();
            self.awarded = scoring.contest(self.room);
            let winners = self.awarded.iter().flat_map(|awarded| &awarded.contest.winners);
            if scoring.explains {
                self.bids = winners.clone().copied().collect();
            }
            self.untried = winners.filter(|winner| !has_token(winner)).copied().collect();
        }
        std::mem::take(&mut self.untried)
    }

    /// Records the token of a slot. The request's further slots count it for the frequency cap.
    pub(super) fn fill_slot(&mut self, winner: Bid, token: Token, now_ms: u64) {
        self.claim.history.iter_mut().for_each(|history| history.add(winner.campaign, now_ms));
        self.tokens.push((winner, token));
    }

    /// The winners whose tracks the caller plays, or may play. Hold-outs are among them.
    pub(super) fn played<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>) -> Vec<Bid> {
        if scoring.takes_tokens() {
            self.placements.iter().map(|(winner, _)| *winner).collect()
        } else {
            self.shown.clone()
        }
    }

    /// Records that a winner has got no token, so that the next best bid gets its turn.
    pub(super) fn refuse(&mut self, winner: Bid, status: ClaimStatus) {
        if self.awarded.is_none() {
            self.selection.refuse(&winner);
        }
        self.refused.push((winner, status));
    }

    /// Whether leaders on other nodes must be asked for tokens.
    pub(super) fn waits_for_leaders(&self) -> bool {
        !self.at_leaders.is_empty()
    }

    /// Why a bid of the selection was lost.
    pub(super) fn why_lost(&self, loser: &Bid) -> LostReason {
        match (self.selection.is_shared(loser), self.selection.is_taken(loser)) {
            (true, _) => LostReason::SharedTrack,
            // A cheaper campaign has won the track with a much higher score.
            (false, true) => LostReason::NoSlot,
            (false, false) => self.lost,
        }
    }
}
