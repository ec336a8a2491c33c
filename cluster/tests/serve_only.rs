//! Serve-only nodes come and go without holding a shard, voting, or holding anything up.

use std::{sync::Arc, time::Duration};

use andante_cluster::{
    Host, NodeId,
    directory::{OperationKind, OperationState},
    host::{Begin, FatalReason, Join, OperationError, StartError},
    peer::{self, JoinRequest},
    placement::plan::Goal,
    storage::memory::MemoryStores,
};
use tokio::sync::watch;

use crate::{
    nodes::{Configure, Nodes},
    operations::{operation, run},
    toy::{env, shards, soon},
};

const HOLDING_SHARDS: Configure = |config| config.feature_level = 5;
const SERVING: Configure = |config| (config.feature_level, config.serve_only) = (5, true);

fn host(nodes: &Nodes, at: usize) -> Arc<Host> {
    nodes.members[at].host.clone().expect("runs")
}

fn serve_only(nodes: &Nodes) -> Vec<NodeId> {
    nodes.directory().serve_only.keys().copied().collect()
}

#[tokio::test(start_paused = true)]
async fn they_join_and_leave_without_a_vote_a_replica_or_a_failed_write() {
    let mut nodes = Nodes::start_with(2, 3, HOLDING_SHARDS).await;
    nodes.spread(3).await;
    nodes.led_as_preferred().await;
    let before = nodes.directory();
    let (stop, stopped) = watch::channel(false);
    let writer = nodes.write_on(stopped);
    nodes.configure = SERVING;
    nodes.add().await;
    nodes.add().await;
    nodes.until("both are listed", |nodes| serve_only(nodes) == [4, 5]).await;
    assert_eq!(nodes.add_ones().await, [5, 5], "writes pass through every node");
    // With two more ordinary nodes, five would vote.
    nodes.directory_becomes(&[1, 2, 3], &[]).await;
    assert!(shards(&host(&nodes, 3)).all(|shard| !host(&nodes, 3).has_replica(shard)));
    let refused =
        host(&nodes, 3).begin_operation(operation(OperationKind::Drain, 4), Begin::Goal(Goal::Empty(4)), soon()).await;
    assert!(matches!(&refused, Err(OperationError::Refused(why)) if why.contains("serve-only")), "{refused:?}");

    nodes.stop(3).await;
    nodes.until("one has left", |nodes| serve_only(nodes) == [5]).await;
    nodes.run(3).await;
    nodes.until("it is back as a new node", |nodes| serve_only(nodes) == [5, 6]).await;
    let now = nodes.directory();
    let generations = [&before, &now].map(|directory| directory.cluster.as_ref().map(|it| it.placement_generation));
    assert_eq!((generations[0], &before.replicas), (generations[1], &now.replicas));
    stop.send_replace(true);
    assert!(writer.await.expect("no write failed") > 0);
    nodes.members.reverse();
    nodes.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn one_that_disappears_holds_up_no_operation_and_is_forgotten() {
    let mut nodes = Nodes::start_with(2, 2, HOLDING_SHARDS).await;
    nodes.configure = SERVING;
    nodes.add().await;
    nodes.members.pop().and_then(|member| member.host).expect("runs").halt().await.expect("ends");
    nodes.configure = HOLDING_SHARDS;
    nodes.add().await;
    nodes
        .until("the new node has its share", |nodes| {
            nodes.directory().cluster.iter().all(|it| it.balanced_node_id == 4)
        })
        .await;
    let done = run(&host(&nodes, 0), operation(OperationKind::Maintain, 2), Goal::Replicate).await;
    assert_eq!(done.state(), OperationState::Done);

    nodes.hosts().for_each(|host| host.set_heal_after(Some(Duration::from_secs(2))));
    nodes.until("it is forgotten", |nodes| nodes.directory().has_forgotten(3)).await;
    nodes.directory_becomes(&[1, 2, 4], &[]).await;
    nodes.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn one_that_was_forgotten_while_it_ran_stops_and_can_start_again() {
    let mut nodes = Nodes::start_with(1, 1, HOLDING_SHARDS).await;
    nodes.configure = SERVING;
    nodes.add().await;
    // Another one names the same address, and so takes its place.
    let request = JoinRequest {
        address: host(&nodes, 1).peer_addr().to_string(),
        serve_only_level: 5,
        nonce: vec![7; 16].into(),
        ..Default::default()
    };
    let join = Join { addresses: vec![host(&nodes, 0).peer_addr().to_string()], token: String::new() };
    let env = env(MemoryStores::default());
    peer::join(&env, &join, None, request, soon()).await.expect("is admitted");
    let forgotten = nodes.members[1].host.take().expect("runs");
    nodes.until("it stops", |_| *forgotten.fatal().borrow() == Some(FatalReason::Forgotten)).await;
    forgotten.halt().await.expect("ends");
    nodes.run(1).await;
    assert_eq!(host(&nodes, 1).identity().node_id, 4);
    nodes.members.reverse();
    nodes.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn a_data_directory_keeps_its_kind() {
    let mut nodes = Nodes::start_with(1, 2, HOLDING_SHARDS).await;
    nodes.spread(2).await;
    nodes.stop(1).await;
    nodes.configure = SERVING;
    assert!(matches!(nodes.try_run(1).await, Err(StartError::HoldsShards(2))));
    nodes.add().await;
    nodes.stop(2).await;
    nodes.configure = HOLDING_SHARDS;
    assert!(matches!(nodes.try_run(2).await, Err(StartError::WasServeOnly)));
    nodes.run(1).await;
    assert_eq!(host(&nodes, 1).identity().node_id, 2);
    nodes.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_an_older_level_refuses_them() {
    let mut nodes = Nodes::start_with(1, 1, |config| config.feature_level = 4).await;
    nodes.configure = SERVING;
    let refused = nodes.try_add().await.expect_err("is refused").to_string();
    assert!(refused.contains("a serve-only node needs a cluster of feature level 5"), "{refused}");
    assert_eq!(nodes.directory().members().count(), 1);
    // The refused start has left nothing that would keep the node from joining in the usual way.
    nodes.configure = |config| (config.feature_level, config.hold_upgrade) = (5, true);
    nodes.run(1).await;
    nodes.spread(2).await;
    nodes.shut_down().await;
}
