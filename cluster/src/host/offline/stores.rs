//! Opens the log and the snapshots of a stopped node, and replays the log into a state machine.

use std::{collections::BTreeMap, io, path::Path, sync::Arc};

use openraft::EntryPayload;

use super::ReplayLimit;
use crate::{
    GroupId, Machine, Record,
    env::Env,
    fatal::Fatal,
    host::{
        data_dir::{DataDir, LOG_DIR, SNAPSHOT_DIR},
        error::StartError,
        group::follow::is_quorum,
    },
    proto::NodeIdentity,
    raft::{
        codec::{self, Applied},
        log::GroupLog,
        types::{Entry, StoredMembership},
    },
    storage::{LogStore, RecoveredGroup, SnapshotStore},
};

/// The number of bytes of log entries that are read at once.
const READ_BYTES: usize = 4 << 20;

/// The open stores of a stopped node. All calls block.
pub(crate) struct StoppedStores {
    pub(crate) identity: NodeIdentity,
    /// What the log store found for each group when it was opened.
    pub(super) found: BTreeMap<GroupId, RecoveredGroup>,
    pub(crate) log: Arc<dyn LogStore>,
    pub(crate) snapshots: Arc<dyn SnapshotStore>,
    /// This is the last field, so that the directory stays locked until the stores are dropped.
    pub(crate) data: DataDir,
}

impl StoppedStores {
    /// Locks a data directory and opens its stores. Returns `None` if the directory holds no node. Opening the log cuts
    /// off a torn tail, as a start would.
    pub(crate) fn open(env: &Env, data_dir: &Path) -> Result<Option<Self>, StartError> {
        let failed = |what| move |source| StartError::Io { what, source };
        let data = DataDir::lock(data_dir)?;
        // Reading is safe at any feature level.
        let Some(identity) = data.read_identity(u32::MAX)? else { return Ok(None) };
        let log = env.stores.open_log(&data.part(LOG_DIR), &*env.blocking).map_err(failed("log"))?;
        let snapshots = env.stores.open_snapshots(&data.part(SNAPSHOT_DIR), &*env.blocking);
        let snapshots = snapshots.map_err(failed("snapshots"))?;
        Ok(Some(Self { identity, found: log.recovered(), log, snapshots, data }))
    }

    /// Opens the log of a group. The log is empty if the node has no replica of the group.
    pub(crate) fn group_log(&self, group: GroupId) -> io::Result<GroupLog> {
        let found = self.found.get(&group).cloned().unwrap_or_default();
        GroupLog::open(self.log.clone(), group, found, Fatal::default())
    }

    /// Returns the log position and the records of a group's snapshot. Both are empty if there is no snapshot.
    pub(crate) fn read_snapshot(&self, group: GroupId) -> io::Result<(Applied, Vec<Record>)> {
        let Some(snapshot) = self.snapshots.load(group)? else { return Ok(Default::default()) };
        Ok((codec::decode_applied(snapshot.info.meta)?, snapshot.records.collect::<io::Result<_>>()?))
    }

    /// Applies the log to a machine that is at the position `applied`. Returns the machine's new position.
    pub(crate) fn replay(
        &self,
        log: &GroupLog,
        machine: &mut dyn Machine,
        applied: Applied,
        limit: ReplayLimit,
    ) -> io::Result<Applied> {
        let group = log.group();
        let last = log.last().map(|id| id.index);
        let end = match limit {
            ReplayLimit::End => last,
            ReplayLimit::Committed => self.committed(group, &applied, last)?,
        };
        self.replay_until(group, machine, applied, end)
    }

    /// Applies the entries after `applied`, up to the one with the index `end`.
    pub(crate) fn replay_until(
        &self,
        group: GroupId,
        machine: &mut dyn Machine,
        mut applied: Applied,
        end: Option<u64>,
    ) -> io::Result<Applied> {
        self.for_each_entry(group, applied.last.map(|id| id.index), end, |entry| {
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(command) => drop(machine.apply(entry.log_id.index, &command.0)),
                EntryPayload::Membership(newer) => {
                    applied.membership = StoredMembership::new(Some(entry.log_id), newer);
                }
            }
            applied.last = Some(entry.log_id);
        })?;
        Ok(applied)
    }

    /// Returns the index of the last entry that is known to be committed. If this node is the only voter, it would
    /// commit every entry of its log after a start.
    fn committed(&self, group: GroupId, applied: &Applied, last: Option<u64>) -> io::Result<Option<u64>> {
        let committed = self.found.get(&group).and_then(|found| found.committed.clone());
        let committed = committed.map(codec::decode_log_id).transpose()?.map(|id| id.index);
        if committed >= last {
            return Ok(last);
        }
        let mut membership = applied.membership.clone();
        self.for_each_entry(group, applied.last.map(|id| id.index), last, |entry| {
            if let EntryPayload::Membership(newer) = entry.payload {
                membership = StoredMembership::new(Some(entry.log_id), newer);
            }
        })?;
        Ok(if is_quorum(&membership, self.identity.node_id) { last } else { committed })
    }

    /// Visits the entries after the index `after`, up to and including the index `end`.
    pub(super) fn for_each_entry(
        &self,
        group: GroupId,
        after: Option<u64>,
        end: Option<u64>,
        mut visit: impl FnMut(Entry),
    ) -> io::Result<()> {
        let mut next = after.map_or(0, |index| index + 1);
        let end = end.map_or(0, |index| index + 1);
        while next < end {
            let entries = self.log.read(group, next..end, READ_BYTES)?;
            if entries.first().map(|entry| entry.index) != Some(next) {
                return Err(codec::damaged(format_args!("{group}: entry {next} is missing")));
            }
            for entry in entries {
                next = entry.index + 1;
                visit(codec::decode_entry(entry.data)?);
            }
        }
        Ok(())
    }
}
