//! Searches, filters and orders of the list of campaigns, on a cluster whose shards have different leaders.

use andante_api::v1::{
    self, CampaignOrder, CampaignPhase, ListCampaignsRequest, ListCampaignsResponse,
    campaign_service_client::CampaignServiceClient,
};
use andante_management::ListQuery;
use andante_testkit::{
    served::{Served, fields, spec},
    trio::{NODES, Trio, WAIT_MAX, streamed},
};
use tokio::time::{Duration, Instant};
use tonic::transport::Channel;

const SHARDS: u32 = 6;
const MINUTE_MS: u64 = 60_000;

type Client = CampaignServiceClient<Channel>;

/// Campaigns `c0` to `c7`, of which `c0` has not started and `c1` is paused. The others began half an hour ago.
async fn create(client: &mut Client) {
    for number in 0..8 {
        let usual = spec(&format!("c{number}"));
        let start_ms = usual.end_ms - if number == 0 { MINUTE_MS } else { 90 * MINUTE_MS };
        let owner = if number == 5 { "Ödland Records".into() } else { usual.owner.clone() };
        let spec = v1::CampaignSpec { start_ms, owner, ..usual };
        let request = v1::CreateCampaignRequest { request_id: "create".into(), spec: Some(spec) };
        client.create_campaign(request).await.expect("creates");
    }
    client.pause_campaign(v1::PauseCampaignRequest { name: "c1".into(), ..Default::default() }).await.expect("pauses");
}

/// The names on all pages of three campaigns, and the last page.
async fn list(client: &mut Client, mut request: ListCampaignsRequest) -> (String, ListCampaignsResponse) {
    let mut names = Vec::new();
    loop {
        let page = client.list_campaigns(ListCampaignsRequest { page_size: 3, ..request.clone() }).await;
        let page = page.expect("lists").into_inner();
        names.extend(page.campaigns.iter().flat_map(|campaign| &campaign.spec).map(|spec| spec.name.clone()));
        if page.next_page_token.is_empty() {
            return (names.join(" "), page);
        }
        request.page_token = page.next_page_token;
    }
}

/// The campaigns that need this kind of attention, by the metrics of all nodes.
fn counted(trio: &Trio, kind: &str) -> u64 {
    let series = format!("andante_attention_campaigns{{kind=\"{kind}\"}} ");
    let of = |text: String| text.lines().find_map(|line| line.strip_prefix(&series)?.parse::<u64>().ok());
    (0..NODES).filter_map(|node| of(trio.node(node).metrics().encode())).sum()
}

fn behind() -> ListCampaignsRequest {
    ListCampaignsRequest { order: CampaignOrder::Behind.into(), ..Default::default() }
}

#[tokio::test(start_paused = true)]
async fn campaigns_are_searched_filtered_and_ranked_across_shards_and_pages() {
    let mut trio = Trio::start(SHARDS).await;
    let api = trio.serve(0).await;
    let client = &mut Client::new(api.channel.clone());
    create(client).await;
    for name in ["c2", "c2", "c2", "c2", "c4"] {
        let placement = trio.place(0, name).await;
        let results = trio.node(0).router().report(&streamed(&placement.token), trio.deadline()).await;
        assert_eq!(results[0].status(), v1::OutcomeStatus::Billed);
    }
    let rename = v1::UpdateCampaignRequest {
        spec: Some(v1::CampaignSpec { display_name: "Spring Single".into(), ..spec("c1") }),
        update_mask: Some(prost_types::FieldMask { paths: vec!["display_name".into()] }),
        ..Default::default()
    };
    client.update_campaign(rename).await.expect("updates");

    let (names, last) = list(client, behind()).await;
    assert_eq!((&*names, last.order(), last.total), ("c3 c5 c6 c7 c4 c2 c0 c1", CampaignOrder::Behind, Some(8)));
    for (search, phase, expected) in [
        ("C4", CampaignPhase::Unspecified, "c4"),
        ("ING sIN", CampaignPhase::Unspecified, "c1"),
        ("ödland", CampaignPhase::Running, "c5"),
        ("ODLÄND", CampaignPhase::Running, "c5"),
        ("ödland", CampaignPhase::Paused, ""),
        ("", CampaignPhase::Scheduled, "c0"),
    ] {
        let by_name = ListCampaignsRequest { search: search.into(), phase: phase.into(), ..Default::default() };
        let (names, last) = list(client, ListCampaignsRequest { order: behind().order, ..by_name.clone() }).await;
        assert_eq!((&*names, last.total), (expected, Some(u64::from(!expected.is_empty()))), "{search:?}");
        let (names, last) = list(client, by_name).await;
        assert_eq!((&*names, last.order(), last.total), (expected, CampaignOrder::Name, None), "{search:?}");
    }
    for (order, descending, expected) in [
        (CampaignOrder::Name, true, "c7 c6 c5 c4 c3 c2 c1 c0"),
        (CampaignOrder::Name, false, "c0 c1 c2 c3 c4 c5 c6 c7"),
        (CampaignOrder::Behind, true, "c2 c4 c3 c5 c6 c7 c0 c1"),
        (CampaignOrder::Spent, false, "c0 c1 c3 c5 c6 c7 c4 c2"),
        (CampaignOrder::Streams, true, "c2 c4 c0 c1 c3 c5 c6 c7"),
    ] {
        let request = ListCampaignsRequest { order: order.into(), descending, with_totals: true, ..Default::default() };
        let (names, last) = list(client, request).await;
        assert_eq!((&*names, last.order(), last.descending, last.total), (expected, order, descending, Some(8)));
        let totals = last.totals.expect("has them");
        let usual = spec("any");
        assert_eq!((totals.budget_micros, totals.settled_micros), (8 * usual.budget_micros, 5 * usual.price_micros));
        assert_eq!((totals.streams, totals.needing_attention), (5, 6));
    }

    // A campaign that has not started needs attention once it is blocked, and a paused one never does.
    for track_id in ["c0", "c1"].into_iter().flat_map(|name| spec(name).track_ids) {
        let block = v1::BlockTrackRequest { track_id, reason: "disputed".into(), ..Default::default() };
        client.block_track(block).await.expect("blocks");
    }
    let began = Instant::now();
    let troubled = ListCampaignsRequest { needs_attention: true, ..Default::default() };
    // Each leader counts its own campaigns, so the sum over all nodes has each of them once.
    while ["blocked", "behind"].map(|kind| counted(&trio, kind)) != [1, 6] {
        assert!(began.elapsed() < WAIT_MAX, "the metric has not caught up");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (names, last) = list(client, troubled).await;
    assert_eq!(names, "c0 c2 c3 c4 c5 c6 c7");
    let attention = last.campaigns[0].attention.as_ref().expect("has it");
    assert_eq!(attention.kind(), v1::AttentionKind::Behind);
    assert!(attention.reason.starts_with("It has delivered 0 % of its plan so far."), "{attention:?}");

    client.end_campaign(v1::EndCampaignRequest { name: "c3".into(), ..Default::default() }).await.expect("ends");
    let ended = client.explain_campaign(v1::ExplainCampaignRequest { name: "c3".into() }).await.expect("explains");
    let v1::ExplainCampaignResponse { projection, shortfall, .. } = ended.into_inner();
    assert_eq!(
        (projection, shortfall.map(|why| why.condition())),
        (None, Some(v1::DeliveryCondition::TracksRequested))
    );

    let bad = ListCampaignsRequest { search: "x".repeat(301), phase: 99, order: 99, ..Default::default() };
    assert_eq!(fields(client.list_campaigns(bad).await), ["search", "phase", "order"]);

    // Without a quorum no shard answers. Only a caller who allows that gets a page.
    for node in 1..NODES {
        trio.crash(node).await;
    }
    let (names, last) = list(client, ListCampaignsRequest { allow_missing_shards: true, ..behind() }).await;
    assert_eq!((&*names, last.total, last.missing_shards), ("", Some(0), Vec::from_iter(0..SHARDS)));
    let whole = ListQuery { limit: 9, ..Default::default() };
    let soon = Instant::now() + Duration::from_millis(50);
    assert!(trio.node(0).campaigns().list(&whole, soon).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn the_status_adds_up_the_booked_budgets_and_what_will_stay_unspent() {
    let served = Served::start().await;
    let young = spec("young");
    let budget_micros = young.budget_micros;
    served.create(v1::CampaignSpec { end_ms: young.end_ms - 57 * MINUTE_MS, ..spec("without-traffic") }).await;
    served.create(young).await;
    tokio::time::sleep(Duration::from_secs(150)).await;
    let mut cluster = v1::cluster_service_client::ClusterServiceClient::new(served.channel.clone());
    let status = cluster.get_cluster_status(v1::GetClusterStatusRequest::default()).await.expect("reads").into_inner();
    assert_eq!((status.booked_micros, status.unspent_micros), (2 * budget_micros, budget_micros));
    served.stop().await;
}
