//! The calls that report outcomes.

use std::{sync::atomic::Ordering, time::Duration};

use andante_api::v1::{self, OutcomeKind, OutcomeStatus};

use super::campaigns;
use crate::{events::ClientEvent, world::client::Client};

pub(super) const DEADLINE: Duration = Duration::from_secs(2);
/// Mean pause before a report with an unknown outcome is repeated.
pub(super) const RETRY_MS: u64 = 600;
/// Reports of one event, at most, until it is given up.
pub(super) const TRIES_MAX: u32 = 8;
/// Every second report is patient, and one in this many of the others ends the waits on its node.
const FLUSH_ONE_IN: u64 = 20;
/// A stream of this length bills in every campaign.
pub(super) const LONG_MS: u64 = 31_000;
/// A stream of this length bills in no campaign.
pub(super) const SHORT_MS: u64 = campaigns::MIN_STREAM_MS - 1;

/// An event that is not marked as the last one of its play.
pub(super) fn event(token: &[u8], kind: OutcomeKind, stream_ms: u64) -> v1::OutcomeEvent {
    v1::OutcomeEvent { token: token.to_vec(), kind: kind.into(), stream_ms, last: false, new_listener: false }
}

/// A stream that is long enough to bill.
pub(super) fn long_stream(token: &[u8]) -> v1::OutcomeEvent {
    event(token, OutcomeKind::Stream, LONG_MS)
}

/// Reports an event until its outcome is known, sometimes to two nodes at once. Returns whether it was billed.
pub(super) async fn report(client: &Client, event: &v1::OutcomeEvent) -> bool {
    for _ in 0..TRIES_MAX {
        let status = if client.dice.chance(client.plan.load.duplicated) {
            tokio::join!(report_once(client, event), report_once(client, event)).0
        } else {
            report_once(client, event).await
        };
        match status {
            None | Some(OutcomeStatus::Unknown | OutcomeStatus::Unavailable) => client.pause(RETRY_MS).await,
            Some(status) => return status == OutcomeStatus::Billed,
        }
    }
    false
}

/// One call that the monitor does not receive. `None`: no answer.
pub(super) async fn send(client: &Client, event: &v1::OutcomeEvent) -> Option<v1::OutcomeResult> {
    send_to(client, client.any_node(), event, false).await
}

async fn send_to(client: &Client, node: usize, event: &v1::OutcomeEvent, patient: bool) -> Option<v1::OutcomeResult> {
    let flush = !patient && client.dice.one_in(FLUSH_ONE_IN);
    let request = v1::ReportRequest { events: vec![event.clone()], patient, flush };
    let answer = client.call_node(node, DEADLINE, &request).await;
    answer.ok().and_then(|reply| reply.results.into_iter().next())
}

/// One call. `None`: no answer.
pub(super) async fn report_once(client: &Client, event: &v1::OutcomeEvent) -> Option<OutcomeStatus> {
    let called_ms = client.true_ms();
    client.monitor.client_event(&ClientEvent::Reporting(event));
    let node = client.any_node();
    let is_patient = client.dice.one_in(2);
    let result = send_to(client, node, event, is_patient).await;
    let returned_ms = client.true_ms();
    let reported = ClientEvent::Reported { node, is_patient, event, result: result.as_ref(), called_ms, returned_ms };
    client.monitor.client_event(&reported);
    let status = result.map(|result| result.status());
    if status == Some(OutcomeStatus::Billed) {
        client.monitor.settles.fetch_add(1, Ordering::Relaxed);
        client.count("listeners");
    }
    status
}
