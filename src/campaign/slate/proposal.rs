//! The slate that a ranker's own model has built with the scores.

use super::organic::Organic;

/// A proposal for an own slate.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    /// The positions of its tracks, in order.
    tracks: Vec<u32>,
    /// For each candidate, whether it is one of them.
    is_proposed: Vec<bool>,
    /// The tracks that it adds although no campaign has them, as a rule for variety may do.
    pub(super) incidental: Vec<u32>,
}

impl Organic {
    /// Restricts the contest to the changes that the proposal `tracks` makes to the own slate. `tracks` must be as long as
    /// that slate, and must have no position twice.
    ///
    /// `has_campaign` says whether a candidate may have been boosted. An added track that was not boosted is *incidental*,
    /// and enters without a token.
    pub fn propose(&mut self, tracks: Vec<u32>, relevances: &[f64], has_campaign: impl Fn(u32) -> bool) {
        assert!(self.rule().is_own && tracks.len() == self.length(), "a proposal is as long as the own slate");
        let mut is_proposed = vec![false; relevances.len()];
        let mut incidental = Vec::new();
        for &position in &tracks {
            assert!(!is_proposed[position as usize], "a proposal has each track once");
            is_proposed[position as usize] = true;
            // The cost of a track without a valid relevance is unknown, so it stays out.
            let is_valid = !relevances[position as usize].is_nan();
            if position as usize >= self.length() && is_valid && !has_campaign(position) {
                incidental.push(position);
            }
        }
        self.proposal = Some(Proposal { tracks, is_proposed, incidental });
    }

    /// Whether there is a proposal, and it does not have this candidate.
    pub fn is_left_out(&self, position: u32) -> bool {
        self.proposal.as_ref().is_some_and(|proposal| !proposal.has(position))
    }
}

impl Proposal {
    pub(super) fn has(&self, position: u32) -> bool {
        self.is_proposed[position as usize]
    }

    /// Puts the tracks of a slate into the proposal's order. A track whose swap was undone comes after the tracks that
    /// precede it in the own slate. The `pinned` tracks keep their positions of the own slate.
    pub(super) fn order(&self, slate: &[u32], pinned: &[u32]) -> Vec<u32> {
        let mut is_played = vec![false; self.is_proposed.len()];
        for &position in slate {
            is_played[position as usize] = true;
        }
        assert!(pinned.is_sorted(), "each pin is inserted behind the earlier ones");
        let is_free = |position: &u32| is_played[*position as usize] && pinned.binary_search(position).is_err();
        let mut ordered: Vec<u32> = self.tracks.iter().copied().filter(is_free).collect();
        for returning in (0..slate.len() as u32).filter(|position| is_free(position) && !self.has(*position)) {
            let last_earlier = ordered.iter().rposition(|position| *position < returning);
            ordered.insert(last_earlier.map_or(0, |at| at + 1), returning);
        }
        for &position in pinned {
            ordered.insert(position as usize, position);
        }
        assert_eq!(ordered.len(), slate.len(), "no pinned track is displaced");
        ordered
    }
}
