//! Offers, claims and last reports, as a ranking service sees them through the API.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use andante_actor::cell::track_key;
use andante_api::v1::{self, ClaimStatus, DecisionReason, OutcomeKind, OutcomeStatus};
use andante_base::settings::Settings;
use andante_campaign::token::{TOKEN_V2_BYTES, TRACK_MASK, campaign_key};
use andante_cluster::env::Clock;
use andante_testkit::{
    served::{Served, Setup, TIMEOUT, fields, score_request, spec, why, without_candidates},
    slates,
    trio::{NODES, Trio, request, streamed},
};
use andante_virtual_time::{VirtualClock, wait_a_moment};
use prost::Message as _;
use tonic::Code;

/// A request for offers with packed lists.
fn for_offers(candidates: &[(&str, f64)], slate_length: u32) -> v1::ScoreRequest {
    let (track_ids, relevances) =
        candidates.iter().map(|(track, relevance)| (String::from(*track), *relevance)).unzip();
    v1::ScoreRequest { track_ids, relevances, slate_length, ..without_candidates() }
}

async fn score(served: &Served, request: v1::ScoreRequest) -> v1::ScoreResponse {
    served.score().score(request).await.expect("scores").into_inner()
}

/// The only offer of the campaign with this name.
async fn offer(served: &Served, name: &str) -> v1::Offer {
    let response = score(served, v1::ScoreRequest { explain: true, ..score_request(&format!("track-{name}")) }).await;
    response.offers.first().unwrap_or_else(|| panic!("{response:?}")).clone()
}

async fn claim_as(served: &Served, quotes: &[&[u8]], hold_out: bool) -> Vec<v1::ClaimResult> {
    let request = v1::ClaimRequest {
        quotes: quotes.iter().map(|quote| quote.to_vec()).collect(),
        hold_out,
        ..Default::default()
    };
    served.score().claim(request).await.expect("claims").into_inner().results
}

async fn claim(served: &Served, quotes: &[&[u8]]) -> Vec<ClaimStatus> {
    claim_as(served, quotes, false).await.iter().map(v1::ClaimResult::status).collect()
}

async fn place(served: &Served, quote: &[u8], hold_out: bool) -> v1::Placement {
    let result = claim_as(served, &[quote], hold_out).await.remove(0);
    result.placement.clone().unwrap_or_else(|| panic!("{result:?}"))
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

async fn reasons(served: &Served, request: v1::ScoreRequest) -> Vec<(String, DecisionReason)> {
    let decisions = score(served, v1::ScoreRequest { explain: true, ..request }).await.decisions;
    decisions.into_iter().map(|decision| (decision.campaign.clone(), decision.reason())).collect()
}

#[tokio::test(start_paused = true)]
async fn the_first_request_gets_an_offer_whose_claim_bills_its_price() {
    let served = Served::start().await;
    served.create(spec("a")).await;
    let candidates = [("organic", 0.9), ("negative", -0.003), ("track-a", 0.899), ("track-a", 0.1)];
    let response = score(&served, for_offers(&candidates, 1)).await;
    let [offer] = &response.offers[..] else { panic!("{response:?}") };
    assert_eq!((offer.candidate, &*offer.track_id, &*offer.campaign), (2, "track-a", "a"));
    assert_eq!((&*offer.owner, offer.price_micros), ("label", 1_000));
    assert!(offer.score > 0.0 && offer.score <= 1.0);

    let results = claim_as(&served, &[&offer.quote, &offer.quote], false).await;
    assert_eq!(results[0], results[1], "a quote that is listed twice gets one token");
    let placement = results[0].placement.clone().expect("a placement");
    assert_eq!((&*placement.track_id, &*placement.campaign), ("track-a", "a"));
    assert_eq!((placement.score, placement.price_micros, placement.hold_out), (offer.score, 1_000, false));
    let token = &placement.token;
    assert_eq!(finish(&served, &offer.quote, OutcomeKind::Stream, 60_000).await, (OutcomeStatus::InvalidToken, 0));
    assert_eq!(finish(&served, token, OutcomeKind::Stream, u64::MAX).await, (OutcomeStatus::InvalidEvent, 0));
    assert_eq!(finish(&served, token, OutcomeKind::Skip, 60_000).await, (OutcomeStatus::Billed, 1_000));
    assert_eq!(finish(&served, token, OutcomeKind::Skip, 60_000).await, (OutcomeStatus::Duplicate, 0));
    assert_eq!(campaign(&served, "a").await.ledger.expect("a ledger").settled_micros, 1_000);
    served.stop().await;
}

/// The system's clock, with a wall time that a test can move ahead.
#[derive(Debug, Default)]
struct Ahead(VirtualClock, AtomicU64);

impl Clock for Ahead {
    fn now_ms(&self) -> u64 {
        self.0.now_ms() + self.1.load(Ordering::Relaxed)
    }

    fn monotonic_micros(&self) -> u64 {
        self.0.monotonic_micros() + 1_000 * self.1.load(Ordering::Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn a_quote_that_cannot_be_claimed_says_why_and_takes_no_token() {
    let clock = Arc::new(Ahead::default());
    let served = Served::start_as(Setup { clock: clock.clone(), ..Setup::default() }).await;
    let other = Served::start().await;
    other.create(spec("good")).await;
    let foreign = offer(&other, "good").await.quote;
    other.stop().await;
    let mut quotes = Vec::new();
    for name in ["good", "edited", "paused", "deleted"] {
        served.create(spec(name)).await;
        quotes.push(offer(&served, name).await.quote);
    }
    let [good, edited, paused, deleted] = &quotes[..] else { unreachable!() };
    let update = v1::UpdateCampaignRequest {
        spec: Some(v1::CampaignSpec { price_micros: 2_000, ..spec("edited") }),
        update_mask: Some(prost_types::FieldMask { paths: vec!["price_micros".into()] }),
        ..Default::default()
    };
    served.campaign().update_campaign(update).await.expect("updates");
    served
        .campaign()
        .pause_campaign(v1::PauseCampaignRequest { name: "paused".into(), ..Default::default() })
        .await
        .expect("pauses");
    served
        .campaign()
        .delete_campaign(v1::DeleteCampaignRequest { name: "deleted".into(), ..Default::default() })
        .await
        .expect("deletes");
    let mut damaged = good.clone();
    damaged[20] ^= 1;

    let statuses = claim(&served, &[edited, paused, deleted, &damaged, &good[..30], &[], &foreign]).await;
    use ClaimStatus::{CampaignChanged, InvalidQuote, NotRunning, OtherCluster};
    assert_eq!(
        statuses,
        [CampaignChanged, NotRunning, NotRunning, InvalidQuote, InvalidQuote, InvalidQuote, OtherCluster]
    );
    clock.1.store(31_001, Ordering::Relaxed);
    assert_eq!(claim(&served, &[good]).await, [ClaimStatus::Expired]);
    assert!(served.node.metrics().encode().contains("andante_score_handed_out_placements_total 0\n"));

    let repriced = offer(&served, "edited").await;
    assert_eq!((repriced.price_micros, place(&served, &repriced.quote, false).await.price_micros), (2_000, 2_000));
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_campaign_lifts_nothing_while_its_money_is_reserved_or_billed() {
    let served = Served::start().await;
    served.create(v1::CampaignSpec { budget_micros: 1_000, ..spec("a") }).await;
    let quote = offer(&served, "a").await.quote;
    let first = place(&served, &quote, false).await;
    assert_eq!(claim(&served, &[&quote]).await, [ClaimStatus::NoBudget]);
    assert_eq!(score(&served, score_request("track-a")).await.offers, []);

    assert_eq!(finish(&served, &first.token, OutcomeKind::Skip, 5_000).await, (OutcomeStatus::Released, 0));
    let second = place(&served, &quote, false).await;
    assert_eq!(finish(&served, &second.token, OutcomeKind::Stream, 30_000).await, (OutcomeStatus::Billed, 1_000));
    for dry_run in [false, true] {
        let request = v1::ScoreRequest { dry_run, ..score_request("track-a") };
        assert_eq!(reasons(&served, request).await, [("a".into(), DecisionReason::BudgetExhausted)]);
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn hold_outs_and_finished_plays_free_their_money_and_count_for_the_frequency_cap() {
    let served = Served::start().await;
    served.create(v1::CampaignSpec { frequency_cap: Some(2), ..spec("a") }).await;
    let quote = offer(&served, "a").await.quote;
    let held_out = place(&served, &quote, true).await;
    assert_eq!((held_out.hold_out, held_out.price_micros), (true, 0));
    let ledger = async || campaign(&served, "a").await.ledger.expect("a ledger");
    until("the hold-out's money is free without any report", async || ledger().await.released == 1).await;
    assert_eq!(finish(&served, &held_out.token, OutcomeKind::Stream, 60_000).await, (OutcomeStatus::Recorded, 0));

    let skipped = place(&served, &quote, false).await;
    assert_eq!(finish(&served, &skipped.token, OutcomeKind::Skip, 5_000).await, (OutcomeStatus::Released, 0));
    assert_eq!(claim(&served, &[&quote]).await, [ClaimStatus::FrequencyCap]);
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
    let request = for_offers(&[("organic", 0.5), ("t", 0.4995), ("track-negative", -1.0), ("track-huge", 1e9)], 2);
    let mut decided = reasons(&served, v1::ScoreRequest { surface: "autoplay_feed".into(), ..request }).await;
    decided.sort();
    expected.sort();
    assert_eq!(decided, expected);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_request_in_a_deleted_form_is_refused_with_its_replacement() {
    let served = Served::start().await;
    served.create(spec("a")).await;
    let valid = || score_request("track-a");
    for (request, field, advice) in [
        (v1::ScoreRequest { offers: false, slots: 1, ..valid() }, "slots", "call BuildSlate"),
        (v1::ScoreRequest { slots: 1, ..valid() }, "slots", "call BuildSlate"),
        (v1::ScoreRequest { offers: false, ..valid() }, "offers", "call BuildSlate"),
        (v1::ScoreRequest { slate_length: 0, ..valid() }, "slate_length", "is required"),
        (v1::ScoreRequest { slate_length: 0, cutoff: 1.0, ..valid() }, "slate_length", "is required"),
    ] {
        let refusal = served.score().score(request).await.expect_err("is refused");
        assert!(refusal.code() == Code::InvalidArgument && refusal.message().contains(advice), "{refusal}");
        assert_eq!(fields::<()>(Err(refusal)), [field]);
    }
    assert_eq!(campaign(&served, "a").await.ledger.expect("a ledger").open_micros, 0);

    let mut grpc = tonic::client::Grpc::new(served.channel.clone());
    grpc.ready().await.expect("connects");
    let path = http::uri::PathAndQuery::from_static("/andante.v1.OwnerService/SetCreditLimit");
    let answer = grpc.unary(tonic::Request::new(()), path, tonic_prost::ProstCodec::<(), ()>::default()).await;
    let refusal = answer.expect_err("is refused");
    assert!(refusal.message().contains("`credit_limit_micros` with SetTerms"), "{refusal}");
    assert_eq!(why::<()>(Err(refusal)).0, Code::Unimplemented);
    drop(grpc);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn twenty_offers_for_five_hundred_candidates_take_three_kilobytes_and_respect_the_promoted_share() {
    let served = Served::start_with(Settings { promoted_share: 0.1, ..Settings::default() }).await;
    slates::remove_cost_limit(&served.node).await;
    // The ids have the usual 22 characters.
    let tracks: Vec<String> = (0..500).map(|i| format!("{i:022}")).collect();
    let track_ids = tracks.iter().step_by(10).cloned().collect();
    let uncapped = v1::CampaignSpec { frequency_cap: Some(0), ..spec("summer-hit-2027") };
    served.create(v1::CampaignSpec { owner: "north-label".into(), track_ids, ..uncapped }).await;
    let relevance = |at: usize| if at.is_multiple_of(10) { 0.499 } else { 0.5 };
    let candidates: Vec<_> = tracks.iter().enumerate().map(|(at, track)| (&**track, relevance(at))).collect();
    let response = score(&served, for_offers(&candidates, 200)).await;
    assert_eq!(response.offers.len(), 20);
    assert!(response.encoded_len() <= 3 * 1_024, "{} bytes", response.encoded_len());
    served.stop().await;
}

/// The surface's number, the market, the arm and the track in a token of version 3.
fn origin(token: &[u8]) -> (u64, &[u8], u64, u64) {
    assert_eq!((token.len(), token[0]), (TOKEN_V2_BYTES, 3));
    let number = |from: usize, to: usize| token[from..to].iter().fold(0, |value, byte| (value << 8) | u64::from(*byte));
    (number(32, 34), &token[34..36], number(36, 38), number(38, 43))
}

#[tokio::test(start_paused = true)]
async fn any_node_claims_the_quote_of_any_other_and_all_agree_on_the_numbers_of_surfaces() {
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
            let request = v1::ScoreRequest { arm: 513, surface: surface.into(), ..request("a") };
            let mut token = Vec::new();
            // The first tokens may be issued before the surface has its number.
            until("a token has the surface's number", async || {
                let offers = trio.node(node).router().score(&request, trio.deadline()).await.offers;
                let Some(offer) = offers.into_iter().next() else { return false };
                let claim = v1::ClaimRequest { quotes: vec![offer.quote], ..Default::default() };
                let result = trio.node((node + 1) % NODES).router().claim(&claim, trio.deadline()).await.remove(0);
                token = result.placement.clone().unwrap_or_else(|| panic!("{result:?}")).token;
                origin(&token).0 != 0
            })
            .await;
            assert_eq!(origin(&token), (number, &b"DE"[..], 513, track_key("track-a") & TRACK_MASK));
            let result =
                trio.node((node + 2) % NODES).router().report(&streamed(&token), trio.deadline()).await.remove(0);
            assert_eq!((result.status(), result.billed_micros), (OutcomeStatus::Billed, 1_000));
        }
    }
    assert_eq!(origin(&trio.place(0, "a").await.token).3, track_key("track-a") & TRACK_MASK, "slates record it too");
}
