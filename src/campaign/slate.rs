//! Decides which boosted candidates enter a slate, and which tracks they displace.
//!
//! The slate without promotion is the *organic* one. The candidate with the highest boosted value displaces the least
//! relevant organic track that is not protected, the next candidate displaces the next track, and so on. A candidate's
//! *cutoff* is the value that it must beat after all other boosts.
//!
//! A winner takes the position of a displaced track, so that no other track moves down. Pinned tracks take no part.
//!
//! Paid campaigns compete as if no opt-in existed. Opt-ins then compete in a second round for the tracks that are left.

mod organic;

use std::cmp::Reverse;

pub use self::organic::{Organic, SlateRule, counted_from};
use self::organic::{Rank, rank, value_of};
use crate::merge::Bid;

impl Organic {
    /// Lets at most `room` candidates enter the slate. No bid may be for an organic candidate.
    pub fn contest(
        &self,
        relevances: &[f64],
        bids: &[Bid],
        room: usize,
        mut is_protected: impl FnMut(u32) -> bool,
    ) -> Contest {
        let mut displaceable = Vec::with_capacity(self.unnamed() + self.slate.len());
        displaceable.resize(self.unnamed(), (None, self.rule().cutoff));
        let mut protected = Vec::with_capacity(self.slate.len());
        for &rank in self.slate.iter().rev() {
            if is_protected(rank.1) {
                protected.push((rank.1, value_of(rank)));
            } else {
                displaceable.push((Some(rank.1), value_of(rank)));
            }
        }
        let winner_positions = vec![None; relevances.len()];
        let relevance = self.relevance();
        let unnamed = std::iter::repeat_n(self.rule().cutoff, self.unnamed());
        let rising = unnamed.chain(self.slate.iter().rev().copied().map(value_of)).collect();
        let mut contest =
            Contest { winner_positions, protected, relevance, rising, unnamed: self.unnamed(), ..Contest::default() };
        contest.cutoffs =
            contest.fill(relevances, bids, displaceable.iter().map(|(_, relevance)| *relevance), room, false);
        Contest { paid: contest.winners.len(), opt_in_cutoffs: contest.cutoffs, displaceable, ..contest }
    }

    /// The positions of the tracks to play, in order, if these winners of the contest are played. A sorted slate has no
    /// candidate with a negative relevance or with none.
    pub fn arrange(&self, contest: &Contest, relevances: &[f64], played: &[Bid]) -> Vec<u32> {
        if !self.rule().is_own {
            let mut slate = contest.slate(relevances, played);
            slate.splice(..0, self.pinned().iter().copied());
            return slate;
        }
        let mut slate: Vec<u32> = (0..self.length().min(relevances.len()) as u32).collect();
        for (winner, displaced) in contest.displaced(played) {
            slate[displaced as usize] = winner;
        }
        slate
    }
}

fn boosted(relevances: &[f64], bid: &Bid) -> f64 {
    relevances[bid.candidate as usize] * (1.0 + bid.score)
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
    /// The positions and relevances of the organic tracks, least relevant first.
    displaceable: Vec<(Option<u32>, f64)>,
    protected: Vec<(u32, f64)>,
    /// For each displaceable track, whether opt-ins must spare it. It is empty without a second round.
    spared: Vec<bool>,
    /// The cutoff of the candidates that stay out, and of those that enter.
    cutoffs: [f64; 2],
    opt_in_cutoffs: [f64; 2],
    /// The summed relevance of the organic slate.
    relevance: f64,
    /// The relevances of all its tracks, least relevant first. The first `unnamed` ones are no candidates.
    rising: Vec<f64>,
    unnamed: usize,
    /// How many of the first of them are in the way of promotion.
    contested: usize,
    /// Whether more candidates would have entered without protection.
    keeps_out: bool,
}

/// The unprotected tracks of a slate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Displacement {
    /// Their number.
    pub tracks: u32,
    /// Those that promotion has displaced.
    pub displaced: u32,
    /// The part of them that paid campaigns have displaced.
    pub displaced_by_paid: u32,
}

/// A track that must stay in the slate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Protection {
    /// Its position among the candidates.
    pub candidate: u32,
    /// The smallest score that ranks it above all displaced tracks.
    pub score: f64,
    /// Whether only opt-ins must spare it.
    pub is_against_opt_ins: bool,
}

impl Contest {
    /// Adds winners that displace the tracks with these rising relevances, until there are `room` winners in all. Returns
    /// the two cutoffs of this round.
    fn fill(
        &mut self,
        relevances: &[f64],
        bids: &[Bid],
        displaceable: impl Iterator<Item = f64>,
        room: usize,
        is_second_round: bool,
    ) -> [f64; 2] {
        // A track can have thousands of campaigns, so only the highest of its adjacent bids is sorted.
        let rivals = bids.chunk_by(|a, b| a.candidate == b.candidate);
        let best_bids =
            rivals.filter_map(|rivals| rivals.iter().max_by(|a, b| a.score.total_cmp(&b.score).then(b.prevails(a))));
        let mut highest: Vec<(Rank, &Bid)> = Vec::with_capacity(bids.len().min(relevances.len()));
        highest.extend(best_bids.map(|bid| (rank(bid.candidate, boosted(relevances, bid)), bid)));
        highest.sort_unstable_by_key(|(rank, _)| *rank);
        let highest = highest.iter().map(|(rank, bid)| (value_of(*rank), **bid));

        let Self { winners, winner_positions, rising, contested, keeps_out, .. } = self;
        let earlier = winners.len();
        winners.reserve(highest.len().min(room.saturating_sub(earlier)));
        let mut displaceable = displaceable.peekable();
        let contenders = highest.clone().filter(|(_, bid)| winner_positions[bid.candidate as usize].is_none());
        let pairs = contenders.zip(&rising[earlier..]).take(room.saturating_sub(earlier));
        let unhindered = pairs.take_while(|((value, _), relevance)| value > *relevance).count();
        let mut last_in = f64::INFINITY;
        let mut best_out = 0.0f64;
        for (value, bid) in highest {
            if winner_positions[bid.candidate as usize].is_some() {
                continue;
            }
            let Some(relevance) = displaceable.next_if(|relevance| value > *relevance && winners.len() < room) else {
                best_out = best_out.max(value);
                break;
            };
            winner_positions[bid.candidate as usize] = Some(winners.len() as u16);
            winners.push(bid);
            (last_in, best_out) = (value, relevance);
        }
        let entered = winners.len() - earlier;
        let in_the_way = match (is_second_round, unhindered > entered) {
            // Opt-ins always have further candidates, and their ceiling does not allow for all of them.
            (true, _) => earlier + unhindered.min(entered + 1),
            // Each track that the next paid candidate beats has kept it out.
            (false, true) => unhindered.max(rising.partition_point(|relevance| *relevance < best_out)),
            (false, false) => unhindered,
        };
        *contested = in_the_way.max(*contested);
        *keeps_out |= unhindered > entered;
        // Every campaign whose own boost is enough competes for the track.
        for bid in bids {
            if let Some(position) = winner_positions[bid.candidate as usize].map(usize::from)
                && position >= earlier
                && boosted(relevances, bid) > best_out
                && bid.prevails(&winners[position]).is_lt()
            {
                winners[position] = *bid;
            }
        }
        [last_in.min(displaceable.next().unwrap_or(f64::INFINITY)), best_out]
    }

    /// Lets opt-ins take what the paid winners have left of the slate and of `room`. They displace no track that
    /// `is_spared`.
    ///
    /// They also displace no track that ranks above a paid winner. A caller that sorts by boosted value would otherwise
    /// keep that track and drop the paid one.
    pub fn admit_opt_ins(
        &mut self,
        relevances: &[f64],
        bids: &[Bid],
        room: usize,
        mut is_spared: impl FnMut(u32) -> bool,
    ) {
        self.spared = self.displaceable.iter().map(|(position, _)| position.is_some_and(&mut is_spared)).collect();
        self.opt_in_cutoffs =
            self.fill(relevances, bids, self.opt_in_hurdles(relevances, room).into_iter(), room, true);
    }

    /// The relevances of the tracks that the first, the second and each further paid winner displaces.
    pub fn hurdles(&self, room: usize) -> Vec<f64> {
        self.displaceable.iter().take(room).map(|(_, relevance)| *relevance).collect()
    }

    /// The same for opt-ins. The list is empty without a second round.
    pub fn opt_in_hurdles(&self, relevances: &[f64], room: usize) -> Vec<f64> {
        let paid = self.winners[..self.paid].iter();
        let lowest_paid = paid.map(|bid| boosted(relevances, bid)).fold(f64::INFINITY, f64::min);
        let open = self.open_to_opt_ins(self.paid).map(|at| self.displaceable[at].1);
        open.take_while(|relevance| *relevance < lowest_paid).take(room.saturating_sub(self.paid)).collect()
    }

    /// The indices of the displaceable tracks that opt-ins may displace after this many paid winners.
    fn open_to_opt_ins(&self, paid: usize) -> impl Iterator<Item = usize> + Clone {
        (paid..self.spared.len()).filter(|at| !self.spared[*at])
    }

    /// How many of the least relevant candidates in the organic slate are in the way of promotion. Protection has spared
    /// those of them that stay.
    pub fn contested(&self) -> usize {
        self.contested.saturating_sub(self.unnamed)
    }

    /// How many of those candidates the winners would have displaced if none were protected.
    pub fn outranked(&self) -> usize {
        self.winners.len().saturating_sub(self.unnamed)
    }

    /// Whether protection has kept a candidate out of the slate.
    pub fn keeps_out(&self) -> bool {
        self.keeps_out
    }

    /// The positions of the tracks that the paid winners displace.
    pub fn displaced_by_paid(&self) -> impl Iterator<Item = u32> {
        self.displaceable.iter().take(self.paid).filter_map(|(position, _)| *position)
    }

    /// A paid winner's campaign that also loses a track to the paid winners. `holders` returns the campaigns of the track
    /// at a position.
    pub fn self_displacer<H: IntoIterator<Item = u64>>(&self, holders: impl Fn(u32) -> H) -> Option<u64> {
        let is_winner = |key: &u64| self.paid_winners().iter().any(|winner| winner.campaign == *key);
        self.displaced_by_paid().flat_map(holders).find(is_winner)
    }

    /// The winners of the first round.
    pub fn paid_winners(&self) -> &[Bid] {
        &self.winners[..self.paid]
    }

    /// The tracks of the slate that neither round must spare, and what becomes of them if these winners are played.
    pub fn displacement(&self, played: &[Bid]) -> Displacement {
        let is_exposed = |at: &usize| !self.spared.get(*at).is_some_and(|is_spared| *is_spared);
        let mut displacement = Displacement {
            tracks: (0..self.displaceable.len()).filter(is_exposed).count() as u32,
            ..Displacement::default()
        };
        for (bid, _) in self.exchanges(played).filter(|(_, out)| is_exposed(out)) {
            displacement.displaced += 1;
            displacement.displaced_by_paid += u32::from(!self.is_opt_in(bid.candidate));
        }
        displacement
    }

    /// The bid that has won a candidate.
    pub fn winner(&self, candidate: u32) -> Option<&Bid> {
        self.winner_positions[candidate as usize].map(|position| &self.winners[usize::from(position)])
    }

    /// Whether an opt-in has won a candidate.
    pub fn is_opt_in(&self, candidate: u32) -> bool {
        self.winner_positions[candidate as usize].is_some_and(|position| usize::from(position) >= self.paid)
    }

    /// The value that a paid bid must beat, if the slate has room. It is infinite if all tracks are protected.
    pub fn cutoff(&self, candidate: u32) -> f64 {
        self.cutoffs[usize::from(
            self.winner_positions[candidate as usize].is_some_and(|position| usize::from(position) < self.paid),
        )]
    }

    /// The value that an opt-in must beat. It is infinite if the paid winners have left no room or no track.
    pub fn opt_in_cutoff(&self, candidate: u32) -> f64 {
        self.opt_in_cutoffs[usize::from(self.is_opt_in(candidate))]
    }

    /// Each of these winners with the index of the track that it displaces, in the order of those indices.
    fn exchanges<'a>(&'a self, played: &'a [Bid]) -> impl Iterator<Item = (&'a Bid, usize)> + Clone {
        let paid = played.iter().filter(|bid| !self.is_opt_in(bid.candidate));
        let opt_ins = played.iter().filter(|bid| self.is_opt_in(bid.candidate));
        paid.clone().zip(0..).chain(opt_ins.zip(self.open_to_opt_ins(paid.count())))
    }

    /// The candidate of each of these winners, with the candidate that it displaces.
    pub fn displaced<'a>(&'a self, played: &'a [Bid]) -> impl Iterator<Item = (u32, u32)> {
        self.exchanges(played).filter_map(|(bid, out)| Some((bid.candidate, self.displaceable[out].0?)))
    }

    /// The share of the slate's summed relevance that is lost if these winners are played. In an own slate, a winner can be
    /// more relevant than the track that it displaces. It then costs nothing, and does not make up for the others.
    pub fn cost(&self, relevances: &[f64], played: &[Bid]) -> f64 {
        self.cost_of(relevances, self.exchanges(played))
    }

    /// The part of that cost that the opt-ins cause.
    pub fn opt_in_cost(&self, relevances: &[f64], played: &[Bid]) -> f64 {
        self.cost_of(relevances, self.exchanges(played).filter(|(bid, _)| self.is_opt_in(bid.candidate)))
    }

    fn cost_of<'a>(&self, relevances: &[f64], exchanges: impl Iterator<Item = (&'a Bid, usize)>) -> f64 {
        let lost = exchanges.map(|(bid, out)| (self.displaceable[out].1 - relevances[bid.candidate as usize]).max(0.0));
        if self.relevance > 0.0 { (lost.fold(0.0, |sum, lost| sum + lost) / self.relevance).min(1.0) } else { 0.0 }
    }

    /// The tracks that must stay while these winners enter. Those that only opt-ins spare are listed only if one enters.
    pub fn protections(&self, played: &[Bid]) -> Vec<Protection> {
        let highest_out = self.exchanges(played).last().map_or(0.0, |(_, out)| self.displaceable[out].1);
        let paid = played.iter().filter(|bid| !self.is_opt_in(bid.candidate)).count();
        let mut tracks: Vec<_> = self.protected.iter().map(|&(position, value)| (position, value, false)).collect();
        if paid < played.len() {
            let spared = self.displaceable.iter().zip(&self.spared).skip(paid).filter(|(_, is_spared)| **is_spared);
            tracks.extend(spared.filter_map(|(&(position, value), _)| Some((position?, value, true))));
            tracks.sort_unstable_by_key(|&(position, value, _)| Reverse(rank(position, value)));
        }
        // The tiny steps keep the order of the tracks that need a score.
        let protection = |((candidate, relevance, is_against_opt_ins), step): ((u32, f64, bool), u32)| {
            let score = highest_out * (1.0 + 1e-12 * f64::from(step)) / relevance - 1.0;
            Protection { candidate, score: if score.is_finite() { score.max(0.0) } else { 0.0 }, is_against_opt_ins }
        };
        tracks.into_iter().zip(1..).map(protection).collect()
    }

    /// The positions of the slate's tracks in the order of play, if these winners are played. The winner with the highest
    /// boosted value takes the first free position.
    fn slate(&self, relevances: &[f64], played: &[Bid]) -> Vec<u32> {
        let mut displaced = self.exchanges(played).map(|(_, out)| out).peekable();
        let mut positions: Vec<(Rank, Option<u32>)> = Vec::with_capacity(self.rising.len());
        for (at, &(position, value)) in self.displaceable.iter().enumerate() {
            let is_free = displaced.next_if_eq(&at).is_some();
            if is_free || position.is_some() {
                positions.push((rank(position.unwrap_or(u32::MAX), value), position.filter(|_| !is_free)));
            }
        }
        positions.extend(self.protected.iter().map(|&(position, value)| (rank(position, value), Some(position))));
        positions.sort_unstable();
        let mut entering: Vec<Rank> = played.iter().map(|bid| rank(bid.candidate, boosted(relevances, bid))).collect();
        entering.sort_unstable();
        let mut entering = entering.into_iter().map(|(_, position)| position);
        let mut slate = Vec::with_capacity(positions.len());
        slate.extend(positions.iter().filter_map(|(_, staying)| staying.or_else(|| entering.next())));
        slate
    }
}

#[cfg(test)]
mod tests;
