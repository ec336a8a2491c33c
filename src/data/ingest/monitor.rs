//! Counts what happens to the rows, passes messages on, and waits through outages.

use std::{
    collections::{BTreeMap, HashMap},
    ops::AddAssign,
    sync::Arc,
    time::Duration,
};

use andante_env::Backoff;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::IngestError;

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// A warning of the same kind is repeated at most this often.
const WARN_EVERY: Duration = Duration::from_secs(60);

macro_rules! tallies {
    ($($variant:ident = $name:literal, $meaning:literal;)+) => {
        /// What became of a row. Each row counts exactly once.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Tally {
            $(#[doc = $meaning] $variant,)+
        }

        impl Tally {
            /// Every value, with its name in JSON and metrics, and its meaning.
            pub const ALL: &[(Tally, &str, &str)] = &[$((Tally::$variant, $name, $meaning)),+];
        }
    };
}

tallies! {
    Billed = "billed", "billed now";
    Recorded = "recorded", "recorded, but not billed";
    Duplicate = "duplicate", "already counted";
    Released = "released", "not billed, and never will be";
    Reversed = "reversed", "credited now";
    Expired = "expired", "too late to be counted, but could not have billed";
    Repeated = "repeated", "read before, and the cluster no longer knows its token";
    NoToken = "no_token", "skipped, because the row has no token";
    Ignored = "ignored", "skipped, because its kind is ignored";
    Bad = "bad", "rejected, because the row is invalid";
    Refused = "refused", "rejected, because the cluster refused it";
    TooLate = "too_late", "rejected, because it came too late to bill";
    Unfunded = "unfunded", "rejected, because it came late and no money was left";
    Lost = "lost", "rejected, because a restore or a recovery has lost its reservation";
    Unknown = "unknown", "rejected, because it is too old to tell whether it has billed before";
}

/// The words that `*` has caught, with their rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Words(pub BTreeMap<String, u64>);

impl Words {
    /// Further words count together, under this name.
    const OTHERS: &str = "…";
    const MAX: usize = 100;
    const BYTES_MAX: usize = 100;

    pub(crate) fn add(&mut self, word: &str, rows: u64) {
        let word = &word[..word.floor_char_boundary(Self::BYTES_MAX)];
        let word = if self.0.len() < Self::MAX || self.0.contains_key(word) { word } else { Self::OTHERS };
        match self.0.get_mut(word) {
            Some(count) => *count += rows,
            None => drop(self.0.insert(word.to_owned(), rows)),
        }
    }
}

/// What became of the files of a directory or a bucket at the latest look. Each file counts exactly once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct FileCounts {
    /// It had new rows, which were read to its end.
    pub read: u64,
    /// All its content had been read before, possibly under another name.
    pub known: u64,
    /// Its writer has not finished it, so a later look reads the rest.
    pub unfinished: u64,
    /// It could not be read to its end.
    pub rejected: u64,
    /// It is temporary, or not a regular file. A temporary folder counts as one.
    pub temporary: u64,
    /// Its name does not match the patterns.
    pub other_name: u64,
}

/// What a run has done so far. A row counts once its reject and its progress are durable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunCounts {
    rows: [u64; Tally::ALL.len()],
    /// The money that the rows have billed.
    pub billed_micros: u64,
    /// The money that the reversals have credited.
    pub credited_micros: u64,
    /// The files that could not be read to their end.
    pub bad_files: u64,
    /// The words in the kind field that had the meaning of `*`.
    pub other_words: Words,
}

impl RunCounts {
    /// The rows with this result.
    pub fn of(&self, tally: Tally) -> u64 {
        self.rows[tally as usize]
    }

    /// All rows.
    pub fn rows(&self) -> u64 {
        self.rows.iter().sum()
    }

    /// The entries in the file of rejects.
    pub fn rejects(&self) -> u64 {
        let rejected = [Tally::Bad, Tally::Refused, Tally::TooLate, Tally::Unfunded, Tally::Lost, Tally::Unknown];
        rejected.map(|tally| self.of(tally)).iter().sum::<u64>() + self.bad_files
    }

    pub(crate) fn count(&mut self, tally: Tally) {
        self.rows[tally as usize] += 1;
    }
}

impl AddAssign<&RunCounts> for RunCounts {
    fn add_assign(&mut self, other: &RunCounts) {
        self.rows.iter_mut().zip(other.rows).for_each(|(own, more)| *own += more);
        self.billed_micros = self.billed_micros.saturating_add(other.billed_micros);
        self.credited_micros = self.credited_micros.saturating_add(other.credited_micros);
        self.bad_files += other.bad_files;
        other.other_words.0.iter().for_each(|(word, rows)| self.other_words.add(word, *rows));
    }
}

/// A message for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// A name for programs, such as `too_late`.
    pub event: &'static str,
    /// A text for people.
    pub message: String,
    /// Whether somebody may have to act.
    pub is_warning: bool,
}

#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) counts: RunCounts,
    pub(crate) files: Option<FileCounts>,
    /// The bytes of the files that are known and not yet read.
    pub(crate) backlog_bytes: u64,
    /// The tasks that wait for an outage to end, and since when any of them has.
    waiters: usize,
    pub(crate) waiting_since: Option<Instant>,
    warned: HashMap<&'static str, Instant>,
}

/// Shows the progress of a run to its caller. Clones share their figures.
#[derive(Clone)]
pub struct Monitor {
    pub(crate) seen: Arc<Mutex<Seen>>,
    notify: Arc<dyn Fn(Notice) + Send + Sync>,
}

impl Monitor {
    /// `notify` gets the messages, possibly on several threads.
    pub fn new(notify: impl Fn(Notice) + Send + Sync + 'static) -> Self {
        Self { seen: Arc::default(), notify: Arc::new(notify) }
    }

    /// The figures so far.
    pub fn counts(&self) -> RunCounts {
        self.seen.lock().counts.clone()
    }

    /// What became of the files, once a directory or a bucket has been read.
    pub fn files(&self) -> Option<FileCounts> {
        self.seen.lock().files
    }

    /// The bytes of the files that are known and not yet read.
    pub fn backlog_bytes(&self) -> u64 {
        self.seen.lock().backlog_bytes
    }

    pub(crate) fn tell(&self, event: &'static str, is_warning: bool, message: String) {
        (self.notify)(Notice { event, message, is_warning });
    }

    /// Warns, unless it has recently warned about the same event.
    pub(crate) fn warn(&self, event: &'static str, message: impl FnOnce() -> String) {
        let mut seen = self.seen.lock();
        if seen.warned.get(event).is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            seen.warned.insert(event, Instant::now());
            drop(seen);
            self.tell(event, true, message());
        }
    }
}

/// The failures in a row of one task. Dropping it ends the outage.
pub(crate) struct Outage<'a> {
    monitor: &'a Monitor,
    outage_timeout: Option<Duration>,
    since: Option<Instant>,
    retry: Backoff,
}

impl<'a> Outage<'a> {
    pub(crate) fn new(monitor: &'a Monitor, outage_timeout: Option<Duration>) -> Self {
        Self { monitor, outage_timeout, since: None, retry: RETRY }
    }

    /// Waits for the next attempt.
    pub(crate) async fn wait(&mut self, why: String) -> Result<(), IngestError> {
        let since = *self.since.get_or_insert_with(|| {
            let mut seen = self.monitor.seen.lock();
            seen.waiters += 1;
            seen.waiting_since.get_or_insert_with(Instant::now);
            Instant::now()
        });
        if self.outage_timeout.is_some_and(|outage_timeout| since.elapsed() >= outage_timeout) {
            return Err(IngestError::GaveUp(why));
        }
        self.monitor.warn("waiting", || format!("{why} (will be retried)"));
        self.retry.sleep().await;
        Ok(())
    }
}

impl Drop for Outage<'_> {
    fn drop(&mut self) {
        if self.since.is_some() {
            let mut seen = self.monitor.seen.lock();
            seen.waiters -= 1;
            seen.waiting_since = seen.waiting_since.filter(|_| seen.waiters > 0);
        }
    }
}
