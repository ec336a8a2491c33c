//! Small changes of records and snapshots, and readers that check what has remained of them.

use std::io::{self, ErrorKind};

use andante_machine::{GroupId, Record, RecordChange};
use andante_storage::{SnapshotInfo, SnapshotStore, StateStore, memory::Unsynced};

pub(crate) const G1: GroupId = GroupId(1);
pub(crate) const G2: GroupId = GroupId(2);

/// The numbers that lead to each outcome.
pub(crate) const OUTCOMES: [(u64, Unsynced); 3] = [(0, Unsynced::Lost), (1, Unsynced::Torn), (2, Unsynced::Written)];

fn change(key: &str, value: &str) -> RecordChange {
    RecordChange { key: key.into(), value: Some(value.into()) }
}

/// Writes records of group 1 with their number as the marker.
pub(crate) fn write(state: &dyn StateStore, number: u8) -> io::Result<()> {
    state.write(G1, &[change("last", &number.to_string()), change(&number.to_string(), "")], &[number])
}

/// The last number written, after checking that all before it are there and none after it.
pub(crate) fn written(state: &dyn StateStore) -> u8 {
    let marker = state.applied(G1).unwrap().map_or(0, |marker| marker[0]);
    let mut found = Vec::new();
    state.load(G1, &mut |record| found.push((record.key, record.value))).unwrap();
    let mut expected: Vec<_> = (1..=marker).map(|n| (n.to_string().into_bytes(), Vec::new())).collect();
    expected.extend((marker > 0).then(|| (b"last".to_vec(), marker.to_string().into_bytes())));
    assert_eq!(found, expected);
    marker
}

pub(crate) fn publish(snapshots: &dyn SnapshotStore, meta: &'static [u8]) -> io::Result<SnapshotInfo> {
    snapshots.publish(G1, meta, &mut [Record { key: b"k".to_vec(), value: meta.to_vec() }].into_iter())
}

pub(crate) fn published(snapshots: &dyn SnapshotStore) -> Option<Vec<u8>> {
    let andante_storage::LoadedSnapshot { info, records } = snapshots.load(G1).unwrap()?;
    let values = Vec::from_iter(records.map(|record| record.unwrap().value));
    assert_eq!(values, [info.meta.to_vec()], "meta and records are of one snapshot");
    Some(info.meta.to_vec())
}

pub(crate) fn kind<T>(result: io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}
