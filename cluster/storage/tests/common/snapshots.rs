//! Snapshots with known content, and the contract of a snapshot store on a full disk.

use std::io;

use andante_machine::{GroupId, Record};
use andante_storage::{SnapshotReader, SnapshotStore};

use super::changes::{G1, G2, kind};

pub(crate) fn record(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Record {
    Record { key: key.into(), value: value.into() }
}

pub(crate) fn records(seed: u8) -> Vec<Record> {
    (0..50u8).map(|i| record([i], vec![seed ^ i; usize::from(i) * 40])).collect()
}

pub(crate) fn publish(store: &dyn SnapshotStore, group: GroupId, seed: u8) {
    let info = store.publish(group, &[seed], &mut records(seed).into_iter()).unwrap();
    assert_eq!(store.current(group).unwrap(), Some(info));
}

/// Meta data and records of a group's snapshot.
pub(crate) fn load(store: &dyn SnapshotStore, group: GroupId) -> io::Result<Option<(Vec<u8>, Vec<Record>)>> {
    let Some(snapshot) = store.load(group)? else { return Ok(None) };
    Ok(Some((snapshot.info.meta.to_vec(), snapshot.records.collect::<io::Result<_>>()?)))
}

pub(crate) fn expect(store: &dyn SnapshotStore, group: GroupId, seed: u8) {
    assert!(load(store, group).unwrap() == Some((vec![seed], records(seed))), "{group} has not snapshot {seed}");
}

/// The whole raw file, in chunks of a size.
pub(crate) fn raw(reader: &dyn SnapshotReader, chunk_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let chunk = reader.read_chunk(bytes.len() as u64, chunk_bytes).unwrap();
        if chunk.is_empty() {
            return bytes;
        }
        bytes.extend_from_slice(&chunk);
    }
}

pub(crate) fn install(store: &dyn SnapshotStore, group: GroupId, bytes: &[u8]) -> io::Result<()> {
    let mut install = store.begin_install(group)?;
    for chunk in bytes.chunks(1_000) {
        install.write_chunk(chunk)?;
    }
    assert_eq!(install.received_bytes(), bytes.len() as u64);
    install.publish().map(drop)
}

/// `fill` fills the disk or frees the space again.
pub(crate) fn a_full_disk_refuses_snapshots_and_keeps_the_older_one(store: &dyn SnapshotStore, fill: &dyn Fn(bool)) {
    publish(store, G1, 1);
    let received = raw(&*store.open_reader(G1).unwrap().unwrap(), 4_096);
    let needed = received.len() as u64;
    assert!(store.free_bytes().unwrap() > needed);
    fill(true);
    assert!(store.free_bytes().unwrap() < needed);
    for _ in 0..3 {
        let refused = store.publish(G1, b"new", &mut records(2).into_iter());
        assert_eq!(kind(refused), Some(io::ErrorKind::StorageFull));
        assert_eq!(kind(install(store, G2, &received)), Some(io::ErrorKind::StorageFull));
        expect(store, G1, 1);
    }
    assert_eq!(store.current(G2).unwrap(), None);
    fill(false);
    assert!(store.free_bytes().unwrap() > needed, "nothing is left of what was refused");
    publish(store, G1, 2);
    expect(store, G1, 2);
}
