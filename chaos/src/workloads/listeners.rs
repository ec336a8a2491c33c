//! Listening: score requests, and the outcomes of their placements.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_api::v1::{
    self, OutcomeKind, OutcomeStatus, outcome_service_client::OutcomeServiceClient,
    score_service_client::ScoreServiceClient,
};
use tonic::Code;

use super::{campaigns, edits, forger};
use crate::{
    oracles::ClientEvent,
    world::client::{Client, Stage},
};

const SCORE_DEADLINE: Duration = Duration::from_millis(400);
const REPORT_DEADLINE: Duration = Duration::from_secs(2);
/// Mean pause before a report with an unknown outcome is repeated.
const RETRY_MS: u64 = 600;
/// Reports of one event, at most, until it is given up.
const TRIES_MAX: u32 = 8;
const LISTENERS: u64 = 500;
/// After the faults some new ones come back all the time: all nodes together must count them.
const LATE_LISTENERS: u64 = 10;
/// Once a run has billed this many tokens, clients send requests a third as often. Requests are the main cost of a run,
/// and other runs find more than additional requests in this one.
const BILLED_PLENTY: u64 = 2_000;
const THINNED: u64 = 3;
/// Clients keep one in `KEPT_ONE_IN` tokens of temporary campaigns. They report it `KEPT_TRIES` times, with this
/// mean pause.
const KEPT_ONE_IN: u64 = 12;
const KEPT_TRIES: u32 = 25;
const KEPT_MS: u64 = 2_500;
/// For one in this many tokens, the client first reports a changed copy.
const CHANGED_ONE_IN: u64 = 40;
/// A stream of this length counts.
const LONG_MS: u64 = 31_000;

/// Requests scores, and reports the outcomes of all placements.
pub(super) async fn score(client: Arc<Client>) {
    let load = &client.plan.load;
    loop {
        let has_plenty = client.witness.settles.load(Ordering::Relaxed) >= BILLED_PLENTY;
        client.pause(load.pause_ms * if has_plenty { THINNED } else { 1 }).await;
        if client.stage.now().has_new_work() {
            let (client, under_way) = (client.clone(), client.begin());
            tokio::spawn(async move {
                let _under_way = under_way;
                request_scores(&client).await;
            });
        }
    }
}

/// One request, or the same one twice.
async fn request_scores(client: &Arc<Client>) {
    let request = request(client);
    if client.dice.chance(client.plan.load.duplicated) {
        tokio::join!(request_from_node(client, &request), request_from_node(client, &request));
    } else {
        request_from_node(client, &request).await;
    }
}

async fn request_from_node(client: &Arc<Client>, request: &v1::ScoreRequest) {
    let (node, call, called_ms) = (client.any_node(), client.next_call(), client.true_ms());
    let mut service = ScoreServiceClient::new(client.channel(node));
    let answer = client.call(SCORE_DEADLINE, request.clone(), async |request| service.score(request).await).await;
    let returned_ms = client.true_ms();
    let reply = match answer {
        Ok(reply) => reply,
        Err(status) => {
            // A node that stops cancels calls, too, but at once.
            let waited_ms = u128::from(returned_ms - called_ms);
            if matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled)
                && waited_ms >= SCORE_DEADLINE.as_millis() / 2
            {
                client.witness.client_event(&ClientEvent::Unanswered {
                    client: client.position,
                    node,
                    called_ms,
                    returned_ms,
                });
            }
            return;
        }
    };
    client.witness.client_event(&ClientEvent::Scored { node, request, call, reply: &reply, called_ms, returned_ms });
    for placement in reply.placements {
        let (client, under_way) = (client.clone(), client.begin());
        tokio::spawn(async move {
            let _under_way = under_way;
            follow_up(&client, &placement).await;
        });
    }
}

fn request(client: &Client) -> v1::ScoreRequest {
    let (dice, load) = (&client.dice, &client.plan.load);
    let mut campaigns: Vec<u32> = dice.several(&(0..load.campaigns).collect::<Vec<_>>(), dice.within(1..=8) as usize);
    if dice.chance(load.hot) && !campaigns.contains(&0) {
        campaigns.push(0);
    }
    let mut candidates: Vec<_> = campaigns
        .iter()
        .map(|number| v1::Candidate {
            track_id: campaigns::track(&campaigns::name(*number), dice.within(0..=9)),
            relevance: dice.unit(),
        })
        .collect();
    if dice.one_in(3) {
        candidates.push(v1::Candidate { track_id: edits::track(dice), relevance: dice.unit() });
    }
    candidates.push(v1::Candidate { track_id: format!("nobody-{}", dice.within(0..=99)), relevance: dice.unit() });
    let comes_late = client.stage.now() == Stage::Recovered && dice.one_in(2);
    let listener_id = if comes_late {
        format!("late-{}", dice.within(1..=LATE_LISTENERS))
    } else {
        format!("listener-{}", dice.within(1..=LISTENERS))
    };
    v1::ScoreRequest {
        request_id: String::new(),
        listener_id,
        surface: dice.pick(&["radio", "autoplay", "mix"]).to_string(),
        market: dice.pick(&["DE", "SE", "BR"]).to_string(),
        slots: load.slots.min(candidates.len() as u32),
        candidates,
        hold_ms: if dice.one_in(10) { 2_000 } else { 0 },
        ..Default::default()
    }
}

/// Reports the outcome of a placement, or loses its token.
async fn follow_up(client: &Client, placement: &v1::Placement) {
    let (dice, load) = (&client.dice, &client.plan.load);
    if edits::is_fully_observed(&placement.campaign) && dice.one_in(KEPT_ONE_IN) {
        return keep(client, &placement.token).await;
    }
    if dice.chance(load.lost) {
        return;
    }
    let token = &placement.token;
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
        report(client, token, OutcomeKind::NotUsed, 0).await;
        // Some clients then report a stream as well: a released token stays released.
        if dice.one_in(4) {
            report(client, token, OutcomeKind::Stream, LONG_MS).await;
        }
        return;
    }
    report(client, token, OutcomeKind::Impression, 0).await;
    match dice.within(0..=9) {
        0 => drop(report(client, token, OutcomeKind::Skip, 0).await),
        1 => drop(report(client, token, OutcomeKind::Stream, campaigns::MIN_STREAM_MS - 1).await),
        _ => {
            let billed = report(client, token, OutcomeKind::Stream, LONG_MS).await;
            if dice.one_in(8) {
                report(client, token, OutcomeKind::Save, 0).await;
            }
            if billed && dice.one_in(6) {
                client.pause(if dice.one_in(2) { 1_000 } else { 60_000 }).await;
                report(client, token, OutcomeKind::Stream, LONG_MS).await;
            }
        }
    }
}

/// Keeps a token of a temporary campaign, and reports it repeatedly: it must not bill a later campaign.
async fn keep(client: &Client, token: &[u8]) {
    for _ in 0..KEPT_TRIES {
        if client.stage.now() == Stage::Quiet {
            return;
        }
        report(client, token, OutcomeKind::Stream, LONG_MS).await;
        client.pause(KEPT_MS).await;
    }
}

/// Reports an event until its outcome is known, sometimes to two nodes at once. Returns whether it was billed.
async fn report(client: &Client, token: &[u8], kind: OutcomeKind, stream_ms: u64) -> bool {
    let event = v1::OutcomeEvent { token: token.to_vec(), kind: kind.into(), stream_ms };
    for _ in 0..TRIES_MAX {
        let status = if client.dice.chance(client.plan.load.duplicated) {
            tokio::join!(report_once(client, &event), report_once(client, &event)).0
        } else {
            report_once(client, &event).await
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
    let mut service = OutcomeServiceClient::new(client.channel(client.any_node()));
    let request = v1::ReportRequest { events: vec![event.clone()] };
    let answer = client.call(REPORT_DEADLINE, request, async |request| service.report(request).await).await;
    answer.ok().and_then(|reply| reply.results.into_iter().next())
}

/// One call. `None`: no answer.
pub(super) async fn report_once(client: &Client, event: &v1::OutcomeEvent) -> Option<OutcomeStatus> {
    let called_ms = client.true_ms();
    client.witness.client_event(&ClientEvent::Reporting(event));
    let result = send(client, event).await;
    let reported = ClientEvent::Reported { event, result: result.as_ref(), called_ms, returned_ms: client.true_ms() };
    client.witness.client_event(&reported);
    let status = result.map(|result| result.status());
    if status == Some(OutcomeStatus::Billed) {
        client.witness.settles.fetch_add(1, Ordering::Relaxed);
        client.count("listeners");
    }
    status
}
