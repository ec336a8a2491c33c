//! Sorted slates: faulty candidates, refusals and outages.

use std::time::Duration;

use andante_api::v1::{BuildSlateResponse, OutcomeResult, OutcomeStatus, Placement, SlateTrack};
use andante_client::{HoldOut, RankRequest, RankedTrack, event};
use andante_virtual_time::wait_a_moment;
use tokio::time::timeout;
use tonic::Status;

use crate::{
    AMPLE, client,
    scripted::{Scripted, result},
};

pub(crate) fn candidates() -> RankRequest {
    RankRequest::new("anna", "radio", "SE", [("a", 1.0), ("b", 0.9), ("c", 0.8), ("d", 0.7)])
}

pub(crate) fn ids(tracks: &[RankedTrack]) -> Vec<&str> {
    tracks.iter().map(|track| track.track_id.as_str()).collect()
}

/// A reply with the candidates at these positions of the request that the node got.
fn built(candidates: &[u32]) -> BuildSlateResponse {
    let tracks = candidates.iter().map(|&candidate| SlateTrack { candidate, ..Default::default() }).collect();
    BuildSlateResponse { tracks, ..Default::default() }
}

#[tokio::test(start_paused = true)]
async fn a_ranker_gets_a_slate_and_reports_its_play() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let mut reply = built(&[0, 3]);
    reply.tracks[1].placement = Some(Placement { token: vec![9], ..Default::default() });
    node.slate(Ok(reply));
    let slate = client.build_slate(&RankRequest { arm: 7, ..candidates() }, 2, &HoldOut::default()).await;
    assert_eq!(ids(&slate.tracks), ["a", "d"]);
    let sent = node.seen(|seen| seen.slates[0].clone());
    assert_eq!((sent.slate_length, sent.arm, sent.candidates.len(), sent.hold_out_share), (2, 7, 0, 0.0));
    assert_eq!((sent.track_ids.concat(), sent.relevances), ("abcd".into(), vec![1.0, 0.9, 0.8, 0.7]));

    node.report(Ok(vec![OutcomeResult { billed_micros: 20_000, ..result(OutcomeStatus::Billed) }]));
    let token = &slate.tracks[1].placement.as_ref().unwrap().token;
    let reported = client.report(vec![event::played(token, Duration::from_secs(187))]).await.unwrap();
    assert_eq!((reported[0].status, reported[0].billed_micros), (OutcomeStatus::Billed, 20_000));
    assert!(node.seen(|seen| seen.reports[0][0].last && seen.reports[0][0].token == [9]));
}

#[tokio::test(start_paused = true)]
async fn no_call_is_made_without_candidates() {
    let node = Scripted::start().await;
    let request = RankRequest { candidates: Vec::new(), ..candidates() };
    let slate = client(&[&node]).build_slate(&request, 2, &HoldOut::default()).await;
    assert!(slate.tracks.is_empty() && slate.error.is_none());
    assert!(node.seen(|seen| seen.slates.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn too_many_and_faulty_candidates_are_ranked_and_the_node_gets_a_valid_list() {
    let node = Scripted::start().await;
    node.slate(Ok(built(&[0, 1, 2, 3])));
    let long = "é".repeat(33);
    let mut request = RankRequest::new("anna", "radio", "SE", (0..600).map(|i| (format!("t{i}"), f64::from(i))));
    request.candidates.extend([
        (long.clone(), 700.0),
        (String::new(), 800.0),
        ("huge".into(), 2e6),
        ("n".into(), f64::NAN),
    ]);
    let slate = client(&[&node]).build_slate(&request, 4, &HoldOut::default()).await;
    assert_eq!(ids(&slate.tracks), ["huge", "", &long, "t599"]);

    let sent = node.seen(|seen| seen.slates[0].clone());
    assert_eq!(sent.track_ids[..4], ["huge", "(faulty candidate 601)", "(faulty candidate 600)", "t599"]);
    assert_eq!(sent.relevances[..4], [2e6, 800.0, 700.0, 599.0]);
    assert_eq!((sent.track_ids.len(), sent.track_ids[499].as_str()), (500, "t103"));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_gives_the_rankers_own_order_and_does_not_stop_the_next_call() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    node.slate(Err(Status::invalid_argument("market is required")));
    node.slate(Err(Status::unimplemented("no such method")));
    node.slate(Ok(built(&[0, 2])));
    for (expected, has_error) in [(["a", "b"], true), (["a", "b"], true), (["a", "c"], false)] {
        let slate = client.build_slate(&candidates(), 2, &HoldOut::default()).await;
        assert_eq!((ids(&slate.tracks), slate.error.is_some()), (expected.to_vec(), has_error));
    }
    assert_eq!(node.seen(|seen| (seen.slates.len(), seen.scores)), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn during_an_outage_no_call_waits_and_a_probe_ends_it() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let request = candidates();
    let nobody = HoldOut::default();
    node.ignore_scores();
    assert!(client.build_slate(&request, 2, &nobody).await.error.unwrap().transient());
    // A timeout of zero passes only if the call is ready when it is first polled.
    let slate = timeout(Duration::ZERO, client.build_slate(&request, 2, &nobody)).await.unwrap();
    assert_eq!((ids(&slate.tracks), slate.error.is_some()), (vec!["a", "b"], true));

    node.answer_scores();
    let recovery = async {
        while client.build_slate(&request, 2, &nobody).await.error.is_some() {
            wait_a_moment().await;
        }
    };
    timeout(AMPLE, recovery).await.unwrap();
}
