//! What callers and owners are told is right at every moment.

use andante_api::v1::{self, BillableKind, CampaignPhase, CampaignState, OutcomeKind};
use andante_virtual_time::wait_a_moment;
use tonic::{Status, Streaming};

use andante_testkit::{
    served::{Served, TIMEOUT, fields, spec},
    slates,
};

const HOUR_MS: u64 = 3_600_000;

async fn get(served: &Served) -> v1::Campaign {
    let request = v1::GetCampaignRequest { name: "c1".into(), ..Default::default() };
    served.campaign().get_campaign(request).await.expect("is there").into_inner().campaign.expect("a campaign")
}

/// Changes one setting of the campaign `c1`.
async fn update(served: &Served, path: &str, new: v1::CampaignSpec) -> Result<v1::UpdateCampaignResponse, Status> {
    let request = v1::UpdateCampaignRequest {
        spec: Some(v1::CampaignSpec { name: "c1".into(), ..new }),
        update_mask: Some(prost_types::FieldMask { paths: vec![path.into()] }),
        ..Default::default()
    };
    served.campaign().update_campaign(request).await.map(tonic::Response::into_inner)
}

async fn pause(served: &Served) -> v1::Campaign {
    let request = v1::PauseCampaignRequest { name: "c1".into(), ..Default::default() };
    served.campaign().pause_campaign(request).await.expect("pauses").into_inner().campaign.expect("a campaign")
}

#[tokio::test(start_paused = true)]
async fn a_track_from_two_generators_is_placed_once() {
    let served = Served::start().await;
    served.create(spec("c1")).await;
    let candidate = |(track_id, relevance): (&str, f64)| v1::Candidate { track_id: track_id.into(), relevance };
    let candidates = [("track-c1", 0.1), ("another", 0.5), ("a third", 0.5), ("track-c1", 0.499)].map(candidate).into();
    let request = v1::BuildSlateRequest { candidates, slate_length: 2, ..slates::request(&[]) };
    let placed = async {
        loop {
            let slate = served.slates().build_slate(request.clone()).await.expect("builds").into_inner();
            if slate.placements().next().is_some() {
                return slate;
            }
            wait_a_moment().await;
        }
    };
    let slate = tokio::time::timeout(TIMEOUT, placed).await.expect("a placement");
    let tracks: Vec<(&str, f64)> = slate.tracks.iter().map(|track| (&*track.track_id, track.relevance)).collect();
    assert_eq!(tracks, [("another", 0.5), ("track-c1", 0.499)]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn hold_times_that_are_too_short_are_warned_of_with_one_that_works() {
    let served = Served::start().await;
    let create = |hold_ms| v1::CreateCampaignRequest {
        request_id: format!("hold-{hold_ms}"),
        spec: Some(v1::CampaignSpec { hold_ms, ..spec("c1") }),
    };
    let created = served.campaign().create_campaign(create(10_000)).await.expect("creates").into_inner();
    assert!(created.warnings.concat().contains("a hold time of at least 35 seconds"), "{:?}", created.warnings);
    let shorter = update(&served, "hold_ms", v1::CampaignSpec { hold_ms: 60_000, ..Default::default() }).await;
    let warnings = shorter.expect("changes").warnings.concat();
    assert!(warnings.contains("at least 245 seconds"), "{warnings}");
    let default = update(&served, "hold_ms", v1::CampaignSpec::default()).await.expect("changes");
    assert_eq!(default.warnings, [""; 0]);
    assert_eq!(default.campaign.and_then(|campaign| campaign.spec).map(|spec| spec.hold_ms), Some(2_700_000));
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn phase_and_explanation_change_with_the_campaign() {
    let served = Served::start().await;
    served.create(spec("c1")).await;
    // From now on it has an actor, whose last word must not stand after a change.
    served.place("track-c1").await;
    assert_eq!(get(&served).await.phase(), CampaignPhase::Running);
    let paused = pause(&served).await;
    assert_eq!((paused.phase(), paused.explanation.as_str()), (CampaignPhase::Paused, "paused"));
    let resume = v1::ResumeCampaignRequest { name: "c1".into(), ..Default::default() };
    let resumed = served.campaign().resume_campaign(resume).await.expect("resumes").into_inner().campaign;
    let resumed = resumed.expect("a campaign");
    assert_eq!(resumed.phase(), CampaignPhase::Running);

    let soon = v1::CampaignSpec { end_ms: resumed.updated_ms + 2_000, ..Default::default() };
    update(&served, "end_ms", soon).await.expect("changes");
    let over = async {
        loop {
            let campaign = get(&served).await;
            if campaign.phase() != CampaignPhase::Running {
                return campaign;
            }
        }
    };
    let over = tokio::time::timeout(TIMEOUT, over).await.expect("the flight ends");
    assert_eq!((over.phase(), over.state()), (CampaignPhase::Finished, CampaignState::Active));
    assert_eq!(over.explanation, "the flight has ended");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_update_says_what_changed_and_takes_what_a_read_printed() {
    let served = Served::start().await;
    let created = served.create(v1::CampaignSpec { markets: vec!["SE".into()], ..spec("c1") }).await;
    let printed = created.spec.expect("settings");
    let markets = ["GB", "SE"].map(String::from).to_vec();
    let edited = v1::CampaignSpec { budget_micros: 9_000_000, markets, ..printed.clone() };
    let paths = ["name", "billable", "budget_micros", "markets", "price_micros"].map(String::from).to_vec();
    let request = |spec: v1::CampaignSpec| v1::UpdateCampaignRequest {
        spec: Some(spec),
        update_mask: Some(prost_types::FieldMask { paths: paths.clone() }),
        ..Default::default()
    };
    let changed = served.campaign().update_campaign(request(edited)).await.expect("changes").into_inner().changes;
    let told: Vec<_> = changed.iter().map(|c| [c.field.as_str(), c.before.as_str(), c.after.as_str()]).collect();
    assert_eq!(told, [["markets", "", "GB"], ["budget_micros", "100000000", "9000000"]]);

    let other = v1::CampaignSpec { billable: BillableKind::Impression.into(), ..printed };
    assert_eq!(fields(served.campaign().update_campaign(request(other)).await), ["spec.billable"]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn what_can_never_match_is_refused_with_what_to_write() {
    let served = Served::start().await;
    let create = |change: fn(&mut v1::CampaignSpec)| {
        let mut spec = spec("c1");
        change(&mut spec);
        let request = v1::CreateCampaignRequest { request_id: "r".into(), spec: Some(spec) };
        async { served.campaign().create_campaign(request).await.expect_err("is refused").message().to_owned() }
    };
    let market = create(|spec| spec.markets = vec!["UK".into()]).await;
    assert!(market.contains("spec.markets") && market.contains("write \"GB\""), "{market}");
    let track = create(|spec| spec.track_ids.push(" t2".into())).await;
    assert!(track.contains("spec.track_ids") && track.contains("write \"t2\""), "{track}");
    let end = create(|spec| spec.end_ms /= 1_000).await;
    assert!(end.contains("looks like seconds"), "{end}");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_final_ledger_of_a_deleted_campaign_can_be_read() {
    let served = Served::start().await;
    // Without a late window, it is removed when its last token is settled.
    served.create(v1::CampaignSpec { budget_micros: 1_000, late_window_ms: Some(0), ..spec("c1") }).await;
    let token = served.place("track-c1").await.token;
    let delete = v1::DeleteCampaignRequest { name: "c1".into(), ..Default::default() };
    served.campaign().delete_campaign(delete).await.expect("deletes");
    let read = |deleted| {
        let request = v1::GetCampaignRequest { name: "c1".into(), deleted };
        async { served.campaign().get_campaign(request).await.map(|answer| answer.into_inner().campaign) }
    };
    assert!(read(true).await.is_err(), "it is still there");
    let event = v1::OutcomeEvent {
        last: false,
        token,
        kind: OutcomeKind::Stream.into(),
        stream_ms: 45_000,
        new_listener: false,
    };
    served.outcome().report(v1::ReportRequest { events: vec![event], ..Default::default() }).await.expect("settles");

    let missing = read(false).await.expect_err("it is gone");
    assert!(missing.message().contains("`andante campaign get c1 --deleted`"), "{missing}");
    let last = read(true).await.expect("is kept").expect("a campaign");
    assert_eq!(last.ledger.map(|ledger| (ledger.settled_micros, ledger.billed)), Some((1_000, 1)));
    assert!(last.deleted_ms >= last.created_ms && last.spec.is_some_and(|spec| spec.owner == "label"));

    let anew = v1::CreateCampaignRequest { request_id: "anew".into(), spec: Some(spec("c1")) };
    served.campaign().create_campaign(anew).await.expect("creates a later one");
    assert_eq!(read(false).await.expect("is there").expect("a campaign").deleted_ms, 0);
    assert!(read(true).await.expect("is kept").expect("a campaign").deleted_ms > 0);
    served.stop().await;
}

/// The next message of which this is true: some may have been on their way before.
async fn until(
    watch: &mut Streaming<v1::WatchPacingResponse>,
    is_so: impl Fn(&v1::WatchPacingResponse) -> bool,
) -> v1::WatchPacingResponse {
    let told = async {
        loop {
            let pacing = watch.message().await.expect("goes on").expect("a message");
            if is_so(&pacing) {
                return pacing;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, told).await.expect("it becomes so")
}

#[tokio::test(start_paused = true)]
async fn the_plan_goes_on_from_what_was_billed_at_a_change() {
    let served = Served::start().await;
    let spec = spec("c1");
    served.create(v1::CampaignSpec { start_ms: spec.end_ms - 2 * HOUR_MS, ..spec }).await;
    let request = v1::WatchPacingRequest { name: "c1".into(), interval_ms: 100 };
    let mut watch = served.campaign().watch_pacing(request).await.expect("watches").into_inner();
    let half = until(&mut watch, |_| true).await;
    assert!((20_000_000..80_000_000).contains(&half.planned_micros), "half of the flight is over: {half:?}");

    let renamed = v1::CampaignSpec { display_name: "Winter".into(), ..Default::default() };
    let renamed = update(&served, "display_name", renamed).await.expect("changes").campaign.expect("is returned");
    assert!(renamed.planned_micros() >= half.planned_micros, "only money and dates restart the plan: {renamed:?}");

    // Nothing was billed: the plan begins anew, for the rest of the flight.
    let more = v1::CampaignSpec { budget_micros: 200_000_000, ..Default::default() };
    update(&served, "budget_micros", more).await.expect("changes");
    let changed = until(&mut watch, |pacing| pacing.budget_micros == 200_000_000).await;
    assert!(changed.planned_micros < 5_000_000, "{changed:?}");

    pause(&served).await;
    let paused = until(&mut watch, |pacing| pacing.phase() == CampaignPhase::Paused).await;
    let later = until(&mut watch, |pacing| pacing.now_ms > paused.now_ms).await;
    assert_eq!(later.planned_micros, paused.planned_micros, "it stands still");
    served.stop().await;
}
