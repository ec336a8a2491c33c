//! What a benchmark found: for scripts as JSON, for people as text.

use std::{collections::BTreeMap, fmt, time::Duration};

use hdrhistogram::Histogram;
use serde::Serialize;

use super::Options;

/// Latencies from the moment that each request was due, microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Latency {
    /// The median.
    pub p50_micros: u64,
    /// 90 % were as quick as this.
    pub p90_micros: u64,
    /// 99 %.
    pub p99_micros: u64,
    /// 99.9 %.
    pub p999_micros: u64,
    /// The longest one.
    pub max_micros: u64,
}

impl Latency {
    pub(super) fn of(histogram: &Histogram<u64>) -> Self {
        let [p50_micros, p90_micros, p99_micros, p999_micros] =
            [0.5, 0.9, 0.99, 0.999].map(|part| histogram.value_at_quantile(part));
        Self { p50_micros, p90_micros, p99_micros, p999_micros, max_micros: histogram.max() }
    }
}

/// One measurement at a constant rate.
#[derive(Debug, Clone, Serialize)]
pub struct Trial {
    /// Requests per second that were due.
    pub rate_per_s: f64,
    /// Requests that were sent.
    pub sent: u64,
    /// Requests that were not sent, because too many had no answer yet.
    pub shed: u64,
    /// Requests with an answer in time.
    pub answered: u64,
    /// Requests without one.
    pub failed: u64,
    /// Answers that lacked shards.
    pub incomplete: u64,
    /// Placements in all answers.
    pub placements: u64,
    /// Placements whose outcome was reported and billed.
    pub billed: u64,
    /// Of all answers.
    pub latency: Latency,
    /// Second by second.
    pub by_second: Vec<Latency>,
    /// CPU time of all nodes together, for each request with its outcomes. `None`: they don't tell it.
    pub cpu_micros_per_request: Option<f64>,
    /// Why requests failed, and how often; some of the reasons.
    pub errors: BTreeMap<String, u64>,
}

impl Trial {
    /// Whether the cluster keeps up with the rate: all requests are answered, and 99 % of them within a time.
    pub(super) fn holds(&self, p99_max: Duration) -> bool {
        let in_time = u128::from(self.latency.p99_micros) <= p99_max.as_micros();
        in_time && self.answered > 0 && self.failed == 0 && self.shed == 0
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Latency { p50_micros, p90_micros, p99_micros, p999_micros, max_micros } = self.latency;
        let ms = |micros: u64| micros as f64 / 1e3;
        writeln!(
            f,
            "rate        {:.0} requests/s: {} answered, {} failed",
            self.rate_per_s, self.answered, self.failed
        )?;
        if self.shed > 0 {
            writeln!(f, "not sent    {}: too many requests had no answer yet", self.shed)?;
        }
        for (error, count) in &self.errors {
            writeln!(f, "            {count} x {error}")?;
        }
        if self.incomplete > 0 {
            writeln!(f, "incomplete  {} answers lacked shards", self.incomplete)?;
        }
        writeln!(
            f,
            "latency     {:.2} ms median, {:.2} ms p90, {:.2} ms p99, {:.2} ms p99.9, {:.2} ms longest",
            ms(p50_micros),
            ms(p90_micros),
            ms(p99_micros),
            ms(p999_micros),
            ms(max_micros)
        )?;
        write!(f, "placements  {}, of which {} were billed", self.placements, self.billed)?;
        if let Some(micros) = self.cpu_micros_per_request {
            write!(f, "\nCPU time    {micros:.0} us per request, of all nodes together")?;
        }
        Ok(())
    }
}

/// All measurements.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The measurement that counts: with a search the one at the highest rate that held; `None`: none did.
    pub result: Option<Trial>,
    /// With a search: the limit of the 99th percentile, microseconds.
    pub p99_max_micros: Option<u64>,
    /// All measurements, in order.
    pub trials: Vec<Trial>,
    /// Campaigns of the benchmark that could not be deleted. Their flights end after an hour.
    pub campaigns_left: usize,
}

impl Report {
    pub(super) fn new(options: &Options, trials: Vec<Trial>, campaigns_left: usize) -> Self {
        let result = match options.p99_max {
            None => trials.last(),
            Some(p99_max) => {
                let held = trials.iter().filter(|trial| trial.holds(p99_max));
                held.max_by(|one, other| one.rate_per_s.total_cmp(&other.rate_per_s))
            }
        };
        let p99_max_micros = options.p99_max.map(|p99_max| p99_max.as_micros() as u64);
        Self { result: result.cloned(), p99_max_micros, campaigns_left, trials }
    }

    /// Whether the cluster answered what it was asked: with a search, at some rate.
    pub fn is_ok(&self) -> bool {
        self.result.as_ref().is_some_and(|trial| trial.answered > 0 && trial.failed == 0 && trial.shed == 0)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.result, self.p99_max_micros) {
            (Some(trial), None) => write!(f, "{trial}")?,
            (Some(trial), Some(limit)) => {
                writeln!(f, "highest     rate with a p99 of at most {} ms:", limit as f64 / 1e3)?;
                write!(f, "{trial}")?;
            }
            (None, _) => f.write_str("no rate held: the lowest one that was tried is too high")?,
        }
        if self.campaigns_left > 0 {
            write!(
                f,
                "\nleft over   {} campaigns could not be deleted; they end within the hour",
                self.campaigns_left
            )?;
        }
        Ok(())
    }
}
