//! The batcher while the cluster is away.

use std::time::Duration;

use andante_api::{reason, v1::OutcomeStatus};
use andante_client::{BatcherConfig, OutcomeBatcher};
use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use crate::{client, event, refusal, scripted::Scripted};

#[tokio::test(start_paused = true)]
async fn every_play_is_billed_once_after_an_outage() {
    for outage in [70, 30 * 60].map(Duration::from_secs) {
        let node = Scripted::start().await;
        node.screen_reports(|_| Some(refusal(Code::Unavailable, reason::UNAVAILABLE)));
        let batcher = OutcomeBatcher::new(client(&[&node]), BatcherConfig::default());
        let receipts: Vec<_> = (0..20).map(|token| batcher.send(event(token)).unwrap()).collect();
        assert!(timeout(outage, batcher.flush()).await.is_err(), "the batcher has given up");

        node.screen_reports(|_| None);
        let ended = Instant::now();
        for reported in join_all(receipts).await {
            assert_eq!(reported.unwrap().status, OutcomeStatus::Billed);
        }
        assert!(ended.elapsed() < Duration::from_secs(2), "{:?}", ended.elapsed());
        assert_eq!(batcher.close().await, []);
        assert_eq!(node.seen(|seen| seen.reports.concat()), Vec::from_iter((0..20).map(event)));
    }
}

#[tokio::test(start_paused = true)]
async fn events_wait_until_the_access_token_is_accepted_again() {
    let node = Scripted::start().await;
    node.report(Err(Status::unauthenticated("expired")));
    node.report(Err(Status::permission_denied("not for you")));
    let batcher = OutcomeBatcher::new(client(&[&node]), BatcherConfig::default());
    let reported = batcher.send(event(1)).unwrap().await.unwrap();
    assert_eq!((reported.status, reported.tries), (OutcomeStatus::Billed, 3));
}

#[tokio::test(start_paused = true)]
async fn an_event_that_stays_open_holds_up_no_other_and_comes_back_from_close() {
    let node = Scripted::start().await;
    node.screen_reports(|events| (events[0].token == [1]).then(|| Status::unavailable("no leader")));
    let one_by_one = BatcherConfig { batch_events: 1, batches_in_flight: 1, ..BatcherConfig::default() };
    let batcher = OutcomeBatcher::new(client(&[&node]), one_by_one);
    let stuck = batcher.send(event(1)).unwrap();
    assert!(batcher.send(event(2)).unwrap().await.unwrap().acknowledged());

    let began = Instant::now();
    assert_eq!(batcher.close().await, [event(1)]);
    assert_eq!(began.elapsed().as_secs(), 25);
    assert_eq!(stuck.await.unwrap().status, OutcomeStatus::Unknown);
}
