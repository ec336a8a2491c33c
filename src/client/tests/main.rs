//! The client library against nodes with scripted answers.

mod affinity;
mod callers;
mod histories;
mod hold_outs;
mod outages;
mod overload;
mod own_slates;
mod reversals;
mod scored_slates;
mod scripted;
mod slates;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use andante_api::{
    DOMAIN, reason,
    v1::{
        BuildSlateRequest, Candidate, FinishSlateRequest, GetScoresRequest, OutcomeEvent, OutcomeKind, OutcomeStatus,
    },
};
use andante_client::{
    BatcherConfig, CallError, Client, ClientConfig, Deadlines, OutcomeBatcher, Reported, Reread, SendError,
};
use andante_env::{CallerEnv, Clock};
use andante_virtual_time::{PipeListener, caller_env};
use scripted::{Scripted, result};
use tokio::time::Instant;
use tonic::{Code, Status};
use tonic_health::ServingStatus;
use tonic_types::{ErrorDetails, StatusExt as _};

/// A time that is longer than the default deadline of each call in these tests.
const AMPLE: Duration = Duration::from_secs(20);

fn config(nodes: &[&Scripted]) -> ClientConfig {
    let addresses = nodes.iter().map(|node| node.addr.to_string());
    ClientConfig::new(addresses)
}

fn client(nodes: &[&Scripted]) -> Client {
    Client::connect(caller_env(), config(nodes)).unwrap()
}

/// A client that has heard from all its nodes.
async fn warm_client(nodes: &[&Scripted]) -> Client {
    let client = client(nodes);
    // Unlike a slate, this call waits for the nodes' first health checks.
    client.server_info().await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    client
}

/// An address that refuses connections.
fn closed_address() -> String {
    PipeListener::on_new_port().addr.to_string()
}

fn slate() -> BuildSlateRequest {
    let candidates = vec![Candidate { track_id: "t".into(), relevance: 1.0 }];
    BuildSlateRequest {
        listener_id: "l".into(),
        surface: "radio".into(),
        market: "SE".into(),
        candidates,
        slate_length: 1,
        ..Default::default()
    }
}

fn request() -> GetScoresRequest {
    GetScoresRequest { slate: Some(slate()), explain: false }
}

fn finish() -> FinishSlateRequest {
    FinishSlateRequest { slate: Some(slate()), proposal: vec![0], seed: 0 }
}

fn refusal(code: Code, reason: &str) -> Status {
    Status::with_error_details(
        code,
        "text",
        ErrorDetails::with_error_info(reason, DOMAIN, HashMap::<String, String>::new()),
    )
}

fn event(token: u8) -> OutcomeEvent {
    OutcomeEvent {
        token: vec![token],
        kind: OutcomeKind::Stream as i32,
        stream_ms: 30_000,
        last: false,
        new_listener: false,
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_connection_costs_only_the_time_to_try_the_next_address() {
    let node = Scripted::start().await;
    let addresses = [closed_address(), closed_address(), node.addr.to_string()];
    let client = Client::connect(caller_env(), ClientConfig::new(addresses)).unwrap();
    for _ in 0..20 {
        client.get_scores(&request()).await.unwrap();
        client.finish_slate(&finish()).await.unwrap();
        client.server_info().await.unwrap();
        assert!(client.report(vec![event(1)]).await.unwrap()[0].acknowledged());
    }
    assert_eq!(node.seen(|seen| (seen.scores, seen.finishes.len(), seen.infos)), (20, 20, 20));
}

#[tokio::test(start_paused = true)]
async fn which_answer_is_retried_for_which_call() {
    let unavailable = || refusal(Code::Unavailable, reason::UNAVAILABLE);
    // Answer, whether it is tried again.
    let table = [
        (unavailable(), true),
        (refusal(Code::Unavailable, reason::DRAINING), true),
        (refusal(Code::Unknown, reason::UNKNOWN_FATE), true),
        (refusal(Code::Internal, reason::INTERNAL), true),
        (Status::unavailable("no words of ours"), true),
        (refusal(Code::InvalidArgument, reason::INVALID_REQUEST), false),
        (refusal(Code::FailedPrecondition, reason::REQUEST_REUSED), false),
        (Status::unauthenticated("who are you"), false),
    ];
    for (status, again) in table {
        let node = Scripted::start().await;
        let client = client(&[&node]);
        node.score(Err(status.clone()));
        assert_eq!(client.get_scores(&request()).await.is_ok(), again, "{status:?}");
        assert_eq!(node.seen(|seen| seen.scores), 1 + usize::from(again), "{status:?}");
        node.finish(Err(status.clone()));
        assert_eq!(client.finish_slate(&finish()).await.is_ok(), again, "{status:?}");
        assert_eq!(node.seen(|seen| seen.finishes.len()), 1 + usize::from(again), "{status:?}");
        node.slate(Err(status.clone()));
        assert_eq!(client.request_slate(&slate()).await.is_ok(), again, "{status:?}");
        assert_eq!(node.seen(|seen| seen.slates.len()), 1 + usize::from(again), "{status:?}");
        node.info(status.clone());
        assert_eq!(client.server_info().await.is_ok(), again, "{status:?}");
        node.report(Err(status.clone()));
        assert_eq!(client.report(vec![event(1)]).await.is_ok(), again, "{status:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_report_and_a_read_are_repeated_after_an_overloaded_node_has_refused_them() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let overloaded = refusal(Code::ResourceExhausted, reason::OVERLOADED);
    node.info(overloaded.clone());
    node.report(Err(overloaded));
    assert!(client.server_info().await.is_ok() && client.report(vec![event(1)]).await.is_ok());
}

/// With this clock, a client measures the same latency for all nodes.
struct StoppedClock;

impl Clock for StoppedClock {
    fn now_ms(&self) -> u64 {
        0
    }

    fn monotonic_micros(&self) -> u64 {
        0
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_says_it_stops_gets_no_new_calls() {
    let staying = Scripted::start().await;
    let leaving = Scripted::start().await;
    // With a running clock, one slow answer could keep the calls away from its node for longer than the test waits.
    let env = CallerEnv { clock: Arc::new(StoppedClock), ..caller_env() };
    let client = Client::connect(env, config(&[&staying, &leaving])).unwrap();
    let both = async {
        while staying.seen(|seen| seen.infos) == 0 || leaving.seen(|seen| seen.infos) == 0 {
            client.server_info().await.unwrap();
        }
    };
    tokio::time::timeout(AMPLE, both).await.expect("both get calls");
    leaving.health.set_service_status("", ServingStatus::NotServing).await;
    // The client learns of the change with a delay. It knows it once 50 calls in a row go elsewhere.
    let quiet = async {
        loop {
            let before = leaving.seen(|seen| seen.infos);
            for _ in 0..50 {
                client.server_info().await.unwrap();
            }
            if leaving.seen(|seen| seen.infos) == before {
                break;
            }
        }
    };
    tokio::time::timeout(AMPLE, quiet).await.expect("calls stop");
    leaving.health.set_service_status("", ServingStatus::Serving).await;
    let before = leaving.seen(|seen| seen.infos);
    let back = async {
        while leaving.seen(|seen| seen.infos) == before {
            client.server_info().await.unwrap();
        }
    };
    tokio::time::timeout(AMPLE, back).await.expect("it gets calls again once it serves");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_in_order_fails_no_call_and_is_not_held_up() {
    for _ in 0..5 {
        let staying = Scripted::start().await;
        let mut leaving = Scripted::start().await;
        let client = client(&[&staying, &leaving]);
        let over = AtomicBool::new(false);
        let callers = (0..32).map(async |caller: u32| {
            let slate = Some(BuildSlateRequest { listener_id: caller.to_string(), ..slate() });
            let request = GetScoresRequest { slate, explain: false };
            while !over.load(Ordering::Relaxed) {
                client.get_scores(&request).await.expect("no call fails");
            }
        });
        let stopping = async {
            leaving.until(|seen| seen.scores > 100).await;
            tokio::time::timeout(AMPLE, leaving.stop()).await.expect("nothing holds it up");
            let before = staying.seen(|seen| seen.scores);
            staying.until(|seen| seen.scores > before + 100).await;
            over.store(true, Ordering::Relaxed);
        };
        tokio::join!(futures::future::join_all(callers), stopping);
    }
}

#[tokio::test(start_paused = true)]
async fn the_deadline_is_sent_and_kept_by_this_side_too() {
    let node = Scripted::start().await;
    node.ignore_scores();
    let deadlines = Deadlines { slate: Duration::from_millis(80), ..Deadlines::default() };
    let client = Client::connect(caller_env(), ClientConfig { deadlines, ..config(&[&node]) }).unwrap();
    let begun = Instant::now();
    let error = client.finish_slate(&finish()).await.unwrap_err();
    assert!(begun.elapsed() >= Duration::from_millis(80) && begun.elapsed() < AMPLE);
    assert!(matches!(error, CallError::Unknown { .. }), "{error}");
    assert!(error.to_string().contains("80ms"), "{error}");
    let timeout = node.seen(|seen| seen.timeouts[0].clone());
    let nanos: u64 = timeout.strip_suffix('n').expect("nanoseconds").parse().unwrap();
    assert!((1_000_000..=80_000_000).contains(&nanos), "{timeout}");
}

#[tokio::test(start_paused = true)]
async fn unreachable_addresses_are_named_at_once_or_after_the_deadline() {
    let address = closed_address();
    let deadlines = Deadlines::each(Duration::from_millis(100));
    let client =
        Client::connect(caller_env(), ClientConfig { deadlines, ..ClientConfig::new([address.clone()]) }).unwrap();
    let begun = Instant::now();
    let error = client.server_info().await.unwrap_err();
    assert!(begun.elapsed() >= Duration::from_millis(20), "several tries were made");
    assert!(error.to_string().contains(&format!("http://{address}")), "{error}");
    let deadlines = Deadlines::each(AMPLE);
    let config = ClientConfig { deadlines, fail_fast: true, ..ClientConfig::new([address, closed_address()]) };
    let begun = Instant::now();
    let error = Client::connect(caller_env(), config).unwrap().server_info().await.unwrap_err();
    assert!(matches!(error, CallError::Unreachable(_)) && begun.elapsed() < AMPLE / 2, "{error}");
}

#[tokio::test(start_paused = true)]
async fn only_events_without_a_final_result_are_reported_again() {
    use OutcomeStatus as S;
    let node = Scripted::start().await;
    node.report(Ok(vec![result(S::Billed), result(S::Unavailable), result(S::Unknown), result(S::Unknown)]));
    node.report(Ok(vec![result(S::Billed), result(S::Duplicate), result(S::RefusedClosed)]));
    let reported = client(&[&node]).report((1..=4).map(event).collect()).await.unwrap();
    let seen: Vec<_> = reported.iter().map(|r| (r.status, r.maybe_applied, r.tries)).collect();
    let expected = [(S::Billed, false, 1), (S::Billed, false, 2), (S::Duplicate, true, 2), (S::RefusedClosed, true, 2)];
    assert_eq!(seen, expected);
    assert_eq!(node.seen(|seen| seen.reports.iter().map(Vec::len).collect::<Vec<_>>()), [4, 3]);
    assert!(reported.iter().take(3).all(|r| r.acknowledged()) && !reported[3].acknowledged());
}

#[tokio::test(start_paused = true)]
async fn a_doubt_the_server_had_is_passed_on() {
    let node = Scripted::start().await;
    let mut retried = result(OutcomeStatus::Duplicate);
    retried.retried = true;
    node.report(Ok(vec![retried, result(OutcomeStatus::Duplicate)]));
    let reported = client(&[&node]).report(vec![event(1), event(2)]).await.unwrap();
    assert_eq!(reported.iter().map(|r| r.maybe_applied).collect::<Vec<_>>(), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn when_the_time_is_up_each_event_says_whether_it_may_count() {
    let node = Scripted::start().await;
    node.report(Err(refusal(Code::Unavailable, reason::UNAVAILABLE)));
    let mut later = ErrorDetails::with_error_info(reason::UNAVAILABLE, DOMAIN, HashMap::<String, String>::new());
    later.set_retry_info(Some(10 * AMPLE));
    node.report(Err(Status::with_error_details(Code::Unavailable, "later than you can wait", later)));
    let reported = client(&[&node]).report(vec![event(1)]).await.unwrap();
    let Reported { status, maybe_applied, tries, .. } = reported[0];
    assert_eq!((status, maybe_applied, tries), (OutcomeStatus::Unavailable, false, 2));

    let deadlines = Deadlines { report: Duration::from_millis(60), ..Deadlines::default() };
    let node = Scripted::start().await;
    node.hold_reports(true);
    let hasty = Client::connect(caller_env(), ClientConfig { deadlines, ..config(&[&node]) }).unwrap();
    let reported = hasty.report(vec![event(1)]).await.unwrap();
    assert_eq!((reported[0].status, reported[0].maybe_applied), (OutcomeStatus::Unknown, true));
}

#[tokio::test(start_paused = true)]
async fn the_token_goes_along_with_each_call_and_shows_nowhere() {
    let node = Scripted::start().await;
    let client =
        Client::connect(caller_env(), ClientConfig { token: Some("s3cret".into()), ..config(&[&node]) }).unwrap();
    client.get_scores(&request()).await.unwrap();
    client.report(vec![event(1)]).await.unwrap();
    assert_eq!(node.seen(|seen| seen.authorizations.clone()), ["Bearer s3cret", "Bearer s3cret"]);
    node.score(Err(Status::unauthenticated("no")));
    let error = client.get_scores(&request()).await.unwrap_err();
    assert!(!format!("{error:?} {error} {client:?}").contains("s3cret"));
}

#[tokio::test(start_paused = true)]
async fn a_header_goes_with_every_attempt_of_the_client_that_has_it() {
    let node = Scripted::start().await;
    let client = Client::connect(caller_env(), config(&[&node])).unwrap();
    node.score(Err(Status::unavailable("try again")));
    client.with_header("Traceparent", "00-a-b-01").unwrap().get_scores(&request()).await.unwrap();
    client.get_scores(&request()).await.unwrap();
    assert_eq!(node.seen(|seen| seen.trace_parents.clone()), ["00-a-b-01", "00-a-b-01"]);
    for (name, value) in [("Authorization", "x"), ("grpc-timeout", "1S"), ("a b", "x"), ("a", "x\n"), ("a", "é")] {
        assert!(client.with_header(name, value).unwrap_err().to_string().contains(name));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_call_is_repeated_only_if_the_token_has_a_successor() {
    for (reread, sent) in [
        (Some("new\n"), &["Bearer old", "Bearer new"][..]),
        (Some("old"), &["Bearer old"]),
        (Some(""), &["Bearer old"]),
        (None, &["Bearer old"]),
    ] {
        let node = Scripted::start().await;
        let reread_token: Reread = Arc::new(move || reread.map(str::to_owned));
        let config = ClientConfig { token: Some("old".into()), reread_token: Some(reread_token), ..config(&[&node]) };
        let client = Client::connect(caller_env(), config).unwrap();
        node.score(Err(Status::unauthenticated("revoked")));
        assert_eq!(client.get_scores(&request()).await.is_ok(), sent.len() == 2, "{reread:?}");
        assert_eq!(node.seen(|seen| seen.authorizations.clone()), sent);
        // The new token has no successor.
        node.score(Err(Status::unauthenticated("revoked")));
        assert!(matches!(client.get_scores(&request()).await, Err(CallError::Refused(_))));
    }
}

/// Batches that are sent only when they are full or flushed.
fn batches(events: usize) -> BatcherConfig {
    BatcherConfig { batch_events: events, max_age: AMPLE, ..BatcherConfig::default() }
}

#[tokio::test(start_paused = true)]
async fn a_full_batch_is_sent_at_once_and_each_event_gets_its_result() {
    let node = Scripted::start().await;
    node.report(Ok(vec![result(OutcomeStatus::Billed), result(OutcomeStatus::InvalidToken)]));
    let batcher = OutcomeBatcher::new(client(&[&node]), batches(2));
    let one = batcher.send(event(1)).unwrap();
    let two = batcher.send(event(2)).unwrap();
    assert_eq!(one.await.unwrap().status, OutcomeStatus::Billed);
    assert_eq!(two.await.unwrap().status, OutcomeStatus::InvalidToken);
    assert_eq!(batcher.pending_events(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_lonely_event_goes_when_it_is_old_enough() {
    let node = Scripted::start().await;
    let config = BatcherConfig { max_age: Duration::from_millis(5), ..batches(1_000) };
    let batcher = OutcomeBatcher::new(client(&[&node]), config);
    assert!(batcher.send(event(1)).unwrap().await.unwrap().acknowledged());
}

#[tokio::test(start_paused = true)]
async fn the_bounds_hold_and_a_waiting_sender_goes_on_when_there_is_room() {
    let node = Scripted::start().await;
    node.hold_reports(true);
    let bounds = [
        BatcherConfig { pending_events: 3, batches_in_flight: 1, ..batches(1) },
        // Three tokens of one byte each, with their overhead.
        BatcherConfig { pending_bytes: 3 * 257, batches_in_flight: 1, ..batches(1) },
    ];
    for config in bounds {
        node.hold_reports(true);
        let batcher = OutcomeBatcher::new(client(&[&node]), config);
        let mut receipts = Vec::new();
        for i in 0..3 {
            receipts.push(batcher.send(event(i)).unwrap());
        }
        assert!(matches!(batcher.send(event(9)), Err(SendError::Full(event)) if event.token == [9]));
        let mut waiting = Box::pin(batcher.send_waiting(event(4)));
        assert!(futures::poll!(&mut waiting).is_pending());
        node.hold_reports(false);
        assert!(waiting.await.unwrap().await.unwrap().acknowledged());
        for receipt in receipts {
            assert!(receipt.await.unwrap().acknowledged());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_sends_what_waits_and_returns_when_it_is_settled() {
    let node = Scripted::start().await;
    let batcher = OutcomeBatcher::new(client(&[&node]), batches(1_000));
    batcher.flush().await;
    let receipt = batcher.send(event(1)).unwrap();
    batcher.flush().await;
    assert_eq!(batcher.pending_events(), 0);
    assert!(receipt.await.unwrap().acknowledged());
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_patient_only_once_and_only_while_nobody_waits_for_it() {
    let node = Scripted::start().await;
    let config = BatcherConfig { max_age: Duration::ZERO, ..batches(3) };
    let batcher = OutcomeBatcher::new(client(&[&node]), config);
    node.report(Ok(vec![result(OutcomeStatus::Unavailable)]));
    assert!(batcher.send(event(1)).unwrap().await.unwrap().acknowledged());
    let full = [2, 3, 4].map(|token| batcher.send(event(token)).unwrap());
    futures::future::join_all(full).await;
    let flushed = batcher.send(event(5)).unwrap();
    batcher.flush().await;
    assert!(flushed.await.unwrap().acknowledged());
    let small = OutcomeBatcher::new(client(&[&node]), BatcherConfig { pending_events: 2, ..config });
    assert!(small.send(event(6)).unwrap().await.unwrap().acknowledged());
    assert_eq!(node.seen(|seen| (seen.patience.clone(), seen.flushes)), (vec![true, false, false, false, false], 0));
}

#[tokio::test(start_paused = true)]
async fn a_flush_ends_the_wait_of_a_patient_batch_and_survives_an_older_node() {
    let node = Scripted::start().await;
    node.hold_reports(true);
    let batcher = OutcomeBatcher::new(client(&[&node]), BatcherConfig { max_age: Duration::ZERO, ..batches(3) });
    let receipt = batcher.send(event(1)).unwrap();
    node.until(|seen| seen.patience == [true]).await;
    tokio::join!(batcher.flush(), async {
        node.until(|seen| seen.flushes == 1).await;
        node.hold_reports(false);
    });
    let reported = receipt.await.unwrap();
    assert_eq!((reported.status, reported.tries), (OutcomeStatus::Billed, 1));
}

#[tokio::test(start_paused = true)]
async fn closing_reports_everything_even_without_receipts() {
    let node = Scripted::start().await;
    let batcher = OutcomeBatcher::new(client(&[&node]), BatcherConfig { batches_in_flight: 2, ..batches(10) });
    for i in 0..95 {
        drop(batcher.send(event(i)).unwrap());
    }
    assert_eq!(batcher.close().await, []);
    let events: usize = node.seen(|seen| seen.reports.iter().map(Vec::len).sum());
    assert_eq!(events, 95);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_batch_is_told_to_each_of_its_events() {
    let node = Scripted::start().await;
    node.report(Err(Status::invalid_argument("too odd")));
    let batcher = OutcomeBatcher::new(client(&[&node]), batches(2));
    let one = batcher.send(event(1)).unwrap();
    let two = batcher.send(event(2)).unwrap();
    for receipt in [one, two] {
        assert!(matches!(receipt.await, Err(CallError::Refused(_))));
    }
}
