//! What the winners of a contest do to the slate: which tracks they displace, in which order it plays, and what it costs.

use andante_machine::mutant;

use super::{
    contest::{Contest, boosted},
    organic::{Organic, rank},
};
use crate::merge::Bid;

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

/// Why a candidate enters the slate.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Paid,
    OptIn,
    /// The ranker's model wants it beside the promoted tracks.
    Incidental,
}

/// A candidate that enters the slate.
#[derive(Clone, Copy)]
struct Swap {
    entering: u32,
    /// The index of the unprotected track that leaves for it.
    leaving: usize,
    cause: Cause,
}

impl Contest {
    /// Pairs each `played` winner with the track that it displaces, the paid winners first. With a proposal, it then adds
    /// the swaps of the unpromoted tracks that the ranker's model has brought in.
    fn swaps(&self, played: &[Bid]) -> Vec<Swap> {
        let mut swaps = Vec::with_capacity(played.len());
        for winner in played.iter().filter(|winner| !self.is_opt_in(winner.candidate)) {
            swaps.push(Swap { entering: winner.candidate, leaving: swaps.len(), cause: Cause::Paid });
        }
        let opt_ins = played.iter().filter(|winner| self.is_opt_in(winner.candidate));
        for (winner, leaving) in opt_ins.zip(self.open_to_opt_ins(swaps.len())) {
            swaps.push(Swap { entering: winner.candidate, leaving, cause: Cause::OptIn });
        }
        assert_eq!(swaps.len(), played.len(), "every played winner displaces a track");

        // Add the proposal's unpromoted tracks only if a winner is played. Without a placement, the own slate stays as it
        // is.
        if let Some(incidental) = &self.incidental
            && !played.is_empty()
        {
            let mut left: Vec<usize> = (0..self.displaceable).collect();
            left.retain(|at| swaps.iter().all(|swap| swap.leaving != *at));
            for (&entering, leaving) in incidental.iter().zip(left) {
                swaps.push(Swap { entering, leaving, cause: Cause::Incidental });
            }
        }
        swaps
    }

    /// The positions of the tracks that leave the slate if these winners are played, least relevant first.
    pub fn displaced(&self, played: &[Bid]) -> Vec<u32> {
        let mut leaving: Vec<usize> = self.swaps(played).iter().map(|swap| swap.leaving).collect();
        leaving.sort_unstable();
        leaving.into_iter().map(|at| self.unprotected[at].position).collect()
    }

    /// The positions of the tracks that the paid winners displace.
    pub fn displaced_by_paid(&self) -> impl Iterator<Item = u32> {
        self.unprotected[..self.paid_winners().len()].iter().map(|track| track.position)
    }

    /// Finds a campaign that has a paid winner and also has a track that the paid winners displace. `campaigns_of` returns
    /// the campaigns of the track at a position.
    pub fn self_displacer<H: IntoIterator<Item = u64>>(&self, campaigns_of: impl Fn(u32) -> H) -> Option<u64> {
        let winners = self.paid_winners();
        for position in self.displaced(winners) {
            for campaign in campaigns_of(position) {
                if winners.iter().any(|winner| winner.campaign == campaign) {
                    return Some(campaign);
                }
            }
        }
        None
    }

    /// Counts the slate's tracks that are protected in neither round, and how many of them the `played` winners displace.
    pub fn displacement(&self, played: &[Bid]) -> Displacement {
        let spared = self.spared.iter().filter(|is_spared| **is_spared).count();
        let mut displacement =
            Displacement { tracks: (self.unprotected.len() - spared) as u32, ..Displacement::default() };
        for swap in self.swaps(played) {
            let is_spared = self.spared.get(swap.leaving) == Some(&true);
            if is_spared || swap.cause == Cause::Incidental {
                continue;
            }
            displacement.displaced += 1;
            displacement.displaced_by_paid += u32::from(swap.cause == Cause::Paid);
        }
        displacement
    }

    /// The share of the slate's summed relevance that is lost if these winners are played.
    ///
    /// In an own slate, a winner can be more relevant than the track that it displaces. It then costs nothing, and does not
    /// make up for the others. A model judges its proposal as a whole, so there only the sum counts.
    pub fn cost(&self, relevances: &[f64], played: &[Bid]) -> f64 {
        self.cost_of(relevances, &self.swaps(played))
    }

    /// The part of the slate's listener cost that the opt-ins among the `played` winners cause.
    pub fn opt_in_cost(&self, relevances: &[f64], played: &[Bid]) -> f64 {
        if self.winners.len() == self.paid_winners().len() {
            return 0.0;
        }
        let mut swaps = self.swaps(played);
        let whole = self.cost_of(relevances, &swaps);
        swaps.retain(|swap| swap.cause == Cause::OptIn);
        self.cost_of(relevances, &swaps).min(whole)
    }

    /// The relevance that these swaps lose, as a share of the slate's relevance. A swap that gains relevance offsets the
    /// others only in a proposal.
    fn cost_of(&self, relevances: &[f64], swaps: &[Swap]) -> f64 {
        let mut lost = 0.0;
        for swap in swaps {
            let loss = self.unprotected[swap.leaving].relevance - relevances[swap.entering as usize];
            lost += if self.has_proposal() { loss } else { loss.max(0.0) };
        }
        if self.relevance > 0.0 { (lost / self.relevance).clamp(0.0, 1.0) } else { 0.0 }
    }
}

impl Organic {
    /// Returns the positions of the tracks to play, in order, after the `played` winners have replaced the tracks that they
    /// displace. Unless the slate is the ranker's own, unpinned candidates without a valid relevance are left out.
    pub fn arrange(&self, contest: &Contest, relevances: &[f64], played: &[Bid]) -> Vec<u32> {
        let swaps = contest.swaps(played);
        let leaving = |swap: &Swap| contest.unprotected[swap.leaving].position;
        if !self.rule().is_own {
            return self.arrange_sorted(relevances, played, &swaps.iter().map(leaving).collect::<Vec<_>>());
        }
        let mut slate: Vec<u32> = (0..self.length().min(relevances.len()) as u32).collect();
        for swap in &swaps {
            if mutant!(OwnTrackBills) && (swap.entering as usize) < self.length() {
                continue;
            }
            slate[leaving(swap) as usize] = swap.entering;
        }
        match &self.proposal {
            Some(proposal) if !played.is_empty() => proposal.order(&slate, self.pinned()),
            _ => slate,
        }
    }

    /// Orders a slate that is not the ranker's own: the pinned tracks first, and then the others by falling relevance.
    /// Winners take the places of the `displaced` tracks, and the winner with the highest boosted value gets the earliest
    /// place.
    fn arrange_sorted(&self, relevances: &[f64], played: &[Bid], displaced: &[u32]) -> Vec<u32> {
        let mut entering = played.to_vec();
        entering.sort_unstable_by_key(|winner| rank(winner.candidate, boosted(relevances, winner)));
        let mut entering = entering.into_iter();
        let mut slate = Vec::with_capacity(self.length().min(relevances.len()));
        slate.extend_from_slice(self.pinned());
        for (position, _) in self.slate() {
            if displaced.contains(&position) {
                slate.push(entering.next().expect("each displaced track has its winner").candidate);
            } else {
                slate.push(position);
            }
        }
        slate
    }
}
