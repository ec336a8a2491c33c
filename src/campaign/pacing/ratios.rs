//! A histogram of a campaign's opportunities by their *ratio*, which is their value divided by their price.
//!
//! The pacer reads its threshold from the histogram. Older opportunities gradually lose their weight.

/// The width of a bin, in the logarithm of the ratio. [`crate::score::scattered`] varies each value by the same width,
/// so opportunities of equal value spread over at most two adjacent bins.
const WIDTH: f64 = crate::score::SCATTER;

/// The most bins. They span a factor of nine million below the highest ratio, and the lowest bin takes all below that.
const BINS: usize = 160;

/// The highest bin is dropped when its share of the money has faded below this.
const FADED: f32 = 1e-7;

/// The memory of the histogram spans about this many opportunities that pass the threshold. If 1 % pass, that makes
/// 5,000 opportunities. After that many, the older ones have about a third of their weight.
const TAKES: f64 = 50.0;

/// The shortest memory of the histogram, in opportunities.
const MEMORY_MIN: f64 = 400.0;
/// The longest memory of the histogram, in opportunities.
const MEMORY_MAX: f64 = 20_000.0;

/// The histogram is outdated when this many more opportunities should have passed its threshold than really did.
const SHORTFALL_MAX: f64 = 12.0;

/// One opportunity that passes makes up for this many expected ones. By chance alone, the shortfall then reaches its
/// limit once in many thousand placements.
const PASS_WEIGHT: f64 = 2.0;

/// One opportunity adds at most this much to the shortfall, so that a hundred weak requests never reach the limit.
const SHORTFALL_STEP_MAX: f64 = 0.05;

/// What was seen of the ratios in one bin.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Bin {
    /// Price of its opportunities, micros (decayed).
    pub(super) micros: f32,
    /// The sum of price times position over its opportunities. A position runs from 0 at the bin's lower end to 1 at its
    /// upper end, so `places / micros` is the mean position of the money.
    pub(super) places: f32,
}

/// Opportunities by their ratio of value to price.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Ratios {
    /// Logarithm of the lowest ratio of the first bin.
    from: f64,
    /// The bins in ascending order of their ratios. There are none until a ratio above 0 is seen.
    bins: Vec<Bin>,
    /// Opportunities (decayed).
    count: f64,
    /// The latest threshold.
    threshold: f64,
    /// The share of the opportunities that should pass that threshold.
    share: f64,
    /// A cumulative sum (CUSUM) of the opportunities that should have passed the threshold and did not.
    shortfall: f64,
}

impl Ratios {
    /// Adds `count` opportunities to the histogram, and lets the older ones fade. Their money, `count × price_micros`, is
    /// divided evenly among `ratios`, which are samples of their value per micro. The caller must leave the money of
    /// opportunities that no boost could win out of the mean `price_micros`.
    ///
    /// Returns whether the histogram was outdated, and has therefore discarded all earlier opportunities.
    pub(super) fn observe(&mut self, ratios: &[f32], count: f64, price_micros: f64) -> bool {
        self.add_shortfall(ratios);
        let is_outdated = self.shortfall > SHORTFALL_MAX;
        if is_outdated {
            *self = Self::default();
        }
        let memory = (TAKES / self.share).clamp(MEMORY_MIN, MEMORY_MAX);
        let keep = (-count / memory).exp();
        self.scale(keep as f32);
        self.count = self.count * keep + count;
        let micros_per_sample = (count * price_micros / ratios.len() as f64) as f32;
        for ratio in positive_ratios(ratios) {
            self.add(ratio.ln(), micros_per_sample);
        }
        // Drop the highest bins once almost all of their money has faded.
        let faded = FADED * self.bins.iter().map(|bin| bin.micros).sum::<f32>();
        while self.bins.pop_if(|bin| bin.micros <= faded).is_some() {}
        is_outdated
    }

    /// Adds to the shortfall if fewer of these samples pass the threshold than expected, and reduces it otherwise.
    ///
    /// A large shortfall shows that the histogram is outdated, as after some requests with unusually high relevance. Those
    /// requests would otherwise keep the threshold too high, and stop delivery for a long time.
    fn add_shortfall(&mut self, ratios: &[f32]) {
        for ratio in positive_ratios(ratios) {
            let passed = if ratio > self.threshold { PASS_WEIGHT } else { 0.0 };
            self.shortfall = (self.shortfall + self.share.min(SHORTFALL_STEP_MAX) - passed).max(0.0);
        }
    }

    /// Adds money at this logarithm of a ratio. The bins grow and move so that they always contain the highest ratio.
    fn add(&mut self, logarithm: f64, micros: f32) {
        if self.bins.is_empty() {
            self.from = logarithm;
        }
        let number = ((logarithm - self.from) / WIDTH).floor();
        // These many bins must be added at the lower and the upper end. A negative number casts to 0.
        let below = (-number as usize).min(BINS - self.bins.len());
        let above = (number as usize + 1).saturating_sub(self.bins.len());
        if below + above > 0 {
            // Reserve no spare capacity, because every campaign with traffic has bins and rarely adds more.
            self.bins.reserve_exact(below + above);
            self.bins.splice(..0, std::iter::repeat_n(Bin::default(), below));
            self.bins.resize(self.bins.len() + above, Bin::default());
            // If there are too many bins now, the lowest ones are merged.
            let excess = self.bins.len().saturating_sub(BINS);
            let folded: f32 = self.bins.drain(..excess).map(|bin| bin.micros).sum();
            self.bins[0].micros += folded;
            self.bins.shrink_to(BINS);
            self.from += WIDTH * (excess as f64 - below as f64);
        }
        let at = ((logarithm - self.from) / WIDTH).clamp(0.0, self.bins.len() as f64 - 1e-6);
        let bin = &mut self.bins[at as usize];
        bin.micros += micros;
        bin.places += micros * at.fract() as f32;
    }

    /// Multiplies the money in all bins by `factor`.
    fn scale(&mut self, factor: f32) {
        for Bin { micros, places } in &mut self.bins {
            *micros *= factor;
            *places *= factor;
        }
    }

    /// Sets and returns the threshold at which the campaign spends `rho_micros` per opportunity, averaged over passing and
    /// failing ones. It is 0 if even all opportunities together cost less, and `None` while the histogram is empty.
    pub(super) fn threshold(&mut self, rho_micros: f64) -> Option<f64> {
        if self.bins.is_empty() {
            return None;
        }
        let wanted = rho_micros * self.count;
        self.share = (wanted / self.bins.iter().map(|bin| f64::from(bin.micros)).sum::<f64>()).min(1.0);
        self.threshold = self.ratio_with_above(wanted);
        Some(self.threshold)
    }

    /// The share of the opportunities with a value that the latest threshold lets pass.
    pub(super) fn passing_share(&self) -> f64 {
        self.share
    }

    /// The ratio above which the opportunities cost `wanted` micros in total, or 0 if all of them cost no more than that.
    fn ratio_with_above(&self, wanted: f64) -> f64 {
        let mut above = 0.0;
        for (at, bin) in self.bins.iter().enumerate().rev() {
            let micros = f64::from(bin.micros);
            if micros > 0.0 && above + micros > wanted {
                // Assume that the money is spread evenly over a range that touches one end of the bin and is centred on
                // the money's mean position. A mean of 0.2 gives the range 0 to 0.4, and a mean of 0.9 gives 0.8 to 1.
                let middle = (f64::from(bin.places) / micros).clamp(0.0, 1.0);
                let from = (2.0 * middle - 1.0).max(0.0);
                let to = (2.0 * middle).min(1.0);
                let part = (wanted - above) / micros;
                return (self.from + WIDTH * (at as f64 + to - part * (to - from))).exp();
            }
            above += micros;
        }
        0.0
    }

    /// Adjusts the histogram after the price of all opportunities has changed by this factor.
    pub(super) fn reprice(&mut self, factor: f64) {
        self.from -= factor.ln();
        self.threshold /= factor;
        self.scale(factor as f32);
    }

    /// The state to store in a checkpoint.
    pub(super) fn parts(&self) -> Parts {
        Parts { from: self.from, first: 0, bins: self.bins.clone(), count: self.count }
    }

    /// Restores the histogram from a checkpoint. Returns `None` if the stored numbers are invalid, or if an older program
    /// has piled most of the money into an outermost bin.
    pub(super) fn restore(Parts { from, first, bins, count }: Parts) -> Option<Self> {
        let sound = from.is_finite() && count.is_finite() && count > 0.0;
        let fits = !bins.is_empty() && first.checked_add(bins.len()).is_some_and(|end| end <= BINS);
        let has_valid_sums =
            bins.iter().flat_map(|bin| [bin.micros, bin.places]).all(|sum| sum.is_finite() && sum >= 0.0);
        // Programs before feature level 4 never moved their bins. After an extreme first ratio, they put all later ones
        // into one of the outermost bins.
        let half = bins.iter().map(|bin| bin.micros).sum::<f32>() / 2.0;
        let is_at_top = first.checked_add(bins.len()) == Some(BINS);
        let is_stuck_low = first == 0 && bins.len() > 2 && bins[0].micros > half;
        let is_stuck_high = is_at_top && bins.last().is_some_and(|bin| bin.micros > half);
        if !sound || !fits || !has_valid_sums || is_stuck_low || is_stuck_high {
            return None;
        }
        let from = from + WIDTH * first as f64;
        Some(Ratios { from, bins, count, share: 1.0, ..Self::default() })
    }
}

/// The samples above 0, each limited to a finite number. An opportunity without value never passes, so it belongs in no bin.
fn positive_ratios(ratios: &[f32]) -> impl Iterator<Item = f64> {
    ratios.iter().filter(|ratio| **ratio > 0.0).map(|ratio| f64::from(ratio.min(f32::MAX)))
}

/// What is stored of [`Ratios`].
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Parts {
    /// Logarithm of the lowest ratio of bin 0.
    pub(super) from: f64,
    /// The number of the first of the bins.
    pub(super) first: usize,
    pub(super) bins: Vec<Bin>,
    /// Opportunities (decayed).
    pub(super) count: f64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::score::scattered;

    #[test]
    fn the_threshold_lets_as_much_pass_as_was_asked_for() {
        let mut ratios = Ratios::default();
        assert_eq!(ratios.threshold(1.0), None);
        for i in 0..20_000u32 {
            // Each ratio from 1 to 100 as often.
            ratios.observe(&[(i * 37 % 100 + 1) as f32], 1.0, 10.0);
        }
        // A tenth, a half of what all of them cost.
        for (rho_micros, threshold) in [(1.0, 91.0), (5.0, 51.0)] {
            let found = ratios.threshold(rho_micros).expect("there were some");
            assert!((found / threshold - 1.0).abs() < 0.05, "{rho_micros}: {found}");
        }
        assert_eq!(ratios.threshold(11.0), Some(0.0));
    }

    #[test]
    fn opportunities_of_one_value_are_shared_wherever_the_first_of_them_lay() {
        for first in 0..20u8 {
            let mut ratios = Ratios::default();
            let scattered = |chance: f64| scattered(3.0, chance) as f32;
            ratios.observe(&[scattered(f64::from(first) / 20.0)], 1.0, 10.0);
            // Evenly, in a jumbled order.
            for i in 0..5_000u32 {
                ratios.observe(&[scattered(f64::from(i * 37 % 100) / 100.0)], 1.0, 10.0);
            }
            for wanted in [0.03, 0.2, 0.5, 0.9] {
                let threshold = ratios.threshold(10.0 * wanted).expect("there were some");
                let passing = 1.0 - (threshold / scattered(0.0) as f64 - 1.0) / (1.05 / 0.95 - 1.0);
                assert!((passing - wanted).abs() < 0.02, "first {first}, wanted {wanted}: {passing}");
            }
        }
    }

    #[test]
    fn a_new_price_moves_the_threshold_with_it() {
        let mut ratios = Ratios::default();
        for i in 0..1_000u16 {
            ratios.observe(&[f32::from(i % 50 + 1)], 1.0, 10.0);
        }
        let before = ratios.threshold(3.0).expect("there were some");
        ratios.reprice(2.0);
        let after = ratios.threshold(6.0).expect("there were some");
        assert!((before / after - 2.0).abs() < 1e-3, "{before} {after}");
    }

    #[test]
    fn a_histogram_that_an_older_program_left_in_an_outermost_bin_is_not_restored() {
        let with = |first, micros: [f32; 2]| {
            let mut bins = vec![Bin::default(); BINS / 2 + 1];
            (bins[0].micros, bins[BINS / 2].micros) = micros.into();
            Ratios::restore(Parts { from: -90.0, first, bins, count: 400.0 })
        };
        // The first ratio lay in the middle bin, and all others far above it or far below it.
        assert_eq!((with(BINS / 2 - 1, [0.1, 4_000.0]), with(0, [4_000.0, 0.1])), (None, None));
        assert!(with(1, [4_000.0, 0.1]).is_some());
    }

    #[test]
    fn any_ratio_is_counted_and_only_sound_parts_are_restored() {
        let mut ratios = Ratios::default();
        for ratio in [1.0, 0.0, f32::INFINITY, f32::MAX, f32::MAX / 2.0, f32::MIN_POSITIVE] {
            ratios.observe(&[ratio], 1.0, 5.0);
        }
        assert!(ratios.threshold(1.0).is_some_and(f64::is_finite));
        let parts = ratios.parts();
        assert_eq!((parts.first, parts.bins.len()), (0, BINS));
        assert_eq!(Ratios::restore(parts.clone()).expect("they are sound").parts(), parts);
        let bin = Bin { micros: f32::NAN, places: 0.0 };
        for unsound in [
            Parts { from: f64::NAN, ..parts.clone() },
            Parts { first: 1, ..parts.clone() },
            Parts { bins: Vec::new(), ..parts.clone() },
            Parts { bins: vec![bin], ..parts },
        ] {
            assert_eq!(Ratios::restore(unsound.clone()), None, "{unsound:?}");
        }
    }
}
