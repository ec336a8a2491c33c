//! Whatever stops promotion or billing is in the status and in the gauge of the alerts, until its remedy.

use std::sync::Arc;

use andante_api::v1::{self, ClusterHealth};
use andante_base::access::{AccessToken, OPERATOR_TOKEN_FILE};
use andante_campaign::{
    day::{DAY_MS, HOUR_MS},
    proto,
};
use andante_client::{Client, ClientConfig};
use andante_testkit::{
    findings::{ROUND, until_warns, warnings},
    served::{Served, Setup, TIMEOUT, spec},
    slates,
    trio::streamed,
};
use andante_virtual_time::{caller_env, wait_a_moment};
use tokio::time::{Duration, Instant, sleep};

use super::fixture::{self, Fixture, MovedClock};

#[tokio::test(start_paused = true)]
async fn a_token_in_use_is_named_before_it_expires_and_its_caller_afterwards() {
    let clock = Arc::new(MovedClock::default());
    let served = Served::start_as(Setup { auth: true, clock: clock.clone(), ..Setup::default() }).await;
    let connect = |token: &str| {
        let config = ClientConfig { token: Some(token.trim().into()), ..ClientConfig::new([served.grpc.to_string()]) };
        Client::connect(caller_env(), config).expect("a client")
    };
    let operator = connect(&std::fs::read_to_string(served.dir.path().join(OPERATOR_TOKEN_FILE)).expect("is there"));
    let create = async |name: &str| {
        let roles = vec![v1::Role::Score.into()];
        let request =
            v1::CreateTokenRequest { name: name.into(), roles, owners: vec![], ttl_ms: 20 * DAY_MS, all_owners: false };
        operator.create_token(request).await.expect("creates")
    };
    let revoke = async |token: &v1::CreateTokenResponse| {
        let id = token.access_token.clone().expect("is set").id;
        operator.revoke_token(v1::RevokeTokenRequest { id }).await.expect("revokes");
    };
    let scores = async |token: &str| connect(token).request_slate(&slates::request(&["track"])).await.is_ok();
    let replaced = create("replaced").await;
    let forgotten = create("forgotten").await;
    let unused = create("unused").await;
    clock.pass(15 * DAY_MS);
    assert!(scores(&replaced.token).await);
    sleep(ROUND).await;
    assert_eq!(warnings(&served.node).await, [], "a quarter of its life is left");

    clock.pass(2 * DAY_MS);
    assert!(scores(&replaced.token).await);
    let said = until_warns(&served.node, &["token_expires"]).await;
    assert!(said.contains("replaced") && !said.contains("forgotten"), "{said}");
    let successor = create("replaced").await;
    until_warns(&served.node, &[]).await;
    assert!(scores(&replaced.token).await);
    until_warns(&served.node, &["token_expires"]).await;
    revoke(&replaced).await;
    until_warns(&served.node, &[]).await;

    assert!(scores(&forgotten.token).await);
    clock.pass(4 * DAY_MS);
    sleep(10 * ROUND).await;
    assert!(until_warns(&served.node, &["token_expires"]).await.contains("\"forgotten\" was in use until it expired"));
    // Strangers must not crowd the real caller out.
    for _ in 0..20 {
        assert!(!scores(&AccessToken::generate(&*caller_env().rng).reveal()).await);
    }
    until_warns(&served.node, &["token_expires", "callers_refused"]).await;
    assert!(!scores(&forgotten.token).await);
    let said = until_warns(&served.node, &["token_expires", "callers_refused", "calls_fail"]).await;
    assert!(said.contains("promotion stops for the service whose token \"forgotten\" has expired"), "{said}");
    assert_eq!(served.node.cluster_status(Instant::now() + TIMEOUT).await.health(), ClusterHealth::Healthy);
    revoke(&forgotten).await;
    until_warns(&served.node, &[]).await;

    revoke(&successor).await;
    assert!(!scores(&successor.token).await);
    assert!(until_warns(&served.node, &["callers_refused", "calls_fail"]).await.contains("was revoked"));
    until_warns(&served.node, &[]).await;

    // A refused read stops no billing.
    connect(&unused.token).list_owners(v1::ListOwnersRequest::default()).await.expect_err("has expired");
    assert!(until_warns(&served.node, &["token_expires"]).await.contains("unused"));
}

#[tokio::test(start_paused = true)]
async fn a_labels_token_raises_nothing_and_a_missing_role_only_warns() {
    let clock = Arc::new(MovedClock::default());
    let served = Served::start_as(Setup { auth: true, clock: clock.clone(), ..Setup::default() }).await;
    let connect = |token: &str| {
        let config = ClientConfig { token: Some(token.trim().into()), ..ClientConfig::new([served.grpc.to_string()]) };
        Client::connect(caller_env(), config).expect("a client")
    };
    let operator = connect(&std::fs::read_to_string(served.dir.path().join(OPERATOR_TOKEN_FILE)).expect("is there"));
    let create = async |owners: &[&str], ttl_ms| {
        let owners = owners.iter().map(|owner| (*owner).to_owned()).collect();
        let request = v1::CreateTokenRequest {
            all_owners: Vec::is_empty(&owners),
            name: "reader".into(),
            roles: vec![v1::Role::Reader.into()],
            owners,
            ttl_ms,
        };
        operator.create_token(request).await.expect("creates")
    };
    let label = create(&["lowtide"], DAY_MS).await;
    let is_silent_after_a_mistake = async || {
        connect(&label.token).request_slate(&slates::request(&["track"])).await.expect_err("is refused");
        sleep(ROUND).await;
        warnings(&served.node).await.is_empty()
    };
    assert!(is_silent_after_a_mistake().await, "while it is valid");
    clock.pass(2 * DAY_MS);
    assert!(is_silent_after_a_mistake().await, "when it has expired");
    let id = label.access_token.clone().expect("is set").id;
    operator.revoke_token(v1::RevokeTokenRequest { id }).await.expect("revokes");
    assert!(is_silent_after_a_mistake().await, "when it was revoked");

    connect(&create(&[], 0).await.token).request_slate(&slates::request(&["track"])).await.expect_err("lacks the role");
    until_warns(&served.node, &["callers_refused"]).await;
}

#[tokio::test(start_paused = true)]
async fn an_exporter_that_has_stopped_is_named_until_its_reader_is_deleted() {
    let mut service = Service::start().await;
    let mut feed = v1::feed_service_client::FeedServiceClient::new(service.served.channel.clone());
    let name = || "warehouse".to_owned();
    feed.create_feed_reader(v1::CreateFeedReaderRequest { name: name(), ..Default::default() }).await.expect("creates");
    service.place().await;
    service.report().await;
    assert_eq!(warnings(&service.served.node).await, []);
    service.pass(1).await;
    assert!(until_warns(&service.served.node, &["feed_lags"]).await.contains("\"warehouse\""));
    feed.delete_feed_reader(v1::DeleteFeedReaderRequest { name: name() }).await.expect("deletes");
    until_warns(&service.served.node, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_month_that_cannot_close_is_named_with_its_cause() {
    let fixture = Fixture::start().await;
    fixture.create(fixture::spec("a")).await;
    let placement = fixture.place(&fixture::request("track-a")).await;
    fixture.report(&placement.token, v1::OutcomeKind::Stream, 60_000).await;
    fixture.clock.pass(3 * HOUR_MS);
    fixture.pass_until("its allowances have closed", || fixture.open_micros("a") == 0).await;
    fixture.clock.pass(HOUR_MS);
    sleep(4 * ROUND).await;
    fixture.clock.step(40 * DAY_MS);
    let fixture = fixture.restart().await;
    let said = until_warns(&fixture.node, &["month_overdue", "clock_unconfirmed"]).await;
    assert!(said.contains("is overdue: the cluster has no currency"), "{said}");
    fixture.set_currency().await;
    sleep(4 * ROUND).await;
    let said = until_warns(&fixture.node, &["month_overdue", "clock_unconfirmed"]).await;
    assert!(said.contains("is overdue: the clock is not confirmed"), "{said}");

    fixture.stores.log.hold_flushes();
    fixture.node.confirm_clock(fixture.node.wall_ms()).await.expect("confirms");
    let said = until_warns(&fixture.node, &["month_overdue", "work_fails"]).await;
    assert!(said.contains("closing months keeps failing on node 1: "), "{said}");
    fixture.stores.log.release_flushes();
    until_warns(&fixture.node, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_fills_is_named_before_it_is_full() {
    let fixture = Fixture::start().await;
    let fill = async {
        for free in (0..1_000).rev() {
            fixture.stores.set_free_bytes(free << 27);
            sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        said = until_warns(&fixture.node, &["disk_fills"]) => assert!(said.contains("in about 16 minutes"), "{said}"),
        () = fill => panic!("the disk is full"),
    }
    until_warns(&fixture.node, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn tasks_and_supervisors_are_named_only_while_they_keep_restarting() {
    let served = Served::start().await;
    for _ in 0..3 {
        assert_eq!(warnings(&served.node).await, []);
        served.node.host().tasks().crash("bars");
        served.node.shards().next().expect("a shard").failures.supervisor.lock().add("it panicked");
        sleep(ROUND).await;
    }
    let said = until_warns(&served.node, &["supervisor_restarts", "work_fails"]).await;
    assert!(said.contains("the task \"bars\"") && said.contains("it panicked"), "{said}");
    until_warns(&served.node, &[]).await;
}

/// A service with one long campaign and the recommended late window.
struct Service {
    served: Served,
    clock: Arc<MovedClock>,
    unreported: Vec<v1::Placement>,
}

impl Service {
    async fn start() -> Self {
        let clock = Arc::new(MovedClock::default());
        let served = Served::start_as(Setup { clock: clock.clone(), ..Setup::default() }).await;
        let end_ms = served.node.now_ms() + 60 * DAY_MS;
        let euro = "EUR".to_owned().try_into().expect("a currency");
        let deadline = Instant::now() + ROUND;
        served
            .node
            .change_cluster_settings(|settings| settings.currency = euro, None, deadline)
            .await
            .expect("changes");
        served.create(v1::CampaignSpec { end_ms, budget_micros: 1 << 44, ..spec("a") }).await;
        Self { served, clock, unreported: Vec::new() }
    }

    async fn place(&mut self) {
        for _ in 0..25 {
            self.unreported.push(self.served.place("track-a").await);
        }
    }

    async fn report(&mut self) {
        let events = self.unreported.drain(..).flat_map(|placement| streamed(&placement.token).events).collect();
        let reply = self.served.outcome().report(v1::ReportRequest { events, ..Default::default() }).await;
        assert!(reply.expect("reports").into_inner().results.iter().all(|it| it.status() == v1::OutcomeStatus::Billed));
    }

    async fn pass(&self, hours: u64) {
        sleep(Duration::from_secs(1)).await;
        self.clock.pass(hours * HOUR_MS);
        sleep(ROUND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_bills_is_warned_until_backups_are_scheduled() {
    let mut service = Service::start().await;
    let is_warned = async |service: &Service| {
        sleep(2 * ROUND).await;
        let notes = service.served.node.cluster_status(Instant::now() + TIMEOUT).await.notes;
        let is_counted = service.served.node.metrics().encode().contains("findings{kind=\"no_backups\"} 1\n");
        assert_eq!(notes.iter().any(|note| note.kind == "no_backups"), is_counted, "{notes:?}");
        is_counted
    };
    assert!(!is_warned(&service).await, "it has billed nothing");
    service.place().await;
    service.report().await;
    assert!(is_warned(&service).await);
    let client = Client::connect(caller_env(), ClientConfig::new([service.served.grpc.to_string()])).expect("a client");
    let target = "/backups".to_owned();
    let keeper = "service".to_owned();
    let report = v1::ReportBackupsRequest { target, keeper, every_ms: HOUR_MS, ..Default::default() };
    client.report_backups(&report).await.expect("is noted");
    assert!(!is_warned(&service).await);
}

#[tokio::test(start_paused = true)]
async fn punctual_reports_are_missed_within_two_hours() {
    let mut service = Service::start().await;
    for hour in 0..6 {
        service.place().await;
        if hour < 4 {
            service.report().await;
            assert_eq!(warnings(&service.served.node).await, []);
        }
        service.pass(1).await;
    }
    assert!(until_warns(&service.served.node, &["reports_stopped"]).await.contains("of the campaign \"a\""));
    service.report().await;
    until_warns(&service.served.node, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_month_of_nightly_batches_and_daily_logs_raises_no_alarm_until_the_log_stops() {
    let mut service = Service::start().await;
    for day in 0..44 {
        service.place().await;
        service.pass(23).await;
        if day < 40 {
            assert_eq!(warnings(&service.served.node).await, [], "day {day}");
            service.report().await;
        }
        service.pass(1).await;
    }
    until_warns(&service.served.node, &["reports_stopped"]).await;
    service.report().await;
    until_warns(&service.served.node, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn the_unissued_tokens_of_a_crashed_node_are_no_missing_reports() {
    let fixture = Fixture::start().await;
    let end_ms = fixture.node.now_ms() + 60 * DAY_MS;
    for name in ["a", "b"] {
        fixture.create(proto::Spec { end_ms, budget_micros: 1 << 44, ..fixture::spec(name) }).await;
    }
    for _ in 0..500 {
        // The ranker's model never follows a score, so no token of the allowances is issued.
        slates::finish(&fixture.node, &fixture::request("track-a"), &[0, 1, 2, 3, 4]).await;
        wait_a_moment().await;
    }
    let fixture = fixture.crash().await;
    let close_allowances = async || {
        // The allowances stay in the book for some minutes after their closing.
        while fixture.open_micros("a") + fixture.open_micros("b") > 0 {
            fixture.clock.pass(HOUR_MS / 30);
            sleep(Duration::from_secs(2)).await;
        }
        sleep(2 * ROUND).await;
    };
    let unissued = fixture.open_micros("a") / fixture::spec("a").price_micros;
    assert!(unissued >= 20, "{unissued} tokens are too few for an alarm");
    close_allowances().await;
    assert_eq!(warnings(&fixture.node).await, []);

    for track in ["track-a", "track-b"].repeat(25) {
        fixture.place(&fixture::request(track)).await;
    }
    close_allowances().await;
    // No request has come while the allowances closed, which the funnel notices too.
    let said = until_warns(&fixture.node, &["funnel_doubtful", "reports_stopped"]).await;
    assert!(said.contains(": 25 placements of the campaign") && said.contains("1 other campaign"), "{said}");
}
