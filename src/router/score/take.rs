//! Gets a token for each winner of a finished slate or of a slot, and makes an offer for each winner that its caller will
//! claim itself. A slate claims its tokens, so it can wait for an allowance. A slot never waits for one.

use andante_actor::cell::{ClaimRefused, ScoreQuery, TakeRefused};
use andante_api::v1::{self, ClaimStatus};
use andante_base::rpc::Pool;
use andante_campaign::{
    goal::GoalKind,
    merge::{Bid, best_per_candidate},
    quote::{Quote, expiry_s, quoted_score},
    score::Intent,
    token::Origin,
};
use tokio::time::Instant;

use super::{scoring::Scoring, winners::Placing};
use crate::{router::Router, topology::Entry};

impl<'a, L: AsRef<[Entry]>> Scoring<'a, L> {
    /// The quote of a winner. There is none if its campaign's price has changed since the bid.
    fn quote(&self, winner: &Bid) -> Option<Quote<'a>> {
        let Entry { cell } = self.entry(winner);
        let settings = &*cell.view().settings;
        (settings.price_micros == winner.price_micros).then(|| Quote {
            campaign: cell.key,
            incarnation: cell.incarnation,
            revision: settings.revision as u32,
            listener: self.query.listener,
            surface: self.surface.number,
            market: self.query.market,
            arm: self.request.arm as u16,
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
        while scoring.takes_tokens() {
            let winners = placing.next_winners(scoring);
            if winners.is_empty() {
                break;
            }
            for winner in winners {
                if is_remote(scoring.entry(&winner)) {
                    placing.at_leaders.push(winner);
                } else if scoring.claims.is_some() {
                    self.claim_winner(scoring, placing, winner);
                } else {
                    self.fill_slot(scoring, placing, winner);
                }
            }
        }
        if let Some((awarded, mut auction)) =
            placing.awarded.as_ref().zip(scoring.auction.take_if(|_| placing.waits_for_leaders()))
        {
            for winner in &placing.at_leaders {
                auction.count_waiting(&scoring.query, awarded, winner, &scoring.entry(winner).cell);
            }
            scoring.auction = Some(auction);
        }
    }

    fn claim_winner<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, placing: &mut Placing, winner: Bid) {
        let Entry { cell } = scoring.entry(&winner);
        let Some(quote) = scoring.quote(&winner) else { return placing.refuse(winner, ClaimStatus::CampaignChanged) };
        cell.traffic().won();
        match self.claim_from(cell, &quote, &mut placing.claim) {
            Ok(token) => placing.tokens.push((winner, token)),
            Err(ClaimRefused::NotYet) => placing.at_leaders.push(winner),
            Err(ClaimRefused::Final(status)) => placing.refuse(winner, status),
        }
    }

    fn fill_slot<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, placing: &mut Placing, winner: Bid) {
        let Entry { cell } = scoring.entry(&winner);
        let v1::ScoreRequest { arm, hold_ms, .. } = *scoring.request;
        let track = scoring.candidates.tracks[winner.candidate as usize];
        let origin = Origin { surface: scoring.surface.number, arm: arm as u16, track, ..Origin::default() };
        let query = ScoreQuery { history: placing.claim.history.as_ref(), ..scoring.query };
        match self.mint_slot(&query, cell, cell.take(&query), origin, hold_ms) {
            Ok(token) => placing.fill_slot(winner, token, scoring.query.now_ms),
            Err(TakeRefused::AtLeader) => placing.at_leaders.push(winner),
            Err(_) => placing.refuse(winner, ClaimStatus::Unavailable),
        }
    }

    /// Claims the winners of a finished slate for which this node had no token. It asks their leaders, and waits for their
    /// allowances until shortly before the deadline.
    pub(super) async fn claim_at_leaders<L: AsRef<[Entry]>>(
        &self,
        scoring: &Scoring<'_, L>,
        placing: &mut Placing,
        deadline: Instant,
    ) {
        let winners = std::mem::take(&mut placing.at_leaders);
        let mut open = Vec::with_capacity(winners.len());
        for (position, winner) in winners.iter().enumerate() {
            match scoring.quote(winner) {
                Some(quote) => open.push((position, quote)),
                None => placing.refuse(*winner, ClaimStatus::CampaignChanged),
            }
        }
        let permit = self.workload.admit_counted(Pool::Claims, 1);
        let deadline = if permit.is_ok() { deadline } else { Instant::now() };
        let Placing { claim, tokens, refused, .. } = placing;
        self.claim_open(claim, open, winners.len(), deadline, |(position, _), result| match result {
            Ok((token, _)) => tokens.push((winners[position], token)),
            Err(status) => refused.push((winners[position], status)),
        })
        .await;
    }

    /// Turns the final winners into placements or offers, and releases the tokens of winners that have lost after all.
    pub(super) fn hand_out<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, placing: &mut Placing) {
        if let Some(awarded) = placing.awarded.as_ref().filter(|_| scoring.takes_tokens()) {
            let winners = &awarded.contest.winners;
            let rank = |bid: &Bid| winners.iter().position(|winner| winner.is_for_same(bid));
            for (bid, token) in placing.tokens.extract_if(.., |(bid, _)| rank(bid).is_none()) {
                self.release(&token.bytes);
                placing.surplus.push(bid);
            }
            placing.tokens.sort_by_key(|(bid, _)| rank(bid));
            if scoring.claims.is_none() {
                let tried: Vec<Bid> =
                    winners.iter().chain(placing.refused.iter().map(|(bid, _)| bid)).copied().collect();
                placing.shown = best_per_candidate(scoring.candidates.len(), &tried).into_iter().flatten().collect();
            }
        }
        for winner in placing.shown.iter_mut().chain(placing.tokens.iter_mut().map(|(winner, _)| winner)) {
            winner.score = scoring.shown_score(&scoring.entry(winner).cell, winner.score);
        }
        let hold_out = placing.claim.options.hold_out;
        placing.placements.extend(placing.tokens.drain(..).map(|(winner, token)| {
            let track_id = scoring.candidates.track_id(winner.candidate as usize);
            (winner, token.into_placement(track_id, scoring.entry(&winner).name(), winner.score, hold_out))
        }));
        if scoring.query.intent == Intent::Offers {
            placing.shown.retain_mut(|winner| {
                let Some(offer) = self.offer(scoring, winner) else { return false };
                winner.score = offer.score;
                placing.offers.push(offer);
                true
            });
        }
    }

    /// The offer of a winner, with its signed quote.
    pub(super) fn offer<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, winner: &Bid) -> Option<v1::Offer> {
        let quote = scoring.quote(winner)?;
        let settings = &*scoring.entry(winner).cell.view().settings;
        Some(v1::Offer {
            candidate: winner.candidate,
            track_id: quote.track_id.into(),
            score: quote.score.into(),
            campaign: String::from(&*settings.name),
            owner: String::from(&*settings.owner),
            price_micros: settings.money(winner.price_micros),
            quote: self.sign(&quote),
            protects: false,
            opt_in: settings.goal == GoalKind::OptIn,
        })
    }
}
