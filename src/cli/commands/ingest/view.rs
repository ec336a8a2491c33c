//! Shows the messages, the progress and the result of `andante ingest`.

use std::{convert::Infallible, path::PathBuf, time::Duration};

use andante_frontend::{
    look::{self, bar, counted, in_line, mb, money},
    output::Output,
};
use andante_ingest::{Counts, Monitor, Notice, Tally};
use indicatif::ProgressBar;
use serde_json::{Map, Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// How often the progress is shown on a terminal, in the log of a run that has an end, and in that of a service.
const BAR_EVERY: Duration = Duration::from_millis(200);
const LINE_EVERY: Duration = Duration::from_secs(5);
const SERVICE_LINE_EVERY: Duration = Duration::from_secs(60);
/// A stop that takes longer than this gets an explanation.
const QUICK_STOP: Duration = Duration::from_secs(1);

pub(super) struct View {
    output: Output,
    bar: ProgressBar,
    rejects: PathBuf,
}

impl View {
    pub(super) fn new(output: Output, rejects: PathBuf) -> Self {
        Self { output, bar: bar(output.is_json(), None, "{spinner} {elapsed} {wide_msg}"), rejects }
    }

    /// A monitor whose messages go to standard error, or with `--json` to standard output.
    pub(super) fn monitor(&self) -> Monitor {
        let (output, bar) = (self.output, self.bar.clone());
        Monitor::new(move |Notice { event, message, is_warning }| {
            if output.is_json() {
                // A service keeps running even if its output is closed.
                let _unread = output.next(&json!({"event": event, "message": message}), |_| String::new());
            } else {
                bar.suspend(|| {
                    output.note(format!("{}{}", if is_warning { "warning: " } else { "" }, in_line(&message)))
                });
            }
        })
    }

    pub(super) async fn show_progress(&self, monitor: &Monitor, has_end: bool, stop: &CancellationToken) -> Infallible {
        let explain_stop = async {
            stop.cancelled().await;
            sleep(QUICK_STOP).await;
            self.bar.suspend(|| self.output.note("Finishing the rows that were read. A second signal stops at once."));
        };
        let show = async {
            let mut shown = Counts::default();
            loop {
                let line_every = if has_end { LINE_EVERY } else { SERVICE_LINE_EVERY };
                sleep(if self.bar.is_hidden() { line_every } else { BAR_EVERY }).await;
                let counts = monitor.counts();
                let text = progress(&counts, monitor.backlog_bytes());
                if !self.bar.is_hidden() {
                    self.bar.set_message(text);
                    self.bar.tick();
                } else if counts != shown && self.output.is_json() {
                    let _unread = self.output.next(&self.figures("progress", &counts), |_| String::new());
                } else if counts != shown {
                    self.output.note(text);
                }
                shown = counts;
            }
        };
        tokio::join!(explain_stop, show).1
    }

    /// Prints the result. A run that has failed before its first row has none.
    pub(super) fn finish(&self, counts: &Counts, has_succeeded: bool) -> anyhow::Result<()> {
        self.bar.finish_and_clear();
        if !has_succeeded && counts.rows() == 0 {
            return Ok(());
        }
        self.output.result(&self.figures("summary", counts), |_| self.summary(counts))
    }

    fn figures(&self, event: &str, counts: &Counts) -> Value {
        let results: Map<String, Value> =
            Tally::ALL.iter().map(|(tally, name, _)| ((*name).to_owned(), counts.of(*tally).into())).collect();
        json!({
            "event": event,
            "rows": counts.rows(),
            "results": results,
            "billed_micros": counts.billed_micros,
            "credited_micros": counts.credited_micros,
            "bad_files": counts.bad_files,
            "rejects": counts.rejects(),
            "rejects_file": self.rejects.display().to_string(),
        })
    }

    fn summary(&self, counts: &Counts) -> String {
        let mut table = look::table(["result", "rows", "meaning"]);
        for (tally, name, meaning) in Tally::ALL.iter().filter(|(tally, ..)| counts.of(*tally) > 0) {
            table.add_row([(*name).to_owned(), counts.of(*tally).to_string(), (*meaning).to_owned()]);
        }
        look::align_right(&mut table, [1]);
        let mut text = match counts.rows() {
            0 => "There were no new rows.".to_owned(),
            rows => format!("{table}\nRead {} and billed {}.", counted(rows, "row"), money(counts.billed_micros)),
        };
        if counts.credited_micros > 0 {
            text += &format!(" Credited {}.", money(counts.credited_micros));
        }
        let rejected = [(counts.rejects() - counts.bad_files, "row"), (counts.bad_files, "file")];
        let rejected: Vec<String> =
            rejected.iter().filter(|(count, _)| *count > 0).map(|(n, noun)| counted(*n, noun)).collect();
        if !rejected.is_empty() {
            text += &format!(" Rejected {} into {}.", rejected.join(" and "), self.rejects.display());
        }
        text
    }
}

fn progress(counts: &Counts, backlog_bytes: u64) -> String {
    let (billed, skipped) = (counts.of(Tally::Billed), counts.of(Tally::NoToken) + counts.of(Tally::Ignored));
    let left = if backlog_bytes > 0 { format!(", {} MB to read", mb(backlog_bytes)) } else { String::new() };
    format!(
        "{}: {billed} billed, {skipped} skipped, {} rejected{left}",
        counted(counts.rows(), "row"),
        counts.rejects()
    )
}
