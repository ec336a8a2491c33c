//! A bad release of a ranker or a player is named with its cause, until its remedy.

use andante_api::v1;
use andante_campaign::day::DAY_MS;
use andante_testkit::{
    findings::{until_warns, warnings},
    served::{Served, TIMEOUT, spec},
};
use tokio::time::{Duration, Instant, sleep};

/// Requests come less often than on a real service, so that the virtual minutes pass quickly.
const BETWEEN_REQUESTS: Duration = Duration::from_secs(2);
const MINUTE: Duration = Duration::from_secs(60);

/// What a service sends.
#[derive(Clone, Copy)]
struct Release {
    surface: &'static str,
    market: &'static str,
    track: &'static str,
    sign: f64,
    stream_ms: u64,
}

const GOOD: Release = Release { surface: "radio", market: "SE", track: "track-a", sign: 1.0, stream_ms: 187_000 };

async fn start() -> Served {
    let served = Served::start().await;
    let end_ms = served.node.now_ms() + 20 * DAY_MS;
    served
        .create(v1::CampaignSpec { end_ms, budget_micros: 1 << 44, surfaces: vec!["radio".into()], ..spec("a") })
        .await;
    served
}

/// Asks for one slate, and reports its plays.
async fn play(served: &Served, release: Release) {
    let request = v1::BuildSlateRequest {
        listener_id: format!("listener-{}", served.node.now_ms()),
        surface: release.surface.into(),
        market: release.market.into(),
        track_ids: ["u1", "u2", "u3", "u4", "u5", release.track].map(String::from).into(),
        relevances: [1.0, 1.0, 1.0, 1.0, 1.0, 0.99].map(|relevance| relevance * release.sign).into(),
        slate_length: 5,
        ..Default::default()
    };
    let mut slates = v1::slate_service_client::SlateServiceClient::new(served.channel.clone());
    let slate = slates.build_slate(request).await.map(tonic::Response::into_inner).unwrap_or_default();
    assert_eq!(slate.invalid_candidates, if release.sign < 0.0 { 6 } else { 0 });
    let report = |placement: &v1::Placement| v1::OutcomeEvent {
        token: placement.token.clone(),
        kind: v1::OutcomeKind::Stream.into(),
        stream_ms: release.stream_ms,
        last: true,
        ..Default::default()
    };
    let events: Vec<_> = slate.placements().map(report).collect();
    if !events.is_empty() {
        served.outcome().report(v1::ReportRequest { events, ..Default::default() }).await.expect("reports");
    }
}

async fn serve(served: &Served, release: Option<Release>, length: Duration) {
    let end = Instant::now() + length;
    while Instant::now() < end {
        if let Some(release) = release {
            play(served, release).await;
        }
        sleep(BETWEEN_REQUESTS).await;
    }
}

/// Plays a good release, a bad one and the good one again. `None` sends nothing.
async fn is_named(bad: Option<Release>, kind: &str, parts: &[&str]) {
    let served = start().await;
    serve(&served, Some(GOOD), 11 * MINUTE).await;
    let status = served.node.cluster_status(Instant::now() + TIMEOUT).await;
    let [radio] = &status.funnels[..] else { panic!("{:?}", status.funnels) };
    assert!((280..=300).contains(&radio.requests) && radio.billed_plays + 5 > radio.requests, "{radio:?}");
    assert_eq!(warnings(&served.node).await, []);

    serve(&served, bad, 11 * MINUTE).await;
    let found = warnings(&served.node).await;
    let of_funnel: Vec<_> = found.iter().filter(|warning| warning.kind.starts_with("funnel_")).collect();
    let [finding] = of_funnel[..] else { panic!("{found:?}") };
    assert!(finding.kind == kind && parts.iter().all(|part| finding.text.contains(part)), "{finding:?}");
    assert!(served.node.metrics().encode().contains(&format!("andante_status_findings{{kind=\"{kind}\"}} 1")));

    serve(&served, Some(GOOD), 10 * MINUTE).await;
    until_warns(&served.node, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_slate_of_pinned_tracks_is_left_out() {
    let served = start().await;
    let request = v1::BuildSlateRequest {
        listener_id: "anna".into(),
        surface: "radio".into(),
        market: "SE".into(),
        track_ids: ["u1", "track-a"].map(String::from).into(),
        relevances: vec![1.0, 0.99],
        slate_length: 1,
        own_slate: true,
        pinned_track_ids: vec!["u1".into()],
        ..Default::default()
    };
    let mut slates = v1::slate_service_client::SlateServiceClient::new(served.channel.clone());
    slates.build_slate(request).await.expect("a slate");
    play(&served, GOOD).await;
    sleep(MINUTE).await;
    let status = served.node.cluster_status(Instant::now() + TIMEOUT).await;
    assert_eq!(Vec::from_iter(status.funnels.iter().map(|funnel| funnel.requests)), [1]);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_market() {
    let parts = ["\"valid requests\" on the surface \"radio\"", "`market` must be", "but is \"se\""];
    is_named(Some(Release { market: "se", ..GOOD }), "funnel_stopped", &parts).await;
}

#[tokio::test(start_paused = true)]
async fn an_invalid_surface() {
    is_named(Some(Release { surface: "Radio", ..GOOD }), "funnel_stopped", &["`surface` must", "but is \"Radio\""])
        .await;
}

#[tokio::test(start_paused = true)]
async fn negative_scores() {
    is_named(Some(Release { sign: -1.0, ..GOOD }), "funnel_stopped", &["relevances are invalid, such as -1.00"]).await;
}

#[tokio::test(start_paused = true)]
async fn other_track_ids() {
    is_named(Some(Release { track: "new:track-a", ..GOOD }), "funnel_stopped", &["no campaign has the track ids"])
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_renamed_surface() {
    let parts = ["\"placements\" on the surface \"stations\"", "does not target this surface", "\"radio\" has lost"];
    is_named(Some(Release { surface: "stations", ..GOOD }), "funnel_stopped", &parts).await;
}

#[tokio::test(start_paused = true)]
async fn lengths_in_seconds() {
    is_named(Some(Release { stream_ms: 187, ..GOOD }), "funnel_stopped", &["billing stops", "is 187 ms"]).await;
}

#[tokio::test(start_paused = true)]
async fn no_traffic_on_the_first_day() {
    is_named(None, "funnel_doubtful", &["\"requests\" on the surface \"radio\"", "no traffic arrives"]).await;
}

#[tokio::test(start_paused = true)]
async fn nothing_is_named_once_the_campaigns_have_stopped() {
    let served = start().await;
    serve(&served, Some(GOOD), 11 * MINUTE).await;
    let pause = v1::PauseCampaignRequest { name: "a".into(), ..Default::default() };
    served.campaign().pause_campaign(pause).await.expect("pauses");
    for release in [Some(GOOD), None] {
        serve(&served, release, 11 * MINUTE).await;
        assert_eq!(warnings(&served.node).await, []);
    }
}
