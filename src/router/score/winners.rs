//! Picks the winners among the bids of a request, and further ones if some of them get no token.

use andante_actor::auction::{Awarded, Refused};
use andante_api::v1::{self, ClaimStatus};
use andante_campaign::{guardrails::slate_placements, merge::Bid};

use super::scoring::Scoring;
use crate::{
    tokens::{Claim, Token},
    topology::Entry,
};

/// The winners of a request so far.
pub(super) struct Placing {
    /// The latest contest.
    pub(super) awarded: Awarded,
    /// The most winners that the request can have.
    pub(super) room: usize,
    /// The winners of the latest contest that have not asked for a token yet.
    untried: Vec<Bid>,
    /// The winners for which only the leader may have a token.
    pub(super) at_leaders: Vec<Bid>,
    /// The winners that got a token, and those that got none. The latest contest knows of the first `known_refusals`.
    pub(super) tokens: Vec<(Bid, Token)>,
    pub(super) refused: Vec<(Bid, ClaimStatus)>,
    known_refusals: usize,
    /// What the claims of a finished slate have in common.
    pub(super) claim: Claim<'static>,
    /// The winners of earlier contests whose tokens were released.
    pub(super) surplus: Vec<Bid>,
    /// What the caller gets, once all tokens are decided. Offers are in the order of their candidates.
    pub(super) placements: Vec<(Bid, v1::Placement)>,
    pub(super) offers: Vec<(Bid, v1::Offer)>,
}

impl Placing {
    /// Picks the winners in the request's auction.
    pub(super) fn new<L: AsRef<[Entry]>>(scoring: &Scoring<L>) -> Self {
        let of_slate = slate_placements(scoring.request.slate_length, scoring.promoted_share).unwrap_or(0);
        let room = of_slate.min(scoring.candidates.distinct()).min(scoring.listener_room);
        let mut placing = Self {
            awarded: scoring.contest(room),
            room,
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
        let winners = &placing.awarded.contest.winners;
        if let Some(options) = scoring.claims
            && !winners.is_empty()
        {
            placing.claim.options = options;
            placing.claim.history = scoring.query.history.cloned();
            placing.tokens.reserve(winners.len());
            placing.untried.clone_from(winners);
        }
        placing
    }

    /// The winners that should ask for a token now. After a refusal, the contest runs again once all its winners are decided.
    pub(super) fn next_winners<L: AsRef<[Entry]>>(&mut self, scoring: &mut Scoring<L>) -> Vec<Bid> {
        if self.known_refusals < self.refused.len() && !self.waits_for_leaders() {
            let has_token = |bid: &Bid| self.tokens.iter().any(|(other, _)| other.is_for_same(bid));
            let refused = |&(Bid { campaign, .. }, status): &(Bid, ClaimStatus)| Refused {
                campaign,
                is_capped: status == ClaimStatus::FrequencyCap,
            };
            scoring.auction.exclude(self.refused[self.known_refusals..].iter().map(refused), has_token);
            self.known_refusals = self.refused.len();
            self.awarded = scoring.contest(self.room);
            self.untried = self.awarded.contest.winners.iter().filter(|winner| !has_token(winner)).copied().collect();
        }
        std::mem::take(&mut self.untried)
    }

    /// The winners whose tracks the caller plays, or may play. Hold-outs are among them.
    pub(super) fn played(&self) -> Vec<Bid> {
        let placed = self.placements.iter().map(|(winner, _)| *winner);
        placed.chain(self.offers.iter().map(|(winner, _)| *winner)).collect()
    }

    /// Whether leaders on other nodes must be asked for tokens.
    pub(super) fn waits_for_leaders(&self) -> bool {
        !self.at_leaders.is_empty()
    }
}
