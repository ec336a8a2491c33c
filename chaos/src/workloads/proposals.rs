//! A ranker gets scores, lets its own model build a proposal, and sends that to a node. It does so at once or late, at any
//! node, and sometimes twice. Other clients edit and pause the campaigns meanwhile. Some proposals are careless.

use std::{sync::Arc, time::Duration};

use andante_api::v1;

use super::{campaigns, outcomes, scores};
use crate::{dice::Dice, world::client::Client};

/// One own slate in this many has a pinned track.
const PINNED_ONE_IN: u64 = 3;
/// One proposal in this many is sent up to `DELAY_MAX_MS` after its scores.
const DELAYED_ONE_IN: u64 = 7;
const DELAY_MAX_MS: u64 = 20_000;
/// A delay from this time on is a marked situation.
const LATE_MS: u64 = 10_000;
/// After a play of a campaign with the strict frequency cap, one proposal in this many is sent again.
const AGAIN_ONE_IN: u64 = 2;

/// Makes both calls for one slate, and reports the outcomes of its placements. If a call fails, the ranker plays its own
/// slate, which has nothing to report.
pub(super) async fn rank(client: Arc<Client>, request: v1::BuildSlateRequest) {
    let dice = &client.dice;
    let request = with_own_slate(dice, request);
    let scoring_node = client.any_node();
    let Ok(scored) = scores::score_once(&client, scoring_node, &request).await else { return };
    let request = Arc::new(propose(dice, &request, &scored));
    let delay_ms = dice.within(if dice.one_in(DELAYED_ONE_IN) { 500..=DELAY_MAX_MS } else { 0..=50 });
    tokio::time::sleep(Duration::from_millis(delay_ms)).await;
    // The second call reserves money, so it counts as new work.
    if !client.stage.now().has_new_work() {
        return;
    }
    let _under_way = client.begin();
    let node = if dice.one_in(2) { scoring_node } else { client.any_node() };
    let is_placed = if dice.chance(client.plan.load.duplicated / 2.0) {
        tokio::join!(finish(&client, node, &request), finish(&client, client.any_node(), &request)).0
    } else {
        finish(&client, node, &request).await
    };
    if is_placed {
        let markers = &client.monitor.markers;
        markers.hit(if node == scoring_node {
            "proposal-placed-on-the-same-node"
        } else {
            "proposal-placed-on-another-node"
        });
        if delay_ms > LATE_MS {
            markers.hit("proposal-placed-late");
        }
    }
}

/// Sends a proposal, and begins to play its placements. Returns whether it got any.
async fn finish(client: &Arc<Client>, node: usize, request: &Arc<v1::FinishSlateRequest>) -> bool {
    let placements = place(client, node, request).await;
    let is_placed = !placements.is_empty();
    for placement in placements {
        let under_way = client.begin();
        let client = client.clone();
        let request = request.clone();
        tokio::spawn(async move {
            let _under_way = under_way;
            play(&client, node, &request, &placement).await;
        });
    }
    is_placed
}

/// Reports the outcomes of a placement. Afterwards its proposal may be sent again. The strict frequency cap must then keep
/// the campaign out, unless the token was not used.
async fn play(client: &Arc<Client>, node: usize, request: &v1::FinishSlateRequest, placement: &v1::Placement) {
    outcomes::follow_up(client, placement).await;
    let is_repeated = campaigns::has_strict_cap(&placement.campaign) && client.dice.one_in(AGAIN_ONE_IN);
    if !is_repeated || !client.stage.now().has_new_work() {
        return;
    }
    let placements = place(client, node, request).await;
    if !placements.is_empty() {
        client.monitor.markers.hit("proposal-placed-again");
    }
    futures::future::join_all(placements.iter().map(|placement| outcomes::follow_up(client, placement))).await;
}

/// The placements and hold-outs of one call.
async fn place(client: &Client, node: usize, request: &v1::FinishSlateRequest) -> Vec<v1::Placement> {
    let reply = scores::finish_once(client, node, request).await.unwrap_or_default();
    reply.placements().chain(&reply.held_out).cloned().collect()
}

/// Makes the most relevant candidates the own slate, unless the request has one.
pub(super) fn with_own_slate(dice: &Dice, mut request: v1::BuildSlateRequest) -> v1::BuildSlateRequest {
    if request.own_slate {
        return request;
    }
    request.own_slate = true;
    let mut candidates = candidates(&request);
    candidates.sort_by(|one, other| other.relevance.total_cmp(&one.relevance));
    if dice.one_in(PINNED_ONE_IN) {
        request.pinned_track_ids.push(dice.pick(&candidates[..request.slate_length as usize]).track_id.clone());
    }
    if request.candidates.is_empty() {
        (request.track_ids, request.relevances) =
            candidates.into_iter().map(|each| (each.track_id, each.relevance)).unzip();
    } else {
        request.candidates = candidates;
    }
    request
}

/// The request's candidates, in whichever form it has them.
fn candidates(request: &v1::BuildSlateRequest) -> Vec<v1::Candidate> {
    let mut candidates = request.candidates.clone();
    for (track_id, relevance) in request.track_ids.iter().zip(&request.relevances) {
        candidates.push(v1::Candidate { track_id: track_id.clone(), relevance: *relevance });
    }
    candidates
}

/// The ranker's model. It keeps the pinned and the protected tracks, and fills the slate by boosted relevance. A third of
/// its proposals are careless.
pub(super) fn propose(
    dice: &Dice,
    request: &v1::BuildSlateRequest,
    scored: &v1::GetScoresResponse,
) -> v1::FinishSlateRequest {
    let length = request.slate_length as usize;
    let candidates = candidates(request);
    let mut pinned = Vec::new();
    let mut values = Vec::new();
    for (position, candidate) in (0..).zip(&candidates) {
        let is_pinned = position < request.slate_length && request.pinned_track_ids.contains(&candidate.track_id);
        if is_pinned {
            pinned.push(position);
        }
        let score = scored.scores.get(position as usize).copied().unwrap_or_default();
        let stays = is_pinned || scored.protected_candidates.contains(&position);
        values.push(if stays { f64::INFINITY } else { candidate.relevance * (1.0 + score) });
    }
    let mut proposal: Vec<u32> = (0..candidates.len() as u32).collect();
    proposal.sort_by(|one, other| values[*other as usize].total_cmp(&values[*one as usize]));
    let left_out = proposal.split_off(length);
    match dice.within(0..=11) {
        0 => proposal = dice.several(&proposal, length),
        1 => proposal = (0..request.slate_length).collect(),
        // The model drops a pinned track.
        2 => {
            if let Some(at) = proposal.iter().position(|position| pinned.contains(position)) {
                proposal[at] = *dice.pick(&left_out);
            }
        }
        // It adds tracks that no score has moved into the slate, at the cost of any others.
        3 => {
            for position in dice.several(&left_out, 3) {
                proposal[dice.below(length)] = position;
            }
        }
        _ => {}
    }
    v1::FinishSlateRequest { slate: Some(request.clone()), proposal, seed: scored.seed }
}
