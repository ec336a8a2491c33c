//! One listener's slates go to one node.

use andante_api::hold_out::listener_hash;
use andante_client::{Client, HoldOut, RankRequest, Scores};
use futures::future::join_all;
use tonic::Code;

use crate::{scripted::Scripted, slates::candidates, warm_client};

async fn three_nodes() -> [Scripted; 3] {
    [Scripted::start().await, Scripted::start().await, Scripted::start().await]
}

/// The positions of the nodes, with the listener's own one first.
pub(crate) fn order_of(nodes: &[Scripted], listener_id: &str) -> Vec<usize> {
    let mut order: Vec<usize> = (0..nodes.len()).collect();
    order.sort_by_key(|node| std::cmp::Reverse(listener_hash(&nodes[*node].addr.to_string(), listener_id)));
    order
}

/// The calls of BuildSlate, GetScores and FinishSlate that a node has got.
fn calls(node: &Scripted) -> [usize; 3] {
    node.seen(|seen| [seen.slates.len(), seen.scores, seen.finishes.len()])
}

async fn build_both(client: &Client, request: &RankRequest) {
    let nobody = HoldOut::default();
    assert!(client.build_slate(request, 1, &nobody).await.error.is_none());
    let rank = |_: &Scores| vec!["a".to_owned()];
    assert!(client.build_scored_slate(request, rank, &[], &nobody).await.error.is_none());
}

#[tokio::test(start_paused = true)]
async fn the_parallel_requests_of_a_listener_reach_one_node_from_every_client() {
    let nodes = three_nodes().await;
    let [first, second, third] = &nodes;
    let clients = [warm_client(&[first, second, third]).await, warm_client(&[third, first, second]).await];
    let request = candidates();
    join_all(clients.iter().cycle().take(6).map(|client| build_both(client, &request))).await;
    let order = order_of(&nodes, "anna");
    assert_eq!([0, 1, 2].map(|rank| calls(&nodes[order[rank]])), [[6; 3], [0; 3], [0; 3]]);
}

#[tokio::test(start_paused = true)]
async fn only_the_listeners_of_a_stopped_node_move() {
    let mut nodes = three_nodes().await;
    let client = warm_client(&nodes.each_ref()).await;
    nodes[0].stop().await;
    for number in 0..60 {
        let request = RankRequest { listener_id: format!("listener-{number}"), ..candidates() };
        let expected = order_of(&nodes, &request.listener_id).into_iter().find(|node| *node != 0).unwrap();
        let before = calls(&nodes[expected]);
        build_both(&client, &request).await;
        assert_eq!(calls(&nodes[expected]), before.map(|count| count + 1), "listener {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_goes_to_the_next_best_node_and_the_second_call_follows_it() {
    let nodes = three_nodes().await;
    // With a header, a failure ejects no node, so only the slate itself remembers it.
    let client = warm_client(&nodes.each_ref()).await.with_header("traceparent", "00-a-b-01").unwrap();
    let order = order_of(&nodes, "anna");
    nodes[order[0]].screen_scores(|_, _| Some(Code::Internal));
    build_both(&client, &candidates()).await;
    assert_eq!([0, 1, 2].map(|rank| calls(&nodes[order[rank]])), [[1, 1, 0], [1; 3], [0; 3]]);
}
