//! Audiences, artists, labels and periods in the reports of a running node.

use std::time::Duration;

use andante_api::v1::{self, ReportDimension as By, ReportRowKind};
use andante_client::{Client, ClientConfig, event};
use andante_server::access::OPERATOR_TOKEN_FILE;
use andante_testkit::served::{Served, Setup, TIMEOUT, score_request, spec};

/// This period has the present moment, also if a month ends during the test.
const NOW: &str = "last-month..this-month";

fn client(served: &Served, token: &str) -> Client {
    let config = ClientConfig::new([served.grpc.to_string()]);
    Client::production(ClientConfig { token: Some(token.trim().to_owned()), ..config }).expect("a client")
}

/// A listener streams a track. Those whose names begin with `new` are new, and those that end with `fan` save it.
async fn listen(served: &Served, operator: &Client, track: &str, listener: &str) {
    let request = v1::ScoreRequest { listener_id: listener.into(), ..score_request(track, 1) };
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let token = loop {
        if let Some(placement) = served.node.router().score(&request, deadline).await.placements.pop() {
            break placement.token;
        }
        assert!(tokio::time::Instant::now() < deadline, "{track} is not placed");
        tokio::task::yield_now().await;
    };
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
        let (figures, kind) = (row.figures.unwrap_or_default(), row.kind());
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

#[tokio::test(flavor = "multi_thread")]
async fn listeners_and_tracks_stay_with_their_owner_and_a_label_sees_only_its_own() {
    let served = Served::start_as(Setup { auth: true, ..Setup::default() }).await;
    let token = std::fs::read_to_string(served.dir.path().join(OPERATOR_TOKEN_FILE)).expect("is there");
    let operator = client(&served, &token);
    let (roles, owners) = (vec![v1::Role::Reader.into()], vec!["label".to_owned()]);
    let created =
        operator.create_token(v1::CreateTokenRequest { name: "label".into(), roles, owners, ttl_ms: 0 }).await;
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
    for spec in [campaign("ada", &["a1", "a2"], "spring"), campaign("mix", &["b1", "c1"], "winter")] {
        let request = v1::CreateCampaignRequest { request_id: spec.name.clone(), spec: Some(spec) };
        operator.create_campaign(request).await.expect("creates");
    }
    for (track, listener) in [("a1", "new-fan"), ("a2", "new-fan"), ("a1", "old"), ("b1", "old"), ("c1", "other")] {
        listen(&served, &operator, track, listener).await;
    }
    let (reason, owner) = ("fraud".to_owned(), "label".to_owned());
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
