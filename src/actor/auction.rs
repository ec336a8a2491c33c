//! The auction for one slate. The router and the offline market both use this code.
//!
//! 1. [`Auction::bid`] asks a cell for its boost, once for each candidate outside the slate and each of its campaigns.
//! 2. [`Auction::contest`] lets the paid campaigns and then the opt-ins enter. It changes nothing.
//! 3. If the caller takes tokens and a winner gets none, [`Auction::exclude`] prepares another contest.
//! 4. [`Auction::conclude`] tells each cell how it has fared in the final contest, and measures the slate.
//!
//! A ranker's own model gets its scores from [`Auction::without_cutoff`]. For its proposal,
//! [`Auction::conclude_as_expected`] follows the first step. The four steps then run for the tracks that the proposal adds.

mod conclude;
mod contest;

use std::collections::BTreeMap;

use andante_api::v1::DecisionReason;
use andante_campaign::{
    goal::GoalKind,
    listener_cost::{Ceiling, SlateCost},
    merge::Bid,
    score::need,
    slate::{Contest, Organic},
};

pub use self::conclude::{Concluded, Loser};
use crate::cell::{BidContext, Candidate, Cell, Refusal, ScoreQuery, SlateBid};

/// The most contests of one slate in which a new winner may ask for a token. Each can cost a call to a leader.
const CONTESTS_MAX: u32 = 16;

/// A request as the auction sees it.
#[derive(Clone, Copy)]
pub struct AuctionRequest<'a> {
    /// What the cells know of the request.
    pub query: &'a ScoreQuery<'a>,
    /// The slate without promotion.
    pub organic: &'a Organic,
    /// The hash of each candidate's track.
    pub tracks: &'a [u64],
    /// The relevance of each candidate.
    pub relevances: &'a [f64],
    /// Whether a campaign must not promote the candidate at a position, for a reason that its cell does not know, such
    /// as a blocked track.
    pub is_barred: &'a dyn Fn(u32, &Cell) -> bool,
    /// The most winners that the slate may have.
    pub room: usize,
    /// Whether the result lists its losers.
    pub explains: bool,
}

/// The bids for a slate so far.
#[derive(Default)]
pub struct Auction {
    /// What all bids have in common.
    pub context: BidContext,
    protects_rivals: bool,
    /// Whether to skip the bid for a candidate that needs more than the campaign's boost cap. That saves work, but the
    /// cell counts only a sample of such candidates, and the reported reason may not be the first one that applies. It
    /// must therefore be off for a dry run and for an explained request.
    pub passes_out_of_reach: bool,
    /// The bids of this node's cells, also those that cannot win.
    cell_bids: Vec<CellBid>,
    /// The bids that can win the round of the paid campaigns, from any node.
    pub paid: Vec<Bid>,
    /// The bids that can win the round of the opt-ins, from any node.
    pub opt_ins: Vec<Bid>,
    /// The campaigns of those bids that have a frequency cap, each with the room that it had before this slate.
    cap_rooms: Vec<(u64, u32)>,
    /// The bids that were taken out after a refusal, by their candidate and their campaign.
    excluded: BTreeMap<(u32, u64), Refusal>,
    /// How often the contest has been repeated.
    repetitions: u32,
    /// For a proposal, what the auction by relevance has shown. The cells have counted that auction instead of this one.
    expected: Option<SlateCost>,
}

/// The bid of one of this node's cells.
struct CellBid {
    /// The position of its candidate.
    candidate: u32,
    /// The position of its cell among that candidate's campaigns.
    entry: u32,
    bid: SlateBid,
}

/// The result of a contest.
pub struct Awarded {
    /// The winners, and the tracks that they displace.
    pub contest: Contest,
    /// The protected candidates, each with the entry of a campaign that protects it.
    pub protected: Vec<(u32, usize)>,
    /// The campaigns whose bids were left out, because they would have displaced a track of their own.
    pub withdrawn: Vec<u64>,
    /// The candidate and the campaign of each bid that was left out, because its frequency cap has no room for it.
    pub beyond_cap: Vec<(u32, u64)>,
}

/// A winner that got no token.
#[derive(Clone, Copy)]
pub struct Refused {
    /// Its campaign.
    pub campaign: u64,
    /// Whether its claim has met the frequency cap. The cell that refuses counts all other causes itself.
    pub is_capped: bool,
}

impl Auction {
    /// Begins an auction. `protects_rivals` keeps paid campaigns from displacing each other's tracks.
    pub fn new(organic: &Organic, ceiling: Ceiling, protects_rivals: bool) -> Self {
        let context = BidContext { cutoff: organic.cutoff(), ceiling, has_choice: organic.has_many_candidates() };
        Self { context, protects_rivals, ..Self::default() }
    }

    /// Returns an empty auction with the same ceiling and a cutoff of 0, so that campaigns bid for a candidate whatever its
    /// relevance. A boost must still exceed the minimum [`need`]. Otherwise the ceiling and pacing could not stop a ranker's
    /// model that promotes a track for any score above 0.
    #[must_use]
    pub fn without_cutoff(&self) -> Self {
        let context = BidContext { cutoff: 0.0, ..self.context };
        Self { context, protects_rivals: self.protects_rivals, ..Self::default() }
    }

    /// The highest boost for each of this many candidates, or 0.
    pub fn scores(&self, candidates: usize) -> Vec<f64> {
        let mut scores = vec![0.0f64; candidates];
        for bid in self.paid.iter().chain(&self.opt_ins) {
            let score = &mut scores[bid.candidate as usize];
            *score = score.max(bid.score);
        }
        scores
    }

    /// The query for the cells. In the second auction of a proposal it is a dry run, because the cells have already
    /// counted the request in the first one.
    #[inline]
    fn for_cells<'q>(&self, query: &ScoreQuery<'q>) -> ScoreQuery<'q> {
        ScoreQuery { is_dry_run: query.is_dry_run || self.expected.is_some(), ..*query }
    }

    /// Makes room for this many further bids, so that no list grows step by step.
    pub fn reserve(&mut self, bids: usize) {
        self.cell_bids.reserve(bids);
        self.paid.reserve(bids);
        self.cap_rooms.reserve(bids);
    }

    /// Asks a cell for its bid on the candidate at `position`. `entry` is the cell's position among that candidate's
    /// campaigns.
    ///
    /// # Errors
    /// Why the candidate is no opportunity for this campaign.
    #[inline]
    pub fn bid(
        &mut self,
        query: &ScoreQuery,
        cell: &Cell,
        position: u32,
        entry: u32,
        candidate: Candidate,
    ) -> Result<(), DecisionReason> {
        let need = need(candidate.relevance, self.context.cutoff);
        if self.passes_out_of_reach && cell.is_out_of_reach(need) {
            cell.pass_out_of_reach(query, candidate, need);
            return Err(DecisionReason::BoostCap);
        }
        let bid = cell.bid_for_slate(&self.for_cells(query), self.context, candidate)?;
        self.cell_bids.push(CellBid { candidate: position, entry, bid });
        if bid.can_win() {
            self.enter(bid.to_bid(query, position, entry, cell.key), bid.is_opt_in(), bid.cap_room);
        }
        Ok(())
    }

    /// Adds a bid that another node has made. `cell` is this node's cell of the campaign.
    pub fn add_remote(&mut self, bid: Bid, cell: &Cell, cap_room: u32) {
        self.enter(bid, cell.view().settings.goal == GoalKind::OptIn, cap_room);
    }

    /// Enters a bid for its round. A `cap_room` of `u32::MAX` means that its campaign has no frequency cap.
    #[inline]
    fn enter(&mut self, bid: Bid, is_opt_in: bool, cap_room: u32) {
        if is_opt_in {
            self.opt_ins.push(bid);
        } else {
            self.paid.push(bid);
        }
        if cap_room < u32::MAX {
            self.cap_rooms.push((bid.campaign, cap_room));
        }
    }

    /// Whether [`Auction::bid`] will look at the cell's settings. It skips them for a candidate that no boost could
    /// move into the slate.
    #[inline]
    pub fn reads(&self, cell: &Cell, relevance: f64) -> bool {
        !(self.passes_out_of_reach && cell.is_out_of_reach(need(relevance, self.context.cutoff)))
    }

    /// How many placements a bidder's frequency cap had room for before this slate, if it has a cap.
    pub fn cap_room(&self, campaign: u64) -> Option<usize> {
        self.cap_rooms.iter().find(|(key, _)| *key == campaign).map(|(_, room)| *room as usize)
    }

    /// Prepares the next contest by removing the bids of the `refused` campaigns, except bids that already have a token.
    /// After `CONTESTS_MAX` repetitions it removes all bids without a token, so that the next contest is the last one.
    pub fn exclude(&mut self, refused: impl IntoIterator<Item = Refused>, has_token: impl Fn(&Bid) -> bool) {
        for Refused { campaign, is_capped } in refused {
            let refusal = if is_capped { Refusal::CAPPED } else { Refusal::uncounted(DecisionReason::NoAllowance) };
            self.take_out(|bid| bid.campaign == campaign && !has_token(bid), refusal);
        }
        self.repetitions += 1;
        if self.repetitions >= CONTESTS_MAX {
            self.take_out(|bid| !has_token(bid), Refusal::uncounted(DecisionReason::NoSlot));
        }
    }

    /// Removes the bids that `leaves` selects from both rounds, and records `refusal` as their reason.
    fn take_out(&mut self, leaves: impl Fn(&Bid) -> bool, refusal: Refusal) {
        for bids in [&mut self.paid, &mut self.opt_ins] {
            for bid in bids.extract_if(.., |bid| leaves(bid)) {
                self.excluded.insert((bid.candidate, bid.campaign), refusal);
            }
        }
    }
}
