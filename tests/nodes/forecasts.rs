//! Forecasts from the counts of several nodes, and what a label's token learns from them.

use std::sync::Arc;

use andante_api::v1::{self, ForecastLimit};
use andante_base::{access::OPERATOR_TOKEN_FILE, settings::ClusterSettings};
use andante_client::{Client, ClientConfig};
use andante_server::node::Node;
use andante_testkit::{
    served::{Served, Setup, TIMEOUT, spec},
    slates,
    trio::{NODES, Trio},
};
use andante_virtual_time::{caller_env, wait_a_moment};
use tokio::time::{Duration, Instant, sleep};

const REQUESTS: u64 = 30;

/// A request for a slate of one track. The track `near` needs a boost of 0.11, and `far` needs 4.
fn request() -> v1::BuildSlateRequest {
    v1::BuildSlateRequest {
        listener_id: "anna".into(),
        surface: "radio".into(),
        market: "SE".into(),
        track_ids: ["first", "near", "far"].map(String::from).into(),
        relevances: vec![1.0, 0.9, 0.2],

        slate_length: 1,
        ..Default::default()
    }
}

/// Sends requests that count, and as many requests for scores. The pauses give them a rate.
async fn send_traffic(node: &Node) {
    slates::remove_cost_limit(node).await;
    for _ in 0..REQUESTS {
        slates::build(node, &request()).await;
        slates::scores(node, &request()).await;
        sleep(Duration::from_millis(1)).await;
    }
}

fn client(address: std::net::SocketAddr, token: Option<&str>) -> Client {
    let config = ClientConfig::new([address.to_string()]);
    Client::connect(caller_env(), ClientConfig { token: token.map(|token| token.trim().to_owned()), ..config })
        .expect("a client")
}

fn planned(name: &str, track: &str) -> v1::ForecastCampaignsRequest {
    // All requests are for one listener.
    let spec =
        v1::CampaignSpec { track_ids: vec![track.into()], budget_micros: 0, frequency_cap: Some(0), ..spec(name) };
    v1::ForecastCampaignsRequest { spec: Some(spec), ..Default::default() }
}

async fn forecast(client: &Client, campaigns: &[v1::ForecastCampaignsRequest]) -> v1::ForecastCampaignsResponse {
    client.forecast_campaigns(campaigns.into()).await.expect("forecasts")
}

#[tokio::test(start_paused = true)]
async fn all_nodes_count_keep_their_counts_across_a_restart_and_are_named_if_they_are_missing() {
    let mut trio = Trio::start(1).await;
    let serve_only = trio.add_serve_only().await;
    let api = trio.serve(0).await;
    let client = client(api.addr, None);
    let before = forecast(&client, &[planned("a", "near")]).await;
    assert_eq!(before.forecasts[0].limit(), ForecastLimit::TooLittleTraffic);
    for node in (0..NODES).chain([serve_only]) {
        send_traffic(trio.node(node)).await;
    }
    // The other nodes keep what it has seen.
    trio.stop(serve_only).await;
    let mut mistyped = planned("d", "near");
    mistyped.spec.as_mut().expect("is set").surfaces = vec!["raido".into()];
    let like = v1::ForecastCampaignsRequest { like_track_id: "near".into(), ..planned("e", "new") };
    let sheet = [planned("a", "near"), planned("b", "far"), planned("c", "naer"), mistyped, like];
    let complete = async || loop {
        let answer = forecast(&client, &sheet).await;
        let is_complete =
            |basis: &v1::ForecastBasis| basis.missing_nodes.is_empty() && basis.sampled_requests > 3 * REQUESTS;
        if let Some(basis) = answer.basis.filter(is_complete) {
            break (answer.forecasts, basis.sampled_requests);
        }
        wait_a_moment().await;
    };
    let (all, sampled) = tokio::time::timeout(TIMEOUT, complete()).await.expect("all nodes answer");
    // A node counts a sample, which now and then lacks a request even when there are few.
    assert_eq!(sampled.div_ceil(REQUESTS), 4, "{sampled} requests were counted");
    let limits: Vec<_> = all.iter().map(v1::Forecast::limit).collect();
    assert_eq!(
        limits[1..4],
        [ForecastLimit::BoostCap, ForecastLimit::TooLittleTraffic, ForecastLimit::Surfaces],
        "{all:?}"
    );
    assert!(all[0].low_plays > 0 && all[0].deliverable_micros == all[0].low_plays * 1_000, "{:?}", all[0]);
    let gaps: Vec<_> = all.iter().map(|one| one.gaps.clone().unwrap_or_default()).collect();
    assert_eq!((&gaps[2].unseen_tracks[0][..], &gaps[3].unseen_surfaces[0][..]), ("naer", "raido"));
    assert!(gaps[4].like_track_count == 1 && all[4].expected_plays > 0, "{:?}", all[4]);

    let stopped = trio.node(2).info().node_id;
    trio.stop(2).await;
    let basis = forecast(&client, &sheet).await.basis.expect("is set");
    assert_eq!(basis.missing_nodes, [stopped]);
    let missing = sampled - basis.sampled_requests;
    assert!(
        (1..=2 * REQUESTS).contains(&missing),
        "it had its own {missing} requests, and some of the serve-only node"
    );
    trio.run(2).await;
    assert_eq!(tokio::time::timeout(TIMEOUT, complete()).await.expect("the node is back").1, sampled);
}

#[tokio::test(start_paused = true)]
async fn nodes_that_leave_together_pass_their_counts_on() {
    let mut trio = Trio::start(2).await;
    trio.add().await;
    trio.add().await;
    let api = trio.serve(0).await;
    let client = client(api.addr, None);
    for node in trio.running() {
        trio.until("the node is ready", |trio| trio.node(node).ready().is_ok()).await;
        send_traffic(trio.node(node)).await;
    }
    sleep(TIMEOUT).await;
    let basis = async || forecast(&client, &[planned("a", "near")]).await.basis.expect("is set");
    let before = basis().await.sampled_requests;
    assert_eq!(before.div_ceil(REQUESTS), 5);

    let [node_id, other] = [1, 2].map(|i| trio.node(i).info().node_id);
    let kind = v1::OperationKind::Decommission.into();
    let spec = Some(v1::OperationSpec { kind, node_id, other_node_ids: vec![other], ..Default::default() });
    client.start_operation(v1::StartOperationRequest { spec, ..Default::default() }).await.expect("starts");
    trio.until("both have left", |trio| trio.node(0).host().directory().borrow().nodes.len() == 3).await;
    let after = basis().await;
    assert_eq!((after.sampled_requests, after.missing_nodes), (before, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_label_sees_only_its_own_tracks_and_cannot_work_out_a_rivals_budget() {
    let served = Served::start_as(Setup { auth: true, ..Setup::default() }).await;
    let secret = std::fs::read_to_string(served.dir.path().join(OPERATOR_TOKEN_FILE)).expect("is there");
    let operator = client(served.grpc, Some(&secret));
    let roles = vec![v1::Role::Reader.into()];
    let token =
        v1::CreateTokenRequest { name: "label".into(), roles, owners: vec!["label".into()], ..Default::default() };
    let label = client(served.grpc, Some(&operator.create_token(token).await.expect("creates").token));
    let terms = Some(v1::OwnerTerms {
        min_price_micros: Some(1_000),
        hold_ms: Some(300_000),
        max_frequency_cap: Some(0),
        credit_limit_micros: Some(-1),
        ..Default::default()
    });
    operator.set_terms(v1::SetTermsRequest { owner: "label".into(), terms, ..Default::default() }).await.expect("sets");
    send_traffic(&served.node).await;
    let rival = v1::CampaignSpec { owner: "rival".into(), budget_micros: 270_000, price_micros: 900, ..spec("secret") };
    let rival = Some(v1::CampaignSpec { track_ids: vec!["near".into()], frequency_cap: Some(0), ..rival });
    let create = v1::CreateCampaignRequest { request_id: "create".into(), spec: rival };
    operator.create_campaign(create).await.expect("creates");

    // The rival's flight ends before the new one, whose higher price takes all its plays.
    let new = [planned("a", "near")];
    let loss = forecast(&operator, &new).await.loss.expect("is set");
    assert_eq!((loss.plays, &loss.campaigns[0].name[..], loss.campaigns[0].micros), (300, "secret", 270_000));
    let answer = forecast(&label, &new).await;
    assert_eq!(answer.loss, Some(v1::ForecastLoss { plays: 300, campaigns: Vec::new() }));
    let paths = vec!["budget_micros".to_owned()];
    let cut = v1::CampaignSpec { budget_micros: 180_000, ..spec("secret") };
    let update = v1::UpdateCampaignRequest {
        spec: Some(cut),
        update_mask: Some(prost_types::FieldMask { paths }),
        ..Default::default()
    };
    operator.update_campaign(update).await.expect("updates");
    assert_eq!(forecast(&operator, &new).await.loss.expect("is set").plays, 200);
    assert_eq!(forecast(&label, &new).await.loss, answer.loss, "both budgets look the same");

    // The edit replaces the campaign, so that it does not compete with itself.
    let name = Some(v1::CampaignSpec { name: "secret".into(), ..Default::default() });
    let given = Some(prost_types::FieldMask { paths: vec!["name".into()] });
    let edit = v1::ForecastCampaignsRequest { spec: name, given, update: true, ..Default::default() };
    let answer = forecast(&operator, &[edit]).await;
    let edited = &answer.forecasts[0];
    assert_eq!((edited.is_edit, edited.limit(), edited.expected_plays), (true, ForecastLimit::Budget, 200));
    assert_eq!(answer.loss, Some(v1::ForecastLoss::default()));

    let track = |(id, owner): (&str, &str)| v1::TrackUpdate {
        track_id: id.into(),
        owner: Some(owner.into()),
        ..Default::default()
    };
    let tracks = [("near", "rival"), ("far", "label")].map(track).into();
    operator.put_tracks(v1::PutTracksRequest { tracks, dry_run: false }).await.expect("puts");
    let foreign = forecast(&label, &new).await.forecasts.remove(0);
    assert_eq!((foreign.limit(), foreign.high_plays), (ForecastLimit::Blocked, 0));
    let like = v1::ForecastCampaignsRequest { like_track_id: "near".into(), ..planned("a", "far") };
    label.forecast_campaigns(Arc::from([like])).await.expect_err("the older track is not the label's");
    // A track that the label may book but not see is forecast like the older one, whatever its own traffic is.
    for hidden in ["first", "unregistered"] {
        let like = v1::ForecastCampaignsRequest { like_track_id: "far".into(), ..planned("a", hidden) };
        let one = forecast(&label, &[like]).await.forecasts.remove(0);
        assert_ne!(one.limit(), ForecastLimit::Blocked);
        assert_eq!(one.gaps.map(|gaps| (gaps.excluded_track_count, gaps.unseen_track_count)), Some((0, 1)), "{hidden}");
    }
    let suggest = |owner: &str| v1::SuggestTracksRequest { owner: owner.into(), ..Default::default() };
    let suggested = operator.suggest_tracks(suggest("rival")).await.expect("suggests").tracks;
    assert_eq!((suggested.len(), &suggested[0].track_id[..], suggested[0].is_promoted), (1, "near", true));
    let own =
        label.suggest_tracks(v1::SuggestTracksRequest { track_ids: vec!["near".into(), "far".into()], ..suggest("") });
    let own = own.await.expect("suggests");
    assert_eq!((own.tracks.len(), own.compared_tracks), (0, 1));
    let opt_in = label.forecast_opt_in(v1::PlannedOptIn { all_tracks: true, ..Default::default() }, Arc::from([]));
    let opt_in = opt_in.await.expect("forecasts");
    assert_eq!((opt_in.track_count, opt_in.expected_plays), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn the_forecast_of_an_opt_in_follows_the_guardrails_in_its_owners_terms() {
    let served = Served::start().await;
    let client = client(served.grpc, None);
    let allow = |settings: &mut ClusterSettings| {
        settings.listener_cost_limit = 0.5;
        settings.displaced_share_limit = 1.0;
    };
    send_traffic(&served.node).await;
    served.node.change_cluster_settings(allow, None, Instant::now() + TIMEOUT).await.expect("changes");
    for (terms, has_plays) in [
        (v1::OwnerTerms::default(), true),
        (v1::OwnerTerms { max_boost_cap: Some(0.02), ..Default::default() }, false),
        (v1::OwnerTerms { min_relevance_floor: Some(5.0), ..Default::default() }, false),
    ] {
        let set = v1::SetTermsRequest { owner: "label".into(), terms: Some(terms), ..Default::default() };
        client.set_terms(set).await.expect("sets");
        let planned = v1::PlannedOptIn { owner: "label".into(), ..Default::default() };
        let answer = client.forecast_opt_in(planned, Arc::from(["near".to_owned()])).await.expect("forecasts");
        assert_eq!(answer.expected_plays > 0, has_plays, "{terms:?}: {answer:?}");
    }
}
