//! Report.

use super::{
    Client,
    attempts::Attempts,
    error::CallError,
    retry::{Kind, RETRY},
};
use andante_api::{
    EVENTS_MAX,
    v1::{self, OutcomeEvent, OutcomeStatus, outcome_service_client::OutcomeServiceClient},
};
use async_recursion::async_recursion as boxed;

/// The result of one event, after all attempts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reported {
    /// The last answer. UNKNOWN and UNAVAILABLE remain only if the deadline passed or no address can be used.
    pub status: OutcomeStatus,
    /// An explanation of some statuses.
    pub detail: String,
    /// An earlier attempt, of this client or within the server, may have counted the event. Then DUPLICATE may be this
    /// event, counted once, and CLOSED_UNKNOWN may be a counted event.
    pub maybe_applied: bool,
    /// What the event billed, in micros. It is 0 unless the status is BILLED, and may be 0 until the cluster uses
    /// feature level 4.
    pub billed_micros: u64,
    /// Number of attempts.
    pub tries: u32,
}

impl Reported {
    /// The result of an event that no node has answered yet.
    pub(super) fn unanswered(maybe_applied: bool) -> Self {
        Self { status: open_status(maybe_applied), detail: String::new(), maybe_applied, billed_micros: 0, tries: 0 }
    }

    /// Whether the ledger has the event, from this call or an earlier one: nothing is left to do.
    pub fn acknowledged(&self) -> bool {
        use OutcomeStatus::{Billed, Duplicate, Recorded, Released};
        matches!(self.status, Billed | Recorded | Released | Duplicate)
    }

    /// Whether the event has no final result: report it again later.
    pub fn open(&self) -> bool {
        matches!(self.status, OutcomeStatus::Unknown | OutcomeStatus::Unavailable)
    }
}

impl Client {
    /// Reports events; one result for each, in order. Safe to repeat: an event counts once per token and kind. The
    /// client sends events without a final result again until the deadline; after that UNKNOWN means that the event may
    /// count, and UNAVAILABLE that it does not. More than 1,000 events are split into consecutive calls, each with the
    /// full deadline.
    ///
    /// # Errors
    /// Only [`CallError::Refused`]: the server does not accept the report from this caller. If no node can be reached,
    /// the events' results say so.
    #[boxed]
    pub async fn report(&self, events: Vec<OutcomeEvent>) -> Result<Vec<Reported>, CallError> {
        let mut results = Vec::with_capacity(events.len());
        for batch in events.chunks(EVENTS_MAX) {
            results.extend(self.report_batch(batch).await?);
        }
        Ok(results)
    }

    async fn report_batch(&self, events: &[OutcomeEvent]) -> Result<Vec<Reported>, CallError> {
        let mut results = vec![Reported::unanswered(false); events.len()];
        let mut open: Vec<usize> = (0..events.len()).collect();
        let mut attempts = Attempts::new(self, Kind::Write, self.deadlines.report);
        loop {
            let request = v1::ReportRequest { events: open.iter().map(|i| events[*i].clone()).collect() };
            open.iter().for_each(|i| results[*i].tries += 1);
            let send = |service, request| async move { OutcomeServiceClient::new(service).report(request).await };
            match attempts.attempt(request, send).await {
                Ok(response) if response.results.len() == open.len() => {
                    open = judge(&mut results, &open, response.results);
                    if open.is_empty() || !attempts.wait(attempts.backoff(RETRY)).await {
                        return Ok(results);
                    }
                }
                Ok(response) => {
                    let text =
                        format!("the node returned {} results for {} events", response.results.len(), open.len());
                    return Err(CallError::Refused(tonic::Status::internal(text)));
                }
                Err((failure, status)) => {
                    for i in &open {
                        results[*i].maybe_applied |= failure.maybe_done();
                        results[*i].detail = status.message().to_owned();
                    }
                    match attempts.wait_to_retry(failure, status).await {
                        Ok(()) => {}
                        Err(error @ CallError::Refused(_)) => return Err(error),
                        Err(_) => {
                            open.iter().for_each(|i| results[*i].status = open_status(results[*i].maybe_applied));
                            return Ok(results);
                        }
                    }
                }
            }
        }
    }
}

/// Notes the answers to the open events; returns those that are still open.
fn judge(results: &mut [Reported], open: &[usize], answers: Vec<v1::OutcomeResult>) -> Vec<usize> {
    let mut still = Vec::new();
    for (i, answer) in open.iter().zip(answers) {
        let result = &mut results[*i];
        let status = answer.status();
        result.maybe_applied |= answer.retried || status == OutcomeStatus::Unknown;
        result.detail = answer.detail;
        result.status = status;
        result.billed_micros = answer.billed_micros;
        if result.open() {
            result.status = open_status(result.maybe_applied);
            still.push(*i);
        }
    }
    still
}

/// The status of an event without a final result: UNAVAILABLE promises that no attempt counted.
fn open_status(maybe_applied: bool) -> OutcomeStatus {
    if maybe_applied { OutcomeStatus::Unknown } else { OutcomeStatus::Unavailable }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn final_results_close_events_and_maybe_applied_stays_set() {
        use OutcomeStatus as S;
        let answer = |status: S, retried| v1::OutcomeResult { status: status as i32, retried, ..Default::default() };
        let mut results = vec![Reported::unanswered(false); 5];
        let answers = vec![
            answer(S::Billed, false),
            answer(S::Unavailable, false),
            answer(S::Unknown, false),
            answer(S::Duplicate, true),
            answer(S::RefusedClosed, false),
        ];
        assert_eq!(judge(&mut results, &[0, 1, 2, 3, 4], answers), [1, 2]);
        let again = vec![answer(S::Billed, false), answer(S::Unavailable, false)];
        assert_eq!(judge(&mut results, &[1, 2], again), [2]);
        assert_eq!(judge(&mut results, &[2], vec![answer(S::Duplicate, false)]), [0; 0]);
        let seen: Vec<_> = results.iter().map(|r| (r.status, r.maybe_applied)).collect();
        let expected = [
            (S::Billed, false),
            (S::Billed, false),
            (S::Duplicate, true),
            (S::Duplicate, true),
            (S::RefusedClosed, false),
        ];
        assert_eq!(seen, expected);
    }

    #[test]
    fn unavailable_after_unknown_is_still_unknown() {
        let answer = |status: OutcomeStatus| vec![v1::OutcomeResult { status: status as i32, ..Default::default() }];
        let mut results = vec![Reported::unanswered(false)];
        judge(&mut results, &[0], answer(OutcomeStatus::Unknown));
        judge(&mut results, &[0], answer(OutcomeStatus::Unavailable));
        assert_eq!(results[0].status, OutcomeStatus::Unknown);
    }
}
