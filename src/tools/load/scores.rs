//! Counts the replies to score requests.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use andante_api::v1::{BuildSlateResponse, Coverage, ScoreResponse};
use hdrhistogram::Histogram;

/// Maximum number of different error messages to keep. Further errors are only counted.
const ERRORS_MAX: usize = 5;

/// An empty histogram for latencies in microseconds. It grows as needed and keeps three significant digits.
pub fn latency_histogram() -> Histogram<u64> {
    Histogram::new(3).expect("three digits are valid")
}

/// Counts an error under its message, unless there are too many different messages already.
pub(super) fn note_error(errors: &mut BTreeMap<String, u64>, error: &impl Display) {
    let error = error.to_string();
    if errors.len() < ERRORS_MAX || errors.contains_key(&error) {
        *errors.entry(error).or_default() += 1;
    }
}

/// The results of score requests.
#[derive(Debug, Clone)]
pub struct Scores {
    /// Requests that got a reply.
    pub answered: u64,
    /// Requests that ended with an error.
    pub failed: u64,
    /// How often each of the first few error messages occurred.
    pub errors: BTreeMap<String, u64>,
    /// Replies that lacked at least one shard.
    pub incomplete: u64,
    /// The number of incomplete replies that gave each reason, such as `MISSING_REASON_NO_LEADER`.
    pub incomplete_by_reason: BTreeMap<&'static str, u64>,
    /// Offers in all replies.
    pub offers: u64,
    /// Latencies of the answered requests.
    pub latency_micros: Histogram<u64>,
}

impl Default for Scores {
    fn default() -> Self {
        Self {
            answered: 0,
            failed: 0,
            errors: BTreeMap::new(),
            incomplete: 0,
            incomplete_by_reason: BTreeMap::new(),
            offers: 0,
            latency_micros: latency_histogram(),
        }
    }
}

impl Scores {
    /// Counts a reply.
    pub fn add_reply(&mut self, reply: &ScoreResponse, latency: Duration) {
        self.offers += reply.offers.len() as u64;
        self.add_answer(reply.coverage.as_ref(), latency);
    }

    /// Counts a finished slate with the offers that the node has claimed for it.
    pub fn add_slate(&mut self, reply: &BuildSlateResponse, latency: Duration) {
        self.offers += (reply.placements().count() + reply.refused.len()) as u64;
        self.add_answer(reply.coverage.as_ref(), latency);
    }

    fn add_answer(&mut self, coverage: Option<&Coverage>, latency: Duration) {
        self.answered += 1;
        self.latency_micros += latency.as_micros() as u64;
        let missing = coverage.iter().flat_map(|coverage| &coverage.missing);
        let mut reasons: Vec<_> = missing.map(|shard| shard.reason().as_str_name()).collect();
        reasons.sort_unstable();
        reasons.dedup();
        self.incomplete += u64::from(!reasons.is_empty());
        for reason in reasons {
            *self.incomplete_by_reason.entry(reason).or_default() += 1;
        }
    }

    /// Counts a request that ended with an error.
    pub fn add_failure(&mut self, error: &impl Display) {
        self.failed += 1;
        note_error(&mut self.errors, error);
    }

    /// Requests that were sent and have ended.
    pub fn sent(&self) -> u64 {
        self.answered + self.failed
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{Coverage, MissingReason, MissingShard};

    use super::*;

    #[test]
    fn an_incomplete_reply_counts_once_and_once_for_each_of_its_reasons() {
        let lacking = |reasons: &[MissingReason]| {
            let missing = reasons.iter().map(|reason| MissingShard { shard: 0, reason: (*reason).into() }).collect();
            ScoreResponse { coverage: Some(Coverage { missing, ..Coverage::default() }), ..ScoreResponse::default() }
        };
        let catalog = MissingReason::Catalog;
        let no_leader = MissingReason::NoLeader;
        let mut scores = Scores::default();
        for reasons in [&[][..], &[catalog, no_leader, catalog], &[catalog]] {
            scores.add_reply(&lacking(reasons), Duration::from_millis(1));
        }
        assert_eq!((scores.answered, scores.incomplete), (3, 2));
        let expected = [("MISSING_REASON_CATALOG", 2), ("MISSING_REASON_NO_LEADER", 1)];
        assert_eq!(scores.incomplete_by_reason, expected.into());
    }

    #[test]
    fn all_failures_are_counted_but_only_a_few_messages_are_kept() {
        let mut scores = Scores::default();
        (0..100).chain([0]).for_each(|error| scores.add_failure(&error));
        assert_eq!((scores.sent(), scores.errors.len(), scores.errors["0"]), (101, ERRORS_MAX, 2));
    }
}
