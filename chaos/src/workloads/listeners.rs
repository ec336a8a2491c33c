//! Listening: requests for slates, which a node builds or which a ranker's model proposes.

use std::sync::{Arc, atomic::Ordering};

use andante_api::v1;
use tonic::Code;

use super::{
    campaigns, edits, outcomes, proposals,
    scores::{POSITIONS_PER_PLACEMENT, place},
};
use crate::{
    dice::Dice,
    report::SETTLES_MIN,
    world::client::{Client, Stage},
};

const LISTENERS: u64 = 500;
/// After the faults some new ones come back all the time: all nodes together must count them.
const LATE_LISTENERS: u64 = 10;
/// Once a run has billed this many tokens, clients send requests a third as often. Requests are the main cost of a run,
/// and other runs find more than additional requests in this one.
const BILLED_PLENTY: u64 = 2_000;
const THINNED: u64 = 3;
/// While a drawn run bills less than one token in this time, clients send requests more often. Runs with long outages
/// then bill enough to count.
const BILLING_EVERY_MS: u64 = 60;
const HASTENED_MAX: u64 = 4;
/// A slate has room for this many placements, unless the plan asks for more.
const PLACEMENTS_MIN: u32 = 2;
const SLATE_ATTEMPTS: u32 = 2;
/// The slates of this surface hold out a share of the listeners.
const MEASURED_SURFACE: &str = "mix";
const HOLD_OUT_SHARE: f64 = 0.2;

/// Requests slates, and reports the outcomes of all placements.
pub(super) async fn score(client: Arc<Client>) {
    loop {
        client.pause(pause_ms(&client)).await;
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

fn pause_ms(client: &Client) -> u64 {
    let usual_ms = client.plan.load.pause_ms;
    let billed = client.monitor.settles.load(Ordering::Relaxed);
    let must_count = client.plan.load.catches_up && billed < SETTLES_MIN;
    if billed >= BILLED_PLENTY {
        usual_ms * THINNED
    } else if must_count {
        usual_ms / client.true_ms().div_ceil((billed + 1) * BILLING_EVERY_MS).clamp(1, HASTENED_MAX)
    } else {
        usual_ms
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

async fn request_from_node(client: &Arc<Client>, request: &v1::BuildSlateRequest) {
    if client.dice.chance(client.plan.load.proposals) {
        tokio::spawn(proposals::rank(client.clone(), request.clone()));
    } else {
        build_slate(client, request).await;
    }
}

/// Gets a finished slate as a plain stub does, which repeats a failed call at any node.
async fn build_slate(client: &Arc<Client>, request: &v1::BuildSlateRequest) {
    let mut marker = "slate-built";
    for _ in 0..SLATE_ATTEMPTS {
        match place(client, request).await {
            Ok(placements) if placements.is_empty() => return,
            Ok(placements) => {
                client.monitor.markers.hit(marker);
                return play(client, placements);
            }
            Err(status) if matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled) => {
                marker = "slate-built-again"
            }
            Err(_) => {}
        }
    }
}

fn play(client: &Arc<Client>, placements: Vec<v1::Placement>) {
    for placement in placements {
        let under_way = client.begin();
        let client = client.clone();
        tokio::spawn(async move {
            let _under_way = under_way;
            outcomes::follow_up(&client, &placement).await;
        });
    }
}

fn request(client: &Client) -> v1::BuildSlateRequest {
    let dice = &client.dice;
    let load = &client.plan.load;
    let comes_late = client.stage.now() == Stage::Recovered && dice.one_in(2);
    let listener_id = if comes_late {
        format!("late-{}", dice.within(1..=LATE_LISTENERS))
    } else {
        format!("listener-{}", dice.within(1..=LISTENERS))
    };
    let surface = *dice.pick(&["radio", "autoplay", MEASURED_SURFACE]);
    let mut request = v1::BuildSlateRequest {
        listener_id,
        surface: surface.to_owned(),
        market: dice.pick(&["DE", "SE", "BR"]).to_string(),
        model: "slates".to_owned(),
        slate_length: POSITIONS_PER_PLACEMENT * load.placements_per_slate.max(PLACEMENTS_MIN),
        hold_out_share: if surface == MEASURED_SURFACE { HOLD_OUT_SHARE } else { 0.0 },
        ..Default::default()
    };
    let mut candidates = candidates(client);
    if dice.one_in(10) {
        request.skipped_track_ids.push(dice.pick(&candidates).track_id.clone());
    }
    add_slate(dice, &mut candidates, request.slate_length);
    if dice.one_in(2) {
        request.candidates = candidates;
    } else {
        (request.track_ids, request.relevances) =
            candidates.into_iter().map(|each| (each.track_id, each.relevance)).unzip();
    }
    request
}

/// Adds an opted-in track and enough tracks without a campaign for a slate. Most other candidates then just miss that
/// slate, and a few are in it.
fn add_slate(dice: &Dice, candidates: &mut Vec<v1::Candidate>, slate_length: u32) {
    let track_id = campaigns::track(campaigns::OPTED_IN, dice.within(0..=9));
    candidates.push(v1::Candidate { track_id, relevance: dice.unit() });
    for candidate in candidates.iter_mut() {
        candidate.relevance = 0.85 + 0.06 * candidate.relevance;
    }
    for number in 0..slate_length {
        candidates.push(v1::Candidate { track_id: format!("organic-{number}"), relevance: 0.9 + 0.05 * dice.unit() });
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
