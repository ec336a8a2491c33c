//! Finds the winners of an auction. Nothing here changes a cell, so a contest can be repeated.

use std::{borrow::Cow, collections::BTreeMap};

use andante_base::owners;
use andante_campaign::{goal::GoalKind, merge::Bid};

use super::{Auction, AuctionRequest, Awarded};
use crate::cell::Cell;

impl Auction {
    /// Picks the winners, first among the paid bids and then among the opt-ins. `cells` returns the cells of a candidate's
    /// campaigns, in the order of their entries.
    ///
    /// A campaign wins no more positions than its frequency cap has room for. An owner also never pays for a position that
    /// gains it nothing. The contest therefore drops a paid bid for a candidate that the owner's opt-in moves into the
    /// slate anyway, and all bids of a campaign that would displace a track of its own.
    pub fn contest<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
    ) -> Awarded {
        let mut paid = self.paid_without_own_opt_ins(request, &cells);
        let mut withdrawn = Vec::new();
        loop {
            let awarded = self.play_within_caps(request, &cells, &paid);
            let campaigns_of = |position: u32| cells(position).iter().map(|cell| cell.as_ref().key);
            let Some(campaign) = awarded.contest.self_displacer(campaigns_of) else {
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
        // Run a trial contest without the paid bids that have such an opt-in, to see which candidates the opt-ins win alone.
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

    /// Finds the campaigns that have more `winners` than their frequency caps allow. Returns each of them with the
    /// candidates that it may keep, which are its first winners.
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

    /// Runs the round of the paid bids and then the round of the opt-ins, and records which tracks were protected. It
    /// ignores frequency caps.
    fn play<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        paid: &[Bid],
        opt_ins: &[Bid],
    ) -> Awarded {
        let mut protected = Vec::new();
        let mut is_protected = |position: u32, may_protect: &dyn Fn(&Cell) -> bool| {
            let Some(entry) = protector(request, cells(position), position, may_protect) else { return false };
            protected.push((position, entry));
            true
        };
        let stops_paid = self.stops_paid(paid);
        let AuctionRequest { organic, relevances, room, .. } = *request;
        let mut contest = organic.contest(relevances, paid, room, |position| is_protected(position, &stops_paid));
        // Run the second round even if no opt-in can win, because each opt-in's cell needs the cutoff that it has missed.
        if !opt_ins.is_empty() || self.cell_bids.iter().any(|own| own.bid.is_opt_in()) {
            contest.admit_opt_ins(relevances, opt_ins, room, |position| is_protected(position, &|_| true));
        }
        Awarded { contest, protected, withdrawn: Vec::new(), beyond_cap: Vec::new() }
    }

    /// Returns the positions of the candidates that no paid bid may displace. With an own slate, it checks only that
    /// slate's tracks.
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

    /// Returns a test of whether a campaign may protect its tracks against these `paid` bids. An opt-in never may. With
    /// `protects_rivals` every paid campaign may, and otherwise only a campaign that has made one of the bids.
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

/// Returns the index of the first of `cells` that protects the candidate at `position`. It skips the campaigns that
/// `may_protect` rejects, and those that the request bars from the track.
fn protector<C: AsRef<Cell>>(
    request: &AuctionRequest<'_>,
    cells: &[C],
    position: u32,
    may_protect: &dyn Fn(&Cell) -> bool,
) -> Option<usize> {
    let track = request.tracks[position as usize];
    cells.iter().map(C::as_ref).position(|cell| {
        may_protect(cell) && cell.protects(request.query, track) && !(request.is_barred)(position, cell)
    })
}

pub(super) fn have_one_owner(one: &Cell, other: &Cell) -> bool {
    owners::normal(&one.view().settings.owner) == owners::normal(&other.view().settings.owner)
}
