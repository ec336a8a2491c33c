//! Shows the messages, the progress and the result of `andante ingest`.

use std::{cmp::Reverse, convert::Infallible, path::PathBuf, time::Duration};

use andante_ingest::{FileCounts, Monitor, Notice, RunCounts, Tally};
use andante_ui_shared::{
    look::{self, bar, counted, first_of, in_line, mb, money},
    output::Output,
};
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
const WORDS_SHOWN: usize = 20;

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
        let output = self.output;
        let bar = self.bar.clone();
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
            let mut shown = RunCounts::default();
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
    pub(super) fn finish(
        &self,
        counts: &RunCounts,
        files: Option<FileCounts>,
        has_succeeded: bool,
    ) -> anyhow::Result<()> {
        self.bar.finish_and_clear();
        if !has_succeeded && counts.rows() == 0 {
            return Ok(());
        }
        let mut figures = self.figures("summary", counts);
        figures["files"] = json!(files);
        self.output.result(&figures, |_| {
            self.summary(counts) + &other_words(counts) + &files.map(of_files).unwrap_or_default()
        })
    }

    fn figures(&self, event: &str, counts: &RunCounts) -> Value {
        let results: Map<String, Value> =
            Tally::ALL.iter().map(|(tally, name, _)| ((*name).to_owned(), counts.of(*tally).into())).collect();
        json!({
            "event": event,
            "rows": counts.rows(),
            "results": results,
            "billed_micros": counts.billed_micros,
            "credited_micros": counts.credited_micros,
            "bad_files": counts.bad_files,
            "other_words": counts.other_words.0,
            "rejects": counts.rejects(),
            "rejects_file": self.rejects.display().to_string(),
        })
    }

    fn summary(&self, counts: &RunCounts) -> String {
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

fn other_words(counts: &RunCounts) -> String {
    let mut words = Vec::from_iter(&counts.other_words.0);
    words.sort_by_key(|(_, rows)| Reverse(**rows));
    let words: Vec<String> =
        words.iter().map(|(word, rows)| format!("{word:?} ({})", counted(**rows, "row"))).collect();
    if words.is_empty() { String::new() } else { format!("\nThe kind * stood for {}.", first_of(&words, WORDS_SHOWN)) }
}

/// It says nothing if all files had been read before.
fn of_files(FileCounts { read, known, unfinished, rejected, temporary, other_name }: FileCounts) -> String {
    let parts = [
        (read, "read"),
        (known, "read before"),
        (unfinished, "unfinished"),
        (rejected, "rejected"),
        (temporary, "left out as temporary"),
        (other_name, "left out by --name"),
    ];
    let all: u64 = parts.iter().map(|(count, _)| count).sum();
    let parts: Vec<String> =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect();
    if all == known { String::new() } else { format!("\nFound {}: {}.", counted(all, "file"), parts.join(", ")) }
}

fn progress(counts: &RunCounts, backlog_bytes: u64) -> String {
    let billed = counts.of(Tally::Billed);
    let skipped = counts.of(Tally::NoToken) + counts.of(Tally::Ignored);
    let left = if backlog_bytes > 0 { format!(", {} MB to read", mb(backlog_bytes)) } else { String::new() };
    format!(
        "{}: {billed} billed, {skipped} skipped, {} rejected{left}",
        counted(counts.rows(), "row"),
        counts.rejects()
    )
}
