//! Estimates how many listeners an [`Audience`] has.

use crate::history::{
    Audience,
    sketch::{RANKS, REGISTERS, Sketch},
};

/// The estimated figures of an audience.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Figures {
    /// The distinct listeners who streamed.
    pub listeners: u64,
    /// Those among them who were new.
    pub new_listeners: u64,
    /// The distinct listeners who saved.
    pub savers: u64,
    /// The savers as a share of those who streamed or saved, from 0 to 1.
    pub save_share: f64,
}

impl Audience {
    /// Estimates the figures.
    pub fn figures(&self) -> Figures {
        let mut all = self.streamed.clone();
        all.merge(&self.saved);
        let [listeners, new, savers, all] = [&self.streamed, &self.new, &self.saved, &all].map(count);
        // The exact count of a small set can exceed the estimate of a slightly larger one.
        let save_share = savers as f64 / all.max(savers).max(1) as f64;
        Figures { listeners, new_listeners: new.min(listeners), savers, save_share }
    }
}

/// Uses the improved estimator of Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017), which
/// needs no table of corrections. Its term for full registers is left out, because they need about 2^64 listeners.
pub(crate) fn count(sketch: &Sketch) -> u64 {
    let registers = match sketch {
        Sketch::Codes(codes) => return codes.len() as u64,
        Sketch::Registers(registers) => registers,
    };
    let mut with_rank = [0_u32; RANKS];
    registers.iter().for_each(|rank| with_rank[usize::from(*rank)] += 1);
    let size = REGISTERS as f64;
    let used = with_rank[1..].iter().rev().fold(0.0, |sum, registers| (sum + f64::from(*registers)) / 2.0);
    let empty_share = f64::from(with_rank[0]) / size;
    // The series has converged after this many terms, even if only one register is in use.
    let sigma = (0..20).fold(empty_share, |sum, k| sum + empty_share.powi(2 << k) * f64::from(1_u32 << k));
    (size * size / (2.0 * std::f64::consts::LN_2 * (used + size * sigma))).round() as u64
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::history::sketch::code;

    fn of(listeners: Range<u64>) -> Sketch {
        let mut sketch = Sketch::default();
        listeners.clone().step_by(1_000).for_each(|from| sketch.add((from..listeners.end.min(from + 1_000)).map(code)));
        sketch
    }

    #[test]
    fn counts_are_exact_while_small_and_within_5_percent_at_any_size() {
        for (size, sets) in [(0, 1), (1, 20), (100, 20), (513, 100), (3_000, 100), (12_000, 40), (2_000_000, 1)] {
            let error = |set: u64| count(&of(set << 32..(set << 32) + size)) as f64 - size as f64;
            let errors: Vec<f64> = (0..sets).map(error).collect();
            let allowed = if size <= 100 { 0.0 } else { 0.05 * size as f64 };
            let within = errors.iter().filter(|error| error.abs() <= allowed).count();
            assert!(within * 100 >= errors.len() * 97, "{size}: {errors:?}");
            let bias = errors.iter().sum::<f64>() / sets as f64;
            assert!(sets < 40 || bias.abs() <= 0.006 * size as f64, "{size}: {bias}");
        }
    }

    #[test]
    fn no_part_exceeds_its_whole() {
        for first in (0..40).map(|set| set << 32) {
            let streamed = of(first..first + 514);
            let part = of(first..first + 512);
            let figures = Audience { streamed, new: part.clone(), saved: part }.figures();
            assert!(figures.new_listeners <= figures.listeners && figures.save_share <= 1.0, "{figures:?}");
        }
        let figures = Audience { streamed: of(0..2), new: Sketch::default(), saved: of(1..4) }.figures();
        assert_eq!(figures, Figures { listeners: 2, new_listeners: 0, savers: 3, save_share: 0.75 });
        assert_eq!(Audience::default().figures(), Figures::default());
    }
}
