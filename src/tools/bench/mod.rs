//! Load at a constant rate, as independent callers cause it: what a cluster answers, how quickly, and what it costs.
//!
//! Each request is sent when it is due, whatever became of the earlier ones, and its latency counts from then. So a
//! cluster that stalls can't hide the requests that it held up.

mod load;
mod mix;
mod plot;
mod report;
mod search;

use std::time::Duration;

use andante_client::ClientConfig;

pub use load::Load;
pub use mix::Mix;
pub use plot::plot;
pub use report::{Latency, Report, Trial};

/// What to measure.
#[derive(Debug, Clone)]
pub struct Options {
    /// The nodes, and how to reach them. Its deadline for scores limits the latency.
    pub client: ClientConfig,
    /// Connections to each node.
    pub connections: usize,
    /// Campaigns and requests.
    pub mix: Mix,
    /// Requests per second. With `p99_max` the search begins there.
    pub rate_per_s: f64,
    /// Finds the highest rate at which this part of the latencies, the 99th percentile, stays below this.
    pub p99_max: Option<Duration>,
    /// Length of a measurement.
    pub length: Duration,
    /// Time before it, with the same load: connections open, campaigns wake.
    pub warm_up: Duration,
}

/// What happens meanwhile.
#[derive(Debug)]
pub enum News<'a> {
    /// So many campaigns are there.
    Imported(usize),
    /// A measurement begins, at this rate per second.
    Begins(f64),
    /// It has ended.
    Measured(&'a Trial),
}

/// Creates campaigns, measures, and deletes them.
///
/// # Errors
/// The configuration is invalid, the campaigns can't be created, or no node answers.
pub async fn run(options: &Options, tell: &(dyn Fn(News<'_>) + Sync)) -> anyhow::Result<Report> {
    let load = Load::prepare(options, tell).await?;
    let measured = match options.p99_max {
        None => load.measure(options.rate_per_s, tell).await.map(|trial| vec![trial]),
        Some(p99_max) => search::highest_rate(&load, options.rate_per_s, p99_max, tell).await,
    };
    // What was measured counts, even if the campaigns stay until the end of their flights.
    let left = load.clean_up().await;
    Ok(Report::new(options, measured?, left))
}
