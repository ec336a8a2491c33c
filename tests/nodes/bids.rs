//! Properties that bids have in every mode of a request.

use std::collections::BTreeSet;

use andante_actor::cell::track_key;
use andante_api::v1::{self, DecisionReason};
use andante_router::peer::v1 as peer;
use andante_server::node::Node;
use andante_testkit::{
    served::{Served, TIMEOUT, score_request, spec},
    slates,
};
use andante_virtual_time::wait_a_moment;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::time::Instant;

const PROMOTED: [&str; 4] = ["p0", "p1", "p2", "p3"];
const REQUESTS: usize = 150;

async fn score(node: &Node, request: &v1::ScoreRequest) -> v1::ScoreResponse {
    node.router().score(request, Instant::now() + TIMEOUT).await
}

/// A request for offers or a slot, with a slate length, with a cutoff or with neither. It has room for one winner.
fn modes() -> Vec<v1::ScoreRequest> {
    let mut modes = Vec::new();
    for (offers, slots) in [(true, 0), (false, 1)] {
        for (slate_length, cutoff) in [(4, 0.0), (4, 1.0), (0, 0.0)] {
            let arm = modes.len() as u32 + 1;
            modes.push(v1::ScoreRequest {
                offers,
                slate_length,
                cutoff,
                slate_size: 4,
                arm,
                ..score_request("", slots)
            });
        }
    }
    modes
}

/// Four tracks without a campaign and the promoted ones, in a random order.
fn shuffled(mode: &v1::ScoreRequest, relevances: [f64; 4], rng: &mut StdRng) -> v1::ScoreRequest {
    let tracks =
        [("a", 1.3), ("b", 1.2), ("c", 1.1), ("d", 1.0)].into_iter().chain(PROMOTED.into_iter().zip(relevances));
    let mut candidates: Vec<_> =
        tracks.map(|(id, relevance)| v1::Candidate { track_id: id.into(), relevance }).collect();
    candidates.shuffle(rng);
    v1::ScoreRequest { candidates, ..mode.clone() }
}

fn drawn(mode: &v1::ScoreRequest, rng: &mut StdRng) -> v1::ScoreRequest {
    shuffled(mode, [(); 4].map(|()| rng.random_range(0.5..1.0)), rng)
}

/// A node whose one campaign wants every candidate. A limit above 0 holds its boost far below the cap.
async fn market(limit: f64, rng: &mut StdRng) -> Served {
    let served = Served::start().await;
    let change = |settings: &mut andante_base::settings::ClusterSettings| {
        settings.listener_cost_limit = limit;
        settings.promoted_share = 0.25;
    };
    served.node.change_cluster_settings(change, None, Instant::now() + TIMEOUT).await.expect("changes");
    // All requests are for one listener.
    let track_ids = PROMOTED.map(String::from).into();
    served.create(v1::CampaignSpec { track_ids, budget_micros: 1 << 50, frequency_cap: Some(0), ..spec("c") }).await;
    for _ in 0..REQUESTS {
        score(&served.node, &drawn(&modes()[3], rng)).await;
        wait_a_moment().await;
    }
    served
}

#[tokio::test(start_paused = true)]
async fn logged_probabilities_add_up_to_the_promotions() {
    let mut rng = StdRng::seed_from_u64(1);
    for limit in [0.0, 0.005] {
        let served = market(limit, &mut rng).await;
        let mut feed = v1::feed_service_client::FeedServiceClient::new(served.channel.clone());
        let watch = v1::WatchDecisionsRequest { reader: "r".into(), sample_share: 1.0 };
        let mut log = feed.watch_decisions(watch).await.expect("starts").into_inner();
        log.message().await.expect("records");
        for mode in modes() {
            for _ in 0..REQUESTS {
                score(&served.node, &drawn(&mode, &mut rng)).await;
            }
            let mut decisions = Vec::new();
            while decisions.len() < REQUESTS {
                decisions.extend(log.message().await.expect("no error").expect("a message").decisions);
            }
            let bids = || decisions.iter().flat_map(|decision| &decision.bids);
            let promoted = bids().filter(|bid| bid.reason() == DecisionReason::Promoted).count() as f64;
            let expected: f64 = bids().filter_map(|bid| bid.probability).sum();
            let variance: f64 = bids().filter_map(|bid| bid.probability).map(|p| p * (1.0 - p)).sum();
            let adds_up = (promoted - expected).abs() <= 2.0 + 6.0 * variance.sqrt();
            assert!(promoted >= 30.0 && adds_up, "{promoted} against {expected} under {limit}: {mode:?}");
        }
        drop((log, feed));
        served.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_probabilities_of_an_album_add_up_to_the_room_in_its_cap() {
    let served = Served::start().await;
    slates::remove_cost_limit(&served.node).await;
    let track_ids = PROMOTED.map(String::from).into();
    served.create(v1::CampaignSpec { track_ids, budget_micros: 1 << 50, frequency_cap: Some(1), ..spec("c") }).await;
    let mut feed = v1::feed_service_client::FeedServiceClient::new(served.channel.clone());
    let watch = v1::WatchDecisionsRequest { reader: "r".into(), sample_share: 1.0 };
    let mut log = feed.watch_decisions(watch).await.expect("starts").into_inner();
    log.message().await.expect("records");
    let mut rng = StdRng::seed_from_u64(4);
    // The first requests give the campaign its allowance and its throttle.
    for number in 0..2 * REQUESTS {
        let request = v1::ScoreRequest { slate_size: 0, listener_id: number.to_string(), ..modes()[0].clone() };
        score(&served.node, &shuffled(&request, [0.9; 4], &mut rng)).await;
        wait_a_moment().await;
    }
    let mut decisions = Vec::new();
    while decisions.len() < 2 * REQUESTS {
        decisions.extend(log.message().await.expect("no error").expect("a message").decisions);
    }
    let bids = || decisions[REQUESTS..].iter().flat_map(|decision| &decision.bids);
    let promoted = bids().filter(|bid| bid.reason() == DecisionReason::Promoted).count();
    let expected: f64 = bids().map(|bid| bid.probability.expect("it is known")).sum();
    assert!(promoted == REQUESTS && (expected / promoted as f64 - 1.0).abs() < 0.2, "{promoted} against {expected}");
    drop((log, feed));
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn shuffling_the_candidates_changes_no_winner() {
    let mut rng = StdRng::seed_from_u64(2);
    for limit in [0.0, 0.005] {
        let served = market(limit, &mut rng).await;
        for mode in modes() {
            let mut winners = BTreeSet::new();
            for _ in 0..20 {
                // The relevances differ by more than the random factor.
                let response = score(&served.node, &shuffled(&mode, [0.6, 0.98, 0.85, 0.7], &mut rng)).await;
                let offered = response.offers.into_iter().map(|offer| (offer.track_id, offer.score));
                let placed = response.placements.into_iter().map(|placed| (placed.track_id, placed.score));
                for (track_id, score) in offered.chain(placed) {
                    assert_eq!(score < 0.5, limit > 0.0, "the reply has a score of {score} under {limit}: {mode:?}");
                    winners.insert(track_id);
                }
            }
            assert_eq!(Vec::from_iter(winners), ["p1"], "under {limit}: {mode:?}");
        }
        served.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn another_nodes_request_for_slots_meets_the_same_ceiling_in_any_order() {
    let served = market(0.0, &mut StdRng::seed_from_u64(3)).await;
    let bids = |tracks: [(&str, f64); 3], slot_cutoff: f64| {
        let request = peer::ScoreRequest {
            market: b"SE".into(),
            placing: true,
            shards: (0..served.node.info().shards).collect(),
            tracks: tracks.map(|(id, _)| track_key(id)).into(),
            relevances: tracks.map(|(_, relevance)| relevance).into(),
            typical_relevance: 1.0,
            ceiling: 0.2,
            slot_cutoff,
            ..Default::default()
        };
        let response = served.node.router().offers_for_peer(&request).expect("scores");
        let mut bids: Vec<_> = response.scores.into_iter().zip(response.candidates).collect();
        bids.sort_by(|one, other| other.0.total_cmp(&one.0));
        bids.into_iter().map(|(_, at)| tracks[at as usize].0.to_owned()).collect::<Vec<_>>()
    };
    for tracks in [[("p0", 0.6), ("p1", 0.85), ("p2", 0.98)], [("p2", 0.98), ("p0", 0.6), ("p1", 0.85)]] {
        assert_eq!(bids(tracks, 1.0), ["p2", "p1"]);
        assert_eq!(bids(tracks, 0.0), ["p2", "p1", "p0"]);
    }
    served.stop().await;
}
