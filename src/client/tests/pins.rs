//! A ranker pins tracks with relevances above 1,000,000.

use andante_api::v1::{BuildSlateResponse, Placement, SlateTrack};
use andante_client::{HoldOut, RankRequest};

use crate::{client, scripted::Scripted, slates::ids};

fn request() -> RankRequest {
    RankRequest::new("anna", "radio", "SE", [("q", 2e6), ("b", 0.9), ("p", f64::INFINITY), ("c", 0.8)])
}

fn track(track_id: &str, candidate: u32, relevance: f64) -> SlateTrack {
    SlateTrack { track_id: track_id.into(), candidate, relevance, ..Default::default() }
}

#[tokio::test(start_paused = true)]
async fn pins_are_sent_with_a_valid_relevance_and_come_back_in_their_true_order() {
    let node = Scripted::start().await;
    let promoted = SlateTrack { placement: Some(Placement::default()), ..track("c", 3, 0.8) };
    node.slate(Ok(BuildSlateResponse {
        tracks: vec![track("(faulty candidate 0)", 0, 1e6), track("(faulty candidate 2)", 2, 1e6), promoted],
        displaced: vec![track("b", 1, 0.9)],
        ..Default::default()
    }));
    let slate = client(&[&node]).build_slate(&request(), 3, &HoldOut::default()).await;
    assert_eq!(node.seen(|seen| seen.slates[0].relevances.clone()), [1e6, 0.9, 1e6, 0.8]);
    assert_eq!(ids(&slate.tracks), ["p", "q", "c"]);
    let restored: Vec<_> = slate.tracks.iter().map(|track| (track.candidate, track.relevance)).collect();
    assert_eq!(restored, [(2, f64::INFINITY), (0, 2e6), (3, 0.8)]);
    assert!((slate.listener_cost - 0.1 / 0.9).abs() < 1e-12, "{slate:?}");
}

#[tokio::test(start_paused = true)]
async fn pins_that_a_node_could_misplace_get_a_request_for_offers() {
    for (case, size, track_id, relevance) in [
        ("more pins than tracks", 2, "r", 2e6),
        ("a track that could displace a placeholder", 3, "r", 6e5),
        ("a pin that is listed twice", 3, "p", 2e6),
        ("a pin that is also an ordinary candidate", 3, "p", 1.0),
        ("an invalid id", 3, "", 2e6),
    ] {
        let node = Scripted::start().await;
        let mut request = request();
        request.candidates.push((track_id.into(), relevance));
        client(&[&node]).build_slate(&request, size, &HoldOut::default()).await;
        assert_eq!(node.seen(|seen| (seen.slates.len(), seen.scores)), (0, 1), "{case}");
    }
}
