//! Nodes that can't write snapshots: they go on, and say so.

use andante_cluster::{
    Host, HostConfig, ShardId,
    storage::memory::{MemoryStores, Store, Unsynced},
};

use crate::toy::{add, add_ones, config, propose, shards, try_start, until, value};

const S0: ShardId = ShardId(0);

fn has_snapshots(host: &Host) -> bool {
    shards(host).all(|shard| host.status(shard).snapshot.is_some())
}

#[tokio::test(start_paused = true)]
async fn a_disk_without_room_for_snapshots_stops_no_node() {
    let dir = tempfile::tempdir().expect("dir");
    let stores = MemoryStores::default();
    stores.set_free_bytes(10 << 20);
    let small = || HostConfig { snapshot_every: 20, ..config(dir.path()) };
    for start in 1..=2 {
        let host = try_start(stores.clone(), small()).await.expect("starts");
        for _ in 0..10 {
            add_ones(&host, 10).await;
        }
        until("it is said", || host.disk_low() && host.disk_full()).await;
        assert!(!has_snapshots(&host) && host.fatal().borrow().is_none());
        assert_eq!(value(&propose(&host, S0, add(0, 0)).await.expect("applied").reply), 10 * start);
        if start == 2 {
            stores.set_free_bytes(1 << 40);
            until("the snapshots follow", || has_snapshots(&host)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_can_t_be_published_stops_no_node() {
    let dir = tempfile::tempdir().expect("dir");
    let stores = MemoryStores::default();
    let host = try_start(stores.clone(), config(dir.path())).await.expect("starts");
    add_ones(&host, 10).await;
    stores.fail_next_sync(Store::Snapshots, Unsynced::Lost);
    host.trigger_snapshot(S0).await.expect("triggered");
    until("the next try succeeds", || host.status(S0).snapshot.is_some()).await;
    assert!(host.fatal().borrow().is_none());
    add_ones(&host, 10).await;
}

#[tokio::test(start_paused = true)]
async fn entries_are_counted_until_their_records_are_durable() {
    let dir = tempfile::tempdir().expect("dir");
    let stores = MemoryStores::default();
    let host = try_start(stores, config(dir.path())).await.expect("starts");
    // The records are written after a moment, which may be now.
    while host.unsaved_entries() == 0 {
        add_ones(&host, 50).await;
    }
    until("all are durable", || host.unsaved_entries() == 0 && host.saving_for().is_zero()).await;
}

#[tokio::test(start_paused = true)]
async fn a_log_of_few_large_entries_is_purged() {
    let dir = tempfile::tempdir().expect("dir");
    let stores = MemoryStores::default();
    let host = try_start(stores, HostConfig { snapshot_every: 50_000, ..config(dir.path()) }).await.expect("starts");
    let large = bytes::Bytes::from(vec![0; 4 << 20]);
    for _ in 0..2 {
        let before = host.status(S0).snapshot;
        for _ in 0..16 {
            propose(&host, S0, large.clone()).await.expect("applied");
        }
        until("there is a new snapshot", || host.status(S0).snapshot > before).await;
        until("the log before the older one is gone", || host.status(S0).purged == before).await;
    }
}
