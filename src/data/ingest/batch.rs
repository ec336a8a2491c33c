//! Cuts the rows of a log into batches, and notices a mapping that cannot be right.

use std::{
    mem::{replace, take},
    sync::Arc,
};

use andante_api::{
    EVENTS_MAX,
    v1::{OutcomeEvent, OutcomeKind},
};
use tokio::sync::mpsc::Sender;

use crate::{
    IngestError, Mapping, Monitor, RunCounts, Tally,
    entry::{Entry, Play, needs_length},
    mapping::Part,
    reject::Reject,
    state::Record,
};

/// A batch ends after this many rows even if few of them are reports, so that its progress is saved.
const ROWS_MAX: u64 = 20_000;
const REJECT_BYTES_MAX: usize = 256 << 10;
/// This many rows in a row without a report cause a warning, before and after the first report.
const DRY_ROWS_MAX: [u64; 2] = [1_000, 100_000];
/// If this many plays are all shorter than a second, their lengths are probably seconds.
const SHORT_PLAYS_MAX: u64 = 100;

/// Reports or reversals, each with its line.
pub(crate) type Rows<T> = Vec<(u64, T)>;

/// Consecutive rows of one file.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) file: Arc<str>,
    /// The rows up to this line were read before, with another mapping or for an earlier state of the cluster.
    pub(crate) repeated_lines: u64,
    /// The reports that leave their token billable.
    pub(crate) ongoing: Rows<OutcomeEvent>,
    pub(crate) last: Rows<OutcomeEvent>,
    pub(crate) not_used: Rows<OutcomeEvent>,
    pub(crate) reversals: Rows<Play>,
    pub(crate) rejects: Vec<Reject>,
    /// The rows that already have their result.
    pub(crate) counts: RunCounts,
    /// The progress that holds once this batch and all earlier ones have their results.
    pub(crate) record: Option<Record>,
}

impl Batch {
    /// The number of its reports and reversals.
    pub(crate) fn size(&self) -> usize {
        self.ongoing.len() + self.last.len() + self.not_used.len() + self.reversals.len()
    }
}

pub(crate) struct Batcher {
    queue: Sender<Batch>,
    pub(crate) monitor: Monitor,
    pub(crate) mapping: Arc<Mapping>,
    batch: Batch,
    rows: u64,
    reject_bytes: usize,
    /// Whether any row has had the token's field, in this run or in an earlier one with the same state.
    pub(crate) has_matched: bool,
    /// The reports and the reversals so far.
    reports: u64,
    /// Why the first file was rejected that is not merely damaged.
    first_bad_file: Option<String>,
    /// Where and why the first row was rejected.
    first_bad_row: Option<String>,
    /// Whether any row could be read and has had no token.
    has_rows_without_token: bool,
    /// The rows since the last report.
    dry_rows: u64,
    /// The number of plays so far, while none has lasted a second.
    short_plays: Option<u64>,
}

impl Batcher {
    pub(crate) fn new(queue: Sender<Batch>, monitor: Monitor, mapping: Arc<Mapping>) -> Self {
        Self {
            queue,
            monitor,
            mapping,
            batch: Batch::default(),
            rows: 0,
            reject_bytes: 0,
            has_matched: false,
            reports: 0,
            first_bad_file: None,
            first_bad_row: None,
            has_rows_without_token: false,
            dry_rows: 0,
            short_plays: Some(0),
        }
    }

    /// The next rows are from this file.
    pub(crate) fn begin(&mut self, file: &str, repeated_lines: u64) {
        self.flush();
        (self.batch.file, self.batch.repeated_lines) = (file.into(), repeated_lines);
    }

    pub(crate) fn add(&mut self, line: u64, entry: Entry) {
        let is_report = matches!(entry, Entry::Outcome(_) | Entry::Reversal(_));
        self.has_matched |= is_report || matches!(entry, Entry::Ignored | Entry::NoToken { has_field: true });
        self.reports += u64::from(is_report);
        self.dry_rows = if is_report { 0 } else { self.dry_rows + 1 };
        if self.dry_rows.is_multiple_of(DRY_ROWS_MAX[usize::from(self.reports > 0)]) && self.dry_rows > 0 {
            self.warn_of_dry_rows();
        }
        match entry {
            Entry::Outcome(event) => {
                self.check_length(&event);
                let rows = match event.kind() {
                    OutcomeKind::NotUsed => &mut self.batch.not_used,
                    _ if event.last => &mut self.batch.last,
                    _ => &mut self.batch.ongoing,
                };
                rows.push((line, event));
            }
            Entry::Reversal(play) => self.batch.reversals.push((line, play)),
            Entry::NoToken { .. } => {
                self.has_rows_without_token = true;
                self.batch.counts.count(Tally::NoToken);
            }
            Entry::Ignored => self.batch.counts.count(Tally::Ignored),
            Entry::Bad(bad) => {
                // Only a row with a token has a wrong field.
                self.has_matched |= bad.field.is_some();
                if self.first_bad_row.is_none() {
                    self.first_bad_row = Some(format!("{}, line {line}: {}", self.batch.file, bad.why));
                }
                self.reject_bytes += bad.text.len() + bad.why.len();
                self.batch.counts.count(Tally::Bad);
                self.batch.rejects.push(Reject::of_bad_row(line, *bad));
            }
        }
        self.rows += 1;
        let Batch { ongoing, last, not_used, reversals, .. } = &self.batch;
        let fullest = ongoing.len().max(last.len()).max(not_used.len()).max(reversals.len());
        if fullest == EVENTS_MAX || self.rows == ROWS_MAX || self.reject_bytes >= REJECT_BYTES_MAX {
            self.flush();
        }
    }

    pub(crate) fn reject_file(&mut self, event: &'static str, why: String) {
        self.first_bad_file.get_or_insert_with(|| format!("{}: {why}", self.batch.file));
        self.add_bad_file(event, why);
    }

    /// Rejects a file that is cut off or damaged. That says nothing about the mapping.
    pub(crate) fn reject_damaged_file(&mut self, why: String) {
        self.add_bad_file("bad_file", why);
    }

    fn add_bad_file(&mut self, event: &'static str, why: String) {
        let message = format!("{}: {why}", self.batch.file);
        self.monitor.tell(event, true, message);
        self.batch.counts.bad_files += 1;
        self.batch.rejects.push(Reject::of_bad_file(why));
    }

    /// Adds to the progress that follows the rows so far.
    pub(crate) fn record(&mut self, record: Record) {
        match (&mut self.batch.record, record) {
            (Some(Record::Append(earlier) | Record::Replace(earlier)), Record::Append(bytes)) => earlier.extend(bytes),
            (earlier, record) => *earlier = Some(record),
        }
    }

    /// Passes the batch on, and blocks while the queue is full.
    pub(crate) fn flush(&mut self) {
        if self.rows > 0 || self.batch.record.is_some() || !self.batch.rejects.is_empty() {
            let file = Arc::clone(&self.batch.file);
            let repeated_lines = self.batch.repeated_lines;
            let next = Batch { file, repeated_lines, ..Batch::default() };
            self.batch.counts.other_words = take(&mut self.mapping.caught.lock());
            (self.rows, self.reject_bytes) = (0, 0);
            // The reader learns of a closed queue through `is_open`.
            let _closed = self.queue.blocking_send(replace(&mut self.batch, next));
        }
    }

    /// Whether anybody still takes batches.
    pub(crate) fn is_open(&self) -> bool {
        !self.queue.is_closed()
    }

    /// Judges a log that has been read to its end. It is an error if nothing in it fits the mapping.
    pub(crate) fn conclude(&self) -> Result<(), IngestError> {
        match self.first_bad_file.clone().filter(|_| !self.has_matched).or_else(|| self.mismatch()) {
            Some(why) => return Err(IngestError::Unreadable(why)),
            None if self.reports == 0 && self.dry_rows > 0 => self.warn_of_dry_rows(),
            None => {}
        }
        Ok(())
    }

    /// Why no row matches, if that is so.
    pub(crate) fn mismatch(&self) -> Option<String> {
        if self.has_matched || self.dry_rows == 0 {
            return None;
        }
        // If no row could be read at all, the mapping is not the cause.
        if !self.has_rows_without_token {
            return self.first_bad_row.clone();
        }
        let field = self.mapping.name(Part::Token);
        Some(format!("no row has a token in the field `{field}`. Name the token's field with --token-field"))
    }

    pub(crate) fn warn_of_dry_rows(&self) {
        let dry = || format!("rows bring nothing to report ({} in a row). Check the mapping", self.dry_rows);
        self.monitor.warn("no_reports", || self.mismatch().unwrap_or_else(dry));
    }

    fn check_length(&mut self, event: &OutcomeEvent) {
        let Some(plays) = self.short_plays.filter(|_| event.stream_ms > 0 && needs_length(event.kind(), event.last))
        else {
            return;
        };
        self.short_plays = (event.stream_ms < 1_000).then_some(plays + 1);
        if self.short_plays == Some(SHORT_PLAYS_MAX) {
            let advice = "If the lengths are seconds, stop now and add --length-unit s";
            self.monitor.warn("short_plays", || format!("every play so far is shorter than a second. {advice}"));
        }
    }
}
