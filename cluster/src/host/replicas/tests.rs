//! Replicas are removed from a node and return to it.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use tempfile::TempDir;
use tokio::time::{Instant, timeout};
use tonic::service::Routes;

use crate::{
    Machine, MachineError, NodeId, Record, RecordChange, ShardId,
    directory::Replicas,
    env::Env,
    host::{Host, HostConfig, Join, MachineFactory},
    proto::{ConfirmReplicas, SetTargets, Target, directory_command, directory_reply},
    raft::types::{LeaderId, Vote},
    storage::memory::MemoryStores,
};

/// Counts the commands it has applied; the test can read the count.
struct Count(Arc<AtomicU64>);

impl Machine for Count {
    fn apply(&mut self, _: u64, _: &Bytes) -> Bytes {
        self.0.fetch_add(1, Ordering::SeqCst);
        Bytes::new()
    }

    fn take_changes(&mut self) -> Vec<RecordChange> {
        vec![RecordChange { key: vec![1], value: Some(self.digest().to_be_bytes().into()) }]
    }

    fn snapshot(&self) -> Box<dyn Iterator<Item = Record> + Send> {
        Box::new(std::iter::once(Record { key: vec![1], value: self.digest().to_be_bytes().into() }))
    }

    fn restore(&mut self, records: &mut dyn Iterator<Item = Record>) -> Result<(), MachineError> {
        let count = records.next().map_or(Ok([0; 8]), |record| record.value.try_into());
        let count = count.map_err(|_| MachineError("not a count".into()))?;
        self.0.store(u64::from_be_bytes(count), Ordering::SeqCst);
        Ok(())
    }

    fn digest(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

struct Node {
    host: Host,
    counts: BTreeMap<ShardId, Arc<AtomicU64>>,
    _dir: TempDir,
}

const SHARDS: u32 = 4;

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

async fn start(join: Option<&Host>) -> Node {
    let dir = tempfile::tempdir().expect("dir");
    let stores = MemoryStores::default();
    let counts: BTreeMap<ShardId, Arc<AtomicU64>> = (0..SHARDS).map(|shard| (ShardId(shard), Arc::default())).collect();
    let made = counts.clone();
    let factory: MachineFactory = Arc::new(move |shard| Box::new(Count(made[&shard].clone())));
    let join = join.map(|host| Join { addresses: vec![host.peer_addr().to_string()], token: String::new() });
    let plain = HostConfig { plaintext_peers: true, shards: Some(SHARDS), ..HostConfig::new(dir.path()) };
    let env = Env { stores: Arc::new(stores), ..Env::production() };
    let host = Host::start(env, HostConfig { join, ..plain }, factory, Routes::default()).await.expect("starts");
    Node { host, counts, _dir: dir }
}

/// Waits until all shards have reached their targets and their places satisfy `expected`.
async fn settled(
    host: &Host,
    expected: impl Fn(&BTreeMap<ShardId, Vec<NodeId>>) -> bool,
) -> BTreeMap<ShardId, Vec<NodeId>> {
    let mut directory = host.directory();
    let places = |directory: &crate::directory::Directory| -> BTreeMap<ShardId, Vec<NodeId>> {
        directory.replicas.iter().map(|(shard, replicas)| (*shard, replicas.nodes.clone())).collect()
    };
    let all = directory.wait_for(|now| now.replicas.values().all(|shard| shard.settled()) && expected(&places(now)));
    places(&timeout(Duration::from_secs(60), all).await.expect("settles").expect("runs"))
}

/// Plans anew while the plan rests on a directory that is not the newest here.
async fn set_targets(host: &Host, targets: &BTreeMap<ShardId, Vec<NodeId>>) {
    let targets: Vec<_> =
        targets.iter().map(|(shard, nodes)| Target { shard: shard.0, node_ids: nodes.clone() }).collect();
    let mut directory = host.directory();
    let planned = timeout(Duration::from_secs(60), async {
        loop {
            let placement_generation =
                directory.borrow_and_update().cluster.as_ref().expect("formed").placement_generation;
            let targets = targets.clone();
            let command = directory_command::Command::SetTargets(SetTargets { targets, placement_generation });
            match host.shared.tell_directory(command, soon()).await.expect("applied") {
                directory_reply::Reply::Done(_) => break,
                // Only another generation is a reason.
                refused => {
                    let known = directory.changed().await;
                    known.unwrap_or_else(|_| panic!("{refused:?}"));
                }
            }
        }
    });
    planned.await.expect("planned from the newest directory");
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waited = timeout(Duration::from_secs(60), async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    });
    waited.await.unwrap_or_else(|_| panic!("never: {what}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_leaves_takes_everything_with_it_and_comes_back_from_nothing() {
    let mut nodes = vec![start(None).await];
    for _ in 0..3 {
        nodes.push(start(Some(&nodes[0].host)).await);
    }
    let three = |places: &BTreeMap<ShardId, Vec<NodeId>>| places.values().all(|nodes| nodes.len() == 3);
    let spread = |places: &BTreeMap<ShardId, Vec<NodeId>>| {
        three(places) && (1..=4).all(|node| places.values().filter(|nodes| nodes.contains(&node)).count() == 3)
    };
    let before = settled(&nodes[0].host, spread).await;
    for shard in before.keys() {
        nodes[1].host.submit(*shard, Bytes::new(), soon()).await.expect("applied");
    }
    // Two shards on different nodes swap places, which stays balanced.
    let a = ShardId(0);
    let b = *before.iter().find(|(_, nodes)| **nodes != before[&ShardId(0)]).expect("spread").0;
    let swapped = BTreeMap::from([(a, before[&b].clone()), (b, before[&a].clone())]);
    let leaves = *before[&a].iter().find(|node| !before[&b].contains(node)).expect("not on the same nodes");
    let left = &nodes[leaves as usize - 1];
    let same = |some: &[NodeId], others: &[NodeId]| some.iter().all(|node| others.contains(node));
    let former = left.host.read_index(a, soon()).await.expect("a replica");
    set_targets(&nodes[0].host, &swapped).await;
    settled(&nodes[2].host, |places| swapped.iter().all(|(shard, nodes)| same(&places[shard], nodes))).await;
    until("the machine is in its initial state", || left.counts[&a].load(Ordering::SeqCst) == 0).await;
    until("there is no replica", || !left.host.has_replica(a)).await;
    // The remaining replicas accept writes.
    nodes[1].host.submit(a, Bytes::new(), soon()).await.expect("applied");

    let back = BTreeMap::from([(a, before[&a].clone()), (b, before[&b].clone())]);
    set_targets(&nodes[0].host, &back).await;
    settled(&nodes[2].host, |places| back.iter().all(|(shard, nodes)| same(&places[shard], nodes))).await;
    let present = left.host.read_index(a, soon()).await.expect("a replica again");
    assert_eq!([former, present].map(|confirmed| left.host.still_has(&confirmed)), [false, true]);
    assert_eq!(left.counts[&a].load(Ordering::SeqCst), 2, "everything was replicated again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_a_shard_waits_for_a_node_that_never_comes_the_directory_knows_who_has_it() {
    let mut nodes = vec![start(None).await];
    for _ in 0..3 {
        nodes.push(start(Some(&nodes[0].host)).await);
    }
    let mut directory = nodes[0].host.directory();
    // From then on nothing moves by itself.
    let levelled = directory.wait_for(|now| now.cluster.as_ref().is_some_and(|cluster| cluster.balanced_node_id == 4));
    let levelled = timeout(Duration::from_secs(60), levelled).await.expect("levelled").expect("runs").clone();
    let without = levelled.replicas.iter().find(|(_, here)| !here.nodes.contains(&4));
    let (shard, members) =
        without.map(|(shard, here)| (*shard, here.nodes.clone())).expect("node 4 has its share only");
    let gone = nodes.pop().expect("node 4");
    gone.host.halt().await.expect("ends");

    // Target and confirmed members both name the stopped node, as after a change that was reverted halfway.
    let wanted = vec![members[0], members[1], 4];
    set_targets(&nodes[0].host, &BTreeMap::from([(shard, wanted.clone())])).await;
    nodes[0].host.read_directory(soon()).await.expect("read");
    let here = directory.borrow().replicas[&shard].clone();
    let believed = ConfirmReplicas {
        shard: shard.0,
        node_ids: wanted.clone(),
        membership_index: here.membership_index,
        target_revision: 0,
        term: here.confirmed_term,
        leader_id: here.confirmed_by,
    };
    let command = directory_command::Command::ConfirmReplicas(believed);
    let reply = nodes[0].host.shared.tell_directory(command, soon()).await.expect("applied");
    assert!(matches!(reply, directory_reply::Reply::Done(_)), "{reply:?}");
    nodes[0].host.read_directory(soon()).await.expect("read");
    let same = |some: &[NodeId], others: &[NodeId]| some.iter().all(|node| others.contains(node));
    let corrected = directory.wait_for(|now| {
        let here = &now.replicas[&shard];
        here.target == wanted && same(&here.nodes, &members)
    });
    let known =
        timeout(Duration::from_secs(60), corrected).await.expect("its leader reports the real members").expect("runs");
    assert!(!known.replicas[&shard].settled(), "it is still on its way");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_replica_that_returns_neither_votes_nor_follows_former_leaders() {
    let mut nodes = vec![start(None).await];
    for _ in 0..3 {
        nodes.push(start(Some(&nodes[0].host)).await);
    }
    let places = settled(&nodes[0].host, |places| places.values().all(|nodes| nodes.len() == 3)).await;
    let (&shard, members) = places.first_key_value().expect("there are shards");
    let member = &nodes[members[0] as usize - 1].host;
    until("a member may vote", || member.shared.groups.get(shard.group()).is_some_and(|group| group.may_vote())).await;
    let left = &nodes[(1..=4).find(|node| !members.contains(node)).expect("one of four") as usize - 1].host;
    let mut directory = left.directory();
    let confirmed = directory.wait_for(|directory| directory.replicas[&shard].settled()).await.expect("runs").clone();
    let Replicas { confirmed_term: term, confirmed_by, .. } = confirmed.replicas[&shard];

    let empty = super::open(&left.shared, shard).await.expect("opened");
    assert!(!empty.may_vote());
    let lead = async |term, node_id| {
        let vote = Vote { leader_id: LeaderId { term, node_id }, committed: true };
        let append = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        empty.raft.append_entries(append).await.expect("answered").is_ok()
    };
    assert!(!lead(term, confirmed_by - 1).await && !lead(term - 1, confirmed_by).await);
    assert!(lead(term, confirmed_by).await);
    empty.stop().await;
}
