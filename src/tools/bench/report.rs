//! The results of a benchmark, as JSON and as text.

use std::{collections::BTreeMap, fmt, time::Duration};

use hdrhistogram::Histogram;
use serde::Serialize;

use super::Options;
use crate::load::{Flow, Lists};

/// The latencies of many calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Latency {
    /// The median.
    pub p50_micros: u64,
    /// The 90th percentile.
    pub p90_micros: u64,
    /// The 99th percentile.
    pub p99_micros: u64,
    /// The 99.9th percentile.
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
    /// Requests that ended with an error or timed out.
    pub failed: u64,
    /// Answers that lacked shards.
    pub incomplete: u64,
    /// The number of promotions that got no token with each status.
    pub refused_by_status: BTreeMap<&'static str, u64>,
    /// Placements in all answers.
    pub placements: u64,
    /// Placements whose outcome was reported and billed.
    pub billed: u64,
    /// The latencies of all answers, counted from the moment at which each request was due.
    pub latency: Latency,
    /// The latencies for each second of the measurement.
    pub by_second: Vec<Latency>,
    /// CPU time of all nodes together, per request including its outcomes. `None` if a node does not report it.
    pub cpu_micros_per_request: Option<f64>,
    /// How often each of the first few error messages occurred.
    pub errors: BTreeMap<String, u64>,
}

impl Trial {
    /// Requests that were not sent, or that failed.
    pub fn unanswered(&self) -> u64 {
        self.shed + self.failed
    }

    /// Whether the cluster keeps up with the rate: all calls are answered, and 99 % of them within a time.
    pub fn holds(&self, p99_max: Duration) -> bool {
        u128::from(self.latency.p99_micros) <= p99_max.as_micros() && self.answered > 0 && self.unanswered() == 0
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Latency { p50_micros, p90_micros, p99_micros, p999_micros, max_micros } = self.latency;
        let ms = |micros: u64| format!("{:.2} ms", micros as f64 / 1e3);
        let Self { rate_per_s, answered, failed, .. } = self;
        writeln!(f, "rate        {rate_per_s:.0} requests per second: {answered} answered, {failed} failed")?;
        for (error, count) in &self.errors {
            writeln!(f, "            {count} failed with: {error}")?;
        }
        if self.shed > 0 {
            writeln!(f, "not sent    {} requests, because too many earlier ones were still unanswered", self.shed)?;
        }
        if self.incomplete > 0 {
            writeln!(f, "incomplete  {} replies lacked shards", self.incomplete)?;
        }
        let [p50, p90, p99, p999, max] = [p50_micros, p90_micros, p99_micros, p999_micros, max_micros].map(ms);
        writeln!(
            f,
            "latency     median {p50}, 90 % within {p90}, 99 % within {p99}, 99.9 % within {p999}, longest {max}"
        )?;
        for (status, count) in &self.refused_by_status {
            writeln!(f, "refused     {count} promotions with {status}")?;
        }
        write!(f, "placements  {}, of which {} were billed", self.placements, self.billed)?;
        if let Some(micros) = self.cpu_micros_per_request {
            write!(f, "\nCPU time    {micros:.0} microseconds per request, summed over all nodes")?;
        }
        Ok(())
    }
}

/// All measurements.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// How the requests got their placements.
    pub flow: Flow,
    /// The form of the requests' candidates.
    pub lists: Lists,
    /// The only measurement, or in a search the one at the highest rate that held. `None` if no rate held.
    pub result: Option<Trial>,
    /// The limit of the 99th percentile, if the benchmark was a search.
    pub p99_max_micros: Option<u64>,
    /// All measurements, in order.
    pub trials: Vec<Trial>,
    /// Campaigns of the benchmark that could not be deleted. Their flights end after a week.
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
        let flow = options.mix.flow;
        let lists = options.mix.lists;
        Self { flow, lists, result: result.cloned(), p99_max_micros, campaigns_left, trials }
    }

    /// Whether the cluster answered every request. In a search, one rate at which it did is enough.
    pub fn is_ok(&self) -> bool {
        self.result.as_ref().is_some_and(|trial| trial.answered > 0 && trial.unanswered() == 0)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.result, self.p99_max_micros) {
            (Some(trial), None) => write!(f, "{trial}")?,
            (Some(trial), Some(limit)) => {
                writeln!(
                    f,
                    "This is the highest rate at which 99 % of the replies came within {} ms:",
                    limit as f64 / 1e3
                )?;
                write!(f, "{trial}")?;
            }
            (None, _) => {
                f.write_str("Even at the lowest rate, requests failed or were slower than --p99-ms allows.")?
            }
        }
        if self.campaigns_left > 0 {
            write!(
                f,
                "\nleft over   {} campaigns could not be deleted; their flights end in a week",
                self.campaigns_left
            )?;
        }
        Ok(())
    }
}
