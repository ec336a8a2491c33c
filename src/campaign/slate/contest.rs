//! Picks the winners among the bids for a slate.
//!
//! The paid bids compete in a first round, and the opt-ins in a second one. In each round the best candidate faces the least
//! relevant track that may be displaced, the second best faces the next one, and so on. The relevance of that track is the
//! candidate's *hurdle*, which its boosted relevance must exceed.

use super::organic::{Organic, rank};
use crate::merge::Bid;

/// A track of the organic slate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Track {
    pub(super) position: u32,
    pub(super) relevance: f64,
}

/// The values that candidates had to beat in one round.
#[derive(Clone, Copy, Debug, Default)]
struct Cutoffs {
    of_losers: f64,
    of_winners: f64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    Paid,
    OptIns,
}

/// A candidate's highest bid, with the boosted value that it gives the candidate.
struct Contender {
    value: f64,
    bid: Bid,
}

/// The result of [`Organic::contest`].
#[derive(Clone, Debug, Default)]
pub struct Contest {
    /// The bids that move their candidates into the slate, one for each candidate.
    pub winners: Vec<Bid>,
    /// How many of the first winners are paid. The others are opt-ins.
    paid: usize,
    /// For each candidate, its position in `winners`.
    winner_positions: Vec<Option<u16>>,
    /// The organic tracks that are not protected, in the order in which they give way.
    pub(super) unprotected: Vec<Track>,
    /// How many of the first of them may give way. That is all of them, unless there is a proposal.
    pub(super) displaceable: usize,
    /// For each unprotected track, whether opt-ins must spare it. It is empty without a second round.
    pub(super) spared: Vec<bool>,
    /// With a proposal, the tracks that it adds although no campaign has them.
    pub(super) incidental: Option<Vec<u32>>,
    paid_cutoffs: Cutoffs,
    opt_in_cutoffs: Cutoffs,
    /// The summed relevance of the organic slate.
    pub(super) relevance: f64,
    /// The relevances of all its tracks, least relevant first.
    rising: Vec<f64>,
    /// How many of the first of them are in the way of promotion.
    contested: usize,
    /// Whether more candidates would have entered without protection.
    keeps_out: bool,
}

impl Organic {
    /// Runs the round of the paid bids, in which at most `room` candidates enter the slate. They displace the least relevant
    /// tracks that are neither protected nor kept by a proposal. No bid may be for a candidate that plays without promotion.
    pub fn contest(
        &self,
        relevances: &[f64],
        bids: &[Bid],
        room: usize,
        mut is_protected: impl FnMut(u32) -> bool,
    ) -> Contest {
        let mut rising = Vec::with_capacity(self.slate.len());
        let mut unprotected = Vec::with_capacity(self.slate.len());
        let mut kept_by_proposal = Vec::new();
        for (position, relevance) in self.slate().rev() {
            rising.push(relevance);
            if is_protected(position) {
                continue;
            }
            match &self.proposal {
                Some(proposal) if proposal.has(position) => kept_by_proposal.push(Track { position, relevance }),
                _ => unprotected.push(Track { position, relevance }),
            }
        }
        let displaceable = unprotected.len();
        unprotected.append(&mut kept_by_proposal);

        let mut contest = Contest {
            winner_positions: vec![None; relevances.len()],
            unprotected,
            displaceable,
            incidental: self.proposal.as_ref().map(|proposal| proposal.incidental.clone()),
            relevance: self.relevance(),
            rising,
            ..Contest::default()
        };
        let hurdles = contest.hurdles(displaceable);
        contest.paid_cutoffs = contest.play_round(Round::Paid, relevances, bids, &hurdles, room);
        contest.opt_in_cutoffs = contest.paid_cutoffs;
        contest.paid = contest.winners.len();
        for winner in &contest.winners {
            let relevance = relevances[winner.candidate as usize];
            assert!(!self.plays_anyway(winner.candidate, relevance), "nobody pays for a track that plays anyway");
        }
        contest
    }
}

/// The value with which a bid's candidate ranks: relevance × (1 + boost).
pub(super) fn boosted(relevances: &[f64], bid: &Bid) -> f64 {
    relevances[bid.candidate as usize] * (1.0 + bid.score)
}

/// Picks the highest bid of each candidate, and sorts these bids by boosted value, highest first. The bids for one candidate
/// must be adjacent.
fn contenders(relevances: &[f64], bids: &[Bid]) -> Vec<Contender> {
    let mut contenders = Vec::with_capacity(bids.len().min(relevances.len()));
    // A track can have thousands of campaigns, so its best bid is picked before the sort.
    for rivals in bids.chunk_by(|one, other| one.candidate == other.candidate) {
        let mut best = &rivals[0];
        for rival in &rivals[1..] {
            if rival.score.total_cmp(&best.score).then(best.prevails(rival)).is_ge() {
                best = rival;
            }
        }
        contenders.push(Contender { value: boosted(relevances, best), bid: *best });
    }
    contenders.sort_unstable_by_key(|contender| rank(contender.bid.candidate, contender.value));
    contenders
}

impl Contest {
    /// Runs the second round, in which opt-ins get the positions and the `room` that the paid winners have left. They
    /// displace no track for whose position `is_spared` returns true.
    pub fn admit_opt_ins(
        &mut self,
        relevances: &[f64],
        bids: &[Bid],
        room: usize,
        mut is_spared: impl FnMut(u32) -> bool,
    ) {
        assert_eq!(self.winners.len(), self.paid, "opt-ins have one round");
        self.spared = self.unprotected.iter().map(|track| is_spared(track.position)).collect();
        let hurdles = self.opt_in_hurdles(relevances, room);
        self.opt_in_cutoffs = self.play_round(Round::OptIns, relevances, bids, &hurdles, room);
    }

    /// Adds the winners of one round, until the contest has `room` winners or a candidate fails its hurdle. It also records
    /// how many tracks stood in the way of promotion, which decides the charges for protection. Returns the values that the
    /// round's winners and losers had to beat.
    fn play_round(&mut self, round: Round, relevances: &[f64], bids: &[Bid], hurdles: &[f64], room: usize) -> Cutoffs {
        let contenders = contenders(relevances, bids);
        let earlier = self.winners.len();
        let unhindered = self.count_unhindered(&contenders, room);
        let cutoffs = self.admit(&contenders, hurdles, room);
        let entered = self.winners.len() - earlier;
        assert!(self.winners.len() <= room && entered <= hurdles.len(), "each winner has room and displaces a track");

        let in_the_way = if round == Round::OptIns {
            // Count at most one track beyond the winners. Opt-ins always have more candidates than their ceiling allows.
            earlier + unhindered.min(entered + 1)
        } else if unhindered > entered {
            // Protection has kept a paid candidate out, so count every track that this candidate would have beaten.
            unhindered.max(self.rising.partition_point(|relevance| *relevance < cutoffs.of_winners))
        } else {
            unhindered
        };
        self.contested = self.contested.max(in_the_way);
        self.keeps_out |= unhindered > entered;

        // Choose the winning campaign of each new track, by `Bid::prevails`, among all bids whose own boost is enough.
        for bid in bids {
            let Some(at) = self.winner_position(bid.candidate) else { continue };
            let is_enough = boosted(relevances, bid) > cutoffs.of_winners;
            if at >= earlier && is_enough && bid.prevails(&self.winners[at]).is_lt() {
                self.winners[at] = *bid;
            }
        }
        cutoffs
    }

    /// How many of these contenders would enter if no track were protected or spared.
    fn count_unhindered(&self, contenders: &[Contender], room: usize) -> usize {
        let earlier = self.winners.len();
        let mut next = earlier;
        for contender in contenders {
            if self.winner_position(contender.bid.candidate).is_some() {
                continue;
            }
            if next >= room.min(self.rising.len()) || contender.value <= self.rising[next] {
                break;
            }
            next += 1;
        }
        next - earlier
    }

    /// Makes each contender a winner in turn, until one fails to beat its hurdle or finds no room. With a proposal, a
    /// contender need not beat its hurdle, because the ranker's model has chosen it. Returns the values that winners and
    /// losers had to beat.
    fn admit(&mut self, contenders: &[Contender], hurdles: &[f64], room: usize) -> Cutoffs {
        let mut entered = 0;
        let mut lowest_in = f64::INFINITY;
        let mut highest_out = 0.0f64;
        for &Contender { value, bid } in contenders {
            if self.winner_position(bid.candidate).is_some() {
                continue;
            }
            let has_room = self.winners.len() < room && entered < hurdles.len();
            if !has_room || !(self.has_proposal() || value > hurdles[entered]) {
                highest_out = highest_out.max(value);
                break;
            }
            self.winner_positions[bid.candidate as usize] = Some(self.winners.len() as u16);
            self.winners.push(bid);
            lowest_in = value;
            highest_out = hurdles[entered];
            entered += 1;
        }
        // To enter, a loser would have to beat either the next hurdle or the weakest winner.
        let next_hurdle = hurdles.get(entered).copied().unwrap_or(f64::INFINITY);
        Cutoffs { of_losers: lowest_in.min(next_hurdle), of_winners: highest_out }
    }

    pub(super) fn has_proposal(&self) -> bool {
        self.incidental.is_some()
    }

    /// The relevances of the tracks that the first, the second and each further paid winner displaces.
    pub fn hurdles(&self, room: usize) -> Vec<f64> {
        self.unprotected[..room.min(self.displaceable)].iter().map(|track| track.relevance).collect()
    }

    /// The relevances of the tracks that the first, the second and each further winning opt-in displaces. The list is empty
    /// if the contest has no second round.
    ///
    /// Without a proposal, the list ends before the first track that ranks at least as high as the weakest paid winner,
    /// because that winner could not have displaced the track either.
    pub fn opt_in_hurdles(&self, relevances: &[f64], room: usize) -> Vec<f64> {
        let mut lowest_paid = f64::INFINITY;
        for winner in self.paid_winners() {
            lowest_paid = lowest_paid.min(boosted(relevances, winner));
        }
        let mut hurdles = Vec::new();
        for at in self.open_to_opt_ins(self.paid) {
            let relevance = self.unprotected[at].relevance;
            let outranks_paid = relevance >= lowest_paid && !self.has_proposal();
            if outranks_paid || self.paid + hurdles.len() >= room {
                break;
            }
            hurdles.push(relevance);
        }
        hurdles
    }

    /// The indices of the unprotected tracks that opt-ins may displace after this many paid winners.
    pub(super) fn open_to_opt_ins(&self, paid: usize) -> impl Iterator<Item = usize> {
        (paid..self.spared.len().min(self.displaceable)).filter(|at| !self.spared[*at])
    }

    /// How many of the least relevant tracks of the organic slate stood in the way of a promoted candidate. Each of them was
    /// either displaced or kept by protection.
    pub fn contested(&self) -> usize {
        self.contested
    }

    /// Whether protection has kept a candidate out of the slate.
    pub fn keeps_out(&self) -> bool {
        self.keeps_out
    }

    /// The winners of the first round.
    pub fn paid_winners(&self) -> &[Bid] {
        &self.winners[..self.paid]
    }

    fn winner_position(&self, candidate: u32) -> Option<usize> {
        self.winner_positions[candidate as usize].map(usize::from)
    }

    /// The bid that has won a candidate.
    pub fn winner(&self, candidate: u32) -> Option<&Bid> {
        self.winner_position(candidate).map(|at| &self.winners[at])
    }

    /// Whether an opt-in has won a candidate.
    pub fn is_opt_in(&self, candidate: u32) -> bool {
        self.winner_position(candidate).is_some_and(|at| at >= self.paid)
    }

    /// The value that a paid bid must beat, if the slate has room. It is infinite if all tracks are protected.
    pub fn cutoff(&self, candidate: u32) -> f64 {
        let has_won = self.winner_position(candidate).is_some_and(|at| at < self.paid);
        if has_won { self.paid_cutoffs.of_winners } else { self.paid_cutoffs.of_losers }
    }

    /// The value that an opt-in must beat. It is infinite if the paid winners have left no room or no track.
    pub fn opt_in_cutoff(&self, candidate: u32) -> f64 {
        if self.is_opt_in(candidate) { self.opt_in_cutoffs.of_winners } else { self.opt_in_cutoffs.of_losers }
    }
}
