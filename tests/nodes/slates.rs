//! Which tracks get offers for a slate, and the settings that limit what promotion costs listeners.

use andante_api::v1::{self, ClaimStatus, DecisionReason, DeliveryCondition};
use andante_base::settings::ClusterSettings;
use andante_campaign::protection::FREE_CREDITS_PER_DAY;
use andante_testkit::{
    served::{Served, TIMEOUT, spec, without_candidates},
    slates,
};
use andante_virtual_time::wait_a_moment;
use tokio::time::Instant;

/// A slate of three has the tracks a, b and c without promotion.
const TRACKS: [(&str, f64); 6] = [("a", 1.0), ("b", 0.9), ("c", 0.8), ("d", 0.7), ("e", 0.5), ("f", 0.1)];

fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// Starts a node with campaigns that want every candidate. Each letter is a track, and the letters name the campaign.
async fn with_campaigns(campaigns: &[&str]) -> Served {
    let served = Served::start().await;
    slates::remove_cost_limit(&served.node).await;
    for name in campaigns {
        let track_ids = name.chars().map(String::from).collect();
        // All requests are for one listener.
        let uncapped = v1::CampaignSpec { frequency_cap: Some(0), ..spec(name) };
        served.create(v1::CampaignSpec { track_ids, budget_micros: 1_000_000_000_000, ..uncapped }).await;
    }
    served
}

fn request() -> v1::ScoreRequest {
    let candidates = TRACKS.map(|(track, relevance)| v1::Candidate { track_id: track.into(), relevance }).into();
    v1::ScoreRequest { explain: true, slate_length: 3, candidates, ..without_candidates() }
}

async fn score(served: &Served, request: v1::ScoreRequest) -> v1::ScoreResponse {
    served.node.router().score(&request, deadline()).await
}

async fn set(served: &Served, change: impl Fn(&mut ClusterSettings) + Send + Sync) {
    served.node.change_cluster_settings(change, None, deadline()).await.expect("changes");
}

/// The paid offers, and the protected tracks in capitals.
fn offers(response: &v1::ScoreResponse) -> String {
    let shown = |offer: &v1::Offer| if offer.protects { offer.track_id.to_uppercase() } else { offer.track_id.clone() };
    response.offers.iter().map(shown).collect()
}

fn reason(response: &v1::ScoreResponse, track: &str) -> DecisionReason {
    response.decisions.iter().find(|decision| decision.track_id == track).expect("has a campaign").reason()
}

#[tokio::test(start_paused = true)]
async fn only_tracks_that_enter_the_slate_get_paid_offers_and_running_campaigns_keep_their_tracks() {
    let served = with_campaigns(&["c", "def"]).await;
    let response = score(&served, request()).await;
    // The track e reaches 1.0 with the highest boost, which is not above the track a.
    assert_eq!(offers(&response), "Cd");
    let [kept, paid] = &response.offers[..] else { panic!("{response:?}") };
    assert!(kept.quote.is_empty() && kept.price_micros == 0 && (0.125..0.126).contains(&kept.score), "{kept:?}");
    assert_eq!(paid.score, 1.0);
    let reasons = ["c", "d", "f"].map(|track| reason(&response, track));
    assert_eq!(reasons, [DecisionReason::Organic, DecisionReason::Promoted, DecisionReason::BoostCap]);

    for (changed, expected, why) in [
        (v1::ScoreRequest { organic_depth: 4, ..request() }, "Ce", DecisionReason::Organic),
        (v1::ScoreRequest { cutoff: 0.7, ..request() }, "CDe", DecisionReason::Organic),
        (v1::ScoreRequest { skipped_track_ids: vec!["d".into()], ..request() }, "Ce", DecisionReason::Skipped),
    ] {
        let response = score(&served, changed).await;
        assert_eq!((&*offers(&response), reason(&response, "d")), (expected, why));
    }

    let pause = v1::PauseCampaignRequest { name: "c".into(), ..Default::default() };
    served.campaign().pause_campaign(pause).await.expect("pauses");
    assert_eq!(offers(&score(&served, request()).await), "de");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_label_that_pays_for_nothing_gets_only_its_free_credits_however_often_it_books() {
    let served = with_campaigns(&["d"]).await;
    let mut kept = 0;
    for booking in 0..5 {
        let name = format!("thrifty-{booking}");
        let track_ids = vec!["c".into()];
        served.create(v1::CampaignSpec { owner: "thrifty".into(), track_ids, ..spec(&name) }).await;
        for _ in 0..20 {
            kept += u64::from(offers(&score(&served, request()).await) == "Cd");
        }
    }
    // The day may end during the test.
    assert!((FREE_CREDITS_PER_DAY..=2 * FREE_CREDITS_PER_DAY).contains(&kept), "{kept}");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_candidate_out_of_reach_is_promoted_as_soon_as_the_boost_cap_allows_it() {
    let served = with_campaigns(&["f"]).await;
    let unexplained = v1::ScoreRequest { explain: false, ..request() };
    for _ in 0..1_000 {
        assert_eq!(offers(&score(&served, unexplained.clone()).await), "");
    }
    assert_eq!(reason(&score(&served, request()).await, "f"), DecisionReason::BoostCap);
    let update = v1::UpdateCampaignRequest {
        spec: Some(v1::CampaignSpec { name: "f".into(), boost_cap: 9.0, ..Default::default() }),
        update_mask: Some(prost_types::FieldMask { paths: vec!["boost_cap".into()] }),
        ..Default::default()
    };
    served.campaign().update_campaign(update).await.expect("updates");
    let is_offered = async {
        while offers(&score(&served, unexplained.clone()).await) != "f" {
            wait_a_moment().await;
        }
    };
    tokio::time::timeout(TIMEOUT, is_offered).await.expect("the higher cap counts");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_track_that_may_not_be_promoted_is_not_protected() {
    let served = with_campaigns(&["c", "d"]).await;
    assert_eq!(offers(&score(&served, request()).await), "Cd");
    let skipped = v1::ScoreRequest { skipped_track_ids: vec!["c".into()], ..request() };
    assert_eq!(offers(&score(&served, skipped).await), "d");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn without_the_protection_of_rivals_a_campaign_still_keeps_its_own_tracks() {
    let served = with_campaigns(&["ab", "cd"]).await;
    assert_eq!(offers(&score(&served, request()).await), "");
    set(&served, |settings| settings.protect_rivals = false).await;
    assert_eq!(offers(&score(&served, request()).await), "Cd");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_finished_slate_keeps_the_track_of_a_running_campaign() {
    let served = with_campaigns(&["c", "d"]).await;
    let slate = slates::build(&served.node, &v1::BuildSlateRequest::like(request())).await;
    let placed: Vec<&str> = slate.placements().map(|placement| &*placement.track_id).collect();
    let order: String = slate.tracks.iter().map(|track| &*track.track_id).collect();
    assert_eq!((placed, &*order), (vec!["d"], "adc"));
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn one_listener_gets_at_most_the_cap_from_all_campaigns_and_hold_outs_count_alike() {
    let served = with_campaigns(&["d", "e"]).await;
    set(&served, |settings| settings.listener_cap = 5).await;
    let after = |promoted_recently| score(&served, v1::ScoreRequest { promoted_recently, ..request() });
    let response = after(5).await;
    assert_eq!((&*offers(&response), reason(&response, "d")), ("", DecisionReason::ListenerCap));
    assert_eq!(offers(&after(4).await), "d");
    for hold_out in [false, true] {
        let quotes = after(3).await.offers.into_iter().map(|offer| offer.quote).collect();
        let claim = v1::ClaimRequest { quotes, hold_out, promoted_recently: 4, ..Default::default() };
        let results = served.node.router().claim(&claim, deadline()).await;
        assert!(results.iter().map(v1::ClaimResult::status).eq([ClaimStatus::Placed, ClaimStatus::ListenerCap]));
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_surface_holds_its_own_limit_and_explain_names_it() {
    let served = with_campaigns(&["d"]).await;
    set(&served, |settings| settings.surface_cost_limits = [("radio".into(), 0.005)].into()).await;
    let mut promoted = 0;
    for _ in 0..3_000 {
        promoted += score(&served, request()).await.offers.len();
    }
    // Each offer costs 0.1 of 2.7, so the limit allows 405 of them.
    assert!((365..=445).contains(&promoted), "{promoted}");

    let until = deadline();
    let explain = v1::ExplainCampaignRequest { name: "d".into() };
    loop {
        score(&served, request()).await;
        let explained = served.campaign().explain_campaign(explain.clone()).await.expect("explains").into_inner();
        if explained.blocked_by() == DeliveryCondition::ListenerCost {
            break;
        }
        assert!(Instant::now() < until, "{explained:?}");
        wait_a_moment().await;
    }
    assert_eq!(offers(&score(&served, v1::ScoreRequest { surface: "mix".into(), ..request() }).await), "d");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_explanation_that_would_not_fit_into_a_message_is_cut_evenly_and_keeps_the_promotions() {
    const CAMPAIGNS: usize = 40;
    let served = with_campaigns(&[]).await;
    let track_ids: Vec<String> = (0..500).map(|track| format!("{track:064}")).collect();
    for campaign in 0..CAMPAIGNS {
        let name = format!("c{campaign:050}");
        served.create(v1::CampaignSpec { track_ids: track_ids.clone(), budget_micros: 1 << 40, ..spec(&name) }).await;
    }
    let candidate = |track: &String| v1::Candidate { track_id: track.clone(), relevance: 1.0 };
    let asking = |tracks: usize| v1::ScoreRequest {
        candidates: track_ids[..tracks].iter().map(candidate).collect(),
        // Every candidate just misses the slate.
        slate_length: 100,
        cutoff: 1.001,
        ..request()
    };
    let whole = score(&served, asking(100)).await;
    assert_eq!((whole.decisions.len(), whole.decisions_omitted), (100 * CAMPAIGNS, 0));

    let cut = score(&served, asking(500)).await;
    assert!(cut.decisions_omitted > 0 && prost::Message::encoded_len(&cut) < 4 << 20);
    assert_eq!(cut.decisions.len() + cut.decisions_omitted as usize, 500 * CAMPAIGNS);
    let promoted = cut.decisions.iter().filter(|decision| decision.reason() == DecisionReason::Promoted);
    assert!(!cut.offers.is_empty() && promoted.map(|one| &one.campaign).eq(cut.offers.iter().map(|one| &one.campaign)));
    let kept = Vec::from_iter(cut.decisions.chunk_by(|a, b| a.candidate == b.candidate).map(<[_]>::len));
    assert!(kept.len() == 500 && kept.iter().all(|count| count.abs_diff(kept[0]) <= 1), "{kept:?}");
    assert_eq!(score(&served, v1::ScoreRequest { explain: false, ..asking(500) }).await.decisions_omitted, 0);
}
