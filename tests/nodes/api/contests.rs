//! Campaigns that promote the same track.

use std::collections::BTreeMap;

use andante_api::v1;

use andante_testkit::served::{Served, TIMEOUT, score_request, spec};

/// Asks for a track until it is placed and the decisions of all its campaigns pass the test. Returns the winner.
async fn place(served: &Served, track: &str, counts: impl Fn(&v1::CampaignDecision) -> bool) -> String {
    let placed = async {
        loop {
            let request = v1::ScoreRequest { explain: true, ..score_request(track, 1) };
            let mut answer = served.score().score(request).await.expect("scores").into_inner();
            if let Some(placement) = answer.placements.pop().filter(|_| answer.decisions.iter().all(&counts)) {
                return placement.campaign;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, placed).await.expect("a placement")
}

/// The placements of each campaign for the track that they share.
async fn shares(served: &Served, campaigns: &[&str], placements: u32) -> BTreeMap<String, u32> {
    let mut seen = BTreeMap::new();
    // Pacing needs a few steps to raise its scores. Each campaign takes them on a track of its own, because it may never
    // win the shared one.
    for campaign in campaigns {
        seen.insert(place(served, campaign, |decision| decision.score > 0.9).await, 0);
    }
    // How long a campaign waits for its next allowance depends on the disk.
    let has_tokens = |decision: &v1::CampaignDecision| decision.reason() != v1::DecisionReason::NoAllowance;
    for _ in 0..placements {
        *seen.entry(place(served, "shared", has_tokens).await).or_default() += 1;
    }
    seen
}

async fn create(served: &Served, name: &str, price_micros: u64) {
    let track_ids = vec!["shared".into(), name.into()];
    // More than any traffic here could spend.
    let budget_micros = 1_000_000_000 * price_micros;
    served.create(v1::CampaignSpec { track_ids, budget_micros, price_micros, ..spec(name) }).await;
}

#[tokio::test(start_paused = true)]
async fn equal_campaigns_for_one_track_get_equal_shares() {
    let served = Served::start().await;
    create(&served, "a", 1_000).await;
    create(&served, "b", 1_000).await;
    let shares = shares(&served, &["a", "b"], 6_000).await;
    // Three standard deviations are 116.
    assert!((2_800..=3_200).contains(&shares["a"]), "{shares:?}");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_dearer_campaign_is_not_behind_a_cheaper_one() {
    let served = Served::start().await;
    create(&served, "cheap", 1_000).await;
    create(&served, "dear", 2_000).await;
    let shares = shares(&served, &["cheap", "dear"], 1_000).await;
    assert!(shares["dear"] > 900, "{shares:?}");
    served.stop().await;
}
