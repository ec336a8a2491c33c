//! Scores, proposals and last reports, as a ranking service sees them through the API.

use andante_actor::cell::track_key;
use andante_api::v1::{self, DecisionReason, OutcomeKind, OutcomeStatus};
use andante_base::settings::Settings;
use andante_campaign::token::{TOKEN_V2_BYTES, TRACK_MASK, campaign_key};
use andante_cluster::env::Clock;
use andante_testkit::{
    served::{Served, TIMEOUT, score_request, spec, why, without_candidates},
    slates,
    trio::{NODES, Trio, request, streamed},
};
use andante_virtual_time::{VirtualClock, wait_a_moment};
use tonic::Code;

/// The own slate has the tracks a, b and c. No boost would move f into it by relevance.
const TRACKS: [(&str, f64); 6] = [("a", 1.0), ("b", 0.9), ("c", 0.8), ("d", 0.7), ("e", 0.6), ("f", 0.1)];

/// A request with packed lists.
fn packed(candidates: &[(&str, f64)], slate_length: u32) -> v1::BuildSlateRequest {
    let (track_ids, relevances) =
        candidates.iter().map(|(track, relevance)| (String::from(*track), *relevance)).unzip();
    v1::BuildSlateRequest { track_ids, relevances, slate_length, ..without_candidates() }
}

fn own() -> v1::BuildSlateRequest {
    v1::BuildSlateRequest { own_slate: true, ..packed(&TRACKS, 3) }
}

/// A campaign that wants every candidate. Each letter of its name is a track.
fn eager(name: &str) -> v1::CampaignSpec {
    let track_ids = name.chars().map(String::from).collect();
    v1::CampaignSpec { track_ids, budget_micros: 1 << 40, frequency_cap: Some(0), ..spec(name) }
}

async fn scores(served: &Served, slate: v1::BuildSlateRequest) -> v1::GetScoresResponse {
    let request = v1::GetScoresRequest { slate: Some(slate), explain: false };
    served.slates().get_scores(request).await.expect("scores").into_inner()
}

async fn propose(
    served: &Served,
    slate: v1::BuildSlateRequest,
    proposal: [u32; 3],
    seed: u64,
) -> v1::BuildSlateResponse {
    let request = v1::FinishSlateRequest { slate: Some(slate), proposal: proposal.into(), seed };
    served.slates().finish_slate(request).await.expect("finishes").into_inner().slate.expect("a slate")
}

async fn finish(served: &Served, token: &[u8], kind: OutcomeKind, stream_ms: u64) -> (OutcomeStatus, u64) {
    let events =
        vec![v1::OutcomeEvent { token: token.to_vec(), kind: kind.into(), stream_ms, last: true, new_listener: false }];
    let result = served
        .outcome()
        .report(v1::ReportRequest { events, ..Default::default() })
        .await
        .expect("reports")
        .into_inner()
        .results
        .remove(0);
    (result.status(), result.billed_micros)
}

async fn campaign(served: &Served, name: &str) -> v1::Campaign {
    let request = v1::GetCampaignRequest { name: name.into(), ..Default::default() };
    served.campaign().get_campaign(request).await.expect("reads").into_inner().campaign.expect("a campaign")
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waited = tokio::time::timeout(TIMEOUT, async {
        while !holds().await {
            wait_a_moment().await;
        }
    });
    waited.await.unwrap_or_else(|_| panic!("waited {TIMEOUT:?} until {what}"));
}

async fn reasons(served: &Served, request: v1::BuildSlateRequest) -> Vec<(String, DecisionReason)> {
    let decisions = slates::scores(&served.node, &request).await.decisions;
    decisions.into_iter().map(|decision| (decision.campaign.clone(), decision.reason())).collect()
}

#[tokio::test(start_paused = true)]
async fn every_candidate_of_a_campaign_gets_a_score_and_the_first_proposal_bills_its_price() {
    let served = Served::start().await;
    served.create(eager("c")).await;
    served.create(eager("df")).await;
    let before = served.node.digests().await.expect("digests");
    for (request, scored) in [
        (packed(&TRACKS, 3), [2, 3, 5].as_slice()),
        (own(), &[3, 5]),
        (v1::BuildSlateRequest { organic_depth: 4, ..own() }, &[5]),
        (v1::BuildSlateRequest { skipped_track_ids: vec!["f".into()], ..own() }, &[3]),
        (v1::BuildSlateRequest { hold_out: Some(true), hold_out_share: 0.5, ..own() }, &[3, 5]),
    ] {
        let reply = scores(&served, request).await;
        assert_eq!(Vec::from_iter((0..TRACKS.len()).filter(|at| reply.scores[*at] > 0.0)), scored);
        assert!(reply.protected_candidates.contains(&2) && reply.scores.iter().all(|score| *score <= 1.0), "{reply:?}");
    }
    tokio::time::sleep(TIMEOUT).await;
    assert_eq!((served.node.digests().await.expect("digests"), served.node.metrics().actors_alive.get()), (before, 0));

    let scored = scores(&served, own()).await;
    let slate = propose(&served, own(), [5, 0, 2], scored.seed).await;
    assert_eq!((&*slates::shown(&slate), &*slate.displaced[0].track_id), ("Fac", "b"));
    assert!((slate.listener_cost - 0.8 / 2.7).abs() < 1e-12, "{slate:?}");
    let placement = slate.placements().next().expect("a placement");
    assert_eq!((placement.score, placement.price_micros, &*slate.tracks[0].owner), (scored.scores[5], 1_000, "label"));
    let token = &placement.token;
    assert_eq!(finish(&served, token, OutcomeKind::Stream, u64::MAX).await, (OutcomeStatus::InvalidEvent, 0));
    assert_eq!(finish(&served, token, OutcomeKind::Skip, 60_000).await, (OutcomeStatus::Billed, 1_000));
    assert_eq!(finish(&served, token, OutcomeKind::Skip, 60_000).await, (OutcomeStatus::Duplicate, 0));
    assert_eq!(campaign(&served, "df").await.ledger.expect("a ledger").settled_micros, 1_000);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_swap_stays_only_if_it_gets_a_token_and_breaks_no_rule() {
    let served = Served::start().await;
    slates::remove_cost_limit(&served.node).await;
    for spec in [eager("c"), eager("d"), v1::CampaignSpec { markets: vec!["DE".into()], ..eager("f") }] {
        served.create(spec).await;
    }
    let pinned = v1::BuildSlateRequest { pinned_track_ids: vec!["a".into()], ..own() };
    for (case, request, proposal, expected) in [
        ("a track of the own slate", own(), [2, 0, 1], "abc"),
        ("a swap", own(), [2, 3, 1], "cDb"),
        ("a protected track", own(), [0, 3, 1], "abc"),
        ("a pinned track", pinned, [3, 1, 2], "abc"),
        ("the organic depth", v1::BuildSlateRequest { organic_depth: 4, ..own() }, [3, 1, 2], "abc"),
        ("a campaign that does not bid", own(), [5, 3, 2], "aDc"),
        ("a track without a campaign", own(), [4, 3, 2], "eDc"),
        ("that track alone", own(), [4, 1, 2], "abc"),
    ] {
        assert_eq!(slates::shown(&propose(&served, request, proposal, 0).await), expected, "{case}");
    }
    let held_out = v1::BuildSlateRequest { hold_out: Some(true), hold_out_share: 0.5, ..own() };
    let slate = propose(&served, held_out, [4, 3, 2], 0).await;
    assert_eq!((&*slates::shown(&slate), &*slate.held_out[0].track_id, slate.listener_cost), ("abc", "d", 0.0));

    let block = v1::BlockTrackRequest { track_id: "f".into(), reason: "dispute".into(), ..Default::default() };
    served.campaign().block_track(block).await.expect("blocks");
    assert_eq!(
        slates::shown(&propose(&served, own(), [5, 3, 2], 0).await),
        "aDc",
        "a blocked track gets nothing for free"
    );
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_limit_on_listener_cost_holds_even_if_a_model_follows_any_score() {
    const SLATES: u32 = 4_000;
    let served = Served::start().await;
    served.create(eager("d")).await;
    let mut cost = 0.0;
    for number in 0..2 * SLATES {
        let proposal = if slates::scores(&served.node, &own()).await.scores[3] > 0.0 { [0, 1, 3] } else { [0, 1, 2] };
        let slate = slates::finish(&served.node, &own(), &proposal).await;
        if number >= SLATES {
            cost += slate.listener_cost / f64::from(SLATES);
        }
    }
    assert!((0.008..0.011).contains(&cost), "{cost}");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_the_previous_release_refuses_both_calls() {
    let trio = Trio::of_level(8, 1, Settings::default()).await;
    let api = trio.serve(0).await;
    let mut client = v1::slate_service_client::SlateServiceClient::new(api.channel.clone());
    let unsupported = (Code::FailedPrecondition, "UNSUPPORTED".to_owned());
    assert_eq!(why(client.get_scores(v1::GetScoresRequest { slate: Some(own()), explain: false }).await), unsupported);
    let request = v1::FinishSlateRequest { slate: Some(own()), proposal: vec![0, 1, 3], seed: 0 };
    assert_eq!(why(client.finish_slate(request).await), unsupported);
}

#[tokio::test(start_paused = true)]
async fn a_campaign_lifts_nothing_while_its_money_is_reserved_or_billed() {
    let served = Served::start().await;
    served.create(v1::CampaignSpec { budget_micros: 1_000, ..spec("a") }).await;
    let request = score_request("track-a");
    let first = slates::place(&served.node, &request).await;
    assert_eq!(slates::finish(&served.node, &request, &[0, 1, 2, 3, 5]).await.placements().count(), 0);
    assert_eq!(scores(&served, request.clone()).await.scores, [0.0; 6]);

    assert_eq!(finish(&served, &first.token, OutcomeKind::Skip, 5_000).await, (OutcomeStatus::Released, 0));
    let second = slates::place(&served.node, &request).await;
    assert_eq!(finish(&served, &second.token, OutcomeKind::Stream, 30_000).await, (OutcomeStatus::Billed, 1_000));
    assert_eq!(reasons(&served, request).await, [("a".into(), DecisionReason::BudgetExhausted)]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn hold_outs_and_finished_plays_free_their_money_and_count_for_the_frequency_cap() {
    let served = Served::start().await;
    served.create(v1::CampaignSpec { frequency_cap: Some(2), ..spec("a") }).await;
    let request = score_request("track-a");
    let in_control_group = v1::BuildSlateRequest { hold_out: Some(true), hold_out_share: 0.5, ..request.clone() };
    let held_out = slates::place(&served.node, &in_control_group).await;
    assert_eq!((held_out.hold_out, held_out.price_micros), (true, 0));
    let ledger = async || campaign(&served, "a").await.ledger.expect("a ledger");
    until("the hold-out's money is free without any report", async || ledger().await.released == 1).await;
    assert_eq!(finish(&served, &held_out.token, OutcomeKind::Stream, 60_000).await, (OutcomeStatus::Recorded, 0));

    let skipped = slates::place(&served.node, &request).await;
    assert_eq!(finish(&served, &skipped.token, OutcomeKind::Skip, 5_000).await, (OutcomeStatus::Released, 0));
    assert_eq!(reasons(&served, request).await, [("a".into(), DecisionReason::FrequencyCap)]);
    let v1::Ledger { settled_micros, released, held_out, held_out_streams, streams, skips, .. } = ledger().await;
    assert_eq!([settled_micros, released, held_out, held_out_streams, streams, skips], [0, 2, 1, 1, 0, 1]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn explain_names_the_decision_of_every_campaign() {
    let served = Served::start().await;
    let base = |name| v1::CampaignSpec { track_ids: vec!["t".into()], ..spec(name) };
    let now_ms = VirtualClock::default().now_ms();
    let mut expected = Vec::new();
    for (spec, reason) in [
        (v1::CampaignSpec { price_micros: 2_000, ..base("winner") }, DecisionReason::Promoted),
        (base("cheaper"), DecisionReason::Outbid),
        (v1::CampaignSpec { markets: vec!["DE".into()], ..base("german") }, DecisionReason::OtherMarket),
        // This surface and that of the request share the low 16 bits of their hashes.
        (v1::CampaignSpec { surfaces: vec!["kids_search".into()], ..base("kids") }, DecisionReason::OtherSurface),
        (v1::CampaignSpec { relevance_floor: 0.6, ..base("choosy") }, DecisionReason::RelevanceFloor),
        (v1::CampaignSpec { start_ms: now_ms + 1_800_000, ..base("later") }, DecisionReason::OutsideFlight),
        (spec("negative"), DecisionReason::InvalidRelevance),
        (spec("huge"), DecisionReason::Organic),
    ] {
        expected.push((spec.name.clone(), reason));
        served.create(spec).await;
    }
    let request = packed(&[("organic", 0.5), ("t", 0.4995), ("track-negative", -1.0), ("track-huge", 1e9)], 2);
    let mut decided = reasons(&served, v1::BuildSlateRequest { surface: "autoplay_feed".into(), ..request }).await;
    decided.sort();
    expected.sort();
    assert_eq!(decided, expected);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_request_in_a_deleted_form_is_refused_with_its_replacement() {
    let served = Served::start().await;
    let mut grpc = tonic::client::Grpc::new(served.channel.clone());
    for (path, advice) in [
        ("/andante.v1.ScoreService/Score", "Call BuildSlate, or GetScores and FinishSlate"),
        ("/andante.v1.ScoreService/Claim", "Call BuildSlate, or GetScores and FinishSlate"),
        ("/andante.v1.OwnerService/SetCreditLimit", "`credit_limit_micros` with SetTerms"),
    ] {
        grpc.ready().await.expect("connects");
        let path = http::uri::PathAndQuery::from_static(path);
        let answer = grpc.unary(tonic::Request::new(()), path, tonic_prost::ProstCodec::<(), ()>::default()).await;
        let refusal = answer.expect_err("is refused");
        assert!(refusal.message().contains(advice), "{refusal}");
        assert_eq!(why::<()>(Err(refusal)).0, Code::Unimplemented);
    }
    drop(grpc);
    served.stop().await;
}

/// The surface's number, the market, the arm and the track in a token of version 3.
fn origin(token: &[u8]) -> (u64, &[u8], u64, u64) {
    assert_eq!((token.len(), token[0]), (TOKEN_V2_BYTES, 3));
    let number = |from: usize, to: usize| token[from..to].iter().fold(0, |value, byte| (value << 8) | u64::from(*byte));
    (number(32, 34), &token[34..36], number(36, 38), number(38, 43))
}

#[tokio::test(start_paused = true)]
async fn all_nodes_agree_on_the_numbers_of_surfaces() {
    let trio = Trio::start(1).await;
    let spec = andante_testkit::campaign::spec("a");
    trio.node(0)
        .campaigns()
        .create("create", andante_campaign::proto::Spec { hold_ms: 600_000, ..spec }, trio.deadline())
        .await
        .expect("creates");
    let shard = trio.node(0).host().shard_of(campaign_key("a"));
    let knows = |node| trio.node(node).metrics().encode().contains("andante_catalog_campaigns 1\n");
    trio.until("every node knows the campaign", |trio| trio.lasting_leader(shard).is_some() && (0..NODES).all(knows))
        .await;
    for (number, surface) in [(1, "kids_search"), (2, "autoplay_feed")] {
        for node in 0..NODES {
            let request = v1::BuildSlateRequest { arm: 513, surface: surface.into(), ..request("a") };
            let mut token = Vec::new();
            // The first tokens may be issued before the surface has its number.
            until("a token has the surface's number", async || {
                token = slates::place(trio.node(node), &request).await.token;
                origin(&token).0 != 0
            })
            .await;
            assert_eq!(origin(&token), (number, &b"DE"[..], 513, track_key("track-a") & TRACK_MASK));
            let result =
                trio.node((node + 2) % NODES).router().report(&streamed(&token), trio.deadline()).await.remove(0);
            assert_eq!((result.status(), result.billed_micros), (OutcomeStatus::Billed, 1_000));
        }
    }
}
