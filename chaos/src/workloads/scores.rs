//! The calls for scores.

use std::time::Duration;

use andante_api::v1;
use tonic::{Code, Status};

use crate::{
    events::{Built, ClientEvent, Placed},
    world::client::Client,
};

/// The deadline of score requests and claims.
pub(super) const DEADLINE: Duration = Duration::from_millis(400);
/// The finished slates of this surface hold out a share of the listeners.
const MEASURED_SURFACE: &str = "mix";
const HOLD_OUT_SHARE: f64 = 0.2;
/// By default, promotion may displace a quarter of the tracks.
const POSITIONS_PER_PLACEMENT: u32 = 5;

/// Makes one call, and tells the witness about it and its placements.
pub(super) async fn score_once(
    client: &Client,
    node: usize,
    request: &v1::ScoreRequest,
    deadline: Duration,
) -> Result<v1::ScoreResponse, Status> {
    let call = client.next_call();
    let called_ms = client.true_ms();
    let answer = client.call_node(node, deadline, request).await;
    tell_witness(client, node, request, answer.as_ref().ok(), call, called_ms);
    answer
}

/// A new listener's request for a slate that these tracks just miss. All of them can be promoted within the default limits.
pub(super) fn near_misses(client: &Client, tracks: Vec<String>) -> v1::ScoreRequest {
    let slate_length = POSITIONS_PER_PLACEMENT * tracks.len() as u32;
    let organic = (0..slate_length).map(|number| (format!("organic-{number}"), 1.0));
    let (track_ids, relevances) = organic.chain(tracks.into_iter().map(|track| (track, 0.999))).unzip();
    v1::ScoreRequest {
        listener_id: format!("listener-{}", client.next_call()),
        surface: "radio".to_owned(),
        market: "DE".to_owned(),
        track_ids,
        relevances,
        slate_length,
        ..Default::default()
    }
}

/// Asks a node to build the slate of a score request, and returns its placements and hold-outs.
pub(super) async fn build_once(
    client: &Client,
    node: usize,
    request: &v1::ScoreRequest,
) -> Result<Vec<v1::Placement>, Status> {
    let hold_out_share = if request.surface == MEASURED_SURFACE { HOLD_OUT_SHARE } else { 0.0 };
    let sent = v1::BuildSlateRequest { hold_out_share, ..v1::BuildSlateRequest::like(request.clone()) };
    Ok(as_slots(send_build(client, node, &sent).await?).placements)
}

/// Makes one call for a finished slate. The oracles also judge it as a request for slots, which makes the same promises.
pub(super) async fn send_build(
    client: &Client,
    node: usize,
    request: &v1::BuildSlateRequest,
) -> Result<v1::BuildSlateResponse, Status> {
    let call = client.next_call();
    let called_ms = client.true_ms();
    client.witness.client_event(&ClientEvent::Building { node, request });
    let answer = client.call_node(node, DEADLINE, request).await;
    let for_slots = v1::ScoreRequest {
        offers: false,
        slots: request.slate_length,
        // The rules of a sorted slate do not apply to the ranker's own one.
        slate_length: if request.own_slate { 0 } else { request.slate_length },
        ..request.clone().into_score_request()
    };
    let slots = answer.as_ref().ok().cloned().map(as_slots);
    tell_witness(client, node, &for_slots, slots.as_ref(), call, called_ms);
    match &answer {
        Ok(reply) => client.witness.client_event(&ClientEvent::Built(Built { node, request, reply, called_ms })),
        Err(status) => note_if_unanswered(client, node, called_ms, status),
    }
    answer
}

/// A score without a placement stands for a token that may have been lost.
fn as_slots(reply: v1::BuildSlateResponse) -> v1::ScoreResponse {
    let unavailable = reply.refused.iter().filter(|offer| offer.status() == v1::ClaimStatus::Unavailable).cloned();
    let score =
        |offer: v1::RefusedOffer| v1::CandidateScore { track_id: offer.track_id, score: 1.0, campaign: offer.campaign };
    v1::ScoreResponse {
        scores: unavailable.map(score).collect(),
        placements: reply.placements().chain(&reply.held_out).cloned().collect(),
        slate: reply.tracks.into_iter().map(|track| track.track_id).collect(),
        coverage: reply.coverage,
        used_history: reply.used_history,
        ..v1::ScoreResponse::default()
    }
}

fn tell_witness(
    client: &Client,
    node: usize,
    request: &v1::ScoreRequest,
    reply: Option<&v1::ScoreResponse>,
    call: u64,
    called_ms: u64,
) {
    let returned_ms = client.true_ms();
    client.witness.client_event(&ClientEvent::Scored { node, request, reply, called_ms, returned_ms });
    for placement in reply.iter().flat_map(|reply| &reply.placements) {
        let listener_id = &*request.listener_id;
        let has_own_hold = request.hold_ms > 0;
        let placed = Placed { listener_id, call, placement, has_own_hold, called_ms, returned_ms };
        client.witness.client_event(&ClientEvent::Placed(placed));
    }
}

/// Tells the witness if a call has just failed because the node did not answer by the [`DEADLINE`].
pub(super) fn note_if_unanswered(client: &Client, node: usize, called_ms: u64, status: &Status) {
    let returned_ms = client.true_ms();
    // A node that stops cancels calls, too, but at once.
    let has_waited = u128::from(returned_ms - called_ms) >= DEADLINE.as_millis() / 2;
    if has_waited && matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled) {
        client.witness.client_event(&ClientEvent::Unanswered { client: client.position, node, called_ms, returned_ms });
    }
}

/// A request's or a claim's own hold time. Most have none.
pub(super) fn hold_ms(client: &Client) -> u64 {
    if client.dice.one_in(10) { 2_000 } else { 0 }
}
