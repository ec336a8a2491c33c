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
    /// The quote of a winner. There is none if its campaign's price has changed since the bid.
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
    /// Takes the winners' tokens from this node's cells, until all are decided or need a leader. Campaigns that another
    /// node has scored (`is_remote`) have no cell here that could issue a token.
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
        for winner in &placing.at_leaders {
            let cell = scoring.entry(winner).cell.clone();
            scoring.auction.count_waiting(&scoring.query, &placing.awarded, winner, &cell);
        }
    }

    /// Counts a winner among this node's recent placements, before any node issues its token. Returns whether the cap has room
    /// for it beside the placements of parallel requests. Without a history, the cell keeps that count itself.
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
        // Without room among the waiting requests, each winner gets one more attempt on this node.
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

    /// Turns the final winners into placements, and releases the tokens of winners that have lost after all.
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
