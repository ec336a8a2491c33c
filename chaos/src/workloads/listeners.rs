//! Listening: score requests for slots or for offers.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_api::v1::{self, score_service_client::ScoreServiceClient};
use tonic::{Code, Status};

use super::{campaigns, claims, edits, outcomes};
use crate::{
    oracles::{ClientEvent, Placed},
    world::client::{Client, Stage},
};

/// The deadline of score requests and claims.
pub(super) const DEADLINE: Duration = Duration::from_millis(400);
const LISTENERS: u64 = 500;
/// After the faults some new ones come back all the time: all nodes together must count them.
const LATE_LISTENERS: u64 = 10;
/// Once a run has billed this many tokens, clients send requests a third as often. Requests are the main cost of a run,
/// and other runs find more than additional requests in this one.
const BILLED_PLENTY: u64 = 2_000;
const THINNED: u64 = 3;

/// Requests scores, claims offers, and reports the outcomes of all placements.
pub(super) async fn score(client: Arc<Client>) {
    let load = &client.plan.load;
    loop {
        let has_plenty = client.witness.settles.load(Ordering::Relaxed) >= BILLED_PLENTY;
        client.pause(load.pause_ms * if has_plenty { THINNED } else { 1 }).await;
        if client.stage.now().has_new_work() {
            let under_way = client.begin();
            let client = client.clone();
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
    let node = client.any_node();
    let called_ms = client.true_ms();
    let reply = match score_once(client, node, request, DEADLINE).await {
        Ok(reply) => reply,
        Err(status) => return note_if_unanswered(client, node, called_ms, &status),
    };
    if !reply.offers.is_empty() {
        tokio::spawn(claims::choose(client.clone(), node, request.listener_id.clone(), reply.offers));
    }
    for placement in reply.placements {
        let under_way = client.begin();
        let client = client.clone();
        tokio::spawn(async move {
            let _under_way = under_way;
            outcomes::follow_up(&client, &placement).await;
        });
    }
}

/// Makes one call, and tells the witness about it and its placements.
pub(super) async fn score_once(
    client: &Client,
    node: usize,
    request: &v1::ScoreRequest,
    deadline: Duration,
) -> Result<v1::ScoreResponse, Status> {
    let call = client.next_call();
    let called_ms = client.true_ms();
    let mut service = ScoreServiceClient::new(client.channel(node));
    let answer = client.call(deadline, request.clone(), async |request| service.score(request).await).await;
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

fn request(client: &Client) -> v1::ScoreRequest {
    let dice = &client.dice;
    let load = &client.plan.load;
    let comes_late = client.stage.now() == Stage::Recovered && dice.one_in(2);
    let listener_id = if comes_late {
        format!("late-{}", dice.within(1..=LATE_LISTENERS))
    } else {
        format!("listener-{}", dice.within(1..=LISTENERS))
    };
    let request = v1::ScoreRequest {
        listener_id,
        surface: dice.pick(&["radio", "autoplay", "mix"]).to_string(),
        market: dice.pick(&["DE", "SE", "BR"]).to_string(),
        offers: dice.chance(load.offers),
        ..Default::default()
    };
    let candidates = candidates(client);
    if !request.offers {
        let slots = load.slots.min(candidates.len() as u32);
        v1::ScoreRequest { slots, hold_ms: hold_ms(client), candidates, ..request }
    } else if dice.one_in(2) {
        v1::ScoreRequest { candidates, ..request }
    } else {
        let (track_ids, relevances) = candidates.into_iter().map(|each| (each.track_id, each.relevance)).unzip();
        v1::ScoreRequest { track_ids, relevances, ..request }
    }
}

/// One track each of a few campaigns, and one track that no campaign has.
fn candidates(client: &Client) -> Vec<v1::Candidate> {
    let dice = &client.dice;
    let load = &client.plan.load;
    let mut campaigns: Vec<u32> = dice.several(&(0..load.campaigns).collect::<Vec<_>>(), dice.within(1..=8) as usize);
    if dice.chance(load.hot) && !campaigns.contains(&0) {
        campaigns.push(0);
    }
    let track = |number| campaigns::track(&campaigns::name(number), dice.within(0..=9));
    let mut tracks: Vec<_> = campaigns.into_iter().map(track).collect();
    if dice.one_in(3) {
        tracks.push(edits::track(dice));
    }
    tracks.push(format!("nobody-{}", dice.within(0..=99)));
    tracks.into_iter().map(|track_id| v1::Candidate { track_id, relevance: dice.unit() }).collect()
}
