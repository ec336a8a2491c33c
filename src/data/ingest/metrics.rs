//! The figures of a run as Prometheus metrics.

use prometheus_client::{
    encoding::text::encode,
    metrics::{
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::ConstGauge,
    },
    registry::Registry,
};

use crate::{Monitor, Tally};

/// The name and the meaning of each metric. `src/docs/reference/metrics.md` lists them.
pub const METRICS: [(&str, &str); 6] = [
    ("andante_ingest_rows_total", "Rows of the log, by what became of them"),
    ("andante_ingest_billed_micros_total", "Money that the rows have billed"),
    ("andante_ingest_credited_micros_total", "Money that the reversals have credited"),
    ("andante_ingest_bad_files_total", "Files that could not be read to their end"),
    ("andante_ingest_backlog_bytes", "Bytes of the files that are known and not yet read"),
    ("andante_ingest_waiting_seconds", "How long the current outage of the cluster, the source or the disk has lasted"),
];

impl Monitor {
    /// The metrics in the OpenMetrics text format.
    pub fn metrics(&self) -> String {
        // The library appends the suffix of a counter.
        let [rows, billed, credited, bad_files, backlog, waiting] =
            METRICS.map(|(name, meaning)| (name.trim_end_matches("_total"), meaning));
        let seen = self.seen.lock();
        let mut registry = Registry::default();
        let results = Family::<[(&str, &str); 1], Counter>::default();
        for (tally, name, _) in Tally::ALL {
            results.get_or_create(&[("result", name)]).inc_by(seen.counts.of(*tally));
        }
        registry.register(rows.0, rows.1, results);
        registry.register(billed.0, billed.1, ConstCounter::new(seen.counts.billed_micros));
        registry.register(credited.0, credited.1, ConstCounter::new(seen.counts.credited_micros));
        registry.register(bad_files.0, bad_files.1, ConstCounter::new(seen.counts.bad_files));
        registry.register(backlog.0, backlog.1, ConstGauge::new(seen.backlog_bytes as f64));
        let waited_s = seen.waiting_since.map_or(0.0, |since| since.elapsed().as_secs_f64());
        registry.register(waiting.0, waiting.1, ConstGauge::new(waited_s));
        let mut text = String::new();
        encode(&mut text, &registry).expect("writing to a string failed");
        text
    }
}
