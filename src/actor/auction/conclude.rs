//! Ends an auction. It tells each campaign what became of its bids, and computes what the slate costs the listener.

use andante_api::v1::DecisionReason;
use andante_campaign::{listener_cost::SlateCost, merge::Bid, opt_in::OptInSlate, slate::Contest};

use super::{Auction, AuctionRequest, Awarded, CellBid, contest::have_one_owner};
use crate::cell::{Cell, Refusal, ScoreQuery, SlateBid, Standing};

/// What an auction has shown.
pub struct Concluded {
    /// What the surface's meter learns from the slate.
    pub cost: SlateCost,
    /// The losing bids of this node's cells. They are listed only if the request needs an explanation.
    pub losers: Vec<Loser>,
}

/// A bid that did not win.
#[derive(Clone, Copy)]
pub struct Loser {
    /// The position of its candidate.
    pub candidate: u32,
    /// The key of its campaign.
    pub campaign: u64,
    /// Why it did not win.
    pub reason: DecisionReason,
    /// Its score if it has competed, and otherwise 0.
    pub score: f64,
}

impl Auction {
    /// Lets `cell` count the opportunity of a winner that must wait for its token, before the auction ends. The controller
    /// would otherwise decide about the allowance for that token before it has seen the traffic.
    pub fn count_waiting(&mut self, query: &ScoreQuery, awarded: &Awarded, winner: &Bid, cell: &Cell) {
        let query = &self.for_cells(query);
        for CellBid { candidate, entry, bid } in &mut self.cell_bids {
            if *candidate == winner.candidate && *entry == winner.entry {
                cell.count_bid(query, bid, Standing::of(&awarded.contest, winner.candidate));
                bid.is_counted = true;
            }
        }
    }

    /// Concludes this auction as if relevances and boosts alone decided the slate, and returns an empty auction for the
    /// ranker's proposal.
    ///
    /// The second auction has no cutoff, so only this one tells the cells which boosts their candidates need. Each winner
    /// here counts as an expected placement, and pacing learns the ratio of real placements to expected ones.
    #[must_use]
    pub fn conclude_as_expected<'c, C: AsRef<Cell> + 'c>(
        mut self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
    ) -> Self {
        let awarded = self.contest(request, &cells);
        let expected = self.count_results(request, &cells, &awarded).cost;
        for winner in &awarded.contest.winners {
            cells(winner.candidate)[winner.entry as usize].as_ref().traffic().expect_placement();
        }
        Self { expected: Some(expected), ..self.without_cutoff() }
    }

    /// Lets each cell count the result of its bids in the final contest, and measures the listener cost of the slate in
    /// which the `played` winners enter.
    pub fn conclude<'c, C: AsRef<Cell> + 'c>(
        &mut self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        awarded: &Awarded,
        played: &[Bid],
    ) -> Concluded {
        let contest = &awarded.contest;
        let query = &self.for_cells(request.query);
        let Concluded { cost, losers } = self.count_results(&AuctionRequest { query, ..*request }, &cells, awarded);
        if !request.query.is_dry_run {
            // Tell the opt-ins which of their tracks paid winners have displaced.
            for position in contest.displaced_by_paid() {
                for cell in cells(position) {
                    cell.as_ref().count_displaced(request.query, request.tracks[position as usize]);
                }
            }
        }
        // For a proposal, keep the summary of the first auction's bids. The listener cost and the displacement always come from
        // this contest.
        let mut summary = self.expected.unwrap_or(cost);
        summary.cost = contest.cost(request.relevances, played);
        summary.opt_ins.cost = contest.opt_in_cost(request.relevances, played);
        summary.displacement = contest.displacement(played);
        Concluded { cost: summary, losers }
    }

    /// Lets each of this node's cells count the result of its bids in a contest, and charges protection credit. Returns the
    /// losers and a summary of the bids. The caller must still fill in the listener cost.
    fn count_results<'c, C: AsRef<Cell> + 'c>(
        &mut self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        awarded: &Awarded,
    ) -> Concluded {
        let Awarded { contest, protected, withdrawn, beyond_cap } = awarded;
        let query = request.query;
        for &key in beyond_cap {
            self.excluded.insert(key, Refusal::CAPPED);
        }
        self.mark_excluded_bids(&cells);
        if !query.is_dry_run {
            self.charge_protection(request, &cells, contest, protected);
        }
        let mut losers = Vec::new();
        let mut opt_ins = OptInSlate::default();
        for &CellBid { candidate, entry, ref bid } in &self.cell_bids {
            let cell = cells(candidate)[entry as usize].as_ref();
            // A paid bid is no opportunity if its owner's opt-in has won the candidate, or if it would only displace a track of
            // its own campaign.
            let reason = if bid.is_opt_in() {
                let lacks_room = contest.winners.len() >= request.room && bid.can_win();
                cell.conclude_opt_in(query, bid, Standing::of_opt_in(contest, candidate), lacks_room, &mut opt_ins)
            } else if is_moved_by_opt_in(contest, cells(candidate), candidate, cell) {
                cell.count_lost_to_own_opt_in(query)
            } else if withdrawn.contains(&cell.key) && bid.can_win() {
                cell.count_lost_to_own_track(query)
            } else {
                cell.conclude(query, bid, Standing::of(contest, candidate))
            };
            if !query.is_dry_run {
                // Wake the cell again, because its step may have run while the request waited for a token.
                cell.schedule().wake();
            }
            if request.explains && reason != DecisionReason::Promoted {
                let has_competed = matches!(reason, DecisionReason::Outbid | DecisionReason::NoSlot);
                let score = if has_competed { bid.score() } else { 0.0 };
                losers.push(Loser { candidate, campaign: cell.key, reason, score });
            }
        }
        // Other nodes send an opt-in's score but not its boost cap, so the score serves as a lower bound for the cap.
        opt_ins.boost_cap = self.opt_ins.iter().map(|bid| bid.score).fold(opt_ins.boost_cap, f64::max);
        let bids = self.cell_bids.iter().map(|own| &own.bid);
        Concluded { cost: SlateCost { opt_ins, ..SlateBid::summary(bids, self.context) }, losers }
    }

    /// Gives each bid that was taken out of the contest the refusal that caused it.
    fn mark_excluded_bids<'c, C: AsRef<Cell> + 'c>(&mut self, cells: impl Fn(u32) -> &'c [C]) {
        if self.excluded.is_empty() {
            return;
        }
        for CellBid { candidate, entry, bid } in &mut self.cell_bids {
            let campaign = cells(*candidate)[*entry as usize].as_ref().key;
            if let Some(refusal) = self.excluded.get(&(*candidate, campaign)) {
                bid.refusal = Some(*refusal);
            }
        }
    }

    /// Charges protection credit to the campaigns whose protection has kept one of the slate's least relevant tracks in
    /// place.
    ///
    /// Protection is *harmful* if it has kept out a bid that no higher boost could make win. Then every protected track that
    /// stood in the way of a candidate is charged. Otherwise only those are charged that the winners would have displaced
    /// without protection, and [`Cell::spare`] may waive the charge.
    fn charge_protection<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        contest: &Contest,
        protected: &[(u32, usize)],
    ) {
        let is_shut_out = |CellBid { candidate, bid, .. }: &CellBid| {
            let standing = Standing::of(contest, *candidate);
            bid.is_shut_out(standing) && !contest.is_opt_in(*candidate)
        };
        let is_harmful = contest.keeps_out() && self.cell_bids.iter().any(is_shut_out);
        let tracks_at_risk = if is_harmful { contest.contested() } else { contest.winners.len() };
        for (position, _) in request.organic.slate().rev().take(tracks_at_risk) {
            if let Some((_, entry)) = protected.iter().find(|(candidate, _)| *candidate == position) {
                cells(position)[*entry].as_ref().spare(request.query, request.tracks[position as usize], is_harmful);
            }
        }
    }
}

/// Whether the candidate was won by an opt-in that has the same owner as the `paid` campaign. `cells` are the candidate's
/// campaigns.
fn is_moved_by_opt_in<C: AsRef<Cell>>(contest: &Contest, cells: &[C], candidate: u32, paid: &Cell) -> bool {
    let Some(winner) = contest.winner(candidate) else { return false };
    contest.is_opt_in(candidate) && have_one_owner(cells[winner.entry as usize].as_ref(), paid)
}
