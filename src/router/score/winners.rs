//! Picks the winners among the bids of a request, and further ones if some of them get no token.

use andante_actor::auction::{Awarded, Refused};
use andante_api::v1::ClaimStatus;
use andante_campaign::merge::Bid;

use super::scoring::Scoring;
use crate::{
    tokens::{Claim, Token},
    topology::Entry,
};

/// The winners of a request so far. Each winner of the latest contest is untried, waits for a leader, has a token, or is
/// refused.
pub(super) struct Placing {
    /// The latest contest.
    pub(super) awarded: Awarded,
    untried: Vec<Bid>,
    /// The winners for which only the leader may have a token.
    pub(super) at_leaders: Vec<Bid>,
    /// The winners of all contests that got a token.
    pub(super) tokens: Vec<(Bid, Token)>,
    /// The winners of all contests that got no token.
    pub(super) refused: Vec<(Bid, ClaimStatus)>,
    /// How many of the first `refused` winners the latest contest has already excluded.
    known_refusals: usize,
    /// The winners that count among the node's recent placements.
    pub(super) remembered: Vec<Bid>,
    /// What the claims of all winners have in common.
    pub(super) claim: Claim,
}

impl Placing {
    /// Runs the first contest, and prepares the claim with which its winners will ask for tokens.
    pub(super) fn new<L: AsRef<[Entry]>>(scoring: &Scoring<L>) -> Self {
        assert!(!scoring.kind.is_dry_run(), "a dry run gets no token");
        let awarded = scoring.contest();
        let mut claim = Claim::default();
        // Most slates have no winner, and then need neither the hash of a hold-out nor a copy of the history.
        if !awarded.contest.winners.is_empty() {
            claim.options = scoring.call.claim_options();
            claim.history = scoring.query.history.cloned();
        }
        Self {
            untried: awarded.contest.winners.clone(),
            awarded,
            at_leaders: Vec::new(),
            tokens: Vec::new(),
            refused: Vec::new(),
            known_refusals: 0,
            remembered: Vec::new(),
            claim,
        }
    }

    /// Returns the winners that have not asked for a token yet. After new refusals, it first repeats the contest to replace
    /// them.
    pub(super) fn next_winners<L: AsRef<[Entry]>>(&mut self, scoring: &mut Scoring<L>) -> Vec<Bid> {
        // Do not repeat the contest while a winner waits for its leader, or that winner could ask for a second token.
        if self.known_refusals < self.refused.len() && !self.waits_for_leaders() {
            self.contest_again(scoring);
        }
        std::mem::take(&mut self.untried)
    }

    /// Repeats the contest without the campaigns that were just refused, and queues the new winners that have no token yet.
    fn contest_again<L: AsRef<[Entry]>>(&mut self, scoring: &mut Scoring<L>) {
        assert!(self.untried.is_empty(), "every winner of the previous contest has asked for a token");
        let mut refusals = Vec::new();
        for (winner, status) in &self.refused[self.known_refusals..] {
            refusals.push(Refused { campaign: winner.campaign, is_capped: *status == ClaimStatus::FrequencyCap });
        }
        self.known_refusals = self.refused.len();
        scoring.auction.exclude(refusals, |bid| self.has_token(bid));
        self.awarded = scoring.contest();
        for winner in &self.awarded.contest.winners {
            if !self.has_token(winner) {
                self.untried.push(*winner);
            }
        }
    }

    fn has_token(&self, bid: &Bid) -> bool {
        self.tokens.iter().any(|(winner, _)| winner.is_for_same(bid))
    }

    /// Whether leaders on other nodes must be asked for tokens.
    pub(super) fn waits_for_leaders(&self) -> bool {
        !self.at_leaders.is_empty()
    }
}
