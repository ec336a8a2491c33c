//! Takes tokens for the winners of a request from this node's cells, and notes the winners for which a leader must be
//! asked.

use super::{Router, score::Lookup};
use crate::{
    cell::{Cell, ScoreQuery, TakeRefused, Taken},
    topology::{Entry, TrackEntries},
};
use andante_api::v1;
use andante_campaign::{
    explain::LostReason,
    guardrails::max_placements,
    merge::{Offer, Selection},
    token::{TOKEN_BYTES, TokenFields},
};

/// The winners of a request so far.
pub(super) struct Placing {
    pub(super) selection: Selection,
    /// Why the other offers lose.
    pub(super) lost: LostReason,
    pub(super) placements: Vec<v1::Placement>,
    /// The winners for which only the leader may have a token.
    pub(super) at_leaders: Vec<Offer>,
}

impl Placing {
    /// Picks the winners among these offers.
    pub(super) fn new(router: &Router, request: &v1::ScoreRequest, offers: Vec<Offer>) -> Self {
        let candidates = request.candidates.len();
        let placements_max = max_placements(request.slots, candidates, router.settings.promoted_share);
        let beyond_share = placements_max < request.slots as usize;
        let lost = if beyond_share { LostReason::PromotedShare } else { LostReason::NoSlot };
        let selection = Selection::new(candidates, offers, placements_max);
        Self { selection, lost, placements: Vec::new(), at_leaders: Vec::new() }
    }

    /// Takes tokens for the best offers, one per candidate; a refused take falls to the next best. Campaigns that
    /// another node has scored (`is_remote`) have no cell here that could issue a token.
    pub(super) fn take_here<L: AsRef<[Entry]>>(
        &mut self,
        router: &Router,
        request: &v1::ScoreRequest,
        query: &ScoreQuery,
        lookup: &Lookup<L>,
        is_remote: impl Fn(&Entry) -> bool,
    ) {
        loop {
            let winners = self.selection.winners();
            if winners.is_empty() {
                return;
            }
            for offer in winners {
                // The request holds on to what it has found in the catalog, so that the entries of all offers exist.
                let Some(entry) = lookup.entry(&offer) else { continue };
                if is_remote(entry) {
                    self.at_leaders.push(offer);
                    continue;
                }
                let cell = &entry.cell;
                match router.take_token(query, cell, request.hold_ms) {
                    Ok(Token { bytes, expires_ms }) => {
                        let campaign = cell.view().settings.name.to_string();
                        self.placements.push(placement(request, &offer, campaign, bytes.to_vec(), expires_ms));
                    }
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

    /// Tells the campaigns of this node's cells which of their offers were lost: pacing and explanations need it.
    pub(super) fn report_losses(&self, lookup: &Lookup<&TrackEntries>) {
        for offer in self.selection.losers() {
            if let Some(entry) = lookup.entry(offer) {
                entry.cell.traffic().lost(self.why_lost(offer));
            }
        }
    }

    /// Why an offer was lost.
    pub(super) fn why_lost(&self, loser: &Offer) -> LostReason {
        if self.selection.is_shared(loser) { LostReason::SharedTrack } else { self.lost }
    }
}

impl Router {
    /// Takes one token from a cell of this node. A refusal is counted, unless the leader may still have a token.
    pub(super) fn take_token(&self, query: &ScoreQuery, cell: &Cell, hold_ms: u64) -> Result<Token, TakeRefused> {
        match cell.take(query) {
            Ok(taken) => Ok(self.mint(query, cell, taken, hold_ms)),
            Err(TakeRefused::AtLeader) => Err(TakeRefused::AtLeader),
            Err(refused) => {
                self.topology.metrics.takes_refused.inc();
                Err(refused)
            }
        }
    }

    fn mint(&self, query: &ScoreQuery, cell: &Cell, taken: Taken, hold_ms: u64) -> Token {
        let hold_ms = if hold_ms == 0 { taken.hold_ms } else { hold_ms.min(taken.hold_ms) };
        let expires_ms = query.now_ms + hold_ms;
        let bytes = self.keys.load().mint(&TokenFields {
            campaign: cell.key,
            incarnation: cell.incarnation,
            number: taken.number,
            sequence: taken.sequence,
            listener: query.listener,
            surface: query.surface,
            expiry_ms: expires_ms,
        });
        Token { bytes, expires_ms }
    }
}

/// A token, with the time until which it is billable for certain.
pub(super) struct Token {
    pub(super) bytes: [u8; TOKEN_BYTES],
    pub(super) expires_ms: u64,
}

/// The placement of a winning offer.
pub(super) fn placement(
    request: &v1::ScoreRequest,
    offer: &Offer,
    campaign: String,
    token: Vec<u8>,
    expires_ms: u64,
) -> v1::Placement {
    let track_id = request.candidates[offer.candidate as usize].track_id.clone();
    v1::Placement { track_id, campaign, score: offer.score, token, expires_ms }
}
