//! A node in trouble refuses what it cannot do, keeps billing, and says what is wrong.

use std::time::Duration;

use andante_api::{reason, v1};
use andante_base::rpc::Method;
use andante_cluster::ShardId;
use andante_testkit::{
    campaign,
    served::{Served, fields, score_request, spec, why},
    trio::{Trio, streamed},
};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

#[tokio::test(start_paused = true)]
async fn a_node_whose_queue_is_full_refuses_slates_but_bills_and_is_not_called_healthy() {
    let served = Served::start().await;
    served.create(v1::CampaignSpec { track_ids: vec!["t".into()], ..spec("a") }).await;
    let placement = served.place("t").await;
    let status = async || served.node.cluster_status(Instant::now() + Duration::from_secs(5)).await;

    let queued: Vec<_> = std::iter::from_fn(|| served.node.workload().queue_slate(Duration::ZERO)).collect();
    for _ in 0..30 {
        let refused = served.slates().build_slate(score_request("t")).await;
        assert_eq!(why(refused), (Code::ResourceExhausted, reason::OVERLOADED.into()));
        sleep(Duration::from_millis(100)).await;
    }
    let reported = served.outcome().report(streamed(&placement.token)).await.expect("is answered").into_inner();
    assert_eq!(reported.results[0].status(), v1::OutcomeStatus::Billed);
    let during = status().await;
    assert!(during.health() == v1::ClusterHealth::Degraded && during.verdict.contains("overloaded"), "{during:?}");

    drop(queued);
    served.slates().build_slate(score_request("t")).await.expect("has room again");
    sleep(Duration::from_secs(12)).await;
    assert_eq!(status().await.health(), v1::ClusterHealth::Healthy);
}

#[tokio::test(start_paused = true)]
async fn a_slate_that_is_given_up_before_its_message_has_come_is_counted() {
    let served = Served::start().await;
    let mut stub = Grpc::new(served.channel.clone());
    stub.ready().await.expect("connects");
    let codec = ProstCodec::<v1::BuildSlateRequest, v1::BuildSlateResponse>::default();
    let path = PathAndQuery::from_static(Method::BuildSlate.path());
    let call = stub.client_streaming(Request::new(futures::stream::pending()), path, codec);
    assert!(timeout(Duration::from_secs(1), call).await.is_err());
    sleep(Duration::from_secs(1)).await;
    assert!(served.node.metrics().encode().contains(r#"{method="BuildSlate",code="CANCELLED"} 1"#));
}

#[tokio::test(start_paused = true)]
async fn a_history_and_the_campaigns_on_a_track_have_limits() {
    let served = Served::start().await;
    let with_history = |entries: usize| {
        let times_ms = vec![1_800_000_000_000; entries];
        let history = v1::PromotionHistory { campaigns: vec!["a".into(); entries], times_ms, keeps_measured: true };
        v1::BuildSlateRequest { history: Some(history), ..score_request("t") }
    };
    served.slates().build_slate(with_history(10_000)).await.expect("is within the limit");
    assert_eq!(fields(served.slates().build_slate(with_history(10_001)).await), ["history.campaigns"]);

    // These stand for campaigns that an earlier release has stored.
    let mut stored = Vec::new();
    for number in 0..1_001 {
        let mut spec = campaign::spec(&format!("c{number}"));
        spec.tracks = vec!["hit".into()];
        stored.push((spec.name.clone(), spec));
    }
    let created = served.node.campaigns().create_many(&stored, None, Instant::now() + Duration::from_secs(5)).await;
    assert!(created.iter().all(Result::is_ok));
    let spec = Some(v1::CampaignSpec { track_ids: vec!["hit".into()], ..spec("one-more") });
    let create = v1::CreateCampaignRequest { request_id: "create".into(), spec };
    let refused = served.campaign().create_campaign(create).await;
    assert_eq!(fields(refused), ["spec.track_ids[0]"]);

    let spec = Some(v1::CampaignSpec { name: "c7".into(), budget_micros: 1 << 40, ..Default::default() });
    let update_mask = Some(prost_types::FieldMask { paths: vec!["budget_micros".into()] });
    let update = v1::UpdateCampaignRequest { request_id: "update".into(), spec, update_mask, ..Default::default() };
    served.campaign().update_campaign(update).await.expect("a stored campaign keeps its track");
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_replica_leaves_one_whose_disk_hangs() {
    let mut trio = Trio::start(1).await;
    trio.node(0).campaigns().create("old", campaign::spec("old"), trio.deadline()).await.expect("creates");
    trio.until("the shard has its lasting leader", |trio| trio.lasting_leader(ShardId(0)).is_some()).await;
    let hanging = trio.lasting_leader(ShardId(0)).expect("has a leader");
    let outsider = trio.add_serve_only().await;
    trio.place(outsider, "old").await;

    trio.stores(hanging).log.hold_flushes();
    let other = (hanging + 1) % 3;
    let deadline = || Instant::now() + Duration::from_secs(60);
    trio.node(other).campaigns().create("first", campaign::spec("first"), deadline()).await.expect("creates");
    trio.until("another node leads", |trio| trio.leader("old").is_some_and(|leader| leader != hanging)).await;
    trio.node(other).campaigns().create("new", campaign::spec("new"), deadline()).await.expect("creates");
    let created = Instant::now();
    trio.place(outsider, "new").await;
    assert!(created.elapsed() < Duration::from_secs(10), "{:?}", created.elapsed());
    trio.stores(hanging).log.release_flushes();
}

#[tokio::test(start_paused = true)]
async fn every_node_shows_the_findings_of_the_cluster_in_its_metrics() {
    let mut trio = Trio::start(1).await;
    let outsider = trio.add_serve_only().await;
    trio.crash(2).await;
    sleep(Duration::from_secs(45)).await;
    for node in [0, 1, outsider] {
        let metrics = trio.node(node).metrics().encode();
        assert!(metrics.contains("andante_status_findings{kind=\"node_silent\"} 1\n"), "node {node}");
    }
}
