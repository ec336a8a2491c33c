//! Report.

use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use super::{Client, channel::Service, error::CallError, itemized::ItemResult, retry::Kind};
use andante_api::{
    EVENTS_MAX,
    v1::{self, OutcomeEvent, OutcomeStatus, outcome_service_client::OutcomeServiceClient},
};
use andante_macros::boxed;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

/// The timeout of the call that ends a wait. The wait ends sooner by itself.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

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
    /// What the event billed, in micros. It is 0 unless the status is BILLED.
    pub billed_micros: u64,
    /// Whether the event came in its campaign's late window. With BILLED, it billed from free money. With
    /// REFUSED_CLOSED, no money was free, and the play was counted as unfunded.
    pub late: bool,
    /// With REFUSED_CLOSED, whether a restore or a recovery has lost the token's reservation.
    pub lost: bool,
    /// The id of the event's placement. It is empty if no node has answered, the node is older, or the token is invalid.
    pub placement_id: String,
    /// Number of attempts.
    pub tries: u32,
}

impl Reported {
    /// The result of an event that no node has answered yet.
    pub(super) fn unanswered(maybe_applied: bool) -> Self {
        let status = open_status(maybe_applied);
        Self {
            status,
            detail: String::new(),
            maybe_applied,
            billed_micros: 0,
            late: false,
            lost: false,
            placement_id: String::new(),
            tries: 0,
        }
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
        self.report_unless_hurried(&events, None).await
    }

    /// Like [`Client::report`], but the node may hold the events for up to half a second, so that they share log entries
    /// with those of other callers. That saves most of the cluster's cost of a small report. Cancel `hurry` to end the wait.
    ///
    /// # Errors
    /// See [`Client::report`].
    #[boxed]
    pub async fn report_patiently(
        &self,
        events: Vec<OutcomeEvent>,
        hurry: &CancellationToken,
    ) -> Result<Vec<Reported>, CallError> {
        self.report_unless_hurried(&events, Some(hurry).filter(|hurry| !hurry.is_cancelled())).await
    }

    /// Only the first attempt of the last call is patient, and only with a `hurry` that is not cancelled yet.
    async fn report_unless_hurried(
        &self,
        events: &[OutcomeEvent],
        hurry: Option<&CancellationToken>,
    ) -> Result<Vec<Reported>, CallError> {
        let mut results = Vec::with_capacity(events.len());
        for batch in events.chunks(EVENTS_MAX) {
            let hurry = hurry.filter(|_| results.len() + batch.len() == events.len());
            let is_first = AtomicBool::new(true);
            let request = |events| {
                let patient =
                    is_first.swap(false, Ordering::Relaxed) && hurry.is_some_and(|hurry| !hurry.is_cancelled());
                v1::ReportRequest { events, patient, flush: false }
            };
            let kind = if hurry.is_some() { Kind::Patient } else { Kind::Write };
            let send = |service, request| send(service, request, hurry);
            results.extend(self.call_itemized::<_, Reported, _, _>(kind, batch, request, send).await?);
        }
        Ok(results)
    }
}

/// Makes one attempt. If `hurry` is cancelled while a patient one is under way, this tells the same node to stop waiting.
async fn send(
    service: Service,
    request: Request<v1::ReportRequest>,
    hurry: Option<&CancellationToken>,
) -> Result<Response<Vec<v1::OutcomeResult>>, Status> {
    let hurry = hurry.filter(|_| request.get_ref().patient);
    let mut client = OutcomeServiceClient::new(service);
    let mut same_node = client.clone();
    let flush = async {
        hurry?.cancelled().await;
        let mut request = Request::new(v1::ReportRequest { flush: true, ..v1::ReportRequest::default() });
        request.set_timeout(FLUSH_TIMEOUT);
        // If the flush fails, the report only waits for the end of its period.
        Box::pin(same_node.report(request)).await.ok()
    };
    let mut report = pin!(client.report(request));
    let response = tokio::select! {
        biased;
        response = &mut report => response,
        _ = flush => report.await,
    };
    Ok(response?.map(|response| response.results))
}

impl ItemResult for Reported {
    type Answer = v1::OutcomeResult;
    const ITEMS: &str = "events";

    fn unsent() -> Self {
        Self::unanswered(false)
    }

    fn answered(&mut self, answer: v1::OutcomeResult) {
        self.tries += 1;
        self.status = answer.status();
        self.maybe_applied |= answer.retried || self.status == OutcomeStatus::Unknown;
        self.detail = answer.detail;
        self.billed_micros = answer.billed_micros;
        self.late = answer.late;
        self.lost = answer.lost;
        self.placement_id = answer.placement_id;
        if self.open() {
            self.status = open_status(self.maybe_applied);
        }
    }

    fn failed(&mut self, maybe_done: bool, detail: &str) {
        self.tries += 1;
        self.maybe_applied |= maybe_done;
        self.status = open_status(self.maybe_applied);
        detail.clone_into(&mut self.detail);
    }

    fn is_open(&self) -> bool {
        self.open()
    }
}

/// The status of an event without a final result: UNAVAILABLE promises that no attempt counted.
fn open_status(maybe_applied: bool) -> OutcomeStatus {
    if maybe_applied { OutcomeStatus::Unknown } else { OutcomeStatus::Unavailable }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::itemized::judge;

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
