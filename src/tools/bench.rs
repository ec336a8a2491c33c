//! Measures how many requests a cluster answers, how quickly, and for how much CPU time.
//!
//! Requests are sent at a constant rate, whether or not earlier ones have been answered. A latency counts from the
//! moment at which its request was due, so a stall of the cluster shows in every request that it delayed. If a
//! slate takes two calls, its latency covers both.

mod load;
mod mix;
mod plot;
mod report;
mod search;

use std::time::Duration;

use andante_api::v1::ListCampaignsRequest;
use andante_client::{Client, ClientConfig};

pub use load::Load;
pub use mix::Mix;
pub use plot::plot;
pub use report::{Latency, Report, Trial};
pub use search::highest_rate;

/// The owner of the benchmark's campaigns.
const OWNER: &str = "andante-bench";

/// What to measure.
#[derive(Debug, Clone)]
pub struct Options {
    /// The nodes, and how to reach them. Its deadline for slates limits the latencies.
    pub client: ClientConfig,
    /// Connections to each node.
    pub connections: usize,
    /// Campaigns and requests.
    pub mix: Mix,
    /// Requests per second. With `p99_max` the search begins there.
    pub rate_per_s: f64,
    /// If set, the benchmark searches for the highest rate whose 99th percentile of latency is at most this.
    pub p99_max: Option<Duration>,
    /// Length of a measurement.
    pub length: Duration,
    /// The load runs for this long before each measurement, so that connections open and campaigns get allowances.
    pub warm_up: Duration,
}

/// The progress of a benchmark.
#[derive(Debug)]
pub enum Progress<'a> {
    /// A measurement begins with this number of requests per second.
    Measuring(f64),
    /// A measurement has ended.
    Measured(&'a Trial),
}

/// Returns the name of a campaign that no benchmark has created, if the cluster has one.
///
/// # Errors
/// The campaigns cannot be listed.
pub async fn other_campaign(config: &ClientConfig) -> anyhow::Result<Option<String>> {
    let client = Client::production(config.clone())?;
    let mut request = ListCampaignsRequest { with_opt_ins: true, page_size: 1_000, ..Default::default() };
    loop {
        let page = client.list_campaigns(request.clone()).await?;
        let mut specs = page.campaigns.into_iter().filter_map(|campaign| campaign.spec);
        if let Some(other) = specs.find(|spec| spec.owner != OWNER) {
            return Ok(Some(other.name));
        }
        if page.next_page_token.is_empty() {
            return Ok(None);
        }
        request.page_token = page.next_page_token;
    }
}

/// Creates campaigns, measures, and deletes them.
///
/// # Errors
/// The configuration is invalid, the campaigns can't be created, or no node answers.
pub async fn run(options: &Options, tell: &(dyn Fn(Progress<'_>) + Sync)) -> anyhow::Result<Report> {
    let load = Load::prepare(options).await?;
    let measured = match options.p99_max {
        None => load.measure(options.rate_per_s, tell).await.map(|trial| vec![trial]),
        Some(p99_max) => highest_rate(&load, options.rate_per_s, p99_max, tell).await,
    };
    // The measurement is reported even if some campaigns cannot be deleted.
    let left = load.clean_up().await;
    Ok(Report::new(options, measured?, left))
}
