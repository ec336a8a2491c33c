//! The calls for finished slates and for scores.

use std::time::Duration;

use andante_api::{reason, v1};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::{
    events::{Built, ClientEvent, Placed},
    world::client::Client,
};

/// The deadline of the calls for slates and scores.
pub(super) const DEADLINE: Duration = Duration::from_millis(400);
/// By default, promotion may displace a quarter of the tracks.
pub(super) const POSITIONS_PER_PLACEMENT: u32 = 5;

/// Makes one call for the scores of a request with an own slate, and tells the monitor about it.
pub(super) async fn score_once(
    client: &Client,
    node: usize,
    request: &v1::BuildSlateRequest,
) -> Result<v1::GetScoresResponse, Status> {
    let called_ms = client.true_ms();
    let asked = v1::GetScoresRequest { slate: Some(request.clone()), explain: false };
    let answer = client.call_node(node, DEADLINE, &asked).await;
    let returned_ms = client.true_ms();
    match &answer {
        Ok(reply) => client.monitor.client_event(&ClientEvent::Scored { request, reply, called_ms, returned_ms }),
        Err(status) => note_failure(client, node, called_ms, status),
    }
    answer
}

/// A new listener's request for a slate that these tracks just miss. All of them can be promoted within the default limits.
pub(super) fn near_misses(client: &Client, tracks: Vec<String>) -> v1::BuildSlateRequest {
    let slate_length = POSITIONS_PER_PLACEMENT * tracks.len() as u32;
    let organic = (0..slate_length).map(|number| (format!("organic-{number}"), 1.0));
    let (track_ids, relevances) = organic.chain(tracks.into_iter().map(|track| (track, 0.999))).unzip();
    v1::BuildSlateRequest {
        listener_id: format!("listener-{}", client.next_call()),
        surface: "radio".to_owned(),
        market: "DE".to_owned(),
        track_ids,
        relevances,
        slate_length,
        ..Default::default()
    }
}

/// Asks any node for a finished slate, and returns its placements and hold-outs.
pub(super) async fn place(client: &Client, request: &v1::BuildSlateRequest) -> Result<Vec<v1::Placement>, Status> {
    let reply = build_once(client, client.any_node(), request).await?;
    Ok(reply.placements().chain(&reply.held_out).cloned().collect())
}

/// Makes one call of BuildSlate, and tells the monitor about it and its placements.
pub(super) async fn build_once(
    client: &Client,
    node: usize,
    request: &v1::BuildSlateRequest,
) -> Result<v1::BuildSlateResponse, Status> {
    monitored(client, node, request, None, client.call_node(node, DEADLINE, request)).await
}

/// Does the same for FinishSlate.
pub(super) async fn finish_once(
    client: &Client,
    node: usize,
    request: &v1::FinishSlateRequest,
) -> Result<v1::BuildSlateResponse, Status> {
    let slate = request.slate.as_ref().expect("a proposal has its own slate");
    let answer = async { Ok(client.call_node(node, DEADLINE, request).await?.slate.unwrap_or_default()) };
    monitored(client, node, slate, Some(&request.proposal), answer).await
}

async fn monitored(
    client: &Client,
    node: usize,
    request: &v1::BuildSlateRequest,
    proposal: Option<&[u32]>,
    answer: impl Future<Output = Result<v1::BuildSlateResponse, Status>>,
) -> Result<v1::BuildSlateResponse, Status> {
    let call = client.next_call();
    let called_ms = client.true_ms();
    client.monitor.client_event(&ClientEvent::Building { node, request });
    let answer = answer.await;
    let returned_ms = client.true_ms();
    match &answer {
        Ok(reply) => {
            let built = Built { node, request, proposal, reply, called_ms, returned_ms };
            client.monitor.client_event(&ClientEvent::Built(built));
            let listener_id = &*request.listener_id;
            for placement in built.placements() {
                if node >= client.plan.nodes as usize {
                    client.monitor.markers.hit("serve-only-node-placed");
                }
                let placed = Placed { listener_id, call, placement, called_ms, returned_ms };
                client.monitor.client_event(&ClientEvent::Placed(placed));
            }
        }
        Err(status) => {
            client.monitor.client_event(&ClientEvent::BuildFailed { request, called_ms, returned_ms });
            note_failure(client, node, called_ms, status);
        }
    }
    answer
}

/// Tells the monitor if a call has just failed because the node did not answer by the [`DEADLINE`], or because its feature
/// level is too low.
fn note_failure(client: &Client, node: usize, called_ms: u64, status: &Status) {
    if status.get_details_error_info().is_some_and(|info| info.reason == reason::UNSUPPORTED) {
        if client.plan.upgrade.is_some() {
            client.monitor.markers.hit("scores-refused-before-upgrade");
        } else {
            let what = format!("node-{} has always had the newest level, but answered {status:?}", node + 1);
            client.judge("upgrades", Err(what));
        }
    }
    let returned_ms = client.true_ms();
    // A node that stops cancels calls, too, but at once.
    let has_waited = u128::from(returned_ms - called_ms) >= DEADLINE.as_millis() / 2;
    if has_waited && matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled) {
        client.monitor.client_event(&ClientEvent::Unanswered { client: client.position, node, called_ms, returned_ms });
    }
}
