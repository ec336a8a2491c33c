//! The calls for finished slates and for offers.

use std::time::Duration;

use andante_api::v1;
use tonic::{Code, Status};

use crate::{
    events::{Built, ClientEvent, Placed},
    world::client::Client,
};

/// The deadline of the calls for slates, offers and claims.
pub(super) const DEADLINE: Duration = Duration::from_millis(400);
/// By default, promotion may displace a quarter of the tracks.
pub(super) const POSITIONS_PER_PLACEMENT: u32 = 5;

/// Makes one call for offers, and tells the witness about it. Returns the offers that can be claimed.
pub(super) async fn score_once(
    client: &Client,
    node: usize,
    request: &v1::ScoreRequest,
) -> Result<Vec<v1::Offer>, Status> {
    let called_ms = client.true_ms();
    let answer = client.call_node(node, DEADLINE, request).await;
    let reply = answer.inspect_err(|status| note_if_unanswered(client, node, called_ms, status))?;
    let returned_ms = client.true_ms();
    client.witness.client_event(&ClientEvent::Scored { node, request, reply: &reply, called_ms, returned_ms });
    // A protection has no quote, so it cannot be claimed.
    Ok(reply.offers.into_iter().filter(|offer| !offer.protects).collect())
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

/// Makes one call for a finished slate, and tells the witness about it and its placements.
pub(super) async fn build_once(
    client: &Client,
    node: usize,
    request: &v1::BuildSlateRequest,
) -> Result<v1::BuildSlateResponse, Status> {
    let call = client.next_call();
    let called_ms = client.true_ms();
    client.witness.client_event(&ClientEvent::Building { node, request });
    let answer = client.call_node(node, DEADLINE, request).await;
    let returned_ms = client.true_ms();
    match &answer {
        Ok(reply) => {
            let built = Built { node, request, reply, called_ms, returned_ms };
            client.witness.client_event(&ClientEvent::Built(built));
            let listener_id = &*request.listener_id;
            for placement in built.placements() {
                let placed = Placed { listener_id, call, placement, has_own_hold: false, called_ms, returned_ms };
                client.witness.client_event(&ClientEvent::Placed(placed));
            }
        }
        Err(status) => {
            client.witness.client_event(&ClientEvent::BuildFailed { request, called_ms, returned_ms });
            note_if_unanswered(client, node, called_ms, status);
        }
    }
    answer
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
