//! The result of a replay.

use std::{fmt, time::Duration};

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::{replay::player::Results, verify::Findings};

/// The figures of a replay.
#[derive(Debug, Clone, Serialize)]
pub struct Summary {
    /// Whether every promise was kept and something was billed.
    pub ok: bool,
    /// Rows played.
    pub rows: u64,
    /// Of these, rows with a placement.
    pub placed: u64,
    /// Billable streams acknowledged.
    pub billed: u64,
    /// Billable streams without a conclusive answer.
    pub billed_unknown: u64,
    /// Impressions acknowledged.
    pub impressions: u64,
    /// Saves acknowledged.
    pub saves: u64,
    /// Events refused because their allowance had closed.
    pub too_late: u64,
    /// Score requests that were refused.
    pub failed: u64,
    /// Score replies that lacked shards.
    pub incomplete: u64,
    /// Retried calls.
    pub retries: u64,
    /// Acknowledged streams reported again during the replay.
    pub repeated: u64,
    /// Acknowledged streams reported again after it.
    pub audited: u64,
    /// Of these, streams whose allowance closed too long ago for a conclusive answer.
    pub forgotten: u64,
    /// Longest time from the first attempt to the answer of a retried Report, in milliseconds.
    pub longest_outage_ms: u64,
    /// Playing time of all rows in milliseconds.
    pub took_ms: u64,
    /// Rows per second.
    pub rows_per_s: f64,
    /// Streams billed per second.
    pub billed_per_s: f64,
    /// Median latency of Score.
    pub score_p50_us: u64,
    /// 99th percentile of Score's latency.
    pub score_p99_us: u64,
    /// Median latency of Report.
    pub report_p50_us: u64,
    /// 99th percentile of Report's latency.
    pub report_p99_us: u64,
    /// Broken promises.
    #[serde(flatten)]
    pub findings: Findings,
}

impl Summary {
    pub(super) fn new(
        rows: u64,
        took: Duration,
        result: Results,
        audited: u64,
        forgotten: u64,
        findings: Findings,
    ) -> Self {
        let sum = |f: fn(&crate::verify::Tally) -> u64| result.tallies.iter().map(f).sum::<u64>();
        let at = |h: &Histogram<u64>, quantile| h.value_at_quantile(quantile);
        let billed = sum(|t| t.billed.acked);
        let seconds = took.as_secs_f64().max(1e-6);
        let rounded = |n: u64| (n as f64 / seconds * 10.0).round() / 10.0;
        Summary {
            ok: billed > 0 && findings.clean(),
            rows,
            placed: sum(|t| t.placed),
            billed,
            billed_unknown: sum(|t| t.billed.unknown),
            impressions: sum(|t| t.impressions.acked),
            saves: sum(|t| t.saves.acked),
            too_late: sum(|t| t.too_late),
            failed: result.scores.failed,
            incomplete: result.scores.incomplete,
            retries: result.retries,
            repeated: result.repeated,
            audited,
            forgotten,
            longest_outage_ms: result.longest_outage.as_millis() as u64,
            took_ms: took.as_millis() as u64,
            rows_per_s: rounded(rows),
            billed_per_s: rounded(billed),
            score_p50_us: at(&result.scores.latency_micros, 0.5),
            score_p99_us: at(&result.scores.latency_micros, 0.99),
            report_p50_us: at(&result.report_micros, 0.5),
            report_p99_us: at(&result.report_micros, 0.99),
            findings,
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rows, placed, billed, impressions, saves, too_late, retries, findings, .. } = self;
        let seconds = self.took_ms as f64 / 1e3;
        let share = 100.0 * *placed as f64 / (*rows).max(1) as f64;
        let latency = |p50_us: u64, p99_us: u64| {
            format!("median {:.2} ms, 99th percentile {:.2} ms", p50_us as f64 / 1e3, p99_us as f64 / 1e3)
        };
        writeln!(f, "rows       {rows} in {seconds:.1} s, which is {:.0} per second", self.rows_per_s)?;
        writeln!(f, "placed     {placed} rows got a placement ({share:.1} %)")?;
        if self.incomplete > 0 {
            writeln!(f, "incomplete {} replies lacked shards", self.incomplete)?;
        }
        writeln!(f, "billed     {billed} streams, which is {:.0} per second", self.billed_per_s)?;
        if self.billed_unknown > 0 {
            writeln!(
                f,
                "unknown    {} more streams got no final answer and may have been billed",
                self.billed_unknown
            )?;
        }
        writeln!(f, "recorded   {impressions} impressions and {saves} saves; {too_late} outcomes came too late")?;
        writeln!(f, "retried    {retries} calls; the longest retried report took {} ms", self.longest_outage_ms)?;
        writeln!(f, "score      {}", latency(self.score_p50_us, self.score_p99_us))?;
        writeln!(f, "report     {}", latency(self.report_p50_us, self.report_p99_us))?;
        let again = self.audited + self.repeated;
        let old = self.forgotten;
        writeln!(f, "audit      {again} billed streams were reported again as a check; {old} were too old to check")?;
        for note in &findings.notes {
            writeln!(f, "WRONG      {note}")?;
        }
        if *billed == 0 {
            writeln!(f, "WRONG      nothing was billed, so the replay could not check the billing")?;
        }
        write!(f, "verdict    {}: {findings}", if self.ok { "ok" } else { "BROKEN" })
    }
}
