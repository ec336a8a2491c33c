//! Operations on real nodes, under writes of which none may fail.

use std::{collections::BTreeSet, sync::Arc};

use andante_cluster::{
    Host, NodeId, ShardId,
    directory::{Directory, Operation, OperationKind, OperationState},
    host::{Answerer, Balancing, Begin, ChangeOperation, FatalReason, Leadership, OperationError},
    placement::plan::Goal,
};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, ready};
use tokio::{
    sync::watch,
    time::{Duration, Instant, interval, timeout},
};

use crate::nodes::Nodes;
use crate::toy::{shards, soon};

pub(crate) fn operation(kind: OperationKind, node: NodeId) -> Operation {
    let mut operation = Operation {
        node_id: node,
        owner: "a test".into(),
        moves_at_once: 4,
        step_timeout_ms: 60_000,
        ..Default::default()
    };
    operation.set_kind(kind);
    operation
}

/// Begins an operation through a host and waits for its end.
pub(crate) async fn run(host: &Host, operation: Operation, goal: Goal) -> Arc<Operation> {
    let begun = host
        .begin_operation(operation, Begin::Goal(goal), soon())
        .await
        .expect("begins")
        .expect("there is something to do");
    ended(host, begun.operation_id).await
}

async fn ended(host: &Host, id: u64) -> Arc<Operation> {
    let mut directory = host.directory();
    let over = directory.wait_for(|now| now.operations.get(&id).is_some_and(|operation| !operation.is_open()));
    let over = timeout(Duration::from_secs(100), over).await;
    let Ok(Ok(now)) = over else { panic!("no end: {:?}", host.directory().borrow().operations[&id]) };
    now.operations[&id].clone()
}

fn leader(host: &Host, shard: ShardId) -> Option<NodeId> {
    match *host.leadership(shard).borrow() {
        Leadership::Leader { .. } => Some(host.identity().node_id),
        Leadership::Follower { leader } => leader,
    }
}

#[tokio::test(start_paused = true)]
async fn shards_leave_nodes_without_a_failed_write() {
    let nodes = Nodes::start(8, 5).await;
    nodes.spread(3).await;
    nodes.led_as_preferred().await;
    let host = nodes.members[0].host.clone().expect("runs");
    let (stop, stopped) = watch::channel(false);
    let writer = nodes.write_on(stopped);

    let shard = ShardId(3);
    let target = nodes.directory().replicas[&shard].target.clone();
    let done = run(&host, operation(OperationKind::Transfer, 0), Goal::Lead { shard, node: target[1] }).await;
    assert_eq!((done.state(), leader(&host, shard)), (OperationState::Done, Some(target[1])), "{done:?}");

    let to = *nodes.directory().nodes.keys().find(|node| !target.contains(node)).expect("five nodes, three replicas");
    let done = run(&host, operation(OperationKind::Move, 0), Goal::Move { shard, from: target[0], to }).await;
    let here = nodes.directory().replicas[&shard].clone();
    assert!(done.state() == OperationState::Done && here.nodes.contains(&to) && !here.nodes.contains(&target[0]));

    let done = run(&host, operation(OperationKind::Drain, 2), Goal::Empty(2)).await;
    assert_eq!(done.state(), OperationState::Done, "{done:?}");
    assert!(nodes.directory().replicas.values().all(|here| !here.nodes.contains(&2)));
    let drained = nodes.members[1].host.as_ref().expect("runs");
    nodes.until("everything has gone", |_| (0..8).all(|shard| !drained.has_replica(ShardId(shard)))).await;

    // Node 2 may lead the directory: it transfers that leadership before it leaves.
    let done = run(&host, operation(OperationKind::Decommission, 2), Goal::Empty(2)).await;
    assert_eq!(done.result, "0 of 0 steps are done; node 2 was removed from the cluster");
    let mut fatal = drained.fatal();
    let stops = fatal.wait_for(Option::is_some);
    let why = timeout(Duration::from_secs(60), stops).await.expect("it stops").expect("runs").clone();
    assert_eq!(why, Some(FatalReason::TakenOut));

    let done = run(&host, operation(OperationKind::Drain, 3), Goal::Empty(3)).await;
    assert_eq!(done.state(), OperationState::Done, "{done:?}");
    // Only three nodes still accept replicas: none of them can leave.
    let refused = host.begin_operation(operation(OperationKind::Drain, 4), Begin::Goal(Goal::Empty(4)), soon()).await;
    let Err(OperationError::Refused(why)) = refused else { panic!("{refused:?}") };
    assert!(why.contains("node 3 is cordoned"), "{why}");
    stop.send_replace(true);
    assert!(writer.await.expect("no write failed") > 0);
}

#[tokio::test(start_paused = true)]
async fn what_was_on_a_node_that_stays_away_is_rebuilt_elsewhere_and_a_new_one_gets_its_share() {
    let mut nodes = Nodes::start(6, 4).await;
    nodes.spread(3).await;
    let moved = |nodes: &Nodes| nodes.directory().operations.len();
    let after = Duration::from_secs(2);
    let moved_before = moved(&nodes);
    nodes.stop(0).await;
    let is_away = |nodes: &Nodes| nodes.hosts().all(|host| host.away(1) > Some(after));
    nodes.until("it is away for longer than will be allowed", is_away).await;
    assert_eq!(moved(&nodes), moved_before, "nobody has said that it should be done without");
    nodes.hosts().for_each(|host| host.set_heal_after(Some(after)));
    nodes
        .until("nobody waits for node 1 any more", |nodes| {
            nodes.directory().replicas.values().all(|here| here.settled() && !here.nodes.contains(&1))
        })
        .await;
    let healed = nodes.directory().operations.values().next_back().cloned().expect("an operation");
    assert_eq!((healed.kind(), healed.owner.as_str()), (OperationKind::Heal, "andante"));

    // The cluster is now older than a node may be away. That does not count against a new node.
    nodes.add().await;
    let has_share = |nodes: &Nodes| {
        let directory = nodes.directory();
        directory.replicas.values().filter(|here| here.settled() && here.nodes.contains(&5)).count() >= 4
    };
    nodes.until("node 5 has its share", has_share).await;
    nodes.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_comes_back_in_time_keeps_what_it_has() {
    let mut nodes = Nodes::start(6, 4).await;
    nodes.spread(3).await;
    nodes.hosts().for_each(|host| host.set_heal_after(Some(Duration::from_secs(100))));
    let is_level = |nodes: &Nodes| nodes.directory().cluster.as_ref().is_some_and(|now| now.balanced_node_id == 4);
    nodes.until("nothing is to be done any more", is_level).await;
    let before = nodes.directory();
    nodes.stop(0).await;
    let is_away = |nodes: &Nodes| nodes.hosts().all(|host| host.away(1) > Some(Duration::from_secs(2)));
    nodes.until("its absence was noticed", is_away).await;
    nodes.run(0).await;
    nodes.spread(3).await;
    let now = nodes.directory();
    let targets =
        |directory: &Directory| directory.replicas.values().map(|here| here.target.clone()).collect::<Vec<_>>();
    assert_eq!((now.operations.len(), targets(&now)), (before.operations.len(), targets(&before)));
    nodes.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn one_shard_of_a_drain_stays_if_that_is_cancelled_and_the_others_go() {
    let nodes = Nodes::start(6, 5).await;
    nodes.spread(3).await;
    nodes.led_as_preferred().await;
    let host = nodes.members[0].host.clone().expect("runs");
    let slowly = Operation { moves_at_once: 1, ..operation(OperationKind::Drain, 2) };
    let begun = host.begin_operation(slowly, Begin::Goal(Goal::Empty(2)), soon()).await.expect("begins");
    let begun = begun.expect("there is something to do");
    let last = ShardId(begun.steps.last().expect("it has steps").shard);
    let change = ChangeOperation {
        operation_id: begun.operation_id,
        cancel_shard: Some(last.0),
        owner: "a test".into(),
        ..Default::default()
    };
    host.change_operation(change, soon()).await.expect("its turn has not come");
    let ended = ended(&host, begun.operation_id).await;
    assert_eq!(ended.state(), OperationState::Cancelled, "{ended:?}");
    let directory = host.directory().borrow().clone();
    let left: Vec<ShardId> =
        directory.replicas.iter().filter(|(_, here)| here.target.contains(&2)).map(|(shard, _)| *shard).collect();
    assert_eq!(left, [last]);
    assert!(directory.replicas[&last].settled() && directory.nodes[&2].cordon.is_none());
    nodes.shut_down().await;
}

/// Shards whose leaders have ten thousand tasks a second, wherever they are led. The others have none.
#[derive(Clone)]
struct Popular {
    shards: BTreeSet<ShardId>,
    since: Instant,
}

impl Answerer for Popular {
    fn answer(&self, _from: NodeId, _question: Bytes) -> BoxFuture<'static, Bytes> {
        ready(Bytes::new()).boxed()
    }

    fn tasks(&self, shard: ShardId) -> u64 {
        if self.shards.contains(&shard) { self.since.elapsed().as_millis() as u64 * 10 } else { 0 }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_leads_the_popular_shards_gives_one_away() {
    let nodes = Nodes::start(6, 3).await;
    nodes.spread(3).await;
    nodes.led_as_preferred().await;
    let host = nodes.members[0].host.clone().expect("runs");
    let popular: BTreeSet<ShardId> = shards(&host).filter(|shard| leader(&host, *shard) == Some(1)).collect();
    assert_eq!(popular.len(), 2, "equally many each");
    let busy = Popular { shards: popular.clone(), since: Instant::now() };
    nodes.hosts().for_each(|host| host.set_answerer(busy.clone()));

    // Without a measurement of the load there is nothing to rebalance.
    let rebalance = operation(OperationKind::Rebalance, 0);
    let mut looks = interval(Duration::from_millis(200));
    let begun = timeout(Duration::from_secs(100), async {
        loop {
            looks.tick().await;
            let begun = host.begin_operation(rebalance.clone(), Begin::Goal(Goal::Balance), soon()).await;
            if let Some(begun) = begun.expect("it can be planned") {
                return begun;
            }
        }
    });
    let done = ended(&host, begun.await.expect("the load is noticed").operation_id).await;
    assert_eq!(done.state(), OperationState::Done, "{done:?}");
    // The executor has observed the result already, the other nodes may not have.
    let lead = |shard| nodes.hosts().map(move |host| leader(host, shard)).collect::<BTreeSet<_>>();
    let apart = |_: &Nodes| popular.iter().map(|shard| lead(*shard)).collect::<BTreeSet<_>>().len() == 2;
    nodes.until("two nodes lead the popular shards", apart).await;
    nodes.until("each leads as many as before", |nodes| nodes.led().into_values().eq([2, 2, 2])).await;
    nodes.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn the_cluster_relieves_a_busy_node_by_itself_without_a_failed_write() {
    let nodes = Nodes::start(9, 3).await;
    nodes.spread(3).await;
    nodes.led_as_preferred().await;
    let host = nodes.members[0].host.clone().expect("runs");
    let popular: BTreeSet<ShardId> = shards(&host).filter(|shard| leader(&host, *shard) == Some(1)).collect();
    let busy = Popular { shards: popular.clone(), since: Instant::now() };
    let (stop, stopped) = watch::channel(false);
    let writer = nodes.write_on(stopped);
    for host in nodes.hosts() {
        host.set_answerer(busy.clone());
        host.set_balancing(Balancing { after: Some(Duration::from_secs(2)), ..Balancing::default() });
    }

    let apart =
        |_: &Nodes| popular.iter().filter_map(|shard| leader(&host, *shard)).collect::<BTreeSet<_>>().len() == 3;
    nodes.until("each node leads one popular shard", apart).await;
    let directory = nodes.directory();
    let mut reasons = directory.operations.values().map(|operation| operation.reason.as_str());
    assert!(reasons.any(|reason| reason.starts_with("for 2 s, node 1 had a leader work of ")), "{directory:?}");
    stop.send_replace(true);
    assert!(writer.await.expect("no write failed") > 0);
    nodes.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn on_slow_disks_a_transfer_keeps_its_distance_from_a_stop_and_from_the_previous_transfer() {
    let mut nodes = Nodes::start(1, 0).await;
    nodes.sync_time = Duration::from_millis(90);
    for _ in 0..3 {
        nodes.add().await;
    }
    nodes.spread(3).await;
    while nodes.hosts().any(|host| host.sync_time().is_zero()) {
        assert!(nodes.add_ones().await[0] < 1_000, "the nodes never measure their disks");
    }
    nodes.led_as_preferred().await;
    let shard = ShardId(0);
    let target = nodes.directory().replicas[&shard].target.clone();

    let stopped = Instant::now();
    nodes.stop(target[2] as usize - 1).await;
    let host = nodes.hosts().next().expect("two run").clone();
    for (node, syncs) in [(target[1], 24), (target[0], 48)] {
        let done = run(&host, operation(OperationKind::Transfer, 0), Goal::Lead { shard, node }).await;
        assert_eq!(done.state(), OperationState::Done, "{done:?}");
        assert!(stopped.elapsed() >= syncs * nodes.sync_time, "node {node} leads after {:?}", stopped.elapsed());
    }
    nodes.shut_down().await;
}
