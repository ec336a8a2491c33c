//! A ranker's own slate keeps its order, whatever the node answers.

use andante_api::v1::{BuildSlateResponse, Placement, SlateTrack};
use andante_client::{HoldOut, RankRequest};
use tonic::Status;

use crate::{client, scripted::Scripted, slates::ids};

fn request() -> RankRequest {
    RankRequest::new("anna", "radio", "SE", [("seed", 0.1), ("", 0.2), ("b", 0.5), ("a", 0.9)])
}

fn placement(track: &str) -> Placement {
    Placement { track_id: track.into(), token: track.into(), ..Default::default() }
}

fn track(track_id: &str, candidate: u32) -> SlateTrack {
    SlateTrack { track_id: track_id.into(), candidate, ..Default::default() }
}

fn promoted(track_id: &str) -> SlateTrack {
    SlateTrack { placement: Some(placement(track_id)), ..track(track_id, 4) }
}

#[tokio::test(start_paused = true)]
async fn the_slate_is_sent_first_and_complete_among_too_many_and_faulty_candidates() {
    let node = Scripted::start().await;
    node.slate(Ok(BuildSlateResponse {
        tracks: vec![track("seed", 0), track("(faulty candidate 1)", 1), promoted("t599"), track("a", 3)],
        displaced: vec![track("b", 2)],
        listener_cost: 0.1,
        kept_own_slate: true,
        ..Default::default()
    }));
    let mut request = request();
    request.candidates.extend([("a".into(), 900.0), (String::new(), 900.0), ("huge".into(), 2e6)]);
    request.candidates.extend((0..600).map(|number| (format!("t{number}"), f64::from(number))));
    let slate = client(&[&node]).build_own_slate(&request, 4, &["seed"], &HoldOut::default()).await;
    assert_eq!((ids(&slate.tracks), ids(&slate.displaced)), (vec!["seed", "", "t599", "a"], vec!["b"]));
    assert_eq!((slate.tracks[2].candidate, slate.placements().count(), slate.listener_cost), (606, 1, 0.1));

    let sent = node.seen(|seen| seen.slates[0].clone());
    assert_eq!((sent.own_slate, sent.slate_length, sent.track_ids.len()), (true, 4, 500));
    assert_eq!(sent.track_ids[..5], ["seed", "(faulty candidate 1)", "b", "a", "t599"]);
    assert_eq!(sent.pinned_track_ids, ["seed", "(faulty candidate 1)"]);
}

#[tokio::test(start_paused = true)]
async fn an_older_node_or_an_error_leaves_the_slate_unchanged() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    node.slate(Ok(BuildSlateResponse {
        tracks: vec![track("a", 3), promoted("c")],
        held_out: vec![placement("d")],
        listener_cost: 0.1,
        ..Default::default()
    }));
    node.slate(Err(Status::unimplemented("no such method")));
    node.slate(Err(Status::invalid_argument("market is required")));
    for cause in ["older than version 0.8.0", "no such method", "market is required"] {
        let slate = client.build_own_slate(&request(), 3, &[], &HoldOut::default()).await;
        assert_eq!(ids(&slate.tracks), ["seed", "", "b"]);
        assert_eq!((slate.placements().count(), slate.held_out.len(), slate.listener_cost), (0, 0, 0.0));
        assert!(slate.error.unwrap().to_string().contains(cause));
    }
    assert_eq!(node.seen(|seen| seen.scores), 0);
}

#[tokio::test(start_paused = true)]
async fn an_empty_slate_and_one_that_is_too_long_make_no_call() {
    let node = Scripted::start().await;
    let request =
        RankRequest::new("anna", "radio", "SE", (0..501).map(|number| (format!("t{number}"), f64::from(number))));
    for (size, has_error) in [(0, false), (501, true)] {
        let slate = client(&[&node]).build_own_slate(&request, size, &[], &HoldOut::default()).await;
        assert_eq!((slate.tracks.len(), slate.error.is_some()), (size, has_error));
    }
    assert!(node.seen(|seen| seen.slates.is_empty()));
}
