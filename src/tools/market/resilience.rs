//! Judges how well the campaigns of a market have come through its shocks.

use std::ops::Range;

use andante_campaign::proto::Kind;
use serde::Serialize;

use super::{
    Shocks,
    record::{Balance, Record},
};

/// A campaign is sound if it delivers this share of its budget, and at most that share of its plays is unfunded.
const DELIVERED_MIN: f64 = 0.9;
const UNFUNDED_MAX: f64 = 0.1;

/// What shocks have done to a market. The plan follows the requests, and each budget counts with its plays.
#[derive(Clone, Debug, Serialize)]
pub struct Resilience {
    /// What happened.
    pub shocks: Shocks,
    /// The campaigns that delivered at least 90 %, with at most 10 % of their plays unfunded.
    pub sound_campaigns: usize,
    /// The share of the reported plays for which no money was free.
    pub unfunded_share: f64,
    /// The largest share of the budgets by which billable plays were ahead of the plan.
    pub lead: f64,
    /// The plays while reports were missing, as a multiple of the plan. It is the figure for the whole time or for its
    /// second half, whichever is higher.
    pub pace_without_reports: Option<f64>,
    /// The listener cost divided by the optimum's, if the market has computed that.
    pub cost_ratio: Option<f64>,
    /// The low and the high end of the projections after nine tenths of the flight, as shares of all booked plays.
    pub projected: [f64; 2],
    /// The share of those plays that were billed in the end.
    pub delivered: f64,
}

impl Resilience {
    /// `balances` are those of all campaigns after the last outcome.
    pub(super) fn new(shocks: &Shocks, record: &Record, balances: &[Balance], cost_ratio: Option<f64>) -> Self {
        let world = record.world;
        let booked: f64 = world.campaigns.iter().map(|plan| plan.plays() as f64).sum();
        let planned = |at_ms: u64| booked * before(&world.visits_ms, at_ms) / world.visits as f64;
        let mut plays_ms = Vec::new();
        let mut billable_ms = Vec::new();
        for (tally, plan) in record.tallies.iter().zip(&world.campaigns) {
            for placement in &tally.placements {
                let Some(fate) = placement.fate.filter(|fate| fate.kind == Kind::Stream) else { continue };
                plays_ms.push(placement.at_ms);
                if fate.delay_ms < plan.spec.hold_ms + plan.spec.late_window_ms {
                    billable_ms.push(placement.at_ms);
                }
            }
        }
        plays_ms.sort_unstable();
        billable_ms.sort_unstable();
        let leads = (1u32..).zip(&billable_ms).map(|(plays, at_ms)| (f64::from(plays) - planned(*at_ms)) / booked);
        let pace = |during: Range<u64>| {
            let [from_ms, until_ms] = [during.start, during.end].map(|ms| world.start_ms + ms);
            (before(&plays_ms, until_ms) - before(&plays_ms, from_ms)) / (planned(until_ms) - planned(from_ms)).max(1.0)
        };
        let highest_pace = |ms: &Range<u64>| pace(ms.clone()).max(pace(ms.start.midpoint(ms.end)..ms.end));
        let is_sound = |balance: &&Balance| {
            balance.billed_share() >= DELIVERED_MIN && unfunded_share(std::slice::from_ref(balance)) <= UNFUNDED_MAX
        };
        let low: f64 = record.projections.iter().map(|plays| plays.low).sum();
        let high: f64 = record.projections.iter().map(|plays| plays.high).sum();
        let billed: u64 = balances.iter().map(|balance| balance.billed).sum();
        Self {
            shocks: shocks.clone(),
            sound_campaigns: balances.iter().filter(is_sound).count(),
            unfunded_share: unfunded_share(balances),
            lead: leads.fold(0.0, f64::max),
            pace_without_reports: shocks.stall.as_ref().map(|stall| highest_pace(&stall.during_ms)),
            cost_ratio,
            projected: [low / booked, high / booked],
            delivered: billed as f64 / booked,
        }
    }
}

/// How many of these sorted times are not after the given one.
fn before(times_ms: &[u64], at_ms: u64) -> f64 {
    times_ms.partition_point(|ms| *ms <= at_ms) as f64
}

fn unfunded_share(balances: &[Balance]) -> f64 {
    let unfunded: u64 = balances.iter().map(|balance| balance.unfunded).sum();
    let billed: u64 = balances.iter().map(|balance| balance.billed).sum();
    unfunded as f64 / (billed + unfunded).max(1) as f64
}
