//! Which tracks enter a slate, and the settings that limit what promotion costs listeners.

use andante_api::v1::{self, DecisionReason, DeliveryCondition};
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

fn request() -> v1::BuildSlateRequest {
    let candidates = TRACKS.map(|(track, relevance)| v1::Candidate { track_id: track.into(), relevance }).into();
    v1::BuildSlateRequest { slate_length: 3, candidates, ..without_candidates() }
}

/// Builds a slate, and returns its tracks with the promoted ones in capitals.
async fn built(served: &Served, request: v1::BuildSlateRequest) -> String {
    slates::shown(&slates::build(&served.node, &request).await)
}

async fn set(served: &Served, change: impl Fn(&mut ClusterSettings) + Send + Sync) {
    served.node.change_cluster_settings(change, None, deadline()).await.expect("changes");
}

async fn reason(served: &Served, request: v1::BuildSlateRequest, track: &str) -> DecisionReason {
    let decisions = slates::scores(&served.node, &request).await.decisions;
    decisions.iter().find(|decision| decision.track_id == track).expect("has a campaign").reason()
}

#[tokio::test(start_paused = true)]
async fn only_tracks_that_enter_the_slate_get_tokens_and_running_campaigns_keep_their_tracks() {
    let served = with_campaigns(&["c", "def"]).await;
    // The track e reaches 1.0 with the highest boost, which is not above the track a.
    assert_eq!(built(&served, request()).await, "aDc");
    for (track, why) in
        [("c", DecisionReason::Organic), ("d", DecisionReason::Promoted), ("f", DecisionReason::BoostCap)]
    {
        assert_eq!(reason(&served, request(), track).await, why);
    }
    for (changed, why) in [
        (v1::BuildSlateRequest { organic_depth: 4, ..request() }, DecisionReason::Organic),
        (v1::BuildSlateRequest { skipped_track_ids: vec!["d".into()], ..request() }, DecisionReason::Skipped),
    ] {
        assert_eq!((&*built(&served, changed.clone()).await, reason(&served, changed, "d").await), ("aEc", why));
    }

    let pause = v1::PauseCampaignRequest { name: "c".into(), ..Default::default() };
    served.campaign().pause_campaign(pause).await.expect("pauses");
    assert_eq!(built(&served, request()).await, "aDE");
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
            kept += u64::from(built(&served, request()).await == "aDc");
        }
    }
    // The day may end during the test.
    assert!((FREE_CREDITS_PER_DAY..=2 * FREE_CREDITS_PER_DAY).contains(&kept), "{kept}");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_candidate_out_of_reach_is_promoted_as_soon_as_the_boost_cap_allows_it() {
    let served = with_campaigns(&["f"]).await;

    for _ in 0..1_000 {
        assert_eq!(built(&served, request()).await, "abc");
    }
    assert_eq!(reason(&served, request(), "f").await, DecisionReason::BoostCap);
    let update = v1::UpdateCampaignRequest {
        spec: Some(v1::CampaignSpec { name: "f".into(), boost_cap: 9.0, ..Default::default() }),
        update_mask: Some(prost_types::FieldMask { paths: vec!["boost_cap".into()] }),
        ..Default::default()
    };
    served.campaign().update_campaign(update).await.expect("updates");
    let is_promoted = async {
        while built(&served, request()).await != "abF" {
            wait_a_moment().await;
        }
    };
    tokio::time::timeout(TIMEOUT, is_promoted).await.expect("the higher cap counts");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_track_that_may_not_be_promoted_is_not_protected() {
    let served = with_campaigns(&["c", "d"]).await;
    assert_eq!(built(&served, request()).await, "aDc");
    let skipped = v1::BuildSlateRequest { skipped_track_ids: vec!["c".into()], ..request() };
    assert_eq!(built(&served, skipped).await, "abD");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn without_the_protection_of_rivals_a_campaign_still_keeps_its_own_tracks() {
    let served = with_campaigns(&["ab", "cd"]).await;
    assert_eq!(built(&served, request()).await, "abc");
    set(&served, |settings| settings.protect_rivals = false).await;
    assert_eq!(built(&served, request()).await, "aDc");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn one_listener_gets_at_most_the_cap_from_all_campaigns_and_hold_outs_count_alike() {
    let served = with_campaigns(&["d", "e"]).await;
    set(&served, |settings| settings.listener_cap = 5).await;
    let after = |promoted_recently| v1::BuildSlateRequest { promoted_recently, ..request() };
    assert_eq!(reason(&served, after(5), "d").await, DecisionReason::ListenerCap);
    for (promoted_recently, expected) in [(5, 0), (4, 1), (3, 2)] {
        for hold_out in [false, true] {
            let request =
                v1::BuildSlateRequest { hold_out: Some(hold_out), hold_out_share: 0.5, ..after(promoted_recently) };
            assert_eq!(slates::placements(&served.node, &request).await.len(), expected);
            let finished = slates::finish(&served.node, &request, &[0, 3, 4]).await;
            assert_eq!(finished.placements().count() + finished.held_out.len(), expected);
        }
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_surface_holds_its_own_limit_and_explain_names_it() {
    let served = with_campaigns(&["d"]).await;
    set(&served, |settings| settings.surface_cost_limits = [("radio".into(), 0.005)].into()).await;
    let mut promoted = 0;
    for _ in 0..3_000 {
        promoted += slates::placements(&served.node, &request()).await.len();
    }
    // Each placement costs 0.1 of 2.7, so the limit allows 405 of them.
    assert!((365..=445).contains(&promoted), "{promoted}");

    let until = deadline();
    let explain = v1::ExplainCampaignRequest { name: "d".into() };
    loop {
        built(&served, request()).await;
        let explained = served.campaign().explain_campaign(explain.clone()).await.expect("explains").into_inner();
        if explained.blocked_by() == DeliveryCondition::ListenerCost {
            break;
        }
        assert!(Instant::now() < until, "{explained:?}");
        wait_a_moment().await;
    }
    assert_eq!(built(&served, v1::BuildSlateRequest { surface: "mix".into(), ..request() }).await, "abD");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_explanation_that_would_not_fit_into_a_message_is_cut_evenly_and_keeps_the_promotions() {
    const CAMPAIGNS: usize = 50;
    let served = with_campaigns(&[]).await;
    let track_ids: Vec<String> = (0..500).map(|track| format!("{track:064}")).collect();
    for campaign in 0..CAMPAIGNS {
        let name = format!("c{campaign:050}");
        served
            .create(v1::CampaignSpec { track_ids: track_ids[100..].to_vec(), budget_micros: 1 << 40, ..spec(&name) })
            .await;
    }
    // Every candidate but the first hundred just misses the slate.
    let candidate =
        |at: usize| v1::Candidate { track_id: track_ids[at].clone(), relevance: if at < 100 { 1.001 } else { 1.0 } };
    let asking = |tracks: usize| v1::BuildSlateRequest {
        candidates: (0..tracks).map(candidate).collect(),
        slate_length: 100,
        ..request()
    };
    let whole = slates::scores(&served.node, &asking(200)).await;
    assert_eq!((whole.decisions.len(), whole.decisions_omitted), (100 * CAMPAIGNS, 0));

    let cut = slates::scores(&served.node, &asking(500)).await;
    assert!(cut.decisions_omitted > 0 && prost::Message::encoded_len(&cut) < 4 << 20);
    assert_eq!(cut.decisions.len() + cut.decisions_omitted as usize, 400 * CAMPAIGNS);
    let promoted = cut.decisions.iter().filter(|decision| decision.reason() == DecisionReason::Promoted);
    assert_eq!(promoted.count(), 100);
    let kept = Vec::from_iter(cut.decisions.chunk_by(|a, b| a.candidate == b.candidate).map(<[_]>::len));
    assert!(kept.len() == 400 && kept.iter().all(|count| count.abs_diff(kept[0]) <= 1), "{kept:?}");
}
