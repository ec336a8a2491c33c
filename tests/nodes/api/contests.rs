//! Campaigns that promote the same track.

use std::collections::BTreeMap;

use andante_api::v1;

use andante_testkit::served::{Served, spec};
use andante_virtual_time::wait_a_moment;

/// The placements of each campaign for the track that they share.
async fn shares(served: &Served, campaigns: &[&str], placements: u32) -> BTreeMap<String, u32> {
    let mut seen = BTreeMap::new();
    // Pacing needs a few steps to raise its scores. Each campaign takes them on a track of its own, because it may never
    // win the shared one.
    for campaign in campaigns {
        while served.place(campaign).await.score <= 0.9 {
            wait_a_moment().await;
        }
        seen.insert((*campaign).to_owned(), 0);
    }
    for _ in 0..placements {
        *seen.entry(served.place("shared").await.campaign).or_default() += 1;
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
