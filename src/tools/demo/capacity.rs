//! Finds a request rate that this machine handles with ease, before the day begins.
//!
//! The three nodes and the load generator share the machine. Near its full throughput, a score waits in queues for much
//! longer than it takes to compute, and the demo would show that wait. The trial therefore judges latency and not
//! throughput: it doubles the rate for as long as the median stays low.

use std::{sync::Arc, time::Duration};

use andante_api::v1::DeleteCampaignRequest;
use futures::future::try_join_all;
use tokio::time::{Instant, sleep_until};

use crate::{
    demo::{DEFAULT_REQUESTS_PER_S, Flight, load::Load, profile, traffic::Day},
    load::{Slates, at_rate},
    verify::MeteredClient,
};

/// The rate of a machine that passes no stage. With fewer requests, budgets would pay for only a few deliveries.
const REQUESTS_PER_S_MIN: u64 = 125;
/// The average rates that the trial tries, in this order. Each stage plays the busiest hour of a day with that average.
pub(super) const RATES_PER_S: [u64; 4] = [250, 500, 1_000, DEFAULT_REQUESTS_PER_S];
/// A stage passes if its median latency is at most this.
const MEDIAN_MAX: Duration = Duration::from_micros(1_500);
/// A stage must also get replies to this share of its requests, because unanswered requests have no latency yet.
const ANSWERED_SHARE_MIN: f64 = 0.9;
/// Length of a stage.
const STAGE: Duration = Duration::from_millis(750);
/// In this time before the first stage, the connections open and the campaigns get their first allowances.
const WARM_UP: Duration = Duration::from_secs(1);
/// Campaigns of the trial.
const CAMPAIGNS: usize = 120;
/// Different requests of the trial. They repeat.
const REQUESTS: usize = 2_000;
/// Length of the trial's flights.
const FLIGHT: Duration = Duration::from_secs(60);
/// Each budget of the trial pays for this many deliveries, so pacing holds no placement back.
const DELIVERIES: u64 = 1_000_000;

/// The result of a trial.
#[derive(Debug, Clone, Copy)]
pub(super) struct Capacity {
    /// The highest average rate that passed.
    pub(super) requests_per_s: u64,
    /// How long the import of the trial's campaigns took.
    pub(super) import: Duration,
}

/// Tries the `rates_per_s` with campaigns and tracks of its own, until one fails.
pub(super) async fn measure(client: &mut MeteredClient, seed: u64, rates_per_s: &[u64]) -> anyhow::Result<Capacity> {
    let mut day = tokio::task::spawn_blocking(move || Day::with_campaigns("trial", seed, REQUESTS, CAMPAIGNS)).await?;
    for campaign in &mut day.campaigns {
        campaign.spec.budget_micros = DELIVERIES * campaign.spec.price_micros;
    }
    let importing = Instant::now();
    let flight = Flight::import(client, &mut day, FLIGHT, Duration::ZERO).await?;
    let import = importing.elapsed();

    let day = Arc::new(day);
    let load = Load::new(day.clone(), flight, client.clone(), Arc::default());
    let mut requests_per_s = REQUESTS_PER_S_MIN;
    let mut end = Instant::now();
    let mut stages = Vec::new();
    for (i, &rate_per_s) in rates_per_s.iter().enumerate() {
        let start = end;
        let measured_from = if i == 0 { start + WARM_UP } else { start };
        end = measured_from + STAGE;
        stages.push(Stage { rate_per_s, start, measured_from, end });
    }
    let judging = async {
        for stage in &stages {
            sleep_until(stage.measured_from).await;
            load.played.lock().slates = Slates::default();
            sleep_until(stage.end).await;
            if !passes(&load.played.lock().slates, stage.rate_per_s) {
                break;
            }
            requests_per_s = stage.rate_per_s;
        }
    };
    // The outcomes that are still to come when the trial ends do not matter.
    tokio::select! {
        played = load.clone().play(stages.clone().into_iter().flat_map(Stage::schedule)) => played?,
        () = judging => {}
    }
    // Otherwise the trial's actors would keep running during the day.
    let delete = |name| client.inner().delete_campaign(DeleteCampaignRequest { name, ..Default::default() });
    try_join_all(day.positions().into_keys().map(delete)).await?;
    Ok(Capacity { requests_per_s, import })
}

#[derive(Clone, Copy)]
struct Stage {
    rate_per_s: u64,
    start: Instant,
    measured_from: Instant,
    end: Instant,
}

impl Stage {
    fn schedule(self) -> impl Iterator<Item = Instant> {
        at_rate(self.start, peak_per_s(self.rate_per_s)).take_while(move |due| *due < self.end)
    }
}

/// The rate in the busiest hour of a day with this average.
fn peak_per_s(rate_per_s: u64) -> f64 {
    rate_per_s as f64 * profile::peak_to_mean()
}

/// Whether the replies of a stage came quickly and almost completely.
fn passes(slates: &Slates, rate_per_s: u64) -> bool {
    let median = Duration::from_micros(slates.latency_micros.value_at_quantile(0.5));
    median <= MEDIAN_MAX && slates.answered as f64 >= ANSWERED_SHARE_MIN * peak_per_s(rate_per_s) * STAGE.as_secs_f64()
}

#[cfg(test)]
mod tests {
    use andante_api::v1::BuildSlateResponse;

    use super::*;

    #[test]
    fn a_stage_fails_if_its_replies_are_slow_or_missing() {
        // A stage for 1,000 requests per second sends about 1,230 requests.
        for (replies, micros, expected) in [(1_200, 900, true), (1_200, 2_000, false), (600, 900, false), (0, 0, false)]
        {
            let mut slates = Slates::default();
            (0..replies).for_each(|_| slates.add_reply(&BuildSlateResponse::default(), Duration::from_micros(micros)));
            assert_eq!(passes(&slates, 1_000), expected, "{replies} replies after {micros} us");
        }
    }
}
