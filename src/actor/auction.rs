//! The auction for one slate. The router and the offline market both hold it.
//!
//! 1. [`Auction::bid`] asks a cell for its boost, once for each candidate outside the slate and each of its campaigns.
//! 2. [`Auction::award`] lets the paid campaigns and then the opt-ins enter, and tells each cell how it has fared.
//! 3. [`Auction::cost`] gives the surface's meter what the played winners cost the listener.

use std::borrow::Cow;

use andante_api::v1::DecisionReason;
use andante_base::owners;
use andante_campaign::{
    goal::GoalKind,
    listener_cost::{Ceiling, SlateCost},
    merge::Bid,
    opt_in::OptInSlate,
    score::{Intent, need},
    slate::{Contest, Organic},
};

use crate::cell::{BidContext, Cell, ScoreQuery, SlateBid, Standing};

/// A request as the auction sees it.
pub struct AuctionRequest<'a> {
    /// What the cells know of the request.
    pub query: &'a ScoreQuery,
    /// The slate without promotion.
    pub organic: &'a Organic,
    /// The hash of each candidate's track.
    pub tracks: &'a [u64],
    /// The relevance of each candidate.
    pub relevances: &'a [f64],
    /// Whether something beside the cell keeps a campaign from promoting the candidate at a position, such as a block.
    pub is_barred: &'a dyn Fn(u32, &Cell) -> bool,
    /// Whether the cells must count nothing.
    pub is_dry_run: bool,
    /// Whether the result lists its losers.
    pub explains: bool,
}

/// The bids for a slate so far.
pub struct Auction {
    /// What all bids have in common.
    pub context: BidContext,
    protects_rivals: bool,
    /// Whether a candidate that is out of a campaign's reach gets no bid. Its cell then counts only a sample of them, and
    /// its decision may not be the first reason that applies. It must be off for a preview and for an explained request.
    pub passes_out_of_reach: bool,
    /// The bids of this node's cells, each with its candidate and its entry among that candidate's campaigns.
    pub bids: Vec<(u32, u32, SlateBid)>,
    /// The offers for the second round, from any node.
    pub opt_in_offers: Vec<Bid>,
}

/// The result of an auction.
pub struct Awarded {
    /// The winners, and the tracks that they displace.
    pub contest: Contest,
    /// The protected candidates, each with the entry of a campaign that protects it.
    pub protected: Vec<(u32, usize)>,
    /// The campaigns whose offers were left out, because they would have displaced a track of their own.
    pub withdrawn: Vec<u64>,
    /// What the opt-ins of this node's cells did, apart from their cost.
    opt_ins: OptInSlate,
    /// If the request is explained, the candidate, the campaign, the decision and the score of each bid that did not win.
    pub losers: Vec<(u32, u64, DecisionReason, f64)>,
}

impl Auction {
    /// Begins an auction. `protects_rivals` keeps paid campaigns from displacing each other's tracks.
    pub fn new(organic: &Organic, ceiling: Ceiling, protects_rivals: bool) -> Self {
        let context = BidContext {
            has_slate: true,
            cutoff: organic.cutoff(),
            ceiling,
            has_choice: organic.has_many_candidates(),
        };
        Self { context, protects_rivals, passes_out_of_reach: false, bids: Vec::new(), opt_in_offers: Vec::new() }
    }

    /// Asks a cell for its bid, and returns its offer for the paid round if it has one. `entry` is the cell's position
    /// among the candidate's campaigns.
    ///
    /// # Errors
    /// Why the candidate is no opportunity for this campaign.
    #[inline]
    pub fn bid(
        &mut self,
        query: &ScoreQuery,
        cell: &Cell,
        (candidate, entry): (u32, u32),
        (track, relevance): (u64, f64),
        is_dry_run: bool,
    ) -> Result<Option<Bid>, DecisionReason> {
        let need = need(relevance, self.context.cutoff);
        if self.passes_out_of_reach && cell.is_out_of_reach(need) {
            cell.pass_out_of_reach(query, (track, relevance), need);
            return Err(DecisionReason::BoostCap);
        }
        let bid = cell.bid_for_slate(query, self.context, (track, relevance), is_dry_run)?;
        self.bids.push((candidate, entry, bid));
        let mut offer = bid.offer(query, (candidate, entry), cell.key);
        self.opt_in_offers.extend(offer.take_if(|_| bid.is_opt_in()));
        Ok(offer)
    }

    /// Whether [`Auction::bid`] will read more of a cell than its reach.
    #[inline]
    pub fn reads(&self, cell: &Cell, relevance: f64) -> bool {
        !(self.passes_out_of_reach && cell.is_out_of_reach(need(relevance, self.context.cutoff)))
    }

    /// Lets the paid `offers` and then the opt-ins enter the slate, at most `room` in all. Tells the cells what their
    /// candidates needed. `cells` returns those of a candidate's campaigns, in the order of their entries.
    pub fn award<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        offers: &[Bid],
        room: usize,
    ) -> Awarded {
        let (contest, protected, withdrawn) = self.fair_contest(request, &cells, offers, room);
        if request.query.intent != Intent::Preview && !request.is_dry_run {
            self.charge_protection(request, &cells, &contest, &protected);
            for position in contest.displaced_by_paid() {
                let track = request.tracks[position as usize];
                cells(position).iter().for_each(|cell| cell.as_ref().count_displaced(request.query, track));
            }
        }
        let mut losers = Vec::new();
        let mut opt_ins = OptInSlate::default();
        for (candidate, entry, bid) in &self.bids {
            let cell = cells(*candidate)[*entry as usize].as_ref();
            let reason = if bid.is_opt_in() {
                let lacks_room = contest.winners.len() >= room && bid.can_win();
                let standing = (Standing::of_opt_in(&contest, *candidate), lacks_room);
                cell.conclude_opt_in(request.query, bid, standing, &mut opt_ins, request.is_dry_run)
            } else if is_moved_by_opt_in(&contest, cells(*candidate), *candidate, cell) {
                cell.pass_to_opt_in(request.query)
            } else if withdrawn.contains(&cell.key) && bid.can_win() {
                cell.pass_for_own_track(request.query)
            } else {
                cell.conclude(request.query, bid, Standing::of(&contest, *candidate), request.is_dry_run)
            };
            if request.explains && reason != DecisionReason::Promoted {
                let has_competed = matches!(reason, DecisionReason::Outbid | DecisionReason::NoSlot);
                losers.push((*candidate, cell.key, reason, if has_competed { bid.score() } else { 0.0 }));
            }
        }
        // Other nodes send an opt-in's score but not its boost cap, so the score serves as a lower bound for the cap.
        opt_ins.boost_cap = self.opt_in_offers.iter().map(|bid| bid.score).fold(opt_ins.boost_cap, f64::max);
        Awarded { contest, protected, withdrawn, opt_ins, losers }
    }

    /// Takes credit from the campaigns that protect tracks. If protection has cost another campaign a play that no higher
    /// boost can make up for, each track in the way counts. Otherwise only a part of the tracks that it has saved count.
    fn charge_protection<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        contest: &Contest,
        protected: &[(u32, usize)],
    ) {
        let is_shut_out = |(candidate, _, bid): &(u32, u32, SlateBid)| {
            let standing = Standing::of(contest, *candidate);
            bid.is_shut_out(standing) && !contest.is_opt_in(*candidate)
        };
        let is_harmful = contest.keeps_out() && self.bids.iter().any(is_shut_out);
        let charged = if is_harmful { contest.contested() } else { contest.outranked() };
        for (position, _) in request.organic.slate().rev().take(charged) {
            if let Some((_, entry)) = protected.iter().find(|(candidate, _)| *candidate == position) {
                cells(position)[*entry].as_ref().spare(request.query, request.tracks[position as usize], is_harmful);
            }
        }
    }

    /// Plays the contest without the offers for which a label would pay although it gains nothing. Those are the offers
    /// for a candidate that its opt-in moves anyway, and all offers of a campaign that would displace a track of its own.
    /// Returns the contest, the protected candidates and those campaigns.
    fn fair_contest<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        offers: &[Bid],
        room: usize,
    ) -> (Contest, Vec<(u32, usize)>, Vec<u64>) {
        let cell_of = |offer: &Bid| cells(offer.candidate)[offer.entry as usize].as_ref();
        let mut offers = Cow::Borrowed(offers);
        let mut played = None;
        if !self.opt_in_offers.is_empty() && !offers.is_empty() {
            let mut free = self.opt_in_offers.clone();
            free.sort_unstable_by_key(|offer| offer.candidate);
            let has_opt_in = |paid: &Bid| {
                let from = free.partition_point(|offer| offer.candidate < paid.candidate);
                let mut rivals = free[from..].iter().take_while(|offer| offer.candidate == paid.candidate);
                rivals.any(|offer| have_one_owner(cell_of(offer), cell_of(paid)))
            };
            if offers.iter().any(has_opt_in) {
                let without: Vec<Bid> = offers.iter().filter(|paid| !has_opt_in(paid)).copied().collect();
                let trial = self.contest(request, &cells, &without, room);
                offers.to_mut().retain(|paid| !(trial.0.is_opt_in(paid.candidate) && has_opt_in(paid)));
                played = (offers.len() == without.len()).then_some(trial);
            }
        }
        let mut withdrawn = Vec::new();
        // Each round removes a campaign.
        loop {
            let (contest, protected) = played.take().unwrap_or_else(|| self.contest(request, &cells, &offers, room));
            let own = contest.self_displacer(|position| cells(position).iter().map(|holder| holder.as_ref().key));
            let Some(key) = own else { return (contest, protected, withdrawn) };
            offers.to_mut().retain(|offer| offer.campaign != key);
            withdrawn.push(key);
        }
    }

    /// Plays both rounds, and returns the result with the protected candidates.
    fn contest<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        offers: &[Bid],
        room: usize,
    ) -> (Contest, Vec<(u32, usize)>) {
        let mut protected = Vec::new();
        let mut is_protected = |position: u32, counts: &dyn Fn(&Cell) -> bool| {
            let protects = |cell: &Cell| {
                counts(cell)
                    && cell.protects(request.query, request.tracks[position as usize])
                    && !(request.is_barred)(position, cell)
            };
            let protector = cells(position).iter().map(C::as_ref).position(protects);
            protected.extend(protector.map(|entry| (position, entry)));
            protector.is_some()
        };
        // Without the protection of rivals, a campaign still protects its tracks in the slates that it bids for.
        let mut bidders: Vec<u64> = Vec::new();
        if !self.protects_rivals {
            bidders.extend(offers.iter().map(|bid| bid.campaign));
            bidders.sort_unstable();
        }
        let stops_paid = |cell: &Cell| {
            (self.protects_rivals || bidders.binary_search(&cell.key).is_ok())
                && cell.view().settings.goal != GoalKind::OptIn
        };
        let mut contest =
            request.organic.contest(request.relevances, offers, room, |position| is_protected(position, &stops_paid));
        if !self.opt_in_offers.is_empty() || self.bids.iter().any(|(.., bid)| bid.is_opt_in()) {
            let is_spared = |position| is_protected(position, &|_| true);
            contest.admit_opt_ins(request.relevances, &self.opt_in_offers, room, is_spared);
        }
        (contest, protected)
    }

    /// What the meter learns from the slate in which these winners are played.
    pub fn cost(&self, awarded: &Awarded, relevances: &[f64], played: &[Bid]) -> SlateCost {
        let contest = &awarded.contest;
        SlateCost {
            opt_ins: OptInSlate { cost: contest.opt_in_cost(relevances, played), ..awarded.opt_ins },
            displacement: contest.displacement(played),
            ..SlateBid::summary(self.bids.iter().map(|(.., bid)| bid), self.context, contest.cost(relevances, played))
        }
    }
}

fn have_one_owner(one: &Cell, other: &Cell) -> bool {
    owners::normal(&one.view().settings.owner) == owners::normal(&other.view().settings.owner)
}

/// Whether an opt-in of a paid campaign's owner has won a candidate. `cells` are those of the candidate.
fn is_moved_by_opt_in<C: AsRef<Cell>>(contest: &Contest, cells: &[C], candidate: u32, paid: &Cell) -> bool {
    let winner = contest.winner(candidate).filter(|_| contest.is_opt_in(candidate));
    winner.is_some_and(|winner| have_one_owner(cells[winner.entry as usize].as_ref(), paid))
}
