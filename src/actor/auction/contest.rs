//! Finds the winners of an auction. Nothing here changes a cell, so a contest can be repeated.

use std::{borrow::Cow, collections::BTreeMap};

use andante_base::owners;
use andante_campaign::{goal::GoalKind, merge::Bid};

use super::{Auction, AuctionRequest, Awarded};
use crate::cell::Cell;

impl Auction {
    /// Lets the paid campaigns and then the opt-ins enter the slate. `cells` returns those of a candidate's campaigns,
    /// in the order of their entries.
    ///
    /// A campaign wins no more positions than its frequency cap has room for. A label also never pays for a position
    /// that gains it nothing. That leaves out the bids for a candidate that the label's opt-in moves anyway, and all
    /// bids of a campaign that would displace a track of its own.
    pub fn contest<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
    ) -> Awarded {
        let mut paid = self.paid_without_own_opt_ins(request, &cells);
        let mut withdrawn = Vec::new();
        loop {
            let awarded = self.play_within_caps(request, &cells, &paid);
            let holders = |position: u32| cells(position).iter().map(|holder| holder.as_ref().key);
            let Some(campaign) = awarded.contest.self_displacer(holders) else {
                return Awarded { withdrawn, ..awarded };
            };
            assert!(!withdrawn.contains(&campaign), "each repetition removes a campaign, so the loop ends");
            paid.to_mut().retain(|bid| bid.campaign != campaign);
            withdrawn.push(campaign);
        }
    }

    /// The paid bids, without those for a candidate that an opt-in of the same owner moves into the slate for free.
    fn paid_without_own_opt_ins<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
    ) -> Cow<'_, [Bid]> {
        if self.opt_ins.is_empty() || self.paid.is_empty() {
            return Cow::Borrowed(&self.paid);
        }
        let cell_of = |bid: &Bid| cells(bid.candidate)[bid.entry as usize].as_ref();
        let mut opt_ins = self.opt_ins.clone();
        opt_ins.sort_unstable_by_key(|bid| bid.candidate);
        let has_own_opt_in = |paid: &Bid| {
            let from = opt_ins.partition_point(|bid| bid.candidate < paid.candidate);
            let mut rivals = opt_ins[from..].iter().take_while(|bid| bid.candidate == paid.candidate);
            rivals.any(|rival| have_one_owner(cell_of(rival), cell_of(paid)))
        };
        if !self.paid.iter().any(has_own_opt_in) {
            return Cow::Borrowed(&self.paid);
        }
        // Only a contest without those paid bids shows which candidates the opt-ins can move by themselves.
        let mut others = self.paid.clone();
        others.retain(|bid| !has_own_opt_in(bid));
        let trial = self.play_within_caps(request, &cells, &others).contest;
        let mut paid = self.paid.clone();
        paid.retain(|bid| !(trial.is_opt_in(bid.candidate) && has_own_opt_in(bid)));
        Cow::Owned(paid)
    }

    /// Plays the contest until no campaign wins more than its cap has room for. A campaign with too many winners keeps
    /// only its best ones.
    fn play_within_caps<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        paid: &[Bid],
    ) -> Awarded {
        let mut paid = Cow::Borrowed(paid);
        let mut opt_ins = Cow::Borrowed(&self.opt_ins[..]);
        let mut beyond_cap = Vec::new();
        loop {
            let awarded = self.play(request, &cells, &paid, &opt_ins);
            let kept = self.cut_to_caps(&awarded.contest.winners);
            if kept.is_empty() {
                return Awarded { beyond_cap, ..awarded };
            }
            let is_beyond = |bid: &mut Bid| kept.get(&bid.campaign).is_some_and(|kept| !kept.contains(&bid.candidate));
            let before = beyond_cap.len();
            for bids in [paid.to_mut(), opt_ins.to_mut()] {
                for bid in bids.extract_if(.., is_beyond) {
                    beyond_cap.push((bid.candidate, bid.campaign));
                }
            }
            assert!(beyond_cap.len() > before, "each repetition removes a bid, so the loop ends");
        }
    }

    /// The campaigns that have more of these winners than their caps have room for, each with the candidates that it
    /// keeps.
    fn cut_to_caps(&self, winners: &[Bid]) -> BTreeMap<u64, Vec<u32>> {
        let mut kept = BTreeMap::new();
        if self.cap_rooms.is_empty() {
            return kept;
        }
        for (at, winner) in winners.iter().enumerate() {
            let mut earlier = Vec::new();
            for other in &winners[..at] {
                if other.campaign == winner.campaign {
                    earlier.push(other.candidate);
                }
            }
            // A campaign bids only if its cap has room for one placement, so its first winner always fits.
            if !earlier.is_empty() && self.cap_room(winner.campaign) == Some(earlier.len()) {
                kept.insert(winner.campaign, earlier);
            }
        }
        kept
    }

    /// Plays both rounds once.
    fn play<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        paid: &[Bid],
        opt_ins: &[Bid],
    ) -> Awarded {
        let mut protected = Vec::new();
        let mut is_protected = |position: u32, counts: &dyn Fn(&Cell) -> bool| {
            let Some(entry) = protector(request, cells(position), position, counts) else { return false };
            protected.push((position, entry));
            true
        };
        let stops_paid = self.stops_paid(paid);
        let AuctionRequest { organic, relevances, room, .. } = *request;
        let mut contest = organic.contest(relevances, paid, room, |position| is_protected(position, &stops_paid));
        // An opt-in that has lost needs its cutoff too.
        if !opt_ins.is_empty() || self.cell_bids.iter().any(|own| own.bid.is_opt_in()) {
            contest.admit_opt_ins(relevances, opt_ins, room, |position| is_protected(position, &|_| true));
        }
        Awarded { contest, protected, withdrawn: Vec::new(), beyond_cap: Vec::new() }
    }

    /// The candidates that no paid bid may displace. With an own slate, only its tracks are looked at.
    pub fn protected<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
    ) -> Vec<u32> {
        let stops_paid = self.stops_paid(&self.paid);
        let mut candidates = request.tracks.len();
        if request.organic.rule().is_own {
            candidates = candidates.min(request.organic.length());
        }
        let mut protected = Vec::new();
        for position in 0..candidates as u32 {
            if protector(request, cells(position), position, &stops_paid).is_some() {
                protected.push(position);
            }
        }
        protected
    }

    /// Returns whether a campaign's protection holds against these paid bids. Without the protection of rivals, a campaign
    /// still protects its tracks in the slates that it bids for.
    fn stops_paid(&self, paid: &[Bid]) -> impl Fn(&Cell) -> bool {
        let mut bidders: Vec<u64> = Vec::new();
        if !self.protects_rivals {
            bidders.extend(paid.iter().map(|bid| bid.campaign));
            bidders.sort_unstable();
        }
        move |cell| {
            let takes_part = self.protects_rivals || bidders.binary_search(&cell.key).is_ok();
            takes_part && cell.view().settings.goal != GoalKind::OptIn
        }
    }
}

/// The first of a candidate's `cells` that `counts` and protects it.
fn protector<C: AsRef<Cell>>(
    request: &AuctionRequest<'_>,
    cells: &[C],
    position: u32,
    counts: &dyn Fn(&Cell) -> bool,
) -> Option<usize> {
    let track = request.tracks[position as usize];
    cells
        .iter()
        .map(C::as_ref)
        .position(|cell| counts(cell) && cell.protects(request.query, track) && !(request.is_barred)(position, cell))
}

pub(super) fn have_one_owner(one: &Cell, other: &Cell) -> bool {
    owners::normal(&one.view().settings.owner) == owners::normal(&other.view().settings.owner)
}
