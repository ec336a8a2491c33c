//! A ranker's own model builds the slate with the scores.

use std::time::Duration;

use andante_api::v1::{BuildSlateResponse, FinishSlateResponse, GetScoresResponse, Placement, SlateTrack};
use andante_client::{HoldOut, RankRequest, Scores, Slate};
use andante_virtual_time::wait_a_moment;
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::{
    AMPLE, client,
    scripted::Scripted,
    slates::{candidates, ids},
};

/// A model that plays `own` without scores, and `proposal` with them. Each letter is a track.
fn model(own: &'static str, proposal: &'static str) -> impl FnMut(&Scores) -> Vec<String> {
    move |scores| if *scores == Scores::default() { own } else { proposal }.chars().map(String::from).collect()
}

/// For the own slate `b`, `a`, the reply gives `d` a score.
fn scores() -> GetScoresResponse {
    GetScoresResponse { scores: vec![0.0, 0.0, 0.0, 0.5], seed: 77, ..Default::default() }
}

fn is_own(slate: &Slate) -> bool {
    ids(&slate.tracks) == ["b", "a"] && slate.placements().count() == 0
}

#[tokio::test(start_paused = true)]
async fn the_model_runs_without_and_with_the_scores_and_the_node_finishes_the_slate() {
    let node = Scripted::start().await;
    // The node gets c, b, x, a and d. It also marks a track outside the own slate.
    let scores = vec![0.0, 0.0, 0.0, 0.0, 0.5];
    node.score(Ok(GetScoresResponse { scores, protected_candidates: vec![1, 3], seed: 77, ..Default::default() }));
    let track = |candidate| SlateTrack { candidate, ..Default::default() };
    let promoted =
        SlateTrack { placement: Some(Placement::default()), owner: "north".into(), opt_in: true, ..track(4) };
    let tracks = vec![track(0), promoted, track(1)];
    let built = BuildSlateResponse { tracks, displaced: vec![track(2)], listener_cost: 0.1, ..Default::default() };
    node.finish(Ok(FinishSlateResponse { slate: Some(built) }));

    let mut given = Vec::new();
    let mut slate_of = model("cbx", "cdb");
    let rank = |scores: &Scores| {
        given.push(scores.clone());
        slate_of(scores)
    };
    let client = client(&[&node]);
    let slate = client.build_scored_slate(&candidates(), rank, &["c", "d"], &HoldOut::default()).await;
    assert!(slate.error.is_none(), "{:?}", slate.error);
    assert_eq!((ids(&slate.tracks), ids(&slate.displaced), slate.listener_cost), (vec!["c", "d", "b"], vec!["x"], 0.1));
    let promoted = &slate.tracks[1];
    assert_eq!((promoted.candidate, &*promoted.owner, promoted.opt_in), (3, "north", true));

    let [first, second] = &given[..] else { panic!("the model has run {} times", given.len()) };
    assert_eq!(*first, Scores::default());
    assert_eq!(["a", "d", "unknown"].map(|track| second.of(track)), [0.0, 0.5, 0.0]);
    assert_eq!(["a", "b", "c", "d", "x"].map(|track| second.protects(track)), [false, true, true, false, false]);

    let finish = node.seen(|seen| seen.finishes[0].clone());
    assert_eq!((finish.proposal, finish.seed), (vec![0, 4, 1], 77));
    let sent = finish.slate.unwrap();
    assert_eq!((sent.track_ids.concat(), sent.pinned_track_ids.concat()), ("cbxad".into(), "c".into()));
    assert_eq!(format!("{:?}", sent.relevances), "[0.8, 0.9, NaN, 1.0, 0.7]");
}

#[tokio::test(start_paused = true)]
async fn without_a_score_the_model_runs_once_and_both_calls_have_the_request_of_an_own_slate() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let hold_out = HoldOut::new(0.5, "salt").unwrap();
    let mut runs = 0;
    let rank = |_: &Scores| {
        runs += 1;
        vec!["a".to_owned(), "b".to_owned()]
    };
    assert!(client.build_scored_slate(&candidates(), rank, &["b"], &hold_out).await.error.is_none());
    client.build_own_slate(&candidates(), 2, &["b"], &hold_out).await;
    node.seen(|seen| {
        assert_eq!((runs, &seen.finishes[0].proposal[..]), (1, &[0, 1][..]));
        assert_eq!(seen.finishes[0].slate.as_ref(), Some(&seen.slates[0]));
        assert_eq!(seen.last_score.slate.as_ref(), Some(&seen.slates[0]));
    });
}

#[tokio::test(start_paused = true)]
async fn a_proposal_that_cannot_be_sent_leaves_the_own_slate() {
    let node = Scripted::start().await;
    let mut request = candidates();
    request.candidates.extend([("d".into(), 0.1), ("n".into(), -1.0)]);
    for (proposal, cause) in [
        ("bad", "has 3 tracks, but the own slate has 2"),
        ("bb", "repeats the track \"b\""),
        ("dd", "repeats the track \"d\""),
        ("bx", "\"x\", which is not among the candidates"),
        ("bn", "\"n\", which is not among the candidates"),
    ] {
        node.score(Ok(scores()));
        let slate =
            client(&[&node]).build_scored_slate(&request, model("ba", proposal), &[], &HoldOut::default()).await;
        assert!(is_own(&slate), "{slate:?}");
        let error = slate.error.unwrap().to_string().replace('\\', "");
        assert!(error.contains(cause), "{error}");
    }
    assert_eq!(node.seen(|seen| seen.finishes.len()), 0);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_of_either_call_leaves_the_own_slate_and_begins_no_outage() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    node.score(Err(Status::unimplemented("no such method")));
    node.finish(Err(Status::failed_precondition("needs level 9")));
    node.finish(Ok(FinishSlateResponse::default()));
    for cause in ["no such method", "needs level 9", "has no slate"] {
        node.score(Ok(scores()));
        let slate = client.build_scored_slate(&candidates(), model("ba", "bd"), &[], &HoldOut::default()).await;
        assert!(is_own(&slate), "{slate:?}");
        assert!(slate.error.unwrap().to_string().contains(cause));
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_own_slate_and_one_that_is_too_long_make_no_call() {
    let node = Scripted::start().await;
    let request = RankRequest { candidates: Vec::new(), ..candidates() };
    for (length, has_error) in [(0, false), (501, true)] {
        let rank = |_: &Scores| (0..length).map(|number| format!("t{number}")).collect();
        let slate = client(&[&node]).build_scored_slate(&request, rank, &[], &HoldOut::default()).await;
        assert_eq!((slate.tracks.len(), slate.error.is_some()), (length, has_error));
    }
    assert_eq!(node.seen(|seen| seen.timeouts.len()), 0);
}

#[tokio::test(start_paused = true)]
async fn both_calls_share_one_deadline_without_the_time_of_the_model() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    node.score(Ok(scores()));
    node.delay_slates(Duration::from_millis(500));
    let mut slate_of = model("ba", "bd");
    let rank = |scores: &Scores| {
        if scores.of("d") > 0.0 {
            node.ignore_scores();
            // The paused clock jumps at the first poll.
            let _pending = futures::FutureExt::now_or_never(tokio::time::advance(AMPLE));
        }
        slate_of(scores)
    };
    let request = candidates();
    let nobody = HoldOut::default();
    let begun = Instant::now();
    let slate = client.build_scored_slate(&request, rank, &[], &nobody).await;
    assert!(is_own(&slate) && slate.error.unwrap().transient());
    let waited_ms = (begun.elapsed() - AMPLE).as_millis();
    assert!((900..=1_005).contains(&waited_ms), "{waited_ms} ms");
    assert!(node.seen(|seen| seen.scores == 1 && !seen.finishes.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn during_an_outage_no_call_waits_and_a_probe_ends_it() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let request = candidates();
    let nobody = HoldOut::default();
    let build = || client.build_scored_slate(&request, model("ba", "bd"), &[], &nobody);
    node.ignore_scores();
    assert!(build().await.error.unwrap().transient());
    // A timeout of zero passes only if the call is ready when it is first polled.
    let slate = timeout(Duration::ZERO, build()).await.unwrap();
    assert!(is_own(&slate) && slate.error.is_some());

    node.answer_scores();
    let recovery = async {
        while build().await.error.is_some() {
            wait_a_moment().await;
        }
    };
    timeout(AMPLE, recovery).await.unwrap();
}
