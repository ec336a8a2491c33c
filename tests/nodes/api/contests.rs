//! Campaigns that promote the same track.

use std::collections::BTreeMap;

use andante_api::v1;

use andante_testkit::served::{Served, TIMEOUT, score_request, spec};

/// Placements of each campaign for one track, after all of them had their first one. They get that for a track of
/// their own, because a campaign may never win the shared one.
async fn shares(served: &Served, campaigns: &[&str], placements: u32) -> BTreeMap<String, u32> {
    let mut client = served.score();
    let mut place = async |track: &str| {
        let placed = async {
            loop {
                let mut answer = client.score(score_request(track, 1)).await.expect("scores").into_inner();
                if let Some(placement) = answer.placements.pop() {
                    return placement.campaign;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, placed).await.expect("a placement")
    };
    let mut seen = BTreeMap::new();
    for campaign in campaigns {
        seen.insert(place(campaign).await, 0);
    }
    for _ in 0..placements {
        *seen.entry(place("shared").await).or_default() += 1;
    }
    seen
}

async fn create(served: &Served, name: &str, price_micros: u64) {
    let track_ids = vec!["shared".into(), name.into()];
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
