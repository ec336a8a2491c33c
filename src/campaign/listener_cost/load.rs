//! Compares what promotion takes with both limits, and follows the tighter one.

use super::{Limits, SlateCost};

/// The mean cost covers about this many slates, and the displaced share about this many unprotected tracks.
const MEMORY_SLATES: f64 = 200.0;
const MEMORY_TRACKS: f64 = 500.0;
/// The displaced share starts as if this many tracks had stayed.
const PRIOR_TRACKS: f64 = 10.0;

/// The recent use of the limits. Index 0 is about paid campaigns, and index 1 about all promotion.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    /// Decayed sums over slates.
    slates: f64,
    costs: [f64; 2],
    tracks_in_slates: f64,
    /// Decayed sums over unprotected tracks.
    tracks: f64,
    displaced: [f64; 2],
}

impl Load {
    /// Counts a slate. Returns its use of the tighter limit. On average,
    /// that is 1 when the limit is met.
    ///
    /// The earlier slates decide which limit is tighter. The larger of two noisy numbers would be too high on average.
    pub(super) fn observe(&mut self, limits: Limits, slate: &SlateCost) -> [f64; 2] {
        let costs = [slate.cost - slate.opt_ins.cost, slate.cost];
        let displaced = [slate.displacement.displaced_by_paid, slate.displacement.displaced];
        let displaced = displaced.map(f64::from);
        let tracks = f64::from(slate.displacement.tracks);
        let mean_tracks = (self.tracks_in_slates / self.slates.max(1.0)).max(1.0);
        let loads = std::array::from_fn(|round| {
            let [of_cost, of_share] = self.means(limits, round);
            if of_share > of_cost {
                // A slate without unprotected tracks says nothing about their share, so it counts as 1.
                1.0 + (displaced[round] / limits.displaced_share - tracks) / mean_tracks
            } else {
                costs[round] / limits.cost
            }
        });
        let keep = 1.0 - 1.0 / MEMORY_SLATES;
        let keep_tracks = (-tracks / MEMORY_TRACKS).exp();
        self.slates = self.slates * keep + 1.0;
        self.tracks_in_slates = self.tracks_in_slates * keep + tracks;
        self.tracks = self.tracks * keep_tracks + tracks;
        for round in 0..2 {
            self.costs[round] = self.costs[round] * keep + costs[round];
            self.displaced[round] = self.displaced[round] * keep_tracks + displaced[round];
        }
        loads
    }

    /// The recent use of the limit on cost, and of that on the displaced share.
    fn means(&self, limits: Limits, round: usize) -> [f64; 2] {
        let share = self.displaced[round] / (self.tracks + PRIOR_TRACKS);
        // A limit of 1 is none. Its load could never exceed 1, but it could hide that of the cost.
        let of_share = if limits.displaced_share < 1.0 { share / limits.displaced_share } else { 0.0 };
        [self.costs[round] / self.slates.max(1.0) / limits.cost, of_share]
    }

    /// How much paid campaigns have lately used of the limit on the displaced share.
    pub(super) fn paid_use_of_share(&self, limits: Limits) -> f64 {
        self.means(limits, 0)[1]
    }
}
