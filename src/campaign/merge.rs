//! What a campaign bids for a candidate, and which of several bids gets it.

use std::cmp::Ordering;

/// A campaign's bid for a candidate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bid {
    /// Position of the candidate in the request.
    pub candidate: u32,
    /// Position of the campaign among the candidate's campaigns. Only the caller reads it.
    pub entry: u32,
    /// Campaign's key.
    pub campaign: u64,
    /// Promotion score, above 0.
    pub score: f64,
    /// What the campaign pays for a delivery, micros; 0: not known.
    pub price_micros: u64,
    /// Decides between equals: another number in each request (see [`chance`]).
    pub chance: u64,
}

/// The chance of a campaign in one request. `seed` differs from request to request.
pub fn chance(seed: u64, campaign: u64) -> u64 {
    // The finaliser of splitmix64: each bit of the input changes half of the output.
    let mut mixed = seed ^ campaign.rotate_left(32);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

impl Bid {
    /// Whether both are the bid of one campaign for one candidate.
    pub fn is_for_same(&self, other: &Bid) -> bool {
        (self.candidate, self.campaign) == (other.candidate, other.campaign)
    }

    /// Who gets a candidate that several campaigns promote: the dearest, then whom chance prefers. Their scores say how
    /// far each is behind its plan: the one that is ahead would get all, and none after that, by turns.
    pub(crate) fn prevails(&self, other: &Bid) -> Ordering {
        let by_chance = self.chance.cmp(&other.chance).then(self.campaign.cmp(&other.campaign));
        other.price_micros.cmp(&self.price_micros).then(by_chance)
    }
}
