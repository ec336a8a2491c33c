//! Properties that bids have whatever the order of the candidates.

use std::collections::BTreeSet;

use andante_actor::cell::track_key;
use andante_api::v1::{self, DecisionReason};
use andante_router::peer::v1 as peer;
use andante_server::node::Node;
use andante_testkit::{
    served::{Served, TIMEOUT, spec, without_candidates},
    slates,
};
use andante_virtual_time::wait_a_moment;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::time::Instant;

const PROMOTED: [&str; 4] = ["p0", "p1", "p2", "p3"];
const REQUESTS: usize = 150;

/// The promoted tracks of a slate, with their scores.
async fn promote(node: &Node, request: &v1::BuildSlateRequest) -> Vec<(String, f64)> {
    let placements = slates::placements(node, request).await;
    placements.into_iter().map(|placement| (placement.track_id, placement.score)).collect()
}

/// A request without candidates. Its slate has room for one winner.
fn of_four() -> v1::BuildSlateRequest {
    v1::BuildSlateRequest { slate_length: 4, ..without_candidates() }
}

/// Four tracks without a campaign and the promoted ones, in a random order.
fn shuffled(request: &v1::BuildSlateRequest, relevances: [f64; 4], rng: &mut StdRng) -> v1::BuildSlateRequest {
    let tracks =
        [("a", 1.3), ("b", 1.2), ("c", 1.1), ("d", 1.0)].into_iter().chain(PROMOTED.into_iter().zip(relevances));
    let mut candidates: Vec<_> =
        tracks.map(|(id, relevance)| v1::Candidate { track_id: id.into(), relevance }).collect();
    candidates.shuffle(rng);
    v1::BuildSlateRequest { candidates, ..request.clone() }
}

fn drawn(request: &v1::BuildSlateRequest, rng: &mut StdRng) -> v1::BuildSlateRequest {
    shuffled(request, [(); 4].map(|()| rng.random_range(0.5..1.0)), rng)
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
        promote(&served.node, &drawn(&of_four(), rng)).await;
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
        for _ in 0..REQUESTS {
            promote(&served.node, &drawn(&of_four(), &mut rng)).await;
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
        assert!(promoted >= 30.0 && adds_up, "{promoted} against {expected} under {limit}");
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
        let request = v1::BuildSlateRequest { listener_id: number.to_string(), ..of_four() };
        promote(&served.node, &shuffled(&request, [0.9; 4], &mut rng)).await;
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
        let mut winners = BTreeSet::new();
        for _ in 0..20 {
            // The relevances differ by more than the random factor.
            let request = shuffled(&of_four(), [0.6, 0.98, 0.85, 0.7], &mut rng);
            for (track_id, score) in promote(&served.node, &request).await {
                assert_eq!(score < 0.5, limit > 0.0, "the reply has a score of {score} under {limit}");
                winners.insert(track_id);
            }
        }
        assert_eq!(Vec::from_iter(winners), ["p1"], "under {limit}");
        served.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn another_nodes_request_meets_the_same_ceiling_in_any_order_and_gets_no_bids_in_a_deleted_form() {
    let served = market(0.0, &mut StdRng::seed_from_u64(3)).await;
    let bids = |tracks: [(&'static str, f64); 3], offers: bool, cutoff: Option<f64>| {
        let request = peer::ScoreRequest {
            market: b"SE".into(),
            placing: true,
            shards: (0..served.node.info().shards).collect(),
            tracks: tracks.map(|(id, _)| track_key(id)).into(),
            relevances: tracks.map(|(_, relevance)| relevance).into(),
            typical_relevance: 1.0,
            ceiling: 0.2,
            offers,
            cutoff,
            ..Default::default()
        };
        let response = served.node.router().offers_for_peer(&request).expect("scores");
        BTreeSet::from_iter(response.candidates.into_iter().map(|at| tracks[at as usize].0))
    };
    for tracks in [[("p0", 0.6), ("p1", 0.85), ("p2", 0.98)], [("p2", 0.98), ("p0", 0.6), ("p1", 0.85)]] {
        assert_eq!(bids(tracks, true, Some(1.0)), ["p1", "p2"].into());
        assert_eq!(bids(tracks, true, Some(0.55)), ["p0", "p1", "p2"].into());
        // A node of the previous release can still ask for slots, or without a slate.
        assert_eq!(bids(tracks, false, Some(1.0)), [].into());
        assert_eq!(bids(tracks, true, None), [].into());
    }
    served.stop().await;
}
