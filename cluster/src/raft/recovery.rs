//! Restores a group's state at a start.

use std::io;

use super::{
    codec::{self, Applied},
    log::GroupLog,
};
use crate::{
    GroupId, Machine,
    storage::{SnapshotStore, StateStore},
};

/// Restores a machine from its durable records; blocking. Returns their position.
///
/// Records without a marker are the remains of an interrupted replacement. They are removed and the machine stays
/// initial: snapshot file and log rebuild it.
///
/// # Errors
/// `InvalidData` if the records are damaged or the machine can't read them.
pub(crate) fn restore_records(
    group: GroupId,
    machine: &mut dyn Machine,
    state: &dyn StateStore,
) -> io::Result<Applied> {
    let Some(marker) = state.applied(group)? else {
        state.remove_group(group)?;
        return Ok(Applied::default());
    };
    let applied = codec::decode_applied(marker)?;
    let mut records = Vec::new();
    state.load(group, &mut |record| records.push(record))?;
    machine.restore(&mut records.into_iter()).map_err(codec::damaged)?;
    // The store already has the restored records.
    drop(machine.take_changes());
    Ok(applied)
}

/// Why a group can't continue from the data on disk.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Gap {
    /// Entries are missing between the newest state and the log.
    #[error("log entries {from} to {to} are missing, because they were purged before the stored state reached them")]
    Hole {
        /// First missing entry.
        from: u64,
        /// Last missing entry.
        to: u64,
    },
    /// The records are ahead of the log: the log has lost synced entries.
    #[error(
        "the stored state is at log entry {state}, but the log ends at {log}. Entries that were synced have been lost"
    )]
    LogBehindState {
        /// Log index of the durable records.
        state: u64,
        /// Last entry of the log; 0 when it is empty.
        log: u64,
    },
}

/// Checks that records, snapshot and log of a group leave no gap; blocking. A damaged snapshot file is removed.
pub(crate) fn check(
    group: GroupId,
    records: &Applied,
    log: &GroupLog,
    snapshots: &dyn SnapshotStore,
) -> io::Result<Result<(), Gap>> {
    let records = records.last.map(|id| id.index);
    let snapshot = match snapshot_index(group, records, snapshots) {
        Ok(index) => index,
        Err(e) if e.kind() == io::ErrorKind::InvalidData => {
            tracing::error!(%group, error = %e, "the snapshot file was damaged and has been removed; a new one will be built");
            snapshots.remove_group(group)?;
            None
        }
        Err(e) => return Err(e),
    };
    let purged = log.purged().map(|id| id.index);
    let last = log.last().map(|id| id.index);
    let newest = records.max(snapshot);
    if let Some(to) = purged
        && newest < purged
    {
        return Ok(Err(Gap::Hole { from: newest.map_or(0, |index| index + 1), to }));
    }
    // A log may end before an installed snapshot, but not before the records otherwise.
    if let Some(state) = records
        && records > last
        && records > snapshot
    {
        return Ok(Err(Gap::LogBehindState { state, log: last.unwrap_or(0) }));
    }
    Ok(Ok(()))
}

/// The last log entry in the group's snapshot. If the start will need the snapshot, the whole file is verified.
fn snapshot_index(group: GroupId, records: Option<u64>, snapshots: &dyn SnapshotStore) -> io::Result<Option<u64>> {
    let Some(info) = snapshots.current(group)? else { return Ok(None) };
    let index = codec::decode_applied(info.meta)?.last.map(|id| id.index);
    if index > records {
        for record in snapshots.load(group)?.into_iter().flat_map(|snapshot| snapshot.records) {
            record?;
        }
    }
    Ok(index)
}
