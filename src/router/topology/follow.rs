//! Keeps the topology up to date: the leader of each shard, and the tracks of its campaigns.
//!
//! A shard with a local replica is in sync once that replica has passed a ReadIndex; from then on each apply feeds the
//! catalog. For other shards this node follows a replica on another node: first a snapshot, then changes. After a gap,
//! when the connection breaks or when that replica stalls, it starts again with a snapshot. It refuses a snapshot that is
//! older than its catalog, because that would undo edits and pauses while the cells may still issue tokens.

use std::sync::Arc;

use andante_cluster::{NodeId, ShardId, env::Backoff};
use tokio::{
    task::JoinHandle,
    time::{Duration, Instant, sleep, sleep_until, timeout},
};

use super::{
    Topology,
    clocks::follow_clocks,
    watch::{CALL_LASTS, WATCH_HEARTBEAT},
};
use crate::peer::v1::{ListedCampaign, WatchCatalogRequest, WatchCatalogResponse, WatchHeartbeat};

/// Timeout of the first sync's ReadIndex, and of a watch's first message.
const TRY_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two ReadIndex calls of a replica that is not in sync yet.
const SYNC_RETRY: Duration = Duration::from_millis(20);
/// Between two tries to follow a replica.
const RETRY: Backoff = Backoff::new(SYNC_RETRY, Duration::from_secs(1));
/// A local replica has this long to get in sync before a remote one is followed: after a start it is nearly in sync.
const LOCAL_FIRST: Duration = Duration::from_secs(2);
/// A watch without messages or heartbeats for this long is broken.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Without a replica to follow for this long, the catalog marks the shard as stale.
const STALE_AFTER: Duration = Duration::from_secs(10);
/// How often a task checks whether there is a local replica; most changes wake it at once.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Campaigns of a shard: bounds the memory that a faulty replica can use here.
const CAMPAIGNS_MAX: usize = 10_000_000;

/// Starts to follow all shards, until the tasks are aborted. `on_replica` is called with `true` when a local replica gets
/// in sync, and with `false` when it is removed.
pub fn start(
    topology: &Arc<Topology>,
    on_replica: impl Fn(ShardId, bool) + Clone + Send + 'static,
) -> Vec<JoinHandle<()>> {
    let tasks = topology.host.tasks();
    let mut running = Vec::new();
    for shard in (0..topology.shards.count() as u32).map(ShardId) {
        running.push(tasks.vital("shard_leader", follow_leader(topology.clone(), shard)));
        running.push(tasks.vital("catalog", follow_catalog(topology.clone(), shard, on_replica.clone())));
    }
    running.push(tasks.vital("clocks", follow_clocks(topology.clone())));
    running
}

async fn follow_leader(topology: Arc<Topology>, shard: ShardId) {
    let mut leadership = topology.host.leadership(shard);
    loop {
        let now = *leadership.borrow_and_update();
        topology.shards.set_leader(shard, topology.me, now);
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

async fn follow_catalog(topology: Arc<Topology>, shard: ShardId, on_replica: impl Fn(ShardId, bool)) {
    loop {
        tokio::select! {
            () = follow_remote(&topology, shard) => {}
            () = sync_local(&topology, shard) => {
                topology.catalog.set_local_in_sync(shard);
                topology.shard_synced();
                on_replica(shard, true);
                until_gone(&topology, shard).await;
                on_replica(shard, false);
            }
        }
    }
}

/// Resolves once the local replica has applied everything that was acknowledged before.
async fn sync_local(topology: &Topology, shard: ShardId) {
    loop {
        if topology.host.has_replica(shard) {
            match topology.host.read_index(shard, Instant::now() + TRY_TIMEOUT).await {
                Ok(_) => return,
                Err(error) => tracing::debug!(%shard, %error, "the local replica is not in sync yet"),
            }
            sleep(SYNC_RETRY).await;
        } else {
            sleep(CHECK_EVERY).await;
        }
    }
}

/// Resolves when the local replica is removed. The caller then follows a remote one at once: the catalog stays in sync.
async fn until_gone(topology: &Topology, shard: ShardId) {
    let mut since = None;
    while timeout(CHECK_EVERY, topology.catalog.gone(shard)).await.is_err() {
        if topology.host.has_replica(shard) {
            since = None;
        } else if !topology.catalog.lists_local(shard) {
            // A replica without campaigns sends no notification.
            return topology.catalog.set_gone(shard);
        } else if since.get_or_insert_with(Instant::now).elapsed() >= STALE_AFTER {
            // The replica has stopped, but its removal does not complete.
            topology.catalog.set_stale(shard);
            return topology.catalog.set_gone(shard);
        }
    }
}

/// Follows remote replicas, one after the other, for ever.
async fn follow_remote(topology: &Topology, shard: ShardId) {
    if topology.host.has_replica(shard) {
        sleep(LOCAL_FIRST).await;
    }
    let mut backoff = RETRY;
    let mut last_in_sync = Instant::now();
    let mut attempt = 0;
    loop {
        let ended = match replica_to_follow(topology, shard, attempt) {
            Some(node) => follow_replica(topology, shard, node).await,
            None => Ended::Failed,
        };
        if ended != Ended::Failed {
            backoff.reset();
            last_in_sync = Instant::now();
        }
        attempt = if ended == Ended::Stalled { 0 } else { attempt + 1 };
        if last_in_sync.elapsed() >= STALE_AFTER && topology.catalog.is_in_sync(shard) {
            tracing::warn!(%shard, "no replica of the shard can be followed: score replies name the shard as missing");
            topology.catalog.set_stale(shard);
        }
        backoff.sleep().await;
    }
}

/// The replica to follow: first the leader's, which is never behind, then the others in turn.
fn replica_to_follow(topology: &Topology, shard: ShardId, attempt: usize) -> Option<NodeId> {
    let directory = topology.host.directory();
    let directory = directory.borrow();
    let nodes = directory.replicas.get(&shard).map_or(&[][..], |replicas| &replicas.nodes);
    let mut others: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != topology.me).collect();
    let leader = topology.shards.leader(shard);
    others.sort_unstable_by_key(|node| (leader != Some(*node), *node));
    (!others.is_empty()).then(|| others[attempt % others.len()])
}

/// How a watch has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ended {
    /// The catalog did not get in sync.
    Failed,
    /// It was in sync until the watch broke.
    Broken,
    /// The replica still answers, but stays behind its leader. Its disk may hang.
    Stalled,
}

/// Follows one replica until the watch ends.
async fn follow_replica(topology: &Topology, shard: ShardId, node: NodeId) -> Ended {
    let mut follower = Follower::after(topology.catalog.index(shard));
    let request = WatchCatalogRequest { shard: shard.0, node_id: topology.me };
    let Ok(mut stream) = topology.links.watch(node, request, Instant::now() + TRY_TIMEOUT).await else {
        return Ended::Failed;
    };
    let Some(local) = topology.shards.get(shard).map(|here| here.local.clone()) else { return Ended::Failed };
    let mut open = topology.watching.open(shard, node);
    let catalog = &topology.catalog;
    let mut ended = Ended::Failed;
    let begun = Instant::now();
    const { assert!(SILENCE_MAX.as_millis() > CALL_LASTS.as_millis() + 2 * WATCH_HEARTBEAT.as_millis()) };
    let mut silent_at = Instant::now() + SILENCE_MAX;
    loop {
        let (index, last_index) = tokio::select! {
            biased;
            message = stream.message() => {
                let Ok(Some(message)) = message else { break };
                let WatchCatalogResponse { index, last_index, stamps, .. } = message;
                match follower.receive(message) {
                    Received::Part => {
                        silent_at = Instant::now() + SILENCE_MAX;
                        continue;
                    }
                    Received::Snapshot(campaigns) => {
                        topology.metrics.catalog_snapshots.inc();
                        catalog.replace_remote(&local, campaigns).await;
                        catalog.set_in_sync(shard);
                        topology.shard_synced();
                        ended = Ended::Broken;
                    }
                    Received::Change(change) => catalog.change_remote(&local, change),
                    Received::Gap | Received::Outdated => break,
                }
                topology.metrics.catalog_messages.inc();
                open.set_stamps(stamps);
                (index, last_index)
            }
            Ok(()) = open.heartbeats.changed() => {
                let heartbeat = *open.heartbeats.borrow_and_update();
                if !follower.has_all_of(&heartbeat) {
                    continue;
                }
                (heartbeat.index, heartbeat.index.saturating_add(heartbeat.unapplied))
            }
            () = sleep_until(silent_at) => break,
        };
        silent_at = Instant::now() + SILENCE_MAX;
        catalog.set_index(shard, follower.reach(index), last_index);
        if catalog.needs_snapshot(shard) {
            break;
        }
        // A new watch gets time to make up for the stall of the previous one.
        if local.has_stalled() && begun.elapsed() >= SILENCE_MAX && topology.shards.leader(shard) != Some(node) {
            tracing::warn!(%shard, node, "the followed replica stays behind its leader, so this node leaves it");
            return Ended::Stalled;
        }
    }
    ended
}

/// The messages of a watch so far.
#[derive(Default)]
struct Follower {
    snapshot: Vec<ListedCampaign>,
    complete: bool,
    /// The index and the version of the latest message.
    index: u64,
    version: u64,
    /// The catalog has reached this index, through this watch or before it.
    known_index: u64,
}

/// What a message completes.
#[derive(Debug, PartialEq)]
enum Received {
    /// Nothing: more parts of the snapshot follow.
    Part,
    /// The snapshot, which replaces all campaigns.
    Snapshot(Vec<ListedCampaign>),
    /// A change.
    Change(WatchCatalogResponse),
    /// A message is missing or invalid: start again.
    Gap,
    /// The replica is behind the catalog, for example because it was cut off. Another replica must be followed.
    Outdated,
}

impl Follower {
    fn after(known_index: u64) -> Self {
        Self { known_index, ..Self::default() }
    }

    /// Whether all changes up to a heartbeat's index have arrived. A heartbeat can overtake the stream.
    fn has_all_of(&self, heartbeat: &WatchHeartbeat) -> bool {
        self.complete && heartbeat.version == self.version
    }

    /// Records that the catalog is current up to an index, and returns the highest such index.
    fn reach(&mut self, index: u64) -> u64 {
        self.known_index = self.known_index.max(index);
        self.known_index
    }

    fn receive(&mut self, message: WatchCatalogResponse) -> Received {
        self.version = message.version;
        if message.snapshot && !self.complete {
            if self.snapshot.len() + message.listed.len() > CAMPAIGNS_MAX {
                return Received::Gap;
            }
            if message.complete && message.index < self.known_index {
                return Received::Outdated;
            }
            self.snapshot.extend(message.listed);
            self.index = message.index;
            self.complete = message.complete;
            let campaigns = self.complete.then(|| std::mem::take(&mut self.snapshot));
            return campaigns.map_or(Received::Part, Received::Snapshot);
        }
        if message.snapshot || !self.complete || message.previous_index != self.index {
            return Received::Gap;
        }
        self.index = message.index;
        Received::Change(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(index: u64, keys: &[u64], complete: bool) -> WatchCatalogResponse {
        let listed = keys.iter().map(|key| ListedCampaign { key: *key, ..Default::default() }).collect();
        WatchCatalogResponse { index, snapshot: true, complete, listed, ..Default::default() }
    }

    fn change(previous_index: u64, index: u64) -> WatchCatalogResponse {
        WatchCatalogResponse { index, previous_index, removed: vec![1], ..Default::default() }
    }

    #[test]
    fn a_snapshot_comes_in_parts_and_changes_follow_it() {
        let mut follower = Follower::default();
        assert_eq!(follower.receive(part(5, &[1, 2], false)), Received::Part);
        let Received::Snapshot(campaigns) = follower.receive(part(5, &[3], true)) else { panic!("it is complete") };
        assert_eq!(campaigns.iter().map(|listed| listed.key).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(follower.receive(change(5, 9)), Received::Change(change(5, 9)));
        assert_eq!(follower.receive(change(9, 9)), Received::Change(change(9, 9)));
    }

    #[test]
    fn a_snapshot_is_refused_if_it_is_older_than_the_catalog() {
        for (index, is_refused) in [(8, true), (9, false), (10, false)] {
            let mut follower = Follower::after(9);
            assert_eq!(follower.receive(part(5, &[1], false)), Received::Part);
            assert_eq!(follower.receive(part(index, &[], true)) == Received::Outdated, is_refused, "index {index}");
        }
    }

    #[test]
    fn a_heartbeat_counts_only_after_the_changes_that_it_has_overtaken() {
        let heartbeat = |version| WatchHeartbeat { version, index: 20, ..Default::default() };
        let mut follower = Follower::default();
        follower.receive(WatchCatalogResponse { version: 3, ..part(5, &[1], false) });
        assert!(!follower.has_all_of(&heartbeat(3)), "the snapshot is not complete");
        follower.receive(WatchCatalogResponse { version: 3, ..part(5, &[], true) });
        assert!(follower.has_all_of(&heartbeat(3)) && !follower.has_all_of(&heartbeat(4)));
        follower.receive(WatchCatalogResponse { version: 4, ..change(5, 9) });
        assert!(follower.has_all_of(&heartbeat(4)));
        assert_eq!([20, 9].map(|index| follower.reach(index)), [20, 20]);
    }

    #[test]
    fn a_gap_an_early_change_or_a_second_snapshot_is_noticed() {
        assert_eq!(Follower::default().receive(change(0, 1)), Received::Gap);
        for message in [change(6, 9), change(4, 9), part(5, &[], true)] {
            let mut follower = Follower::default();
            follower.receive(part(5, &[], true));
            assert_eq!(follower.receive(message.clone()), Received::Gap, "{message:?}");
        }
    }
}
