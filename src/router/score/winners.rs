//! Picks the winners among the bids of a request. For a request with slots, it takes their tokens from this node's cells
//! and notes the winners for which a leader must be asked.

use andante_actor::{auction::Awarded, cell::TakeRefused};
use andante_api::v1;
use andante_campaign::{
    explain::LostReason,
    guardrails::{max_placements, slate_placements},
    merge::{Bid, Selection, best_per_candidate},
    score::Intent,
    token::Origin,
};

use super::scoring::Scoring;
use crate::{router::Router, tokens::Token, topology::Entry};

/// The winners of a request so far.
pub(super) struct Placing {
    pub(super) selection: Selection,
    /// The most winners that the request can have.
    pub(super) room: usize,
    /// Why the other offers lose.
    pub(super) lost: LostReason,
    /// The bids whose scores the reply shows, in the order of their candidates. With offers, these are the offers.
    pub(super) shown: Vec<Bid>,
    /// The winners that got a token.
    pub(super) placed: Vec<(Bid, Token)>,
    /// The winners for which only the leader may have a token.
    pub(super) at_leaders: Vec<Bid>,
    /// All bids, if the request is explained.
    pub(super) bids: Vec<Bid>,
    /// Present if the request says where its slate ends.
    pub(super) awarded: Option<Awarded>,
}

impl Placing {
    /// Picks the winners among these bids.
    pub(super) fn new<L: AsRef<[Entry]>>(scoring: &Scoring<L>, mut offers: Vec<Bid>) -> Self {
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
        let winners_max = winners_max.min(scoring.listener_room);
        let awarded = scoring.award(&offers, winners_max);
        if let Some(awarded) = &awarded {
            offers.clone_from(&awarded.contest.winners);
        }
        let lost = if winners_max < wanted as usize { LostReason::PromotedShare } else { LostReason::NoSlot };
        let bids = if scoring.explains { offers.clone() } else { Vec::new() };
        let highest = || best_per_candidate(candidates.len(), &offers).into_iter().flatten().collect();
        let (shown, selection) = match intent {
            Intent::Preview | Intent::Offers if awarded.is_some() => {
                offers.sort_unstable_by_key(|offer| offer.candidate);
                (offers, Selection::new(0, Vec::new(), 0))
            }
            Intent::Preview => (highest(), Selection::new(0, Vec::new(), 0)),
            Intent::Slots => (highest(), Selection::new(candidates.len(), offers, winners_max)),
            Intent::Offers => {
                let mut selection = Selection::for_ranker(candidates.len(), offers, winners_max);
                let mut winners = selection.winners();
                winners.sort_unstable_by_key(|offer| offer.candidate);
                (winners, selection)
            }
        };
        Self { selection, room: winners_max, lost, shown, placed: Vec::new(), at_leaders: Vec::new(), bids, awarded }
    }

    /// For a request with slots, takes tokens for the best offers, one per candidate; a refused take falls to the next
    /// best. Campaigns that another node has scored (`is_remote`) have no cell here that could issue a token.
    pub(super) fn take_here<L: AsRef<[Entry]>>(
        &mut self,
        router: &Router,
        scoring: &Scoring<L>,
        is_remote: impl Fn(&Entry) -> bool,
    ) {
        if scoring.query.intent != Intent::Slots {
            return;
        }
        loop {
            let winners = self.selection.winners();
            if winners.is_empty() {
                return;
            }
            for offer in winners {
                // The request holds on to what it has found in the catalog, so that the entries of all offers exist.
                let Some(entry) = scoring.entry(&offer) else { continue };
                if is_remote(entry) {
                    self.at_leaders.push(offer);
                    continue;
                }
                let v1::ScoreRequest { arm, hold_ms, .. } = *scoring.request;
                let track = scoring.candidates.tracks[offer.candidate as usize];
                let origin = Origin { surface: scoring.surface.number, arm: arm as u16, track, ..Origin::default() };
                match router.take_token(&scoring.query, &entry.cell, origin, hold_ms) {
                    Ok(token) => self.placed.push((offer, token)),
                    Err(TakeRefused::AtLeader) => self.at_leaders.push(offer),
                    Err(_) => self.selection.refuse(&offer),
                }
            }
        }
    }

    /// Whether leaders on other nodes must be asked for tokens.
    pub(super) fn waits_for_leaders(&self) -> bool {
        !self.at_leaders.is_empty()
    }

    /// Tells this node's cells which of their bids were lost and which became offers. Pacing and explanations need it.
    pub(super) fn count_here<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, is_remote: impl Fn(&Entry) -> bool) {
        let local = |offer: &Bid| scoring.entry(offer).filter(|entry| !is_remote(entry));
        for offer in self.selection.losers() {
            if let Some(entry) = local(offer) {
                entry.cell.traffic().lost(self.why_lost(offer));
            }
        }
        if scoring.query.intent == Intent::Offers {
            self.shown.iter().filter_map(local).for_each(|entry| entry.cell.traffic().offered());
        }
    }

    /// Why an offer was lost.
    pub(super) fn why_lost(&self, loser: &Bid) -> LostReason {
        match (self.selection.is_shared(loser), self.selection.is_taken(loser)) {
            (true, _) => LostReason::SharedTrack,
            // A cheaper campaign has won the track with a much higher score.
            (false, true) => LostReason::NoSlot,
            (false, false) => self.lost,
        }
    }
}
