//! Campaigns that promote the same track.

use std::collections::BTreeMap;

use andante_api::v1;

use andante_testkit::served::{Served, TIMEOUT, score_request, spec};

/// Placements of each campaign for one track, after all of them had their first one.
async fn shares(served: &Served, campaigns: &[&str], placements: u32) -> BTreeMap<String, u32> {
    let mut client = served.score();
    let mut place = async || {
        let answer = client.score(score_request("shared", 1)).await.expect("scores").into_inner();
        answer.placements.into_iter().next().map(|placement| placement.campaign)
    };
    let counted = async {
        let mut seen = BTreeMap::new();
        while seen.len() < campaigns.len() {
            seen.extend(place().await.map(|campaign| (campaign, 0)));
        }
        while seen.values().sum::<u32>() < placements {
            if let Some(campaign) = place().await {
                *seen.entry(campaign).or_default() += 1;
            }
        }
        seen
    };
    tokio::time::timeout(2 * TIMEOUT, counted).await.expect("placements")
}

async fn create(served: &Served, name: &str, price_micros: u64) {
    let track_ids = vec!["shared".into()];
    // More than any traffic here could spend.
    let budget_micros = 1_000_000_000 * price_micros;
    served.create(v1::CampaignSpec { track_ids, budget_micros, price_micros, ..spec(name) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_campaigns_for_one_track_get_equal_shares() {
    let served = Served::start().await;
    create(&served, "a", 1_000).await;
    create(&served, "b", 1_000).await;
    let shares = shares(&served, &["a", "b"], 6_000).await;
    // Three standard deviations are 116.
    assert!((2_800..=3_200).contains(&shares["a"]), "{shares:?}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dearer_campaign_is_not_behind_a_cheaper_one() {
    let served = Served::start().await;
    create(&served, "cheap", 1_000).await;
    create(&served, "dear", 2_000).await;
    let shares = shares(&served, &["cheap", "dear"], 1_000).await;
    assert!(shares["dear"] > 900, "{shares:?}");
    served.stop().await;
}
