//! Finds the highest rate that a cluster sustains.

use std::time::Duration;

use super::{Progress, load::Load, report::Trial};

/// The search ends when the highest rate that held and the lowest that did not differ by less than this factor.
const PRECISION: f64 = 1.05;
/// Maximum number of measurements.
const TRIALS_MAX: usize = 16;

/// The next rate to try, given the earlier rates and whether each held. Returns `None` when the search is over.
fn next(first: f64, trials: &[(f64, bool)]) -> Option<f64> {
    let highest = trials.iter().filter(|(_, held)| *held).map(|(rate, _)| *rate).reduce(f64::max);
    // A failure below a rate that held was caused by noise, so the search ignores it.
    let failed = trials.iter().filter(|(rate, held)| !held && highest.is_none_or(|highest| *rate > highest));
    let lowest = failed.map(|(rate, _)| *rate).reduce(f64::min);
    match (highest, lowest) {
        (None, None) => Some(first),
        (Some(highest), None) => Some(2.0 * highest),
        (None, Some(lowest)) => Some(lowest / 2.0).filter(|rate| *rate >= 1.0),
        (Some(highest), Some(lowest)) => (lowest / highest > PRECISION).then(|| (highest * lowest).sqrt()),
    }
}

/// Measures at one rate after the other, and begins with the rate `first`. Returns all measurements.
///
/// # Errors
/// The runtime is shutting down.
pub async fn highest_rate(
    load: &Load,
    first: f64,
    p99_max: Duration,
    tell: &(dyn Fn(Progress<'_>) + Sync),
) -> anyhow::Result<Vec<Trial>> {
    let mut trials: Vec<Trial> = Vec::new();
    while trials.len() < TRIALS_MAX {
        let held: Vec<(f64, bool)> = trials.iter().map(|trial| (trial.rate_per_s, trial.holds(p99_max))).collect();
        let Some(rate) = next(first, &held) else { break };
        trials.push(load.measure(rate, tell).await?);
    }
    Ok(trials)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_finds_the_capacity_from_above_and_from_below() {
        for capacity in [3.0, 700.0, 1_000.0, 1_001.0, 50_000.0] {
            let mut trials = Vec::new();
            while let Some(rate) = next(1_000.0, &trials) {
                trials.push((rate, rate <= capacity));
            }
            let highest = trials.iter().filter(|(_, held)| *held).map(|(rate, _)| *rate).fold(0.0, f64::max);
            assert!(highest <= capacity && highest * PRECISION > capacity, "{capacity}: {trials:?}");
            assert!(trials.len() <= TRIALS_MAX, "{capacity}: {trials:?}");
        }
        assert_eq!(next(1.0, &[(1.0, false)]), None, "nothing is answered at all");
    }
}
