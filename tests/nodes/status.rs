//! Tests that the cluster's status reports calls, backups and differing replicas, and that callers share one status.

use andante_actor::shard::BookMachine;
use andante_api::v1::{
    self, backup_service_client::BackupServiceClient, cluster_service_client::ClusterServiceClient,
    slate_service_client::SlateServiceClient,
};
use andante_campaign::{
    backup::LedgersDigest,
    book::Book,
    proto::{CloseExpired, Command, FeedCommand, command::Kind, feed_command::Action},
};
use andante_client::{Client, ClientConfig};
use andante_cluster::{Machine as _, ShardId, host::Leadership, placement::fitness::Unfit};
use andante_status::why_not_stop;
use andante_testkit::{
    campaign,
    served::Served,
    slates,
    trio::{Trio, WAIT_MAX, streamed},
};
use andante_virtual_time::{caller_env, wait_a_moment};
use prost::Message as _;
use tonic::transport::Channel;

async fn status(channel: &Channel, max_age_ms: u32) -> v1::GetClusterStatusResponse {
    let request = v1::GetClusterStatusRequest { max_age_ms };
    ClusterServiceClient::new(channel.clone()).get_cluster_status(request).await.expect("answers").into_inner()
}

#[tokio::test(start_paused = true)]
async fn every_node_that_answers_reports_its_own_recent_calls() {
    let mut trio = Trio::start(1).await;
    let asked = trio.serve(0).await;
    let scoring = trio.serve(1).await;
    let mut scores = SlateServiceClient::new(scoring.channel.clone());
    for _ in 0..3 {
        scores.build_slate(slates::request(&["track"])).await.expect("scores");
    }
    scores.build_slate(slates::request(&[""])).await.expect_err("has no track");
    let ids = [0, 1, 2].map(|i| trio.node(i).info().node_id);
    trio.stop(2).await;

    let nodes = status(&asked.channel, 0).await.nodes;
    let [idle, busy, stopped] = ids.map(|id| &nodes.iter().find(|node| node.node_id == id).expect("is listed").calls);
    let counts = |calls: &[v1::RecentCalls]| -> Vec<String> {
        calls.iter().map(|calls| format!("{} {} {}", calls.method, calls.count, calls.failed)).collect()
    };
    assert_eq!(counts(idle), ["Score 0 0", "Report 0 0"]);
    assert_eq!(counts(busy), ["Score 4 1", "Report 0 0"]);
    assert!(stopped.is_empty(), "{stopped:?}");
    assert!(busy[0].window_ms > 0 && (1..=busy[0].p99_micros).contains(&busy[0].p50_micros), "{busy:?}");
}

#[tokio::test(start_paused = true)]
async fn a_new_status_has_the_latest_backup_and_callers_that_accept_an_older_one_share_it() {
    let served = Served::start().await;
    let (first, second) = tokio::join!(status(&served.channel, u32::MAX), status(&served.channel, u32::MAX));
    assert_eq!(first, second);
    assert!(first.backups.is_empty() && first.collected_ms > 0, "{first:?}");

    let every_ms = 3_600_000;
    let mut expected = Vec::new();
    for (target, age_ms, overdue) in [("/new", 0, false), ("/old", 2 * every_ms, true)] {
        let target = target.to_owned();
        let keeper = "host".to_owned();
        let latest_ms = first.collected_ms - age_ms;
        expected.push(v1::BackupStatus {
            target: target.clone(),
            keeper: keeper.clone(),
            every_ms,
            latest_ms,
            overdue,
            archived_ms: 0,
            archive_lag_ms: 0,
        });
        let report = v1::ReportBackupsRequest { target, keeper, every_ms, latest_ms, leaving: false, archived_ms: 0 };
        BackupServiceClient::new(served.channel.clone()).report_backups(report).await.expect("is noted");
    }
    assert_eq!(status(&served.channel, u32::MAX).await, first);
    assert_eq!(status(&served.channel, 0).await.backups, expected);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_status_shows_the_begin_and_the_end_of_a_restore_at_once() {
    let served = Served::start().await;
    let client = Client::connect(caller_env(), ClientConfig::new([served.grpc.to_string()])).expect("a client");
    let is_restoring = async || status(&served.channel, 0).await.verdict.contains("being restored");
    let backup_id = vec![1; 16];
    let begin = v1::BeginRestoreRequest {
        backup_id: backup_id.clone(),
        incarnation: 1,
        next_incarnation: 2,
        settings: client.cluster_settings().await.expect("has settings").settings,
        ..Default::default()
    };
    client.begin_restore(&begin).await.expect("begins");
    assert!(is_restoring().await);

    let digest = LedgersDigest::default().to_bytes().into();
    client.finish_restore(&v1::FinishRestoreRequest { backup_id, campaigns: 0, digest }).await.expect("finishes");
    assert!(!is_restoring().await);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_whose_book_differs_is_named_and_counted_for_the_alert_and_does_not_lead() {
    let mut trio = Trio::start(1).await;
    let mut other = Book::new();
    let odd = trio.node(2);
    let limit = FeedCommand { action: Some(Action::LimitBytes(1 << 20)), ..FeedCommand::default() };
    other.apply(&Command { kind: Some(Kind::Feed(limit)) });
    BookMachine::new(odd.shards().next().expect("exists").clone(), None)
        .restore(&mut other.snapshot())
        .expect("is a book");

    let close = CloseExpired { now_ms: odd.now_ms(), ..CloseExpired::default() };
    let command = Command { kind: Some(Kind::CloseExpired(close)) }.encode_to_vec();
    odd.host().submit(ShardId(0), command.into(), trio.deadline()).await.expect("begins a period");
    let is_counted = |trio: &Trio| (0..3).any(|i| trio.node(i).metrics().diverged_shards.get() == 1);
    trio.until("the directory's leader counts the shard", is_counted).await;

    let served = trio.serve(0).await;
    let expected = format!("shard 0 has other data on node {} (", odd.info().node_id);
    let is_named = |status: v1::GetClusterStatusResponse| {
        status.health() == v1::ClusterHealth::Degraded
            && status.verdict.contains("the replicas of 1 shard have different data")
            && status.troubles[0].text.starts_with(&expected)
    };
    // The third digest may still be missing.
    let named = async {
        while !is_named(status(&served.channel, 0).await) {
            wait_a_moment().await;
        }
    };
    tokio::time::timeout(WAIT_MAX, named).await.expect("the status names the node");

    let is_known = |trio: &Trio| trio.node(2).host().unfit() == Some(Unfit::OtherData);
    trio.until("the node knows it", is_known).await;
    let leads = |i| matches!(*trio.node(i).host().leadership(ShardId(0)).borrow(), Leadership::Leader { .. });
    trio.until("another node leads", |_| !leads(2) && (leads(0) || leads(1))).await;
    let kind = v1::OperationKind::Transfer.into();
    let node_id = odd.info().node_id;
    let spec = Some(v1::OperationSpec { kind, node_id, ..Default::default() });
    let request = v1::StartOperationRequest { spec, ..Default::default() };
    let refused = odd.start_operation(request, "a test".into(), trio.deadline()).await.expect_err("it is unfit");
    assert!(refused.to_string().contains("because its data differs"), "{refused}");
    let status = status(&served.channel, 0).await;
    assert!(status.survives == 0 && why_not_stop(&status, Some(trio.node(0).info().node_id)).is_some(), "{status:?}");

    trio.crash(2).await;
    trio.run(2).await;
    trio.until("the node knows it again after a restart", is_known).await;
}

#[tokio::test(start_paused = true)]
async fn every_node_names_the_busiest_campaigns_of_a_shard() {
    let trio = Trio::start(1).await;
    for (name, plays) in [("calm", 1), ("hit", 300)] {
        trio.node(0).campaigns().create(name, campaign::spec(name), trio.deadline()).await.expect("creates");
        for _ in 0..plays {
            trio.node(0).router().report(&streamed(&trio.place(0, name).await.token), trio.deadline()).await;
        }
    }
    for node in 0..3 {
        let said = trio.node(node).explain(&v1::explain_request::Subject::Shard(0), trio.deadline()).await;
        let said = said.expect("the shard exists").join("\n");
        assert!(said.contains("steps, are \"hit\" (") && said.contains("owners are \"label\" (100 %)"), "{said}");
    }
}
