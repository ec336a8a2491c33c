//! Saves work on candidates that need a boost above the campaign's cap, as most candidates of a long request do.
//!
//! They cannot win, but pacing and explanations must know how many there are. A cell counts the first ones of each minute
//! exactly, which is all of them for a campaign with little traffic. It then counts a random sample with rising weights,
//! so the expected count is right. For any other candidate, the request reads nothing that the cell points to.

use std::sync::atomic::{AtomicU32, Ordering};

use andante_campaign::{
    explain::LostReason,
    goal::GoalKind,
    score::{scattered, value_of_need},
};

use super::{Candidate, Cell, ScoreQuery};

const WINDOW_MS: u64 = 60_000;
/// The weight doubles after this many samples in a window.
const SAMPLES_PER_WEIGHT: u32 = 16;
/// The weight doubles at most this many times.
const DOUBLINGS_MAX: u32 = 4;
/// The low bits of [`Reach::samples`], which hold the count.
const COUNT_BITS: u32 = 8;

/// What a cell needs to recognise and count such candidates. It lies inside the cell, so that no pointer is followed.
pub(super) struct Reach {
    /// The bits of a float that is above the boost cap.
    cap: AtomicU32,
    /// The number of the current window, and the count of its samples.
    samples: AtomicU32,
}

impl Reach {
    pub(super) fn new(boost_cap: f64) -> Self {
        let reach = Self { cap: AtomicU32::new(0), samples: AtomicU32::new(0) };
        reach.set(boost_cap);
        reach
    }

    /// Stores the boost cap as an `f32`. It rounds up, so that no candidate within reach is ever skipped.
    pub(super) fn set(&self, boost_cap: f64) {
        self.cap.store((boost_cap as f32).next_up().to_bits(), Ordering::Relaxed);
    }

    /// Decides whether to count a candidate. Returns how many candidates it stands for, or `None` if it is left out.
    ///
    /// A candidate is counted with the probability 1 / weight, and the weight doubles as the `window` collects samples.
    /// `draw` is a random number from 0 to 1.
    #[inline]
    fn sample(&self, window: u32, draw: f64) -> Option<u32> {
        let window_base = window << COUNT_BITS;
        let above_base = self.samples.load(Ordering::Relaxed).wrapping_sub(window_base);
        let is_same_window = above_base >> COUNT_BITS == 0;
        let count = if is_same_window { above_base } else { 0 };
        let doublings = count / SAMPLES_PER_WEIGHT;
        let weight = 1 << doublings;
        if draw * f64::from(weight) >= 1.0 {
            return None;
        }
        if doublings < DOUBLINGS_MAX {
            // Two requests may write the same count. The weights then rise later, which changes no expectation.
            self.samples.store(window_base + count + 1, Ordering::Relaxed);
        }
        Some(weight)
    }
}

impl Cell {
    /// Whether a candidate that needs this boost is out of the campaign's reach.
    #[inline]
    pub fn is_out_of_reach(&self, need: f64) -> bool {
        need >= f32::from_bits(self.reach.cap.load(Ordering::Relaxed)).into()
    }

    /// Counts a candidate that needs this boost and is out of reach, if it is sampled.
    #[inline]
    pub(crate) fn pass_out_of_reach(&self, query: &ScoreQuery, candidate: Candidate, need: f64) {
        // Offset the time by a part of the key, so that the windows of different cells begin at different times.
        let window = (query.monotonic_ms + (self.key >> 32)) / WINDOW_MS;
        if let Some(weight) = self.reach.sample(window as u32, query.random(!self.key, candidate.track)) {
            self.count_out_of_reach(query, candidate, need, weight);
        }
    }

    /// Counts a sampled candidate `weight` times as a loss. If it reaches the relevance floor, it also counts as that many
    /// opportunities out of reach, which can make the step of a paid campaign due. Nothing is counted if the campaign does not
    /// target the request or is quarantined.
    fn count_out_of_reach(&self, query: &ScoreQuery, candidate: Candidate, need: f64, weight: u32) {
        let view = self.view.load();
        let track = candidate.track;
        if self.wake_for(query, &view, track).is_err() {
            return;
        }
        let Ok(admitted) = view.admit(query, candidate) else {
            return self.traffic().lost_many(LostReason::RelevanceFloor, weight);
        };
        let lost = if admitted.is_held_back { LostReason::HeldBack } else { LostReason::BoostCap };
        self.traffic().lost_many(lost, weight);
        if view.settings.goal == GoalKind::OptIn {
            // An opt-in has no threshold on value per price, so its value and its price are placeholders.
            self.traffic().opportunity_out_of_reach(weight, 0.0, 1);
            return;
        }
        let value = scattered(admitted.track_quality.quality, query.random(self.key, track)) * value_of_need(need);
        let before = self.traffic().opportunity_out_of_reach(weight, value, view.settings.price_micros);
        let threshold = self.schedule().step_threshold();
        if before < threshold && threshold <= before + u64::from(weight) {
            self.schedule().wake_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::merge::chance;

    use super::*;

    /// The samples and their summed weight, for this many candidates in each of 200 windows.
    fn count(each: u64) -> (u64, u64) {
        let reach = Reach::new(1.0);
        let draws = (0..200 * each).map(|at| ((at / each) as u32, chance(at, 1) as f64 / 2f64.powi(64)));
        let weights: Vec<u64> = draws.filter_map(|(window, draw)| reach.sample(window, draw)).map(u64::from).collect();
        (weights.len() as u64 / 200, weights.iter().sum::<u64>() / 200)
    }

    #[test]
    fn few_candidates_are_counted_exactly_and_many_by_a_sample_with_the_right_sum() {
        assert_eq!(count(16), (16, 16));
        for (each, samples_max) in [(100, 50), (3_000, 250)] {
            let (samples, sum) = count(each);
            assert!(samples <= samples_max && sum.abs_diff(each) <= each / 30, "{samples} and {sum} of {each}");
        }
    }
}
