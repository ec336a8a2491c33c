//! Gets a token for each winner of a slate.

use andante_actor::{auction::Awarded, cell::ClaimRefused};
use andante_api::v1::{self, ClaimStatus};
use andante_base::rpc::Pool;
use andante_campaign::{
    merge::Bid,
    quote::{Quote, expiry_s, quoted_score},
};
use tokio::time::Instant;

use super::{scoring::Scoring, winners::Placing};
use crate::{router::Router, tokens::ClaimOptions, topology::Entry};

/// The result of a request once every token is decided.
pub(super) struct Placed {
    /// The final contest.
    pub(super) awarded: Awarded,
    /// The placement of each of its winners, in the same order. They are hold-outs if `options` says so.
    pub(super) placements: Vec<v1::Placement>,
    /// The winners of earlier contests that got no token.
    pub(super) refused: Vec<(Bid, ClaimStatus)>,
    /// The winners of earlier contests whose tokens were released.
    pub(super) surplus: Vec<Bid>,
    pub(super) options: ClaimOptions,
}

impl Placed {
    pub(super) fn winners(&self) -> &[Bid] {
        &self.awarded.contest.winners
    }
}

impl<'a, L: AsRef<[Entry]>> Scoring<'a, L> {
    /// Describes a winner for the claim of its token. Returns `None` if the campaign's price has changed since the bid.
    fn quote(&self, winner: &Bid) -> Option<Quote<'a>> {
        let Entry { cell } = self.entry(winner);
        let settings = &*cell.view().settings;
        if settings.price_micros != winner.price_micros {
            return None;
        }
        Some(Quote {
            campaign: cell.key,
            incarnation: cell.incarnation,
            revision: settings.revision as u32,
            listener: self.query.listener,
            surface: self.surface.number,
            market: self.query.market,
            arm: self.call.fields.arm as u16,
            expires_s: expiry_s(self.query.now_ms),
            score: quoted_score(winner.score),
            track_id: self.candidates.track_id(winner.candidate as usize),
        })
    }
}

impl Router {
    /// Takes the winners' tokens from this node's cells, and replaces refused winners, until each winner has a token or
    /// waits for its leader. `is_remote` selects the campaigns that another node has scored. Their winners go straight to
    /// the leader.
    pub(super) fn take_here<L: AsRef<[Entry]>>(
        &self,
        scoring: &mut Scoring<L>,
        placing: &mut Placing,
        is_remote: impl Fn(&Entry) -> bool,
    ) {
        loop {
            let winners = placing.next_winners(scoring);
            if winners.is_empty() {
                break;
            }
            for winner in winners {
                if !self.remember_for_cap(scoring, placing, winner) {
                    placing.refused.push((winner, ClaimStatus::FrequencyCap));
                } else if is_remote(scoring.entry(&winner)) {
                    placing.at_leaders.push(winner);
                } else {
                    self.claim_winner(scoring, placing, winner);
                }
            }
        }
        // Count the opportunities of the waiting winners now, so that their actors see the traffic before they plan a grant.
        for winner in &placing.at_leaders {
            let cell = scoring.entry(winner).cell.clone();
            scoring.auction.count_waiting(&scoring.query, &placing.awarded, winner, &cell);
        }
    }

    /// Records a winner among this node's recent placements, and returns false if that would exceed its frequency cap.
    ///
    /// The listener's history lacks the placements of parallel requests, so the node counts those itself. A request without
    /// a history always passes here, because the cell then checks the cap.
    fn remember_for_cap<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, placing: &mut Placing, winner: Bid) -> bool {
        let query = &scoring.query;
        let limit = scoring.entry(&winner).cell.view().settings.frequency;
        let Some(history) = query.history else { return true };
        if !limit.is_set() {
            return true;
        }
        let in_history = limit.cap - history.room(winner.campaign, limit, query.now_ms);
        let key = (query.listener, winner.campaign);
        let has_room = self.recent_placements.lock().try_add(key, in_history, limit.cap, query.monotonic_ms);
        if has_room {
            placing.remembered.push(winner);
        }
        has_room
    }

    /// Asks this node's cell for a winner's token, and records in `placing` whether the winner got one, must ask its
    /// leader, or was refused.
    fn claim_winner<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, placing: &mut Placing, winner: Bid) {
        let Entry { cell } = scoring.entry(&winner);
        let Some(quote) = scoring.quote(&winner) else {
            placing.refused.push((winner, ClaimStatus::CampaignChanged));
            return;
        };
        cell.traffic().won();
        match self.claim_from(cell, &quote, &mut placing.claim) {
            Ok(token) => placing.tokens.push((winner, token)),
            Err(ClaimRefused::NotYet) => placing.at_leaders.push(winner),
            Err(ClaimRefused::Final(status)) => placing.refused.push((winner, status)),
        }
    }

    /// Claims the winners for which this node had no token. It asks their leaders, and waits for their allowances until
    /// shortly before the deadline.
    pub(super) async fn claim_at_leaders<L: AsRef<[Entry]>>(
        &self,
        scoring: &Scoring<'_, L>,
        placing: &mut Placing,
        deadline: Instant,
    ) {
        let mut winners = Vec::new();
        let mut quotes = Vec::new();
        for winner in std::mem::take(&mut placing.at_leaders) {
            let Some(quote) = scoring.quote(&winner) else {
                placing.refused.push((winner, ClaimStatus::CampaignChanged));
                continue;
            };
            winners.push(winner);
            quotes.push(quote);
        }
        // If too many requests are waiting already, end the deadline now. Each winner then gets one attempt on this node.
        let permit = self.workload.admit_counted(Pool::Claims, 1);
        let deadline = if permit.is_ok() { deadline } else { Instant::now() };
        let results = self.claim_all(&mut placing.claim, quotes, deadline).await;
        assert_eq!(results.len(), winners.len(), "every claim is decided");
        for (winner, result) in winners.into_iter().zip(results) {
            match result {
                Ok(token) => placing.tokens.push((winner, token)),
                Err(status) => placing.refused.push((winner, status)),
            }
        }
    }

    /// Turns the final winners and their tokens into placements. A winner of an earlier contest may have lost the final
    /// one. Its token is released, and it no longer counts towards the listener's frequency cap.
    pub(super) fn hand_out<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, placing: Placing) -> Placed {
        let Placing { awarded, mut tokens, refused, remembered, claim, .. } = placing;
        let winners = &awarded.contest.winners;
        let mut placements = Vec::with_capacity(winners.len());
        for winner in winners {
            let at = tokens.iter().position(|(bid, _)| bid.is_for_same(winner));
            let (_, token) = tokens.remove(at.expect("contests are repeated until every winner has a token"));
            let track_id = scoring.candidates.track_id(winner.candidate as usize);
            let campaign = scoring.entry(winner).name();
            placements.push(token.into_placement(track_id, campaign, winner.score, claim.options.hold_out));
        }
        let mut surplus = Vec::new();
        for (bid, token) in tokens {
            self.release(&token.bytes);
            surplus.push(bid);
        }
        for bid in remembered {
            if !winners.iter().any(|winner| winner.is_for_same(&bid)) {
                self.recent_placements.lock().take_back((scoring.query.listener, bid.campaign));
            }
        }
        Placed { awarded, placements, refused, surplus, options: claim.options }
    }
}
