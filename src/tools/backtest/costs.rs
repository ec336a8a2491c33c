//! The cost of escrow: a table over delays and billable shares, with the best possible values.

use serde::Serialize;

use super::{BacktestError, Options, replay};
use crate::trace::Row;

/// Delays of outcomes, as shares of the flight.
pub const DELAYS: [f64; 6] = [0.001, 0.002, 0.005, 0.01, 0.02, 0.05];

/// Billable shares.
pub const SHARES: [f64; 5] = [0.05, 0.1, 0.2, 0.5, 1.0];

/// One cell of the table.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Cost {
    /// Delay of outcomes, as a share of the flight.
    pub delay: f64,
    /// Billable share.
    pub billable_share: f64,
    /// Billed over budget.
    pub utilisation: f64,
    /// Highest possible utilisation: every opportunity is taken while money is free.
    pub possible: f64,
    /// Value over the hindsight optimum, which ignores escrow.
    pub value_ratio: f64,
    /// Must be 0.
    pub overspend_micros: u64,
}

/// Runs a backtest for each delay and share; calls `progress` after each.
///
/// # Errors
/// See [`BacktestError`].
pub fn table(rows: &[Row], options: &Options, mut progress: impl FnMut()) -> Result<Vec<Cost>, BacktestError> {
    let mut costs = Vec::with_capacity(DELAYS.len() * SHARES.len());
    for delay in DELAYS {
        for billable_share in SHARES {
            let (report, _) = replay(rows, &Options { delay, billable_share, ..options.clone() })?;
            costs.push(Cost {
                delay,
                billable_share,
                utilisation: report.utilisation,
                possible: possible(delay, billable_share, options.budget_fraction),
                value_ratio: report.value_ratio,
                overspend_micros: report.overspend_micros,
            });
            progress();
        }
    }
    Ok(costs)
}

/// Highest share of the budget that can be billed. Within each delay all opportunities are taken while money is free, and
/// `billable_share` of them is billed; the rest of the money is free again in the next delay. (The cluster's allowances hold
/// money a little longer, for the rest of their life and the margin.)
fn possible(delay: f64, billable_share: f64, budget_fraction: f64) -> f64 {
    // In units of the budget: the total price of all rows.
    let offered = 1.0 / (budget_fraction * billable_share);
    let mut billed = 0.0f64;
    let mut time = 0.0;
    while time < 1.0 {
        let window = delay.min(1.0 - time);
        billed += billable_share * (1.0 - billed).min(offered * window);
        time += delay;
    }
    billed.min(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_possible_utilisation_falls_with_delay_and_unbillable_placements() {
        assert!((possible(0.01, 1.0, 0.125) - 1.0).abs() < 1e-9);
        // 20 delays, each billing a twentieth of the remaining budget.
        assert!((possible(0.05, 0.05, 0.01) - (1.0 - 0.95f64.powi(20))).abs() < 1e-9);
        assert!(possible(0.01, 0.1, 0.125) > possible(0.02, 0.1, 0.125));
        assert!(possible(0.02, 0.1, 0.125) > possible(0.02, 0.05, 0.125));
    }
}
