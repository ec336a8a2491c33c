//! The calls for scores.

use std::time::Duration;

use andante_api::v1;
use tonic::{Code, Status};

use crate::{
    events::{ClientEvent, Placed},
    world::client::Client,
};

/// The deadline of score requests and claims.
pub(super) const DEADLINE: Duration = Duration::from_millis(400);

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
    let reply = answer.as_ref().ok();
    let returned_ms = client.true_ms();
    client.witness.client_event(&ClientEvent::Scored { node, request, reply, called_ms, returned_ms });
    for placement in reply.iter().flat_map(|reply| &reply.placements) {
        let listener_id = &*request.listener_id;
        let has_own_hold = request.hold_ms > 0;
        let placed = Placed { listener_id, call, placement, has_own_hold, called_ms, returned_ms };
        client.witness.client_event(&ClientEvent::Placed(placed));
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

/// A request's or a claim's own hold time. Most have none.
pub(super) fn hold_ms(client: &Client) -> u64 {
    if client.dice.one_in(10) { 2_000 } else { 0 }
}
