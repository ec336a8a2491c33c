//! Gets a token for each winner of a finished slate, and makes an offer for each winner that its caller will claim itself.

use andante_actor::cell::ClaimRefused;
use andante_api::v1::{self, ClaimStatus};
use andante_base::rpc::Pool;
use andante_campaign::{
    goal::GoalKind,
    merge::Bid,
    quote::{Quote, expiry_s, quoted_score},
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
        loop {
            let winners = placing.next_winners(scoring);
            if winners.is_empty() {
                break;
            }
            for winner in winners {
                if is_remote(scoring.entry(&winner)) {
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

    fn claim_winner<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, placing: &mut Placing, winner: Bid) {
        let Entry { cell } = scoring.entry(&winner);
        let Some(quote) = scoring.quote(&winner) else {
            return placing.refused.push((winner, ClaimStatus::CampaignChanged));
        };
        cell.traffic().won();
        match self.claim_from(cell, &quote, &mut placing.claim) {
            Ok(token) => placing.tokens.push((winner, token)),
            Err(ClaimRefused::NotYet) => placing.at_leaders.push(winner),
            Err(ClaimRefused::Final(status)) => placing.refused.push((winner, status)),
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
                None => placing.refused.push((*winner, ClaimStatus::CampaignChanged)),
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
        let winners = &placing.awarded.contest.winners;
        if scoring.claims.is_none() {
            for winner in winners {
                placing.offers.extend(self.offer(scoring, winner).map(|offer| (*winner, offer)));
            }
            placing.offers.sort_unstable_by_key(|(winner, _)| winner.candidate);
            return;
        }
        let rank = |bid: &Bid| winners.iter().position(|winner| winner.is_for_same(bid));
        for (bid, token) in placing.tokens.extract_if(.., |(bid, _)| rank(bid).is_none()) {
            self.release(&token.bytes);
            placing.surplus.push(bid);
        }
        placing.tokens.sort_by_key(|(bid, _)| rank(bid));
        let hold_out = placing.claim.options.hold_out;
        for (winner, token) in placing.tokens.drain(..) {
            let track_id = scoring.candidates.track_id(winner.candidate as usize);
            let placement = token.into_placement(track_id, scoring.entry(&winner).name(), winner.score, hold_out);
            placing.placements.push((winner, placement));
        }
    }

    /// The offer of a winner, with its signed quote. A dry run gets none, because pacing has not counted it.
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
            quote: if scoring.query.is_dry_run { Vec::new() } else { self.sign(&quote) },
            protects: false,
            opt_in: settings.goal == GoalKind::OptIn,
        })
    }
}
