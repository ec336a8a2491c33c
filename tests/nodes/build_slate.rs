//! The finished slate in one call, as a plain stub gets it.

use std::time::Duration;

use andante_api::{
    reason,
    v1::{self, BuildSlateRequest, BuildSlateResponse, slate_service_client::SlateServiceClient},
};
use andante_client::{Client, ClientConfig, HoldOut, RankRequest};
use andante_testkit::{
    campaign,
    served::{Served, TIMEOUT, fields, spec, why},
    slates,
    trio::{Trio, streamed},
};
use andante_virtual_time::{caller_env, wait_a_moment};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status, transport::Channel};

const CANDIDATES: [(&str, f64); 4] = [("track-c", 0.85), ("a", 1.0), ("b", 0.9), ("z", 0.1)];

fn request(listener: &str) -> BuildSlateRequest {
    let (track_ids, relevances) =
        CANDIDATES.map(|(track, relevance)| (track.to_owned(), relevance)).into_iter().unzip();
    BuildSlateRequest { listener_id: listener.into(), slate_length: 2, track_ids, relevances, ..slates::request(&[]) }
}

fn sorted(candidates: &[(&str, f64)], slate_length: u32) -> BuildSlateRequest {
    let (track_ids, relevances) = candidates.iter().map(|(id, relevance)| (id.to_string(), *relevance)).unzip();
    BuildSlateRequest { track_ids, relevances, slate_length, ..request("anna") }
}

fn own(candidates: &[(&str, f64)], slate_length: u32, pinned: &[&str]) -> BuildSlateRequest {
    let pinned_track_ids = pinned.iter().map(|id| id.to_string()).collect();
    BuildSlateRequest { own_slate: true, pinned_track_ids, ..sorted(candidates, slate_length) }
}

fn with_history(campaigns: &[&str], times_ms: &[u64]) -> BuildSlateRequest {
    let campaigns = campaigns.iter().map(|name| name.to_string()).collect();
    BuildSlateRequest {
        history: Some(v1::PromotionHistory { campaigns, times_ms: times_ms.to_vec(), keeps_measured: true }),
        ..request("anna")
    }
}

async fn build(channel: &Channel, request: BuildSlateRequest) -> Result<BuildSlateResponse, Status> {
    Ok(SlateServiceClient::new(channel.clone()).build_slate(request).await?.into_inner())
}

fn ids(tracks: &[v1::SlateTrack]) -> Vec<&str> {
    tracks.iter().map(|track| &*track.track_id).collect()
}

async fn with_campaign() -> Served {
    let served = Served::start().await;
    slates::remove_cost_limit(&served.node).await;
    // Most requests are for one listener.
    served.create(v1::CampaignSpec { budget_micros: 1 << 50, frequency_cap: Some(0), ..spec("c") }).await;
    served
}

#[tokio::test(start_paused = true)]
async fn the_first_request_of_a_new_campaign_gets_a_token_that_bills() {
    let served = with_campaign().await;
    let slate = build(&served.channel, request("anna")).await.expect("builds");
    assert_eq!((ids(&slate.tracks), ids(&slate.displaced)), (vec!["a", "track-c"], vec!["b"]));
    assert!((slate.listener_cost - 0.05 / 1.9).abs() < 1e-12, "{slate:?}");
    let promoted = &slate.tracks[1];
    assert_eq!((promoted.candidate, promoted.relevance, &*promoted.owner), (0, 0.85, "label"));
    let report = streamed(&promoted.placement.as_ref().expect("a placement").token);
    let results = served.outcome().report(report).await.expect("reports").into_inner().results;
    assert_eq!(results[0].status(), v1::OutcomeStatus::Billed);

    let deep = BuildSlateRequest { organic_depth: 3, ..request("anna") };
    let skipped = BuildSlateRequest { skipped_track_ids: vec!["track-c".into()], ..request("anna") };
    for request in [deep, skipped] {
        assert_eq!(ids(&build(&served.channel, request).await.expect("builds").tracks), ["a", "b"]);
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_node_holds_out_the_same_listeners_as_the_clients_and_both_groups_count_for_lift() {
    let served = with_campaign().await;
    let hold_out = HoldOut::new(0.5, "spring").expect("a valid share");
    let mut groups = [0, 0];
    for number in 0..20 {
        let listener = format!("listener-{number}");
        let assigned = (number < 4).then(|| !hold_out.contains(&listener));
        let request = BuildSlateRequest {
            hold_out_share: 0.5,
            hold_out_salt: "spring".into(),
            hold_out: assigned,
            ..request(&listener)
        };
        let slate = build(&served.channel, request).await.expect("builds");
        let is_held_out = assigned.unwrap_or_else(|| hold_out.contains(&listener));
        let expected = if is_held_out { (vec!["a", "b"], 1) } else { (vec!["a", "track-c"], 0) };
        assert_eq!((ids(&slate.tracks), slate.held_out.len()), expected, "{listener}");
        groups[usize::from(is_held_out)] += 1;
    }
    sleep(Duration::from_secs(5)).await;
    let lift = served.campaign().get_lift(v1::GetLiftRequest::default()).await.expect("answers").into_inner();
    assert_eq!([lift.promoted, lift.held_out].map(|group| group.expect("a group").placements), groups);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_own_slate_keeps_its_order_and_its_pins() {
    let served = with_campaign().await;
    let radio = [("seed", 0.82), ("b", 0.9), ("a", 1.0), ("track-c", 0.8)];
    let huge = [("seed", 100.0), ("b", 0.9), ("a", 1.0), ("track-c", 0.8)];
    let left_out = [("seed", 0.1), ("b", 0.9), ("a", 1.0), ("track-c", 0.8)];
    let diverse = [("b", 0.1), ("a", 1.0), ("y", 0.9), ("track-c", 0.8)];
    let odd = [("x", f64::NAN), ("b", 0.9), ("a", 0.85), ("a", 0.85), ("y", 0.83), ("z", 0.82), ("track-c", 0.8)];
    for (case, request, expected, cost) in [
        ("no pin", own(&radio, 3, &[]), &["track-c", "b", "a"][..], 0.02 / 2.72),
        ("a pinned seed", own(&radio, 3, &["seed"]), &["seed", "track-c", "a"], 0.1 / 1.9),
        ("an unknown pin", own(&radio, 3, &["gone", "seed"]), &["seed", "track-c", "a"], 0.1 / 1.9),
        ("a pin behind the slate", own(&radio, 3, &["track-c"]), &["track-c", "b", "a"], 0.02 / 2.72),
        ("a huge relevance is no pin", own(&huge, 3, &[]), &["seed", "track-c", "a"], 0.1 / 101.9),
        ("only pins", own(&radio, 3, &["a", "b", "seed"]), &["seed", "b", "a"], 0.0),
        ("the ranker has left out a relevant track", own(&left_out, 3, &[]), &["seed", "b", "a"], 0.0),
        ("a better track costs nothing", own(&diverse, 2, &[]), &["track-c", "a"], 0.0),
        ("invalid and repeated tracks stay", own(&odd, 4, &[]), &["x", "track-c", "a", "a"], 0.1 / 0.9),
        ("too few candidates", own(&radio, 9, &[]), &["seed", "b", "a", "track-c"], 0.0),
    ] {
        let slate = build(&served.channel, request).await.expect("builds");
        assert_eq!((&ids(&slate.tracks)[..], slate.kept_own_slate), (expected, true), "{case}");
        assert!((slate.listener_cost - cost).abs() < 1e-9, "{case}: {slate:?}");
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_huge_relevance_neither_drops_its_track_nor_hides_the_cost_of_the_others() {
    let served = with_campaign().await;
    for huge in [100.0, 1e6, 1e9, f64::INFINITY] {
        let request = sorted(&[CANDIDATES[0], CANDIDATES[1], ("seed", huge), CANDIDATES[2]], 3);
        let slate = build(&served.channel, request).await.expect("builds");
        assert_eq!((ids(&slate.tracks), slate.tracks[0].relevance), (vec!["seed", "a", "track-c"], huge));
        assert!((slate.listener_cost - 0.05 / 1.9).abs() < 1e-12, "{huge}");
    }
    let play_counts = sorted(&[("a", 2e6), ("b", 4e6), ("track-c", 3e6)], 2);
    assert_eq!(ids(&build(&served.channel, play_counts).await.expect("builds").tracks), ["b", "track-c"]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_fields_are_named() {
    let served = Served::start().await;
    for (request, field) in [
        (BuildSlateRequest { slate_length: 0, ..request("anna") }, "slate_length"),
        (BuildSlateRequest { slate_length: 501, ..request("anna") }, "slate_length"),
        (BuildSlateRequest { hold_out_share: 10.0, ..request("anna") }, "hold_out_share"),
        (BuildSlateRequest { hold_out: Some(true), ..request("anna") }, "hold_out_share"),
        (BuildSlateRequest { hold_out_salt: "x".repeat(257), ..request("anna") }, "hold_out_salt"),
        (BuildSlateRequest { relevances: Vec::new(), ..request("anna") }, "relevances"),
        (request(""), "listener_id"),
        (BuildSlateRequest { pinned_track_ids: vec!["a".into()], ..request("anna") }, "pinned_track_ids"),
        (with_history(&["c", "c"], &[1_800_000_000_000]), "history.times_ms"),
        (with_history(&["c", "c"], &[1_800_000_000_000, 1_800_000_000]), "history.times_ms[1]"),
        (with_history(&["Summer Hit"], &[1_800_000_000_000]), "history.campaigns[0]"),
    ] {
        assert_eq!(fields(build(&served.channel, request).await), [field]);
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_client_builds_a_slate_from_unusual_candidates() {
    let served = with_campaign().await;
    let client = Client::connect(caller_env(), ClientConfig::new([served.grpc.to_string()])).expect("is valid");
    let names: Vec<String> = (0..600).map(|number| format!("t{number}")).collect();
    let many: Vec<(&str, f64)> = names.iter().map(|name| (name.as_str(), 0.5)).collect();
    // Each track is shown with its position in the request. The extra candidates come first.
    for (extra, size, expected) in [
        (&[][..], 0, &[][..]),
        (&[], 1_000, &["1 a", "2 b", "0 track-c", "3 z"]),
        (&[("a", 0.2), ("b", 2.0)], 2, &["1 b", "2 track-c promoted"]),
        (&[("n", f64::NAN), ("l", -2.0), ("m", -1.0)], 2, &["4 a", "3 track-c promoted"]),
        (&[("n", f64::NAN), ("l", -2.0), ("m", -1.0)], 6, &["4 a", "5 b", "3 track-c", "6 z", "2 m", "1 l"]),
        (&[("", 3.0)], 2, &["0 ", "1 track-c promoted"]),
        (&[("x", 1e9)], 2, &["0 x", "1 track-c promoted"]),
        (&many, 2, &["601 a", "600 track-c promoted"]),
    ] {
        let request = RankRequest::new("anna", "radio", "SE", extra.iter().copied().chain(CANDIDATES));
        let slate = client.build_slate(&request, size, &HoldOut::default()).await;
        assert!(slate.error.is_none(), "{slate:?}");
        let mut shown = Vec::new();
        for track in &slate.tracks {
            let mark = if track.owner == "label" { " promoted" } else { "" };
            shown.push(format!("{} {}{mark}", track.candidate, track.track_id));
        }
        assert_eq!(shown, expected);
    }
    let request = RankRequest::new("anna", "radio", "SE", many.iter().copied().chain(CANDIDATES));
    let whole = client.build_slate(&request, 1_000, &HoldOut::default()).await;
    assert_eq!((whole.tracks.len(), whole.error.is_none()), (604, true));
    drop(client);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn every_node_builds_slates_until_it_can_score_no_shard() {
    let mut trio = Trio::start(2).await;
    let serve_only = trio.add_serve_only().await;
    let spec =
        andante_campaign::proto::Spec { tracks: vec!["track-c".into()], budget_micros: 1 << 50, ..campaign::spec("c") };
    trio.node(0).campaigns().create("c", spec, trio.deadline()).await.expect("creates");
    sleep(Duration::from_secs(5)).await;
    for node in [serve_only, 0, 1, 2] {
        let api = trio.serve(node).await;
        assert_eq!(ids(&build(&api.channel, request("anna")).await.expect("builds").tracks), ["a", "track-c"]);
    }

    trio.crash(1).await;
    trio.crash(2).await;
    let api = trio.serve(0).await;
    sleep(Duration::from_secs(15)).await;
    assert_eq!(why(build(&api.channel, request("anna")).await), (Code::Unavailable, reason::UNAVAILABLE.into()));

    let client = Client::connect(caller_env(), ClientConfig::new([api.addr.to_string()])).expect("is valid");
    let request = RankRequest::new("anna", "radio", "SE", CANDIDATES);
    let fails = async || client.build_slate(&request, 2, &HoldOut::default()).await.error.is_some();
    assert!(fails().await);
    sleep(Duration::from_secs(5)).await;
    let asked = Instant::now();
    assert!(fails().await && asked.elapsed().is_zero(), "only the first listener of an outage waits");
    trio.run(1).await;
    let recovers = async {
        while fails().await {
            wait_a_moment().await;
        }
    };
    timeout(TIMEOUT, recovers).await.expect("the outage ends");
}
