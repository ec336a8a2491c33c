//! Classes of work and fair shares, as callers see them.

use std::time::Duration;

use andante_api::{reason, v1};
use andante_base::access::OPERATOR_TOKEN_FILE;
use andante_cluster::ShardId;
use andante_server::node::Node;
use andante_testkit::{
    served::{Served, Setup, TIMEOUT, spec, why},
    slates,
    trio::{NODES, Trio},
};
use andante_virtual_time::wait_a_moment;
use futures::future::join_all;
use tokio::{sync::mpsc, task::JoinSet, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request};
use tonic_types::StatusExt as _;
use v1::{access_service_client::AccessServiceClient, campaign_service_client::CampaignServiceClient};

fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("is ASCII"));
    request
}

/// A node, and the tokens of its operator, of the label north, of north again, and of the label south.
async fn labels() -> (Served, Vec<String>) {
    let served = Served::start_as(Setup { auth: true, ..Setup::default() }).await;
    let operator = std::fs::read_to_string(served.dir.path().join(OPERATOR_TOKEN_FILE)).expect("is there");
    let mut tokens = vec![operator.trim().to_owned()];
    let terms = Some(v1::OwnerTerms {
        min_price_micros: Some(1_000),
        hold_ms: Some(300_000),
        max_campaigns: Some(0),
        credit_limit_micros: Some(-1),
        ..Default::default()
    });
    let request = with(&tokens[0], v1::SetTermsRequest { terms, ..Default::default() });
    v1::owner_service_client::OwnerServiceClient::new(served.channel.clone()).set_terms(request).await.expect("sets");
    for (name, owner) in [("first", "north"), ("second", "north"), ("third", "south")] {
        let roles = vec![v1::Role::Campaign.into()];
        let owners = vec![owner.to_owned()];
        let request =
            with(&tokens[0], v1::CreateTokenRequest { name: name.into(), roles, owners, ttl_ms: 0, all_owners: false });
        let created = AccessServiceClient::new(served.channel.clone()).create_token(request).await.expect("creates");
        tokens.push(created.into_inner().token);
    }
    (served, tokens)
}

fn record(name: &str, owner: &str) -> v1::ImportCampaignsRequest {
    let spec = v1::CampaignSpec { owner: owner.into(), ..spec(name) };
    v1::ImportCampaignsRequest { spec: Some(spec), ..Default::default() }
}

fn metric(node: &Node, name: &str) -> f64 {
    let text = node.metrics().encode();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("{name} is missing"))
}

async fn until_metric(served: &Served, name: &str, expected: f64) {
    let deadline = Instant::now() + TIMEOUT;
    while (metric(&served.node, name) - expected).abs() > 0.5 {
        assert!(Instant::now() < deadline, "{name} is {}", metric(&served.node, name));
        wait_a_moment().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_label_gets_only_its_share_of_the_imports_with_all_its_tokens_and_learns_when_to_retry() {
    let (served, tokens) = labels().await;
    let [operator, north, north_again, south] = &tokens[..] else { panic!("there are four tokens") };
    let mut open = Vec::new();
    let mut imports = JoinSet::new();
    for _ in 0..14 {
        let (sender, records) = mpsc::channel::<v1::ImportCampaignsRequest>(1);
        let mut client = served.campaign();
        let request = with(north, ReceiverStream::new(records));
        imports.spawn(async move { client.import_campaigns(request).await });
        open.push(sender);
    }
    let taken = r#"andante_work_taken_places{class="bulk",pool="imports"}"#;
    until_metric(&served, taken, 14.0).await;
    let import = async |token: &str, name: &str, owner: &str| {
        served.campaign().import_campaigns(with(token, tokio_stream::iter([record(name, owner)]))).await
    };

    let refused = import(north_again, "n", "north").await.expect_err("north has its share");
    assert_eq!(refused.get_details_retry_info().and_then(|retry| retry.retry_delay), Some(Duration::from_secs(1)));
    assert_eq!(why::<()>(Err(refused)), (Code::ResourceExhausted, reason::OVERLOADED.into()));
    until_metric(&served, r#"andante_work_shed_calls_total{class="bulk",pool="imports",reason="share"}"#, 1.0).await;
    assert_eq!(import(south, "s", "south").await.expect("south has room").into_inner().created, 1);
    assert_eq!(import(operator, "o", "north").await.expect("the operator has room").into_inner().created, 1);

    drop(open);
    imports.join_all().await;
    until_metric(&served, taken, 0.0).await;
    assert_eq!(import(north, "n", "north").await.expect("north has room again").into_inner().created, 1);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn reports_beyond_a_share_wait_and_have_all_their_rows() {
    let (served, tokens) = labels().await;
    let names: Vec<String> = (0..600).map(|number| format!("c{number:03}")).collect();
    let records = Vec::from_iter(names.iter().map(|name| {
        let mut record = record(name, "north");
        // A campaign has a row once its plan has begun.
        record.spec.iter_mut().for_each(|spec| spec.budget_micros = 1 << 40);
        record
    }));
    served.campaign().import_campaigns(with(&tokens[1], tokio_stream::iter(records))).await.expect("imports");
    let report = async || {
        let group_by = vec![v1::ReportDimension::Campaign.into()];
        let request = with(&tokens[1], v1::GetReportRequest { group_by, ..Default::default() });
        let mut parts = served.campaign().get_report(request).await.expect("reports").into_inner();
        let mut rows = vec![];
        while let Some(part) = parts.message().await.expect("is complete") {
            rows.extend(part.rows.into_iter().map(|row| row.campaign));
        }
        rows
    };
    let deadline = Instant::now() + TIMEOUT;
    while report().await != names {
        assert!(Instant::now() < deadline, "rows are missing");
        wait_a_moment().await;
    }
    assert!(join_all((0..12).map(|_| report())).await.iter().all(|rows| *rows == names));
    until_metric(&served, r#"andante_work_taken_places{class="bulk",pool="reports"}"#, 0.0).await;
    served.stop().await;
}

/// On one thread, each request of a burst waits for the earlier ones.
/// This test runs on real time, because computing takes no virtual time.
#[tokio::test]
async fn the_wait_of_a_score_begins_when_its_connection_has_read_it() {
    let served = Served::start_as(Setup::on_real_time()).await;
    let begun = Instant::now();
    let score = async || served.slates().build_slate(slates::request(&["t"])).await.map(drop);
    join_all((0..100).map(|_| score())).await.into_iter().for_each(|scored| scored.expect("scores"));
    let waits = || metric(&served.node, r#"andante_work_wait_seconds_sum{class="scores",pool="scores"}"#);
    let waited = waits();
    let worked = metric(&served.node, r#"andante_rpc_duration_seconds_sum{method="BuildSlate"}"#);
    assert!(waited > worked, "they waited for {waited} s and were answered in {worked} s");
    let asked = Instant::now();
    score().await.expect("scores");
    assert!(waits() - waited <= asked.elapsed().as_secs_f64(), "the connection is {:?} old", begun.elapsed());
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_report_is_bulk_work_on_the_other_nodes_too() {
    let trio = Trio::start(1).await;
    trio.until("a leader", |trio| trio.lasting_leader(ShardId(0)).is_some()).await;
    let leader = trio.lasting_leader(ShardId(0)).expect("the shard has a leader");
    let api = trio.serve((leader + 1) % NODES).await;
    let parts = CampaignServiceClient::new(api.channel.clone()).get_report(v1::GetReportRequest::default()).await;
    parts.expect("reports").into_inner().message().await.expect("has a summary");
    let admitted = r#"andante_work_wait_seconds_count{class="bulk",pool="peer_scans"}"#;
    assert!(metric(trio.node(leader), admitted) >= 1.0);
}
