//! Spaces the entries of reports that do not say whether they can wait, such as those of the clients before version 0.6.0.
//! It does so only while the node answers scores.
//!
//! An entry costs every replica far more than the few outcomes of one report. If many callers report independently, a
//! short gap between entries therefore leaves much more CPU time to scores. The gaps of a node's shards end together, so
//! that their entries also share syncs and messages.
//!
//! Callers that wait for their reply before they report again gain nothing from a gap, and it would limit their rate.
//! They show themselves by arriving only at its start, so a shard keeps its gaps only while reports still arrive in the
//! last half of one.

use tokio::time::{Duration, Instant};

/// The time between the ends of two gaps.
const GAP: Duration = Duration::from_millis(20);
/// This many outcomes are worth an entry of their own.
const ENOUGH_OUTCOMES: usize = 256;
/// A report with less than this time left until its deadline ends the gap at once.
const CLOSE_DEADLINE: Duration = Duration::from_millis(200);
/// A gap that pays adds one to the credit, and any other that delays a report takes one away.
const CREDIT_AT_FIRST: u32 = 2;
const CREDIT_MAX: u32 = 8;
/// Without credit, a shard has no gaps for this long.
const PAUSE: Duration = Duration::from_secs(5);

/// Decides how long the proposer waits between two log entries.
pub struct Spacing {
    /// Each gap ends a multiple of [`GAP`] after this.
    origin: Instant,
    credit: u32,
    paused_until: Instant,
    /// The end of the current gap.
    until: Instant,
    /// The outcomes that have arrived within it.
    outcomes: usize,
    /// A report has joined others in its second half.
    has_paid: bool,
}

impl Spacing {
    /// All shards of a node must get the same `origin`.
    pub fn new(origin: Instant) -> Self {
        Self { origin, credit: CREDIT_AT_FIRST, paused_until: origin, until: origin, outcomes: 0, has_paid: false }
    }

    /// The earliest time of the next entry.
    pub(super) fn until(&self) -> Instant {
        self.until
    }

    /// Notes a report with this number of outcomes.
    pub(super) fn arrived(&mut self, now: Instant, outcomes: usize, deadline: Instant) {
        if now >= self.until {
            return;
        }
        self.has_paid |= self.outcomes > 0 && now + GAP / 2 >= self.until;
        self.outcomes += outcomes;
        if self.outcomes >= ENOUGH_OUTCOMES || deadline < now + CLOSE_DEADLINE {
            (self.until, self.outcomes) = (now, 0);
        }
    }

    /// Notes the start of an entry, and begins the next gap.
    pub(super) fn proposed(&mut self, now: Instant, scores_arrive: bool) {
        if self.has_paid {
            self.credit = CREDIT_MAX.min(self.credit + 1);
        } else if self.outcomes > 0 {
            self.credit -= 1;
        }
        if self.credit == 0 {
            (self.credit, self.paused_until) = (CREDIT_AT_FIRST, now + PAUSE);
        }
        let has_gap = scores_arrive && now >= self.paused_until;
        let gap = GAP - Duration::from_nanos(((now - self.origin).as_nanos() % GAP.as_nanos()) as u64);
        (self.until, self.outcomes, self.has_paid) = (if has_gap { now + gap } else { now }, 0, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// How the reports of a test arrive.
    #[derive(Clone, Copy)]
    enum Callers {
        /// One report in each such period, whatever has become of the earlier ones.
        Every(u32),
        /// These callers report again two milliseconds after the start of their entry.
        Waiting(usize),
    }

    /// The entries and the reports of a minute.
    fn play(callers: Callers, outcomes: usize, timeout_ms: u32, scores_arrive: bool) -> (usize, usize) {
        let start = Instant::now();
        let mut spacing = Spacing::new(start);
        let mut waiting = 0;
        let mut entries = 0;
        let mut reports = 0;
        let mut again_ms = 0;
        for ms in 0..60_000 {
            let now = start + MS * ms;
            let arriving = match callers {
                Callers::Every(period_ms) => usize::from(ms % period_ms == 0),
                Callers::Waiting(callers) => callers * usize::from(ms == again_ms),
            };
            (0..arriving).for_each(|_| spacing.arrived(now, outcomes, now + MS * timeout_ms));
            waiting += arriving;
            if waiting > 0 && now >= spacing.until() {
                spacing.proposed(now, scores_arrive);
                (entries, reports, waiting, again_ms) = (entries + 1, reports + waiting, 0, ms + 2);
            }
        }
        (entries, reports)
    }

    #[test]
    fn independent_reports_share_entries_only_while_scores_arrive() {
        assert_eq!(play(Callers::Every(2), 1, 1_000, true).0, 3_000);
        assert_eq!(play(Callers::Every(2), 1, 1_000, false).0, 30_000);
    }

    #[test]
    fn a_rare_large_or_urgent_report_does_not_wait() {
        for (period_ms, outcomes, timeout_ms) in [(25, 1, 1_000), (2, ENOUGH_OUTCOMES, 1_000), (2, 1, 100)] {
            let (entries, reports) = play(Callers::Every(period_ms), outcomes, timeout_ms, true);
            assert_eq!([entries, reports], [60_000 / period_ms as usize; 2], "{period_ms} {outcomes} {timeout_ms}");
        }
    }

    #[test]
    fn callers_that_wait_for_their_replies_keep_their_rate() {
        for callers in [1, 3, 64] {
            let [spaced, free] = [true, false].map(|scores| play(Callers::Waiting(callers), 1, 1_000, scores).1);
            assert!(spaced * 100 >= free * 99, "{callers} callers: {spaced} of {free} reports");
        }
    }
}
