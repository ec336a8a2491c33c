//! A program that uses what the Rust client 0.8.0 added. It must compile and pass with every later version, so never edit
//! it.

use std::time::Duration;

use andante::client::{Client, ClientConfig, Deadlines, History, HoldOut, RankRequest, Slate};

const MINUTE: Duration = Duration::from_secs(60);
const NOW_MS: u64 = 1_800_000_000_000;

/// The node at `address` must have a campaign that pays 0.02 for a stream of `promoted`.
pub(crate) async fn run(address: &str) {
    let client = Client::production(ClientConfig::new([address])).unwrap().with_deadlines(Deadlines::each(MINUTE));
    let mut history = History::default();
    let slate = promote(&client, &history).await;
    assert_eq!([&slate.tracks[0].track_id, &slate.tracks[1].track_id], ["promoted", "hit"]);

    history.record(&slate, NOW_MS).unwrap();
    history.record_skip("other", NOW_MS).unwrap();
    let mut stored = History::from_json(&history.to_json()).unwrap();
    assert_eq!((stored.promoted_recently(), stored.skipped_track_ids()), (1, vec!["other".to_owned()]));
    stored.record_not_used(&slate.tracks[0].placement.as_ref().unwrap().token);
    assert_eq!(stored.promoted_recently(), 0);
}

/// Pacing may pass over a request, so a ranker cannot count on any single one.
async fn promote(client: &Client, history: &History) -> Slate {
    let request = RankRequest::new("anna", "radio", "SE", [("other", 1.0), ("hit", 3.0), ("promoted", 0.9)]);
    for _ in 0..1_200 {
        let slate = client.with_history(history).build_own_slate(&request, 2, &["hit"], &HoldOut::default()).await;
        if slate.tracks.iter().any(|track| track.placement.is_some()) {
            return slate;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the campaign promotes nothing");
}
