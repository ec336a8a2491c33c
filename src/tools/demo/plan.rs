//! Reads the plan that the campaigns follow, and compares the spend with it.

use std::time::Duration;

use andante_api::v1::ListCampaignsRequest;
use andante_client::Client;
use tokio::time::{Instant, sleep_until, timeout};

use super::Flight;

/// The plan is read at the end of each hour of the day.
pub(super) const READINGS: u32 = 24;
/// A slower reading says too little about its moment, so it is left out.
const READING_MAX: Duration = Duration::from_millis(250);

/// What the campaigns should have billed at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    /// The share of the day that had passed.
    pub(super) at: f64,
    /// The share of the budgets.
    pub(super) share: f64,
}

/// Reads the plan until the day ends. The list begins with the start of the day, and lacks the readings that failed.
pub(super) async fn follow(client: Client, flight: Flight) -> Vec<Reading> {
    let mut readings = vec![Reading { at: 0.0, share: 0.0 }];
    for reading in 1..=READINGS {
        sleep_until(flight.at(f64::from(reading) / f64::from(READINGS))).await;
        let at = flight.share_at(Instant::now()).min(1.0);
        let list = client.list_campaigns(ListCampaignsRequest { page_size: 1_000, ..Default::default() });
        let Ok(Ok(list)) = timeout(READING_MAX, list).await else { continue };
        let mut planned_micros = 0;
        let mut budget_micros = 0;
        for campaign in list.campaigns {
            if let Some((spec, planned)) = campaign.spec.zip(campaign.planned_micros)
                && spec.end_ms == flight.end_ms
            {
                planned_micros += planned;
                budget_micros += spec.budget_micros;
            }
        }
        readings.push(Reading { at, share: planned_micros as f64 / budget_micros.max(1) as f64 });
    }
    readings
}

/// The largest difference between spend and plan, as a share of the budgets. `spend_micros` divides the day into equal
/// slices.
pub(super) fn distance(plan: &[Reading], spend_micros: &[u64], budget_micros: u64) -> f64 {
    let difference = |reading: &Reading| {
        let slices = reading.at * spend_micros.len() as f64;
        let part = |(slice, micros): (usize, &u64)| *micros as f64 * (slices - slice as f64).clamp(0.0, 1.0);
        let spent_micros: f64 = spend_micros.iter().enumerate().map(part).sum();
        (spent_micros / budget_micros.max(1) as f64 - reading.share).abs()
    };
    plan.iter().map(difference).fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_distance_is_the_largest_lead_or_lag() {
        let plan = [0.0, 0.25, 0.5, 1.0].map(|at| Reading { at, share: at });
        assert_eq!(distance(&plan, &[50, 50], 100), 0.0);
        assert_eq!(distance(&plan, &[75, 25], 100), 0.25);
        assert_eq!(distance(&plan, &[50, 0], 100), 0.5);
    }
}
