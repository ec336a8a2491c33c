//! Counts the replies to claims.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use andante_api::v1::{BuildSlateResponse, ClaimResponse, ClaimStatus};
use hdrhistogram::Histogram;

use super::scores::{latency_histogram, note_error};

/// The results of Claim calls.
#[derive(Debug, Clone)]
pub struct Claims {
    /// Calls that got a reply.
    pub answered: u64,
    /// Calls that ended with an error.
    pub failed: u64,
    /// How often each of the first few error messages occurred.
    pub errors: BTreeMap<String, u64>,
    /// Replies with at least one placement.
    pub placed: u64,
    /// Quotes that were exchanged for a placement.
    pub placements: u64,
    /// The number of quotes that were refused with each status, such as `CLAIM_STATUS_NO_BUDGET`.
    pub refused_by_status: BTreeMap<&'static str, u64>,
    /// Latencies of the answered calls.
    pub latency_micros: Histogram<u64>,
}

impl Default for Claims {
    fn default() -> Self {
        Self {
            answered: 0,
            failed: 0,
            errors: BTreeMap::new(),
            placed: 0,
            placements: 0,
            refused_by_status: BTreeMap::new(),
            latency_micros: latency_histogram(),
        }
    }
}

impl Claims {
    /// Counts a reply.
    pub fn add_reply(&mut self, reply: &ClaimResponse, latency: Duration) {
        self.answered += 1;
        self.latency_micros += latency.as_micros() as u64;
        self.add_statuses(reply.results.iter().map(|result| result.status()));
    }

    /// Counts the results of the offers that the node has claimed for a finished slate.
    pub fn add_slate(&mut self, reply: &BuildSlateResponse) {
        let placed = reply.placements().map(|_| ClaimStatus::Placed);
        self.add_statuses(placed.chain(reply.refused.iter().map(|offer| offer.status())));
    }

    fn add_statuses(&mut self, statuses: impl Iterator<Item = ClaimStatus>) {
        let before = self.placements;
        for status in statuses {
            match status {
                ClaimStatus::Placed => self.placements += 1,
                refusal => *self.refused_by_status.entry(refusal.as_str_name()).or_default() += 1,
            }
        }
        self.placed += u64::from(self.placements > before);
    }

    /// Counts a call that ended with an error.
    pub fn add_failure(&mut self, error: &impl Display) {
        self.failed += 1;
        note_error(&mut self.errors, error);
    }

    /// Quotes that were refused.
    pub fn refused(&self) -> u64 {
        self.refused_by_status.values().sum()
    }

    /// Quotes in all answered calls.
    pub fn quotes(&self) -> u64 {
        self.placements + self.refused()
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::ClaimResult;

    use super::*;

    #[test]
    fn each_quote_counts_as_a_placement_or_under_the_status_of_its_refusal() {
        use ClaimStatus::{NoBudget, Placed};
        let mut claims = Claims::default();
        for statuses in [&[Placed, NoBudget, Placed][..], &[NoBudget]] {
            let result = |status: &ClaimStatus| ClaimResult { status: (*status).into(), ..ClaimResult::default() };
            claims.add_reply(&ClaimResponse { results: statuses.iter().map(result).collect() }, Duration::ZERO);
        }
        assert_eq!((claims.answered, claims.placed, claims.placements, claims.quotes()), (2, 1, 2, 4));
        assert_eq!(claims.refused_by_status, [("CLAIM_STATUS_NO_BUDGET", 2)].into());
    }
}
