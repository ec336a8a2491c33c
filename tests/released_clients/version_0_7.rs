//! A program that uses what the Rust client 0.7.0 added. It must compile and pass with every later version, so never edit
//! it.

use std::time::Duration;

use andante::client::{Client, ClientConfig, Deadlines, HoldOut, InvalidHeader, RankRequest, Slate, event, v1};

const MINUTE: Duration = Duration::from_secs(60);

/// The node at `address` must have a campaign that pays 0.02 for a stream of `promoted`.
pub(crate) async fn run(address: &str) {
    let client = Client::production(ClientConfig::new([address])).unwrap().with_deadlines(Deadlines::each(MINUTE));
    let reserved: Option<InvalidHeader> = client.with_header("authorization", "mine").err();
    assert!(reserved.is_some());
    let client = client.with_header("x-team", "radio").unwrap();

    let Slate { tracks, displaced, held_out, listener_cost, error, .. } = promote(&client).await;
    assert!(held_out.is_empty() && error.is_none() && listener_cost > 0.0);
    assert_eq!([&tracks[0].track_id, &tracks[1].track_id, &displaced[0].track_id], ["hit", "promoted", "other"]);
    let token = tracks[1].placement.clone().unwrap().token;
    assert_eq!(client.report(vec![event::played(token.as_slice(), MINUTE)]).await.unwrap()[0].billed_micros, 20_000);

    let refusal = client.request_slate(&v1::BuildSlateRequest::default()).await;
    assert!(refusal.is_err(), "a request needs a listener");
}

/// Pacing may pass over a request, so a ranker cannot count on any single one.
async fn promote(client: &Client) -> Slate {
    let request = RankRequest::new("anna", "radio", "SE", [("hit", 3.0), ("other", 1.0), ("promoted", 0.9)]);
    for _ in 0..1_200 {
        let slate = client.build_slate(&request, 2, &HoldOut::default()).await;
        if slate.tracks.iter().any(|track| track.placement.is_some()) {
            return slate;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the campaign promotes nothing");
}
