//! Counts the replies to requests for slates.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use andante_api::v1::BuildSlateResponse;
use hdrhistogram::Histogram;

/// Maximum number of different error messages to keep. Further errors are only counted.
const ERRORS_MAX: usize = 5;

/// An empty histogram for latencies in microseconds. It grows as needed and keeps three significant digits.
pub fn latency_histogram() -> Histogram<u64> {
    Histogram::new(3).expect("three digits are valid")
}

/// The results of requests for slates.
#[derive(Debug, Clone)]
pub struct Slates {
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
    /// Replies with at least one placement.
    pub placed: u64,
    /// Placements in all replies.
    pub placements: u64,
    /// The number of promotions that got no token with each status, such as `CLAIM_STATUS_NO_BUDGET`.
    pub refused_by_status: BTreeMap<&'static str, u64>,
    /// Latencies of the answered requests.
    pub latency_micros: Histogram<u64>,
}

impl Default for Slates {
    fn default() -> Self {
        Self {
            answered: 0,
            failed: 0,
            errors: BTreeMap::new(),
            incomplete: 0,
            incomplete_by_reason: BTreeMap::new(),
            placed: 0,
            placements: 0,
            refused_by_status: BTreeMap::new(),
            latency_micros: latency_histogram(),
        }
    }
}

impl Slates {
    /// Counts a reply.
    pub fn add_reply(&mut self, reply: &BuildSlateResponse, latency: Duration) {
        self.answered += 1;
        self.latency_micros += latency.as_micros() as u64;
        let placements = reply.placements().count() as u64;
        self.placements += placements;
        self.placed += u64::from(placements > 0);
        for refused in &reply.refused {
            *self.refused_by_status.entry(refused.status().as_str_name()).or_default() += 1;
        }
        let missing = reply.coverage.iter().flat_map(|coverage| &coverage.missing);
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
        let error = error.to_string();
        if self.errors.len() < ERRORS_MAX || self.errors.contains_key(&error) {
            *self.errors.entry(error).or_default() += 1;
        }
    }

    /// Requests that were sent and have ended.
    pub fn sent(&self) -> u64 {
        self.answered + self.failed
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{ClaimStatus, Coverage, MissingReason, MissingShard, Placement, RefusedOffer, SlateTrack};

    use super::*;

    #[test]
    fn an_incomplete_reply_counts_once_and_once_for_each_of_its_reasons() {
        let lacking = |reasons: &[MissingReason]| {
            let missing = reasons.iter().map(|reason| MissingShard { shard: 0, reason: (*reason).into() }).collect();
            BuildSlateResponse {
                coverage: Some(Coverage { missing, ..Coverage::default() }),
                ..BuildSlateResponse::default()
            }
        };
        let catalog = MissingReason::Catalog;
        let no_leader = MissingReason::NoLeader;
        let mut slates = Slates::default();
        for reasons in [&[][..], &[catalog, no_leader, catalog], &[catalog]] {
            slates.add_reply(&lacking(reasons), Duration::from_millis(1));
        }
        assert_eq!((slates.answered, slates.incomplete), (3, 2));
        let expected = [("MISSING_REASON_CATALOG", 2), ("MISSING_REASON_NO_LEADER", 1)];
        assert_eq!(slates.incomplete_by_reason, expected.into());
    }

    #[test]
    fn each_promotion_counts_as_a_placement_or_under_the_status_of_its_refusal() {
        let promoted = SlateTrack { placement: Some(Placement::default()), ..SlateTrack::default() };
        let refused = vec![RefusedOffer { status: ClaimStatus::NoBudget.into(), ..RefusedOffer::default() }];
        let mut slates = Slates::default();
        for tracks in [vec![promoted.clone(), SlateTrack::default(), promoted], Vec::new()] {
            let reply = BuildSlateResponse { tracks, refused: refused.clone(), ..BuildSlateResponse::default() };
            slates.add_reply(&reply, Duration::ZERO);
        }
        assert_eq!((slates.answered, slates.placed, slates.placements), (2, 1, 2));
        assert_eq!(slates.refused_by_status, [("CLAIM_STATUS_NO_BUDGET", 2)].into());
    }

    #[test]
    fn all_failures_are_counted_but_only_a_few_messages_are_kept() {
        let mut slates = Slates::default();
        (0..100).chain([0]).for_each(|error| slates.add_failure(&error));
        assert_eq!((slates.sent(), slates.errors.len(), slates.errors["0"]), (101, ERRORS_MAX, 2));
    }
}
