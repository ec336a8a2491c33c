//! What callers ask for once, for another thing with the same id, and for very much.

use andante_api::{
    reason,
    v1::{self, campaign_service_client::CampaignServiceClient, track_service_client::TrackServiceClient},
};
use prost::Message as _;
use tonic::Code;

use andante_base::{
    feature::{FEATURE_LEVEL, PREVIOUS_RELEASE},
    settings::Settings,
};
use andante_testkit::{
    served::{Served, spec, why},
    trio::Trio,
};

fn update(request_id: &str, path: &str, new: v1::CampaignSpec) -> v1::UpdateCampaignRequest {
    v1::UpdateCampaignRequest {
        request_id: request_id.into(),
        spec: Some(v1::CampaignSpec { name: "c1".into(), ..new }),
        update_mask: Some(prost_types::FieldMask { paths: vec![path.into()] }),
        ..Default::default()
    }
}

#[tokio::test(start_paused = true)]
async fn another_request_with_a_used_id_is_refused_and_a_repeated_one_is_not() {
    let served = Served::start().await;
    let mut client = served.campaign();
    let reused = (Code::FailedPrecondition, String::from(reason::REQUEST_REUSED));

    // `spec` ends an hour from now: later each time that it is asked for.
    let create = |spec| v1::CreateCampaignRequest { request_id: "create".into(), spec: Some(spec) };
    client.create_campaign(create(spec("c1"))).await.expect("creates");
    client.create_campaign(create(spec("c1"))).await.expect("is the same request");
    let other = v1::CampaignSpec { owner: "other".into(), ..spec("c1") };
    assert_eq!(why(client.create_campaign(create(other)).await), reused);

    let budget = update("r1", "budget_micros", v1::CampaignSpec { budget_micros: 200_000_000, ..Default::default() });
    let first = client.update_campaign(budget.clone()).await.expect("changes").into_inner();
    assert_eq!(first.changes.len(), 1);
    // The campaign has changed meanwhile, and the caller has read it again.
    let price = update("r2", "price_micros", v1::CampaignSpec { price_micros: 2_000, ..Default::default() });
    let second = client.update_campaign(price).await.expect("changes").into_inner().campaign.expect("a campaign");
    let again = v1::UpdateCampaignRequest { etag: second.etag.clone(), ..budget };
    let again = client.update_campaign(again).await.expect("is the same request").into_inner();
    assert!(again.changes.is_empty() && again.warnings.concat().contains("already applied"), "{again:?}");
    assert_eq!(again.campaign.map(|campaign| campaign.etag), Some(second.etag.clone()));

    let new = v1::CampaignSpec { budget_micros: 300_000_000, price_micros: 3_000, ..Default::default() };
    assert_eq!(why(client.update_campaign(update("r1", "budget_micros", new.clone())).await), reused);
    let refused = client.update_campaign(update("r1", "price_micros", new)).await.expect_err("is refused");
    assert!(refused.message().contains("for updating the campaign (revision 2)"), "{refused}");
    let pause = v1::PauseCampaignRequest { name: "c1".into(), request_id: "r1".into(), ..Default::default() };
    assert_eq!(why(client.pause_campaign(pause).await), reused);

    let get = v1::GetCampaignRequest { name: "c1".into(), ..Default::default() };
    let there = client.get_campaign(get).await.expect("is there").into_inner().campaign.expect("a campaign");
    assert_eq!(there.etag, second.etag, "nothing was changed");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn every_node_recognises_a_repeated_request_that_it_would_now_refuse_also_during_an_upgrade() {
    for level in [PREVIOUS_RELEASE, FEATURE_LEVEL] {
        let trio = Trio::of_level(level, 1, Settings::default()).await;
        let apis = [trio.serve(0).await, trio.serve(1).await, trio.serve(2).await];
        let mut clients = apis.each_ref().map(|api| CampaignServiceClient::new(api.channel.clone()));
        let create = |id: &str| v1::CreateCampaignRequest { request_id: id.into(), spec: Some(spec("c1")) };
        let created = clients[0].create_campaign(create("create")).await.expect("creates").into_inner();
        let etag = created.campaign.expect("a campaign").etag;
        let raise = |id: &str, budget_micros| v1::UpdateCampaignRequest {
            etag: etag.clone(),
            ..update(id, "budget_micros", v1::CampaignSpec { budget_micros, ..Default::default() })
        };
        clients[0].update_campaign(raise("raise", 200_000_000)).await.expect("changes");
        // From now on the etag is stale, and no campaign with this track is admitted.
        let ineligible = v1::TrackUpdate { track_id: "track-c1".into(), eligible: Some(false), ..Default::default() };
        let put = v1::PutTracksRequest { tracks: vec![ineligible], ..Default::default() };
        TrackServiceClient::new(apis[0].channel.clone()).put_tracks(put).await.expect("registers");

        for client in &mut clients {
            client.create_campaign(create("create")).await.expect("is the same request");
            assert_eq!(why(client.create_campaign(create("new")).await).1, reason::ALREADY_EXISTS);
            let again = client.update_campaign(raise("raise", 200_000_000)).await.expect("is the same request");
            assert!(again.into_inner().warnings.concat().contains("already applied"));
            assert_eq!(why(client.update_campaign(raise("raise", 300_000_000)).await).1, reason::REQUEST_REUSED);
            assert_eq!(why(client.update_campaign(raise("new", 300_000_000)).await).1, reason::STALE_ETAG);
        }

        let delete = v1::DeleteCampaignRequest { name: "c1".into(), request_id: "delete".into(), ..Default::default() };
        assert_eq!(clients[0].delete_campaign(delete).await.expect("deletes").into_inner().campaign, None);
        for client in &mut clients {
            assert_eq!(why(client.create_campaign(create("create")).await).1, reason::GONE);
            assert_eq!(why(client.create_campaign(create("new")).await).0, Code::InvalidArgument);
            assert_eq!(why(client.update_campaign(raise("raise", 200_000_000)).await).1, reason::GONE);
            assert_eq!(why(client.update_campaign(raise("raise", 300_000_000)).await).1, reason::REQUEST_REUSED);
            assert_eq!(why(client.update_campaign(raise("new", 300_000_000)).await).1, reason::NOT_FOUND);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pages_of_large_campaigns_are_small_enough_for_every_client() {
    const CAMPAIGNS: usize = 130;
    let served = Served::start().await;
    let wide = |i: usize| v1::CampaignSpec {
        track_ids: (0..500).map(|track| format!("{i:04}-{track:059}")).collect(),
        ..spec(&format!("wide-{i:03}"))
    };
    let requests: Vec<_> =
        (0..CAMPAIGNS).map(|i| v1::ImportCampaignsRequest { spec: Some(wide(i)), ..Default::default() }).collect();
    let imported = served.campaign().import_campaigns(tokio_stream::iter(requests)).await.expect("imports");
    assert_eq!(imported.into_inner().created, CAMPAIGNS as u64);

    let mut names = Vec::new();
    let mut pages = 0;
    let mut page_token = String::new();
    loop {
        let request = v1::ListCampaignsRequest { page_size: 1_000, page_token, ..Default::default() };
        // This client, too, refuses answers above 4 MiB.
        let page = served.campaign().list_campaigns(request).await.expect("fits").into_inner();
        assert!(page.encoded_len() < 7 << 19, "{}", page.encoded_len());
        pages += 1;
        page_token = page.next_page_token;
        names.extend(page.campaigns.into_iter().filter_map(|campaign| campaign.spec).map(|spec| spec.name));
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(names, (0..CAMPAIGNS).map(|i| format!("wide-{i:03}")).collect::<Vec<_>>());
    assert!((2..=3).contains(&pages), "{pages} pages");
    served.stop().await;
}
