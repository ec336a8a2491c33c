//! Tells work that keeps failing from work that has failed once.

use tokio::time::{Duration, Instant};

/// A streak has at least this many failures, and ends after this time without one.
const FAILURES_MIN: u64 = 3;
const ENDS_AFTER: Duration = Duration::from_secs(120);

/// The failures of a task or a supervisor that follow each other closely.
#[derive(Debug, Clone, Default)]
pub struct Streak {
    failures: u64,
    latest: Option<(Instant, String)>,
}

impl Streak {
    /// Notes a failure.
    pub fn add(&mut self, cause: &str) {
        self.failures = if self.recent_cause().is_some() { self.failures + 1 } else { 1 };
        self.latest = Some((Instant::now(), cause.to_owned()));
    }

    /// The cause of the latest failure, if the failures go on.
    pub fn cause(&self) -> Option<&str> {
        self.recent_cause().filter(|_| self.failures >= FAILURES_MIN)
    }

    fn recent_cause(&self) -> Option<&str> {
        self.latest.as_ref().filter(|(at, _)| at.elapsed() < ENDS_AFTER).map(|(_, cause)| cause.as_str())
    }
}
