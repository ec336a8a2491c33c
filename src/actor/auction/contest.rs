//! Finds the winners of an auction. Nothing here changes a cell, so a contest can be repeated.

use std::{borrow::Cow, collections::BTreeMap};

use andante_base::owners;
use andante_campaign::{goal::GoalKind, merge::Bid, slate::Contest};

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
        let cell_of = |bid: &Bid| cells(bid.candidate)[bid.entry as usize].as_ref();
        let mut paid = Cow::Borrowed(&self.paid[..]);
        let mut played = None;
        if !self.opt_ins.is_empty() && !paid.is_empty() {
            let mut free = self.opt_ins.clone();
            free.sort_unstable_by_key(|bid| bid.candidate);
            let has_opt_in = |paid: &Bid| {
                let from = free.partition_point(|bid| bid.candidate < paid.candidate);
                let mut rivals = free[from..].iter().take_while(|bid| bid.candidate == paid.candidate);
                rivals.any(|bid| have_one_owner(cell_of(bid), cell_of(paid)))
            };
            if paid.iter().any(has_opt_in) {
                let without: Vec<Bid> = paid.iter().filter(|paid| !has_opt_in(paid)).copied().collect();
                let trial = self.play_within_caps(request, &cells, &without);
                paid.to_mut().retain(|paid| !(trial.contest.is_opt_in(paid.candidate) && has_opt_in(paid)));
                played = (paid.len() == without.len()).then_some(trial);
            }
        }
        let mut withdrawn = Vec::new();
        // Each round removes a campaign.
        loop {
            let awarded = played.take().unwrap_or_else(|| self.play_within_caps(request, &cells, &paid));
            let holders = |position: u32| cells(position).iter().map(|holder| holder.as_ref().key);
            let Some(key) = awarded.contest.self_displacer(holders) else { return Awarded { withdrawn, ..awarded } };
            paid.to_mut().retain(|bid| bid.campaign != key);
            withdrawn.push(key);
        }
    }

    /// Plays the contest until no campaign wins more than its cap has room for. A campaign with too many winners keeps
    /// only its best ones.
    fn play_within_caps<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        paid: &[Bid],
    ) -> Awarded {
        let mut rounds = [Cow::Borrowed(paid), Cow::Borrowed(&self.opt_ins[..])];
        let mut beyond_cap = Vec::new();
        loop {
            let (contest, protected) = self.play(request, &cells, &rounds[0], &rounds[1]);
            let cut = self.cut_to_caps(&contest.winners);
            if cut.is_empty() {
                return Awarded { contest, protected, withdrawn: Vec::new(), beyond_cap };
            }
            let is_beyond = |bid: &mut Bid| cut.get(&bid.campaign).is_some_and(|kept| !kept.contains(&bid.candidate));
            for bids in &mut rounds {
                beyond_cap.extend(bids.to_mut().extract_if(.., is_beyond).map(|bid| (bid.candidate, bid.campaign)));
            }
        }
    }

    /// The campaigns that have more of these winners than their caps have room for, each with the candidates that it
    /// keeps.
    fn cut_to_caps(&self, winners: &[Bid]) -> BTreeMap<u64, Vec<u32>> {
        let mut cut = BTreeMap::new();
        if self.cap_rooms.is_empty() {
            return cut;
        }
        for (at, &Bid { campaign, .. }) in winners.iter().enumerate() {
            let earlier = || winners[..at].iter().filter(|earlier| earlier.campaign == campaign);
            // A campaign bids only if its cap has room for one placement, so a single winner always fits.
            let count = earlier().count();
            if count > 0 && self.cap_room(campaign) == Some(count) {
                cut.insert(campaign, earlier().map(|earlier| earlier.candidate).collect());
            }
        }
        cut
    }

    /// Plays both rounds, and returns the result with the protected candidates.
    fn play<'c, C: AsRef<Cell> + 'c>(
        &self,
        request: &AuctionRequest<'_>,
        cells: impl Fn(u32) -> &'c [C],
        paid: &[Bid],
        opt_ins: &[Bid],
    ) -> (Contest, Vec<(u32, usize)>) {
        let mut protected = Vec::with_capacity(request.organic.length().min(request.tracks.len()));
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
            bidders.extend(paid.iter().map(|bid| bid.campaign));
            bidders.sort_unstable();
        }
        let stops_paid = |cell: &Cell| {
            (self.protects_rivals || bidders.binary_search(&cell.key).is_ok())
                && cell.view().settings.goal != GoalKind::OptIn
        };
        let mut contest = request
            .organic
            .contest(request.relevances, paid, request.room, |position| is_protected(position, &stops_paid));
        if !opt_ins.is_empty() || self.cell_bids.iter().any(|(.., bid)| bid.is_opt_in()) {
            let is_spared = |position| is_protected(position, &|_| true);
            contest.admit_opt_ins(request.relevances, opt_ins, request.room, is_spared);
        }
        (contest, protected)
    }
}

pub(super) fn have_one_owner(one: &Cell, other: &Cell) -> bool {
    owners::normal(&one.view().settings.owner) == owners::normal(&other.view().settings.owner)
}
