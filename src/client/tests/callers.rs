//! One caller's headers, deadline or request never affect the calls of another.

use std::time::Duration;

use andante_api::{MESSAGE_BYTES_MAX, v1::OutcomeEvent};
use andante_client::{BatcherConfig, CallError, Client, Deadlines, HoldOut, OutcomeBatcher, RankRequest};
use andante_virtual_time::wait_a_moment;
use tokio::time::timeout;
use tonic::Code;

use crate::{
    AMPLE, affinity::order_of, client, event, request, scripted::Scripted, slate, slates::candidates, warm_client,
};

async fn build_slate(client: &Client, request: &RankRequest) -> Result<(), CallError> {
    client.build_slate(request, 2, &HoldOut::default()).await.error.map_or(Ok(()), Err)
}

#[tokio::test(start_paused = true)]
async fn a_call_that_causes_its_own_failure_begins_no_outage() {
    let node = Scripted::start().await;
    node.screen_scores(|trace_parent, request| {
        let is_odd = trace_parent.is_some() || request.listener_id.len() > 100;
        is_odd.then_some(Code::Internal)
    });
    let client = client(&[&node]);
    let odd_calls = [
        (client.with_header("traceparent", "odd").unwrap(), candidates()),
        (client.with_deadlines(Deadlines::each(Duration::from_millis(1))), candidates()),
        (client.clone(), RankRequest { listener_id: "x".repeat(200_000), ..candidates() }),
    ];
    for (caller, request) in odd_calls {
        assert!(build_slate(&caller, &request).await.unwrap_err().transient());
        build_slate(&client, &candidates()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_begins_and_ends_behind_a_proxy_that_routes_by_a_header() {
    for without_route in [Code::Unavailable, Code::Unimplemented] {
        let node = Scripted::start().await;
        node.screen_scores(move |route, _| route.is_none().then_some(without_route));
        let routed = client(&[&node]).with_header("traceparent", "route").unwrap();
        let request = candidates();
        node.ignore_scores();
        let outage = async {
            // A timeout of zero passes only if the call is ready when it is first polled.
            while timeout(Duration::ZERO, build_slate(&routed, &request)).await.is_err() {
                build_slate(&routed, &request).await.unwrap_err();
            }
        };
        timeout(AMPLE, outage).await.unwrap();

        node.answer_scores();
        let recovery = async {
            while build_slate(&routed, &request).await.is_err() {
                wait_a_moment().await;
            }
        };
        timeout(AMPLE, recovery).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_its_calls_after_it_has_failed_those_with_an_odd_header() {
    let nodes = [Scripted::start().await, Scripted::start().await];
    let order = order_of(&nodes, &slate().listener_id);
    nodes[order[0]].screen_scores(|trace_parent, _| trace_parent.map(|_| Code::Internal));
    let client = warm_client(&nodes.each_ref()).await;
    let odd = client.with_header("traceparent", "odd").unwrap();
    for _ in 0..5 {
        odd.request_slate(&slate()).await.unwrap();
        client.request_slate(&slate()).await.unwrap();
    }
    // The listener's second node gets only the retries of the odd calls.
    assert_eq!(nodes[order[1]].seen(|seen| (seen.slates.len(), seen.trace_parents.len())), (5, 5));
}

#[tokio::test(start_paused = true)]
async fn headers_that_would_break_the_shared_connection_are_not_sent() {
    let node = Scripted::start().await;
    let value = "x".repeat(9_000);
    let odd = client(&[&node]).with_header("a", &value).unwrap().with_header("b", &value).unwrap();
    let error = odd.get_scores(&request()).await.unwrap_err();
    assert!(matches!(&error, CallError::Refused(status) if status.code() == Code::InvalidArgument), "{error}");
    assert_eq!(node.seen(|seen| seen.scores), 0);
}

#[tokio::test(start_paused = true)]
async fn a_huge_token_does_not_make_its_batch_too_large() {
    let node = Scripted::start().await;
    let batcher = OutcomeBatcher::new(client(&[&node]), BatcherConfig::default());
    batcher.send(OutcomeEvent { token: vec![1; MESSAGE_BYTES_MAX], ..event(1) }).unwrap();
    batcher.send(event(2)).unwrap();
    batcher.close().await;
    let lengths = node.seen(|seen| seen.reports.concat().iter().map(|event| event.token.len()).collect::<Vec<_>>());
    assert_eq!(lengths, [65, 1]);
}
