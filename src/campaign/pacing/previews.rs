//! Computes the pacing threshold for a campaign that gets previews but no requests for offers or slots.
//!
//! Previews must not change what the pacer has learned from offers and slots. This estimator is therefore separate, and
//! is dropped as soon as other traffic arrives. It lets as many previews pass as the budget could pay for.

use super::{StepInput, ratios::Ratios};
use crate::{explain::NO_TRAFFIC_MS, traffic::Ratio};

/// What the previews have shown so far.
#[derive(Clone, Debug, Default)]
pub(super) struct Previews {
    ratios: Ratios,
    /// Previews per millisecond.
    rate: Ratio,
    last_ms: Option<u64>,
    /// The value per micro above which a preview passes. It is `None` until the rate is known.
    pub(super) threshold: Option<f64>,
}

impl Previews {
    /// Learns from the previews of a step, and aims at placements that cost `micros_per_ms`.
    pub(super) fn step(&mut self, input: &StepInput, price_micros: u64, micros_per_ms: f64) {
        let count = input.previews as f64;
        self.ratios.observe(input.samples(), count, price_micros as f64);
        if let Some(last_ms) = self.last_ms.replace(input.now_ms) {
            let elapsed_ms = input.now_ms.saturating_sub(last_ms) as f64;
            self.rate.add((-elapsed_ms / NO_TRAFFIC_MS as f64).exp(), count, elapsed_ms);
        }
        self.threshold = self.rate.value().and_then(|rate| self.ratios.threshold(micros_per_ms / rate));
    }
}
