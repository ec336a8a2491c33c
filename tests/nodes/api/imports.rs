//! Imports into a cluster that has some of the campaigns.

use andante_api::v1::{self, CampaignState};

use andante_testkit::served::{Served, fields, spec};

/// A record that gives some settings.
fn record(spec: v1::CampaignSpec, given: &[&str], update: bool) -> v1::ImportCampaignsRequest {
    let paths = given.iter().map(|path| (*path).to_owned()).collect();
    v1::ImportCampaignsRequest { spec: Some(spec), given: Some(prost_types::FieldMask { paths }), update, base: None }
}

async fn import(served: &Served, records: Vec<v1::ImportCampaignsRequest>) -> v1::ImportCampaignsResponse {
    let answer = served.campaign().import_campaigns(tokio_stream::iter(records)).await;
    answer.expect("imports").into_inner()
}

async fn check(served: &Served, campaigns: Vec<v1::ImportCampaignsRequest>) -> v1::ImportCampaignsResponse {
    let answer = served.campaign().check_import(v1::CheckImportRequest { campaigns }).await;
    answer.expect("checks").into_inner().result.expect("a result")
}

/// Created, unchanged, updated, failed.
fn counts(response: &v1::ImportCampaignsResponse) -> [u64; 4] {
    [response.created, response.unchanged, response.updated, response.failed]
}

async fn get(served: &Served, name: &str) -> v1::Campaign {
    let request = v1::GetCampaignRequest { name: name.into(), ..Default::default() };
    served.campaign().get_campaign(request).await.expect("is there").into_inner().campaign.expect("a campaign")
}

#[tokio::test(start_paused = true)]
async fn an_import_changes_what_it_gives_if_asked_to_and_names_what_differs_otherwise() {
    let served = Served::start().await;
    served.create(spec("there")).await;
    let more = |name: &str| v1::CampaignSpec { name: name.into(), budget_micros: 200_000_000, ..Default::default() };
    let given = ["name", "budget_micros"];

    let refused = import(&served, vec![record(more("there"), &given, false)]).await;
    assert_eq!(counts(&refused), [0, 0, 0, 1]);
    assert_eq!(
        refused.failures[0].reason,
        "the campaign exists, but its settings differ: the budget is 100.00 now but 200.00 in the import"
    );

    let records = vec![record(spec("new"), &[], true), record(more("there"), &given, true)];
    for _ in 0..2 {
        let would = check(&served, records.clone()).await;
        assert_eq!(counts(&would), [1, 0, 1, 0], "a check changes nothing");
        assert_eq!((would.changes[0].index, would.changes[0].name.as_str()), (1, "there"));
    }
    let done = import(&served, records.clone()).await;
    assert_eq!(counts(&done), [1, 0, 1, 0]);
    let change = &done.changes[0].changes[0];
    assert_eq!([&change.field, &change.before, &change.after], ["budget_micros", "100000000", "200000000"]);
    assert_eq!(get(&served, "there").await.spec.map(|spec| spec.owner).as_deref(), Some("label"), "it was not given");
    assert_eq!(counts(&import(&served, records).await), [0, 2, 0, 0]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_import_revives_nothing_and_says_what_is_over() {
    let served = Served::start().await;
    for name in ["ended", "paused"] {
        served.create(spec(name)).await;
    }
    let end = v1::EndCampaignRequest { name: "ended".into(), ..Default::default() };
    served.campaign().end_campaign(end).await.expect("ends");
    let pause = v1::PauseCampaignRequest { name: "paused".into(), ..Default::default() };
    served.campaign().pause_campaign(pause).await.expect("pauses");

    let changed = |name: &str| v1::CampaignSpec { budget_micros: 200_000_000, ..spec(name) };
    let records = ["ended", "paused"].map(|name| record(changed(name), &["budget_micros"], true)).to_vec();
    let imported = import(&served, records).await;
    assert_eq!(counts(&imported), [0, 0, 1, 1]);
    assert!(imported.failures[0].reason.contains("it was ended"), "{imported:?}");
    let states = [get(&served, "ended").await.state(), get(&served, "paused").await.state()];
    assert_eq!(states, [CampaignState::Ended, CampaignState::Paused]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn of_several_records_of_one_campaign_the_first_counts() {
    let served = Served::start().await;
    let first = spec("c1");
    let other = v1::CampaignSpec { budget_micros: 200_000_000, ..first.clone() };
    let records: Vec<_> = [&first, &other, &first].map(|spec| record(spec.clone(), &[], true)).into();
    let would = check(&served, records.clone()).await;
    let done = import(&served, records).await;
    for response in [would, done] {
        assert_eq!(counts(&response), [1, 1, 0, 1]);
        assert_eq!(response.failures[0].index, 1);
        assert!(response.failures[0].reason.contains("an earlier record"), "{response:?}");
    }
    assert_eq!(get(&served, "c1").await.spec.map(|spec| spec.budget_micros), Some(100_000_000));

    let many = v1::CheckImportRequest { campaigns: vec![v1::ImportCampaignsRequest::default(); 1_001] };
    assert_eq!(fields(served.campaign().check_import(many).await), ["campaigns"]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_long_import_creates_what_is_missing_whatever_else_it_contains() {
    let served = Served::start().await;
    let mut records: Vec<_> = (0..1_200).map(|number| record(spec(&format!("c{number}")), &[], false)).collect();
    records[5] = record(v1::CampaignSpec { budget_micros: 0, ..spec("c5") }, &[], false);
    served.create(records[7].spec.clone().expect("settings")).await;
    let done = import(&served, records.clone()).await;
    assert_eq!(counts(&done), [1_198, 1, 0, 1]);
    assert_eq!((done.failures[0].index, done.failures[0].name.as_str()), (5, "c5"));
    assert_eq!(counts(&import(&served, records).await), [0, 1_199, 0, 1]);
    served.stop().await;
}
