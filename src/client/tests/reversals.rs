//! Reversals and late outcomes.

use std::collections::HashMap;

use andante_api::{
    DOMAIN, reason,
    v1::{OutcomeResult, OutcomeStatus, ReversalStatus},
};
use andante_client::{BatcherConfig, OutcomeBatcher};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::{
    AMPLE, client, event,
    scripted::{Scripted, result, reversal},
};

fn tokens(count: u16) -> Vec<Vec<u8>> {
    (0..count).map(|number| number.to_be_bytes().to_vec()).collect()
}

#[tokio::test(start_paused = true)]
async fn only_tokens_without_a_final_result_are_reversed_again() {
    use ReversalStatus as S;
    let node = Scripted::start().await;
    node.reverse(Ok([S::Reversed, S::Unavailable, S::Unknown, S::NotBilled].map(reversal).into()));
    node.reverse(Ok([S::Reversed, S::Duplicate].map(reversal).into()));
    let reversed = client(&[&node]).reverse(tokens(4), "stream farm").await.unwrap();
    let results: Vec<_> =
        reversed.iter().map(|r| (r.status, r.credited_micros, r.maybe_applied, r.credited())).collect();
    let credit = (S::Reversed, 20_000, false, true);
    assert_eq!(results, [credit, credit, (S::Duplicate, 0, true, true), (S::NotBilled, 0, false, false)]);
    let again = node.seen(|seen| seen.reversals[1].clone());
    assert_eq!((again.tokens, again.reason), (tokens(3)[1..].to_vec(), "stream farm".into()));
}

#[tokio::test(start_paused = true)]
async fn a_long_list_is_split_and_an_empty_one_makes_no_call() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    assert_eq!(client.reverse(Vec::new(), "stream farm").await.unwrap(), []);
    assert_eq!(client.reverse(tokens(2_001), "stream farm").await.unwrap().len(), 2_001);
    let sent: Vec<_> = node.seen(|seen| seen.reversals.iter().map(|request| request.tokens.clone()).collect());
    assert_eq!(sent.iter().map(Vec::len).collect::<Vec<_>>(), [1_000, 1_000, 1]);
    assert_eq!(sent.concat(), tokens(2_001));
}

#[tokio::test(start_paused = true)]
async fn a_reversal_is_unavailable_only_if_no_attempt_can_have_been_applied() {
    let mut later = ErrorDetails::with_error_info(reason::UNAVAILABLE, DOMAIN, HashMap::<String, String>::new());
    later.set_retry_info(Some(10 * AMPLE));
    for (first, expected) in [
        (Ok(vec![reversal(ReversalStatus::Unavailable)]), ReversalStatus::Unavailable),
        (Ok(vec![reversal(ReversalStatus::Unknown)]), ReversalStatus::Unknown),
        (Err(Status::unavailable("the connection broke")), ReversalStatus::Unknown),
    ] {
        let node = Scripted::start().await;
        node.reverse(first);
        node.reverse(Err(Status::with_error_details(Code::Unavailable, "after the deadline", later.clone())));
        let reversed = client(&[&node]).reverse(tokens(1), "stream farm").await.unwrap();
        assert_eq!((reversed[0].status, reversed[0].open()), (expected, true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_receipt_says_that_its_outcome_was_late() {
    let node = Scripted::start().await;
    node.report(Ok(vec![OutcomeResult { late: true, ..result(OutcomeStatus::RefusedClosed) }]));
    let batcher = OutcomeBatcher::new(client(&[&node]), BatcherConfig::default());
    for expected in [(OutcomeStatus::RefusedClosed, true), (OutcomeStatus::Billed, false)] {
        let reported = batcher.send(event(1)).unwrap().await.unwrap();
        assert_eq!((reported.status, reported.late), expected);
    }
}
