//! How opt-ins share the listener cost that paid campaigns leave, and how they explain themselves.

use andante_api::v1::{self, DecisionReason, DeliveryCondition};
use andante_base::settings::ClusterSettings;
use andante_campaign::{
    limits::{MICROS_MAX, TIME_MAX_MS},
    proto,
};
use andante_server::node::Node;
use andante_testkit::{
    campaign,
    served::{Served, TIMEOUT, spec, without_candidates},
    slates,
    trio::Trio,
};
use andante_virtual_time::wait_a_moment;
use tokio::time::Instant;

fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// Opts in the tracks of one artist, each of which is a letter. Returns the name of their campaign.
async fn opt_in(node: &Node, tracks: &str) -> String {
    let opt_in_part = proto::Spec {
        tracks: tracks.chars().map(String::from).collect(),
        end_ms: TIME_MAX_MS,
        budget_micros: MICROS_MAX,
        price_micros: 1,
        counts_plays: true,
        opt_in: Some(proto::OptIn { artist: tracks.into(), ..Default::default() }),
        ..campaign::spec(tracks)
    };
    node.campaigns().create(tracks, opt_in_part, deadline()).await.expect("creates");
    tracks.into()
}

fn paid_for(track: &str) -> v1::CampaignSpec {
    v1::CampaignSpec { track_ids: vec![track.into()], budget_micros: 1 << 50, frequency_cap: Some(0), ..spec("paid") }
}

async fn set(node: &Node, change: impl Fn(&mut ClusterSettings) + Send + Sync) {
    node.change_cluster_settings(change, None, deadline()).await.expect("changes");
}

/// A slate of four has the tracks a to d without promotion.
fn request() -> v1::BuildSlateRequest {
    let tracks = [("a", 1.0), ("b", 0.9), ("c", 0.8), ("d", 0.7), ("e", 0.69), ("f", 0.6), ("g", 0.1)];
    let candidates = tracks.map(|(track, relevance)| v1::Candidate { track_id: track.into(), relevance }).into();
    v1::BuildSlateRequest { slate_length: 4, candidates, ..without_candidates() }
}

/// A slate, and the explanation from just before it.
#[derive(Debug)]
struct Played {
    slate: v1::BuildSlateResponse,
    decisions: Vec<v1::CampaignDecision>,
}

async fn play(node: &Node, request: &v1::BuildSlateRequest) -> Played {
    let decisions = slates::scores(node, request).await.decisions;
    Played { slate: slates::build(node, request).await, decisions }
}

/// The promoted tracks in alphabetical order, with a tilde before those of opt-ins.
fn promoted(played: &Played) -> String {
    let mut tracks = Vec::from_iter(played.slate.tracks.iter().filter(|track| track.placement.is_some()));
    tracks.sort_by_key(|track| &track.track_id);
    let shown = |track: &v1::SlateTrack| format!("{}{}", if track.opt_in { "~" } else { "" }, track.track_id);
    Vec::from_iter(tracks.into_iter().map(shown)).join(" ")
}

fn decision<'a>(response: &'a Played, campaign: &str, track: &str) -> &'a v1::CampaignDecision {
    let is_it = |decision: &&v1::CampaignDecision| decision.campaign == campaign && decision.track_id == track;
    response.decisions.iter().find(is_it).expect("the campaign has the track")
}

/// Repeats a request until its response meets a condition.
async fn until(node: &Node, request: &v1::BuildSlateRequest, holds: impl Fn(&Played) -> bool) -> Played {
    let until = deadline();
    loop {
        let response = play(node, request).await;
        if holds(&response) {
            return response;
        }
        assert!(Instant::now() < until, "{response:?}");
        wait_a_moment().await;
    }
}

/// Repeats a request until this condition is the first that blocks a campaign.
async fn until_blocked(
    served: &Served,
    request: &v1::BuildSlateRequest,
    name: &str,
    (condition, finding): (DeliveryCondition, &str),
) -> v1::ExplainCampaignResponse {
    let until = deadline();
    loop {
        for _ in 0..20 {
            slates::build(&served.node, request).await;
        }
        let explain = v1::ExplainCampaignRequest { name: name.into() };
        let explained = served.campaign().explain_campaign(explain).await.expect("explains").into_inner();
        if explained.blocked_by() == condition && explained.checks.iter().any(|check| check.finding.contains(finding)) {
            return explained;
        }
        assert!(Instant::now() < until, "{explained:?}");
        wait_a_moment().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_campaign_does_not_pay_for_a_track_that_the_opt_in_of_its_owner_moves() {
    let served = Served::start().await;
    let node = &*served.node;
    set(node, |settings| (settings.listener_cost_limit, settings.displaced_share_limit) = (0.5, 1.0)).await;
    opt_in(node, "e").await;
    until(node, &request(), |response| promoted(response) == "~e").await;
    let mut slates = v1::slate_service_client::SlateServiceClient::new(served.channel.clone());
    let slate = slates.build_slate(request()).await.expect("builds").into_inner();
    assert!(slate.tracks[3].track_id == "e" && slate.tracks[3].opt_in, "{slate:?}");
    served.create(v1::CampaignSpec { owner: campaign::spec("e").owner, ..paid_for("e") }).await;
    let response =
        until(node, &request(), |response| decision(response, "paid", "e").reason() == DecisionReason::OwnOptIn).await;
    assert_eq!(promoted(&response), "~e");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_report_of_an_opt_in_counts_the_tracks_that_paid_campaigns_displace() {
    let served = Served::start().await;
    opt_in(&served.node, "d").await;
    served.create(v1::CampaignSpec { owner: "rival".into(), ..paid_for("e") }).await;
    let rows = async |dimension: v1::ReportDimension| {
        let asked = v1::GetReportRequest { group_by: vec![dimension.into()], ..Default::default() };
        let mut parts = served.campaign().get_report(asked).await.expect("reports").into_inner();
        let mut rows = Vec::new();
        while let Some(part) = parts.message().await.expect("a part") {
            rows.extend(part.rows);
        }
        rows
    };
    let until = deadline();
    let mut placed = 0;
    let displaced = loop {
        placed += u64::from(promoted(&play(&served.node, &request()).await) == "e");
        let rows = rows(v1::ReportDimension::Campaign).await;
        match rows.iter().find(|row| row.opt_in).and_then(|row| row.figures) {
            Some(figures) => break figures.displaced,
            None => assert!(Instant::now() < until, "{rows:?}"),
        }
        wait_a_moment().await;
    };
    assert!((1..=placed).contains(&displaced), "{displaced} of {placed}");
    assert_eq!(rows(v1::ReportDimension::Track).await, []);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn opt_ins_need_a_limit_and_take_only_what_paid_campaigns_leave() {
    let served = Served::start().await;
    let node = &*served.node;
    set(node, |settings| (settings.listener_cost_limit, settings.displaced_share_limit) = (0.5, 1.0)).await;
    let artist = opt_in(node, "defg").await;

    // The ceiling rises to the boost cap, because no slate can reach this limit.
    let response = until(node, &request(), |response| promoted(response) == "~e ~f").await;
    let reasons = ["d", "e", "g"].map(|track| decision(&response, &artist, track).reason());
    assert_eq!(reasons, [DecisionReason::Organic, DecisionReason::Promoted, DecisionReason::BoostCap]);
    let far = decision(&response, &artist, "f");
    assert!(far.price_micros == 0 && (0.45..0.64).contains(&far.relevance_needed), "{far:?}");
    let kept = String::from_iter(
        response.slate.tracks.iter().filter(|track| track.placement.is_none()).map(|track| &*track.track_id),
    );
    assert_eq!(kept, "ad", "no opt-in displaces an opted-in track");
    let explained =
        until_blocked(&served, &request(), &artist, (DeliveryCondition::OutcomesReported, "It shares")).await;
    let amounts = [explained.budget_micros, explained.planned_micros, explained.projected_micros];
    assert_eq!((amounts, explained.floor_factor), ([0; 3], Some(1.0)));
    assert!(explained.checks.iter().all(|check| check.condition() != DeliveryCondition::BudgetLeft));

    // A paid campaign gets the track that both have, and it displaces an opted-in one.
    served.create(v1::CampaignSpec { owner: "rival".into(), ..paid_for("f") }).await;
    let both = until(node, &request(), |response| promoted(response) == "~e f").await;
    assert_eq!(decision(&both, &artist, "f").reason(), DecisionReason::Outbid);
    set(node, |settings| settings.listener_cap = 1).await;
    let capped = until(node, &request(), |response| promoted(response) == "f").await;
    assert_eq!(decision(&capped, &artist, "e").reason(), DecisionReason::NoSlot);

    set(node, |settings| (settings.listener_cap, settings.listener_cost_limit) = (0, 0.0)).await;
    let response = play(node, &request()).await;
    assert_eq!(decision(&response, &artist, "e").reason(), DecisionReason::NoCostLimit);
    let explained = until_blocked(&served, &request(), &artist, (DeliveryCondition::ListenerCost, "None of")).await;
    assert_eq!(explained.explanation, "no limit on listener cost is set, which opt-ins need");

    // On this surface, the paid campaign alone would cost more than the limit.
    set(node, |settings| settings.surface_cost_limits = [("mix".into(), 0.002)].into()).await;
    let other = opt_in(node, "h").await;
    let mut mix = v1::BuildSlateRequest { surface: "mix".into(), ..request() };
    mix.candidates.push(v1::Candidate { track_id: "h".into(), relevance: 0.6 });
    until_blocked(&served, &mix, &other, (DeliveryCondition::ListenerCost, "Paid campaigns use")).await;
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_without_replicas_raises_an_artist_to_the_floor_and_gets_tokens_for_every_winner() {
    // The node stops promoting when its leader is silent for five seconds.
    let mut trio = Trio::start(2).await;
    // The limit allows e in every slate, but both tracks in only an eighth of them. That leaves f below the floor.
    set(trio.node(0), |settings| (settings.listener_cost_limit, settings.displaced_share_limit) = (0.01, 1.0)).await;
    opt_in(trio.node(0), "e").await;
    opt_in(trio.node(0), "f").await;
    let position = trio.add_serve_only().await;
    let node = trio.node(position);
    // Only the floor factor can rank f above e.
    until(node, &request(), |response| promoted(response) == "~f").await;

    // That is more than the first allowances hold.
    for _ in 0..100 {
        let slate = until(node, &request(), |response| !promoted(response).is_empty()).await.slate;
        assert!(
            slate.refused.is_empty() && slate.placements().all(|placement| placement.price_micros == 0),
            "{slate:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_logged_probabilities_match_the_placements_of_paid_campaigns_and_opt_ins() {
    let served = Served::start().await;
    let node = &*served.node;
    set(node, |settings| (settings.listener_cost_limit, settings.promoted_share) = (0.5, 0.75)).await;
    set(node, |settings| settings.displaced_share_limit = 1.0).await;
    for name in ["ef", "fg"] {
        let track_ids = name.chars().map(String::from).collect();
        served
            .create(v1::CampaignSpec { track_ids, budget_micros: 1 << 50, frequency_cap: Some(0), ..spec(name) })
            .await;
    }
    let opt_ins = [opt_in(node, "hi").await, opt_in(node, "ij").await];
    let mut feed = v1::feed_service_client::FeedServiceClient::new(served.channel.clone());
    let watch = v1::WatchDecisionsRequest { reader: "r".into(), sample_share: 1.0 };
    let mut log = feed.watch_decisions(watch).await.expect("starts").into_inner();
    log.message().await.expect("records");
    const REQUESTS: usize = 1_200;
    for number in 0..REQUESTS {
        let relevance =
            |at: usize| if at < 4 { 1.0 - 0.01 * at as f64 } else { 0.6 + 0.001 * (number * at % 7) as f64 };
        let candidate = |(at, track): (usize, char)| v1::Candidate { track_id: track.into(), relevance: relevance(at) };
        let candidates = "abcdefghij".chars().enumerate().map(candidate).collect();
        let mut request = v1::BuildSlateRequest { candidates, ..request() };
        // In every third request, the paid campaigns leave room for the opt-ins.
        request.candidates.retain(|candidate| number % 3 != 1 || !["e", "f"].contains(&&*candidate.track_id));
        slates::build(node, &request).await;
    }
    let mut decisions: Vec<v1::DecisionRecord> = Vec::new();
    while decisions.len() < REQUESTS {
        decisions.extend(log.message().await.expect("no error").expect("a message").decisions);
    }
    // The placements, their expected number and its variance, for paid bids and for opt-ins.
    let mut sums = [[0.0_f64; 3]; 2];
    for bid in decisions.iter().flat_map(|decision| &decision.bids) {
        let kind = usize::from(opt_ins.contains(&bid.campaign));
        let Some(p) = bid.probability else { continue };
        let figures = [f64::from(bid.reason() == DecisionReason::Promoted), p, p * (1.0 - p)];
        sums[kind].iter_mut().zip(figures).for_each(|(sum, figure)| *sum += figure);
    }
    for [placed, expected, variance] in sums {
        assert!(variance > 10.0 && (placed - expected).abs() < 6.0 * variance.sqrt(), "{sums:?}");
    }
    drop((log, feed));
    served.stop().await;
}
