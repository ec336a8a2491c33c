//! Estimates what a frequency cap costs, without keeping any listener.
//!
//! A sketch estimates how many pairs of its items are equal (Charikar, Chen and Farach-Colton, "Finding frequent items in
//! data streams", 2002). The sketches of several nodes can be added.

use crate::{merge::chance, proto::RepeatSketch};

/// The sums of a sketch. Its estimate then has an error of 9 %.
const SUMS: usize = 256;
/// Fewer equal pairs for each item cannot be told from that error.
const PAIRS_MIN: f64 = 0.25;

impl RepeatSketch {
    pub(super) fn empty() -> Self {
        Self { sums: vec![0.0; SUMS], ..Self::default() }
    }

    #[inline]
    pub(super) fn add(&mut self, one: u64, other: u64) {
        let hash = chance(one, other);
        if let Some(sum) = self.sums.get_mut(hash as usize % SUMS) {
            *sum += if hash >> 63 == 0 { 1.0 } else { -1.0 };
        }
        self.items += 1.0;
        self.squares += 1.0;
    }

    pub(super) fn fade(&mut self, decay: f64) {
        self.sums.iter_mut().for_each(|sum| *sum *= decay as f32);
        self.items *= decay;
        self.squares *= decay * decay;
    }

    pub(super) fn pool(&mut self, other: &Self) {
        self.sums.iter_mut().zip(&other.sums).for_each(|(sum, other)| *sum += other);
        self.items += other.items;
        self.squares += other.squares;
    }

    fn equal_pairs(&self) -> f64 {
        (self.sums.iter().map(|sum| f64::from(*sum).powi(2)).sum::<f64>() - self.squares).max(0.0)
    }
}

/// The number of listeners who get a campaign's candidates, if these are in this share of all requests. Frequent
/// listeners count for more than their number. The result is infinite if hardly any listener has returned.
pub(super) fn audience(listeners: &RepeatSketch, candidates: &RepeatSketch, share: f64) -> f64 {
    let pairs = listeners.equal_pairs();
    if pairs <= PAIRS_MIN * listeners.squares {
        return f64::INFINITY;
    }
    // The probability that another request of the same listener has a candidate again.
    let again = candidates.equal_pairs() / (pairs * candidates.items.max(1.0) / listeners.items);
    listeners.items.powi(2) / pairs * (share / again.clamp(f64::MIN_POSITIVE, 1.0)).min(1.0)
}

/// The share of placements that a cap allows, if a listener would otherwise get `mean` of them in one window. It
/// approximates a Poisson distribution. For example, a cap of 1 allows 63 % at a mean of 1.
pub(super) fn allowed_share(cap: u32, mean: f64) -> f64 {
    if mean <= 0.0 {
        return 1.0;
    }
    let cap = f64::from(cap);
    let (sharpness, low, high) = (1.5 * cap.sqrt(), mean.min(cap), mean.max(cap));
    low / mean / (1.0 + (low / high).powf(sharpness)).powf(1.0 / sharpness)
}
