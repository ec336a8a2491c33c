//! Offers and claims.

use std::time::Duration;

use andante_api::{
    reason,
    v1::{
        CandidateScore, ClaimRequest, ClaimResult, ClaimStatus, MissingReason, Offer, OutcomeResult, OutcomeStatus,
        Placement, ScoreRequest, ScoreResponse,
    },
};
use andante_client::{CallError, ClaimOptions, Client, ClientConfig, Deadlines, RankRequest, Ranking, event};
use andante_virtual_time::caller_env;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::{
    AMPLE, claim, client, config, refusal, reply, request,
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
    ranking.apply_claims(client.claim_offers(&ranking.moved_into(2), ClaimOptions::default()).await.unwrap());
    let expected = ClaimRequest { quotes: vec!["c".into(), "d".into()], ..Default::default() };
    assert_eq!(node.seen(|seen| seen.claims.clone()), [expected]);
    assert_eq!(order(&ranking), "dabc");

    node.report(Ok(vec![OutcomeResult { billed_micros: 20_000, ..result(OutcomeStatus::Billed) }]));
    let token = &ranking.top(2)[1].placement.as_ref().unwrap().token;
    let reported = client.report(vec![event::played(token, Duration::from_secs(187))]).await.unwrap();
    assert_eq!((reported[0].status, reported[0].billed_micros), (OutcomeStatus::Billed, 20_000));
    assert!(node.seen(|seen| seen.reports[0][0].last));
}

#[tokio::test(start_paused = true)]
async fn no_call_is_made_without_candidates_or_offers() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let ranking = client.rank(&RankRequest { candidates: Vec::new(), ..candidates() }).await.unwrap();
    assert_eq!(client.claim_offers(&ranking.moved_into(2), ClaimOptions::default()).await.unwrap(), []);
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
        let score_retries = ScoreRetries { lost_placements: true, ..ScoreRetries::default() };
        let client = Client::connect(caller_env(), ClientConfig { score_retries, ..config(&[&node]) }).unwrap();
        let error = client.claim(claim()).await.unwrap_err();
        assert!(error.maybe_done(), "{error}");
        assert_eq!(node.seen(|seen| seen.claims.len()), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_asks_for_offers_again_and_keeps_the_reply_with_the_most() {
    let node = Scripted::start().await;
    let incomplete = |offers| Ok(ScoreResponse { offers, ..reply(0, 0, Some(MissingReason::Catalog)) });
    node.score(Err(Status::unavailable("the connection broke")));
    node.score(incomplete(vec![]));
    node.score(incomplete(vec![offer("d")]));
    node.score(Err(Status::permission_denied("this ends the retries")));
    assert_eq!(order(&client(&[&node]).rank(&candidates()).await.unwrap()), "dabc");
    assert_eq!(node.seen(|seen| (seen.scores, seen.last_score.offers, seen.reports.len())), (4, true, 0));
}

#[tokio::test(start_paused = true)]
async fn an_old_node_is_named_instead_of_lifting_tracks_that_nobody_pays_for() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let invalid = |field: &str| {
        let details = ErrorDetails::with_bad_request_violation(field, "is required");
        Status::with_error_details(Code::InvalidArgument, "the request is invalid", details)
    };
    let is_too_old = |error: CallError| {
        let info = error.status().and_then(|status| status.get_details_error_info());
        info.is_some_and(|info| info.reason == reason::UNSUPPORTED) && error.to_string().contains("older version")
    };

    let scores = vec![CandidateScore { track_id: "t".into(), score: 0.5, campaign: "c".into() }];
    node.score(Ok(ScoreResponse { scores, ..Default::default() }));
    assert!(is_too_old(client.score(ScoreRequest { offers: true, ..request(0) }).await.unwrap_err()));
    node.score(Err(invalid("candidates")));
    assert!(is_too_old(client.rank(&candidates()).await.unwrap_err()));
    node.claim(Err(refusal(Code::Unimplemented, reason::NO_SUCH_METHOD)));
    assert!(is_too_old(client.claim(claim()).await.unwrap_err()));

    node.score(Err(invalid("market")));
    assert!(!is_too_old(client.rank(&candidates()).await.unwrap_err()));
    node.score(Err(invalid("candidates")));
    assert!(!is_too_old(client.score(request(0)).await.unwrap_err()));
    node.claim(Err(Status::unimplemented("this is a web server")));
    assert!(!is_too_old(client.claim(claim()).await.unwrap_err()));
}
