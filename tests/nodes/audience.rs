//! Audiences, artists, labels and periods in the reports of a running node.

#![allow(clippy::print_stdout)] // `--nocapture` shows how long the large reports take.

use std::time::Duration;

use andante_api::v1::{self, ReportDimension as By, ReportRowKind};
use andante_base::access::OPERATOR_TOKEN_FILE;
use andante_campaign::{
    backup::LedgersDigest,
    book::{Book, EntryForm, opt_in_parts::owner_key},
    limits::MICROS_MAX,
    proto::{self, command::Kind},
    token::{TRACK_MASK, campaign_key, track_key},
};
use andante_client::{Client, ClientConfig, event};
use andante_cluster::env::Clock as _;
use andante_testkit::{
    campaign,
    served::{Served, Setup, TIMEOUT, spec},
    slates,
};
use andante_virtual_time::{VirtualClock, caller_env};
use prost::Message as _;
use tokio::time::Instant;

/// This period has the present moment, also if a month ends during the test.
const NOW: &str = "last-month..this-month";

fn client(served: &Served, token: &str) -> Client {
    let config = ClientConfig::new([served.grpc.to_string()]);
    Client::connect(caller_env(), ClientConfig { token: Some(token.trim().to_owned()), ..config }).expect("a client")
}

/// A listener streams a track. Those whose names begin with `new` are new, and those that end with `fan` save it.
async fn listen(served: &Served, operator: &Client, track: &str, listener: &str) {
    let token = slates::place(&served.node, &slates::request_of(listener, track)).await.token;
    let played = event::played(&token, Duration::from_secs(187));
    let mut events = vec![if listener.starts_with("new") { event::by_new_listener(played) } else { played }];
    events.extend(listener.ends_with("fan").then(|| event::saved(&token)));
    assert_eq!(operator.report(events).await.expect("reports")[0].status, v1::OutcomeStatus::Billed);
}

fn request(by: &[By], period: &str, label: &str) -> v1::GetReportRequest {
    let group_by = by.iter().map(|by| i32::from(*by)).collect();
    v1::GetReportRequest { group_by, period: period.into(), label: label.into(), audience: true, ..Default::default() }
}

/// Each row and then the total, with the amount due and the listeners, new listeners and savers.
async fn rows(client: &Client, request: v1::GetReportRequest) -> Vec<String> {
    let report = client.get_report(request).await.expect("reports");
    let summary = report.summary.expect("a summary");
    let total =
        v1::ReportRow { key: "total".into(), figures: summary.total, audience: summary.audience, ..Default::default() };
    let line = |row: v1::ReportRow| {
        let figures = row.figures.unwrap_or_default();
        let kind = row.kind();
        let due = figures.spent_micros.cast_signed() - figures.credited_micros.cast_signed();
        let is_named = matches!(kind, ReportRowKind::Named | ReportRowKind::Unspecified);
        let key = if is_named { row.key } else { format!("{kind:?}") };
        let audience = row.audience.map(|audience| {
            format!(
                "{}/{}/{}",
                audience.estimated_listeners, audience.estimated_new_listeners, audience.estimated_savers
            )
        });
        let cells =
            [row.owner, row.campaign, key, row.title, row.artist, due.to_string(), audience.unwrap_or_default()];
        cells.into_iter().filter(|cell| !cell.is_empty()).collect::<Vec<_>>().join(" ")
    };
    let delivered =
        report.rows.into_iter().filter(|row| row.figures.is_some_and(|f| f.streams + f.credited_micros > 0));
    delivered.chain([total]).map(line).collect()
}

#[tokio::test(start_paused = true)]
async fn listeners_and_tracks_stay_with_their_owner_and_a_label_sees_only_its_own() {
    let served = Served::start_as(Setup { auth: true, ..Setup::default() }).await;
    let token = std::fs::read_to_string(served.dir.path().join(OPERATOR_TOKEN_FILE)).expect("is there");
    let operator = client(&served, &token);
    let roles = vec![v1::Role::Reader.into()];
    let owners = vec!["label".to_owned()];
    let created = operator
        .create_token(v1::CreateTokenRequest { name: "label".into(), roles, owners, ttl_ms: 0, all_owners: false })
        .await;
    let label = client(&served, &created.expect("creates").token);
    let track = |(id, artist, owner): (&str, &str, &str)| v1::TrackUpdate {
        track_id: id.into(),
        title: Some(id.to_uppercase()),
        artist: Some(artist.into()),
        owner: Some(owner.into()),
        ..Default::default()
    };
    let tracks = [("a1", "Ada", "label"), ("a2", "Ada", "label"), ("b1", "Bo", "label"), ("c1", "Cy", "rival")];
    operator.put_tracks(v1::PutTracksRequest { tracks: tracks.map(track).into(), dry_run: false }).await.expect("puts");
    let campaign = |name: &str, tracks: &[&str], album: &str| v1::CampaignSpec {
        track_ids: tracks.iter().map(|track| (*track).to_owned()).collect(),
        labels: [("album".to_owned(), album.to_owned())].into(),
        ..spec(name)
    };
    // The label's campaign `mix` has a track of the rival, which only an unrestricted label can promote.
    let deadline = Instant::now() + TIMEOUT;
    served
        .node
        .change_cluster_settings(|settings| settings.restrict_labels = false, None, deadline)
        .await
        .expect("changes");
    let terms = Some(v1::OwnerTerms { credit_limit_micros: Some(-1), ..Default::default() });
    operator.set_terms(v1::SetTermsRequest { owner: "label".into(), terms, ..Default::default() }).await.expect("sets");
    for spec in [campaign("ada", &["a1", "a2"], "spring"), campaign("mix", &["b1", "c1"], "winter")] {
        let request = v1::CreateCampaignRequest { request_id: spec.name.clone(), spec: Some(spec) };
        operator.create_campaign(request).await.expect("creates");
    }
    for (track, listener) in [("a1", "new-fan"), ("a2", "new-fan"), ("a1", "old"), ("b1", "old"), ("c1", "other")] {
        listen(&served, &operator, track, listener).await;
    }
    let reason = "fraud".to_owned();
    let owner = "label".to_owned();
    let credit = v1::BookAdjustmentRequest { id: "note".into(), owner, amount_micros: -300, reason };
    operator.book_adjustment(credit).await.expect("books");
    let update_mask = Some(prost_types::FieldMask { paths: vec!["owner".into()] });
    let sold = Some(v1::CampaignSpec { owner: "buyer".into(), ..spec("mix") });
    let update = v1::UpdateCampaignRequest { spec: sold, update_mask, ..Default::default() };
    operator.update_campaign(update).await.expect("updates");
    listen(&served, &operator, "b1", "old").await;
    let delete = v1::DeleteCampaignRequest { name: "ada".into(), ..Default::default() };
    operator.delete_campaign(delete).await.expect("deletes");

    for period in ["", NOW, "last-week..this-week"] {
        let expected = ["buyer 1000 1/0/0", "label 4700 3/1/1", "total 5700 3/1/1"];
        assert_eq!(rows(&operator, request(&[By::Owner], period, "")).await, expected, "{period}");
    }
    let by_track =
        ["a1 A1 Ada 2000", "a2 A2 Ada 1000", "b1 B1 Bo 1000", "c1 1000", "Adjustment -300", "total 4700 3/1/1"];
    assert_eq!(rows(&label, request(&[By::Track], NOW, "")).await, by_track);
    let by_artist = ["Ada 3000 2/1/1", "Bo 1000", "Unknown 1000", "Adjustment -300", "total 4700 3/1/1"];
    assert_eq!(rows(&label, request(&[By::Artist], NOW, "")).await, by_artist);
    let of_buyer = v1::GetReportRequest { owner: "buyer".into(), ..request(&[By::Campaign, By::Artist], NOW, "") };
    assert_eq!(rows(&operator, of_buyer).await, ["mix Bo 1000 1/0/0", "total 1000 1/0/0"]);
    let spring = ["ada 3000 2/1/1", "total 3000 2/1/1"];
    assert_eq!(rows(&operator, request(&[By::Campaign], NOW, "album=spring")).await, spring);
    assert_eq!(rows(&label, request(&[By::Campaign], "", "album")).await, spring, "`mix` has another owner now");
    assert_eq!(rows(&operator, request(&[], "", "album")).await.pop().expect("a total"), "total 6000 3/1/1");

    for (by, period, label, expected) in [
        (By::Track, "2027-03-14", "", "whole months and for the last 6 weeks"),
        (By::Owner, "2020-W11", "", "whole months and for the last 6 weeks"),
        (By::Market, "this-week", "", "always cover the whole flight"),
        (By::Hour, "", "", "not kept by the hour"),
        (By::Owner, "", "=spring", "key or key=value"),
    ] {
        let error = operator.get_report(request(&[by], period, label)).await.expect_err(period).to_string();
        assert!(error.contains(expected), "{error}");
    }
    drop((operator, label));
    served.stop().await;
}

/// The tracks of the artist with this number. Three artists have ten tracks together.
fn tracks_of(artist: usize) -> Vec<String> {
    (0..3 + usize::from(artist.is_multiple_of(3))).map(|track| format!("track-{artist}-{track}")).collect()
}

/// The backup entry of an opt-in part whose tracks were each streamed once. The listeners begin at the artist's number.
fn opt_in_part(artist: usize, now_ms: u64) -> Vec<u8> {
    let name = format!("carrier-{artist}");
    let tracks = tracks_of(artist);
    let mut book = Book::new();
    let opt_in = Some(proto::OptIn { artist: format!("Artist {artist}"), ..Default::default() });
    let spec = proto::Spec {
        owner: "label".into(),
        tracks: tracks.clone(),
        budget_micros: MICROS_MAX,
        price_micros: 1,
        counts_plays: true,
        opt_in,
        ..campaign::spec(&name)
    };
    let fence = Some(proto::OptInFence { owner: owner_key("label"), stamp: 1 });
    let opt_in_parts = vec![proto::Update { spec: Some(spec), ..Default::default() }];
    let campaign = campaign_key(&name);
    let n = tracks.len() as u32;
    let holder = Some(proto::Holder::default());
    let grant = proto::Grant { campaign, incarnation: 1, number: 1, n, holder, issue_until_ms: now_ms + 1, day: None };
    let stream = |(sequence, track): (u32, &String)| proto::Outcome {
        campaign,
        incarnation: 1,
        number: 1,
        sequence,
        kind: proto::Kind::Stream.into(),
        stream_ms: 187_000,
        last: true,
        listener: artist as u64 + u64::from(sequence),
        track: track_key(track) & TRACK_MASK,
        ..Default::default()
    };
    let outcomes = (0..).zip(&tracks).map(stream).collect();
    for kind in [
        Kind::SetOptInParts(proto::SetOptInParts { fence, opt_in_parts, author: None, now_ms }),
        Kind::Tick(proto::Tick { now_ms, grants: vec![grant], ..Default::default() }),
        Kind::Settle(proto::Settle { outcomes, now_ms, archives: true, by_period: true, ..Default::default() }),
    ] {
        assert_eq!(book.apply(&proto::Command { kind: Some(kind) }).not_created, []);
    }
    book.back_up().campaigns(EntryForm::WithoutTokens).next().expect("it was created").encode_to_vec()
}

/// `ANDANTE_ARTISTS=30000` runs it with the largest opt-in.
#[tokio::test(start_paused = true)]
async fn a_restored_opt_in_is_one_row_and_each_of_its_artists_has_an_audience() {
    let artists: usize = std::env::var("ANDANTE_ARTISTS").map_or(600, |count| count.parse().expect("a number"));
    let served = Served::start().await;
    let now_ms = VirtualClock::default().now_ms();
    let client = Client::connect(caller_env(), ClientConfig::new([served.grpc.to_string()])).expect("a client");
    let backup_id = vec![1; 16];
    let campaigns = artists as u64;
    let numbers = Vec::from_iter(0..artists);
    let begin = v1::BeginRestoreRequest {
        backup_id: backup_id.clone(),
        incarnation: 1,
        next_incarnation: 2,
        settings: client.cluster_settings().await.expect("has settings").settings,
        campaigns,
        ..Default::default()
    };
    client.begin_restore(&begin).await.expect("begins");
    let mut digest = LedgersDigest::default();
    for numbers in numbers.chunks(300) {
        let campaigns: Vec<Vec<u8>> = numbers.iter().map(|artist| opt_in_part(*artist, now_ms)).collect();
        digest = digest + campaigns.iter().map(|entry| LedgersDigest::of(entry)).sum();
        let batch = v1::RestoreCampaignsRequest { backup_id: backup_id.clone(), campaigns, final_ledgers: Vec::new() };
        client.restore_campaigns(&batch).await.expect("restores");
    }
    let finish = v1::FinishRestoreRequest { backup_id, campaigns, digest: digest.to_bytes().into() };
    client.finish_restore(&finish).await.expect("finishes");
    client.resume_cluster().await.expect("resumes");
    // The register gives the opt-in parts 1 and 2 the same artist, and takes one track away from the artist 3.
    let renamed = [tracks_of(1), tracks_of(2), vec!["track-3-0".into()]].concat();
    let artist = |id: &str| Some(if id == "track-3-0" { "Guest" } else { "Duo" }.to_owned());
    let track = |id: String| v1::TrackUpdate { artist: artist(&id), track_id: id, ..Default::default() };
    let put = v1::PutTracksRequest { tracks: renamed.into_iter().map(track).collect(), dry_run: false };
    client.put_tracks(put).await.expect("puts");

    let report = async |by: By| {
        let begun = Instant::now();
        let request = v1::GetReportRequest { owner: "label".into(), ..request(&[by], NOW, "") };
        let report = client.get_report(request).await.expect("reports");
        println!("{} rows by {by:?} in {:.1?}", report.rows.len(), begun.elapsed());
        report
    };
    let plays = (0..artists).flat_map(tracks_of).count();
    let by_campaign = report(By::Campaign).await;
    let [row] = &by_campaign.rows[..] else { panic!("{} rows", by_campaign.rows.len()) };
    assert_eq!((row.opt_in, &*row.owner, row.figures.expect("figures").goal_plays), (true, "label", plays as u64));
    let listeners = row.audience.expect("an audience").estimated_listeners;
    assert!(listeners.abs_diff(campaigns + 2) * 20 <= campaigns, "{listeners}");
    assert_eq!(row.audience, by_campaign.summary.expect("a summary").audience);

    let by_track = report(By::Track).await.rows;
    let artist_of = |id: &str| &by_track.iter().find(|row| row.key == id).expect("has a row").artist;
    assert_eq!((by_track.len(), &**artist_of("track-1-0"), &**artist_of("track-4-0")), (plays, "Duo", "Artist 4"));
    let by_artist = report(By::Artist).await.rows;
    let listeners_of = |artist: &str| {
        let row = by_artist.iter().find(|row| row.key == artist).expect("has a row");
        row.audience.map(|audience| audience.estimated_listeners)
    };
    assert_eq!(
        ["Artist 0", "Artist 4", "Duo", "Artist 3", "Guest"].map(listeners_of),
        [Some(4), Some(3), Some(4), None, None]
    );
    assert_eq!(by_artist.len(), artists);
    drop(client);
    served.stop().await;
}
