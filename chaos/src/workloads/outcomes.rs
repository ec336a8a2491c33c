//! The outcomes of placements. Clients report them in time, late, twice, in any order, or never.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_api::v1::{self, OutcomeKind, OutcomeStatus, outcome_service_client::OutcomeServiceClient};
use futures::future::join_all;

use super::{campaigns, edits, forger, offline, reversals};
use crate::{
    oracles::ClientEvent,
    world::client::{Client, Stage},
};

pub(super) const DEADLINE: Duration = Duration::from_secs(2);
/// Mean pause before a report with an unknown outcome is repeated.
pub(super) const RETRY_MS: u64 = 600;
/// Reports of one event, at most, until it is given up.
pub(super) const TRIES_MAX: u32 = 8;
/// Clients keep one in `KEPT_ONE_IN` tokens of temporary campaigns. They report it `KEPT_TRIES` times, with this
/// mean pause.
const KEPT_ONE_IN: u64 = 12;
const KEPT_TRIES: u32 = 25;
const KEPT_MS: u64 = 2_500;
/// For one in this many tokens, the client first reports a changed copy.
const CHANGED_ONE_IN: u64 = 40;
/// Every second report is patient, and one in this many of the others ends the waits on its node.
const FLUSH_ONE_IN: u64 = 20;
/// A stream of this length bills in every campaign.
const LONG_MS: u64 = 31_000;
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

/// Reports the outcome of a placement, or loses its token.
pub(super) async fn follow_up(client: &Arc<Client>, placement: &v1::Placement) {
    let dice = &client.dice;
    let load = &client.plan.load;
    let token = &placement.token;
    if edits::is_fully_observed(&placement.campaign) && dice.one_in(KEPT_ONE_IN) {
        return keep(client, token).await;
    }
    if dice.chance(load.reversed) {
        tokio::spawn(reversals::reverse(client.clone(), placement.clone()));
    }
    if campaigns::late_window_ms(client, &placement.campaign) > 0 && dice.chance(load.offline) {
        tokio::spawn(offline::play(client.clone(), placement.clone(), offline::delay_ms(client, placement)));
        return;
    }
    if dice.chance(load.lost) {
        return;
    }
    if dice.one_in(CHANGED_ONE_IN) {
        forger::report_changed(client, token).await;
    }
    if dice.chance(load.late) {
        // Around the expiry, as the client's clock sees it, or long after.
        let around_ms = placement.expires_ms.saturating_sub(client.now_ms()).min(load.hold_ms);
        let wait_ms =
            if dice.one_in(3) { around_ms + dice.within(5_000..=90_000) } else { around_ms.saturating_sub(500) };
        tokio::time::sleep(Duration::from_millis(wait_ms + dice.within(0..=1_000))).await;
    } else {
        client.pause(700).await;
    }
    if dice.chance(load.not_used) {
        report(client, &event(token, OutcomeKind::NotUsed, 0)).await;
        // Some clients then report a stream as well: a released token stays released.
        if dice.one_in(4) {
            report(client, &long_stream(token)).await;
        }
    } else if dice.one_in(2) {
        play_with_last_report(client, token).await;
    } else {
        play(client, token).await;
    }
}

/// Reports a play in order, and never says that it is over.
async fn play(client: &Client, token: &[u8]) {
    let dice = &client.dice;
    report(client, &event(token, OutcomeKind::Impression, 0)).await;
    match dice.within(0..=9) {
        0 => drop(report(client, &event(token, OutcomeKind::Skip, 0)).await),
        1 => drop(report(client, &event(token, OutcomeKind::Stream, SHORT_MS)).await),
        _ => {
            let billed = report(client, &long_stream(token)).await;
            if dice.one_in(8) {
                report(client, &event(token, OutcomeKind::Save, 0)).await;
            }
            if billed && dice.one_in(6) {
                client.pause(if dice.one_in(2) { 1_000 } else { 60_000 }).await;
                report(client, &long_stream(token)).await;
            }
        }
    }
}

/// Sends the last report of a play and up to two earlier ones, in random order or all at once.
async fn play_with_last_report(client: &Client, token: &[u8]) {
    use OutcomeKind::{Impression, Save, Skip, Stream};
    let dice = &client.dice;
    let total_ms = match dice.within(0..=7) {
        0 => 0,
        1 => SHORT_MS,
        _ => LONG_MS,
    };
    let earlier = [(Impression, 0), (Save, 0), (Stream, total_ms.min(SHORT_MS)), (Stream, total_ms)];
    let earlier = dice.several(&earlier, *dice.pick(&[0, 0, 1, 2]));
    let mut events: Vec<_> = earlier.into_iter().map(|(kind, stream_ms)| event(token, kind, stream_ms)).collect();
    let kind = *dice.pick(&[Stream, Stream, Stream, Skip, Skip, Impression, Save]);
    events.insert(dice.below(events.len() + 1), v1::OutcomeEvent { last: true, ..event(token, kind, total_ms) });
    if dice.one_in(4) {
        join_all(events.iter().map(|event| report(client, event))).await;
    } else {
        for event in &events {
            report(client, event).await;
        }
    }
    // Some clients contradict their last report. A finished play must not bill even then.
    if total_ms < LONG_MS && dice.one_in(3) {
        report(client, &long_stream(token)).await;
    }
}

/// Keeps a token of a temporary campaign, and reports it repeatedly: it must not bill a later campaign.
async fn keep(client: &Client, token: &[u8]) {
    for _ in 0..KEPT_TRIES {
        if client.stage.now() >= Stage::Quiet {
            return;
        }
        report(client, &long_stream(token)).await;
        client.pause(KEPT_MS).await;
    }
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

/// One call that the witness does not receive. `None`: no answer.
pub(super) async fn send(client: &Client, event: &v1::OutcomeEvent) -> Option<v1::OutcomeResult> {
    send_to(client, client.any_node(), event, false).await
}

async fn send_to(client: &Client, node: usize, event: &v1::OutcomeEvent, patient: bool) -> Option<v1::OutcomeResult> {
    let mut service = OutcomeServiceClient::new(client.channel(node));
    let flush = !patient && client.dice.one_in(FLUSH_ONE_IN);
    let request = v1::ReportRequest { events: vec![event.clone()], patient, flush };
    let answer = client.call(DEADLINE, request, async |request| service.report(request).await).await;
    answer.ok().and_then(|reply| reply.results.into_iter().next())
}

/// One call. `None`: no answer.
pub(super) async fn report_once(client: &Client, event: &v1::OutcomeEvent) -> Option<OutcomeStatus> {
    let called_ms = client.true_ms();
    client.witness.client_event(&ClientEvent::Reporting(event));
    let node = client.any_node();
    let is_patient = client.dice.one_in(2);
    let result = send_to(client, node, event, is_patient).await;
    let returned_ms = client.true_ms();
    let reported = ClientEvent::Reported { node, is_patient, event, result: result.as_ref(), called_ms, returned_ms };
    client.witness.client_event(&reported);
    let status = result.map(|result| result.status());
    if status == Some(OutcomeStatus::Billed) {
        client.witness.settles.fetch_add(1, Ordering::Relaxed);
        client.count("listeners");
    }
    status
}
