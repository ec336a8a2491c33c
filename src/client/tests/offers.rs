//! Offers and claims.

use std::time::Duration;

use andante_api::v1::{
    ClaimRequest, ClaimResult, ClaimStatus, MissingReason, Offer, OutcomeResult, OutcomeStatus, Placement,
    ScoreResponse,
};
use andante_client::{ClaimOptions, Deadlines, RankRequest, Ranking, event};
use tonic::Status;

use crate::{
    AMPLE, claim, client, reply,
    scripted::{Scripted, result},
};

pub(crate) fn candidates() -> RankRequest {
    RankRequest::new("anna", "radio", "SE", [("a", 1.0), ("b", 0.9), ("c", 0.8), ("d", 0.7)])
}

/// An offer that doubles a track's relevance. Its quote is the track's id.
pub(crate) fn offer(track: &str) -> Offer {
    Offer { track_id: track.into(), score: 1.0, quote: track.into(), ..Default::default() }
}

pub(crate) fn order(ranking: &Ranking) -> String {
    ranking.tracks().iter().map(|track| track.track_id.as_str()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_ranker_scores_claims_and_reports() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    node.score(Ok(ScoreResponse { offers: vec![offer("c"), offer("d")], ..Default::default() }));
    let mut ranking = client.rank(&RankRequest { arm: 7, ..candidates() }).await.unwrap();
    assert_eq!(order(&ranking), "cdab");
    let sent = node.seen(|seen| seen.last_score.clone());
    assert_eq!((sent.offers, sent.slots, sent.arm, sent.candidates.len()), (true, 0, 7, 0));
    assert_eq!((sent.track_ids.concat(), sent.relevances), ("abcd".into(), vec![1.0, 0.9, 0.8, 0.7]));

    let placement = Placement { track_id: "d".into(), token: vec![9], ..Default::default() };
    node.claim(Ok(vec![
        ClaimResult { status: ClaimStatus::NoBudget.into(), ..Default::default() },
        ClaimResult { status: ClaimStatus::Placed.into(), placement: Some(placement), ..Default::default() },
    ]));
    ranking.apply_claims(client.claim_offers(&[offer("c"), offer("d")], ClaimOptions::default()).await.unwrap());
    let expected = ClaimRequest { quotes: vec!["c".into(), "d".into()], ..Default::default() };
    assert_eq!(node.seen(|seen| seen.claims.clone()), [expected]);
    assert_eq!(order(&ranking), "dabc");

    node.report(Ok(vec![OutcomeResult { billed_micros: 20_000, ..result(OutcomeStatus::Billed) }]));
    let token = &ranking.tracks()[0].placement.as_ref().unwrap().token;
    let reported = client.report(vec![event::played(token, Duration::from_secs(187))]).await.unwrap();
    assert_eq!((reported[0].status, reported[0].billed_micros), (OutcomeStatus::Billed, 20_000));
    assert!(node.seen(|seen| seen.reports[0][0].last));
}

#[tokio::test(start_paused = true)]
async fn no_call_is_made_without_candidates_or_offers() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let ranking = client.rank(&RankRequest { candidates: Vec::new(), ..candidates() }).await.unwrap();
    assert_eq!(client.claim_offers(&[], ClaimOptions::default()).await.unwrap(), []);
    assert_eq!(ranking.tracks(), []);
    assert_eq!(node.seen(|seen| (seen.scores, seen.claims.len())), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_claim_carries_its_options_and_its_own_deadline() {
    let node = Scripted::start().await;
    let client = client(&[&node]).with_deadlines(Deadlines { claim: 3 * AMPLE, ..Deadlines::each(AMPLE) });
    let options = ClaimOptions { hold: Some(Duration::from_secs(20)), slate_size: 10, ..ClaimOptions::HOLD_OUT };
    client.claim_offers(&[offer("c")], options).await.unwrap();
    assert_eq!(node.seen(|seen| (seen.claims[0].hold_out, seen.claims[0].hold_ms)), (true, 20_000));
    assert_eq!(node.seen(|seen| seen.claims[0].slate_size), 10);
    let timeout = node.seen(|seen| seen.timeouts[0].clone());
    let micros: u64 = timeout.strip_suffix('u').expect("microseconds").parse().unwrap();
    assert!(Duration::from_micros(micros) > AMPLE, "{timeout}");
}

#[tokio::test(start_paused = true)]
async fn a_claim_without_a_usable_answer_is_unknown_and_never_repeated() {
    for answer in [Err(Status::unavailable("the connection broke")), Ok(Vec::new())] {
        let node = Scripted::start().await;
        node.claim(answer);
        let error = client(&[&node]).claim(claim()).await.unwrap_err();
        assert!(error.maybe_done(), "{error}");
        assert_eq!(node.seen(|seen| seen.claims.len()), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_asks_for_offers_again_and_keeps_the_reply_with_the_most() {
    let node = Scripted::start().await;
    let incomplete = |offers| Ok(ScoreResponse { offers, ..reply(0, Some(MissingReason::Catalog)) });
    node.score(Err(Status::unavailable("the connection broke")));
    node.score(incomplete(vec![]));
    node.score(incomplete(vec![offer("d")]));
    node.score(Err(Status::permission_denied("this ends the retries")));
    assert_eq!(order(&client(&[&node]).rank(&candidates()).await.unwrap()), "dabc");
    assert_eq!(node.seen(|seen| (seen.scores, seen.last_score.offers, seen.reports.len())), (4, true, 0));
}
