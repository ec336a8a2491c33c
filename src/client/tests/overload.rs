//! Slates on nodes that are overloaded, slow or frozen.

use std::time::Duration;

use andante_api::reason;
use andante_client::{Client, HoldOut, Slate};
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::{affinity::order_of, refusal, scripted::Scripted, slates::candidates, warm_client};

async fn slate(client: &Client) -> Slate {
    client.build_slate(&candidates(), 1, &HoldOut::default()).await
}

/// Two nodes, of which the first is the listener's own one.
async fn two_nodes() -> ([Scripted; 2], Client) {
    let mut nodes = [Scripted::start().await, Scripted::start().await];
    if order_of(&nodes, "anna")[0] == 1 {
        nodes.reverse();
    }
    let client = warm_client(&nodes.each_ref()).await;
    (nodes, client)
}

fn calls(nodes: &[Scripted; 2]) -> [usize; 2] {
    nodes.each_ref().map(|node| node.seen(|seen| seen.slates.len()))
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_node_gets_no_retry_and_fewer_calls_until_it_has_recovered() {
    let (nodes, client) = two_nodes().await;
    for _ in 0..100 {
        nodes[0].slate(Err(refusal(Code::ResourceExhausted, reason::OVERLOADED)));
    }
    let begun = Instant::now();
    for _ in 0..100 {
        let error = slate(&client).await.error.expect("it has no promotion");
        assert_eq!(error.status().map(tonic::Status::code), Some(Code::ResourceExhausted));
    }
    assert!(begun.elapsed() < Duration::from_millis(100), "no listener waits");
    assert_eq!(calls(&nodes), [4, 0]);

    sleep(Duration::from_secs(3)).await;
    slate(&client).await;
    assert_eq!(calls(&nodes), [5, 0]);
}

#[tokio::test(start_paused = true)]
async fn every_reply_within_the_deadline_is_used_and_a_slow_node_is_soon_asked_alone() {
    let (nodes, client) = two_nodes().await;
    nodes.iter().for_each(|node| node.delay_slates(Duration::from_millis(700)));
    for _ in 0..10 {
        assert!(slate(&client).await.error.is_none());
    }
    assert_eq!(calls(&nodes), [10, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_frozen_node_costs_its_listener_half_of_the_deadline() {
    let (nodes, client) = two_nodes().await;
    slate(&client).await;
    nodes[0].ignore_scores();
    let begun = Instant::now();
    assert!(slate(&client).await.error.is_none());
    assert!((500..510).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
    assert_eq!(calls(&nodes), [2, 1]);
}
