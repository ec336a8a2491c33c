//! What protects listeners: the quality of tracks, and the promoted share of a slate.

use andante_api::v1::{self, DecisionReason, OutcomeKind};
use andante_base::settings::Settings;
use andante_testkit::{
    served::{Served, TIMEOUT, spec, without_candidates},
    slates,
    trio::{NODES, Trio},
};
use tokio::time::Instant;

fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// A campaign that bids for every candidate, however often its one listener returns.
fn eager(name: &str, tracks: &[&str]) -> v1::CampaignSpec {
    let track_ids = tracks.iter().map(|track| (*track).to_owned()).collect();
    v1::CampaignSpec { track_ids, budget_micros: 1_000_000_000_000, frequency_cap: Some(0), ..spec(name) }
}

/// A returning listener's request, in which these tracks just miss a slate of this length.
fn just_missing(tracks: &[&str], slate_length: u32) -> v1::BuildSlateRequest {
    let mut request = v1::BuildSlateRequest { slate_length, ..without_candidates() };
    request.track_ids = (0..slate_length).map(|rank| format!("unpromoted-{rank}")).collect();
    request.relevances = vec![1.0; slate_length as usize];
    for track in tracks {
        request.track_ids.push((*track).to_owned());
        request.relevances.push(0.999);
    }
    request
}

#[tokio::test(start_paused = true)]
async fn a_disliked_track_is_held_back_until_the_operator_lifts_the_limit() {
    let served = Served::start().await;
    served.create(eager("a", &["loved", "disliked"])).await;
    let router = served.node.router();
    let request = just_missing(&["loved", "disliked"], 10);
    // Plays one request, and returns whether the disliked track was held back, and whether it was placed.
    let play = async || {
        let reply = slates::scores(&served.node, &request).await;
        let mut is_placed = false;
        for v1::Placement { track_id, token, .. } in slates::placements(&served.node, &request).await {
            is_placed |= track_id == "disliked";
            let stream_ms = if track_id == "loved" { 60_000 } else { 5_000 };
            let events = vec![v1::OutcomeEvent {
                token,
                kind: OutcomeKind::Skip.into(),
                stream_ms,
                last: true,
                new_listener: false,
            }];
            router.report(&v1::ReportRequest { events, ..Default::default() }, deadline()).await;
        }
        assert_ne!(reply.decisions[0].reason(), DecisionReason::HeldBack);
        (reply.decisions[1].reason() == DecisionReason::HeldBack, is_placed)
    };
    let until = deadline();
    while !play().await.0 {
        assert!(Instant::now() < until, "the track was not held back");
        andante_virtual_time::wait_a_moment().await;
    }
    let mut probes = 0;
    for _ in 0..400 {
        probes += u32::from(play().await.1);
    }
    assert!((1..=50).contains(&probes), "it keeps a twentieth of its traffic, but got {probes} of 400");

    served
        .node
        .change_cluster_settings(|settings| settings.skip_margin = 1.0, None, deadline())
        .await
        .expect("changes");
    for _ in 0..20 {
        assert!(!play().await.0);
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_slate_gets_at_most_its_promoted_share() {
    let served = Served::start_with(Settings { promoted_share: 0.25, ..Settings::default() }).await;
    slates::remove_cost_limit(&served.node).await;
    let tracks = ["a", "b", "c", "d"];
    for track in tracks {
        served.create(eager(track, &[track])).await;
    }
    for (slate_length, expected) in [(3, 0), (4, 1), (11, 2), (100, 4)] {
        let request = just_missing(&tracks, slate_length);
        assert_eq!(slates::placements(&served.node, &request).await.len(), expected, "a slate of {slate_length}");
        // The proposal has as many of the four tracks as fit.
        let proposal = Vec::from_iter(4..slate_length + 4);
        let finished = slates::finish(&served.node, &request, &proposal).await;
        assert_eq!(finished.placements().count(), expected, "a proposal of {slate_length}");
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn all_nodes_use_the_promoted_share_of_the_cluster() {
    let settings = [0.2, 0.5, 1.0].map(|promoted_share| Settings { promoted_share, ..Settings::default() });
    let trio = Trio::each(1, settings.into()).await;
    assert!((0..NODES).all(|i| trio.node(i).cluster_settings().promoted_share == 0.2));
}
