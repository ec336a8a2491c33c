//! Reads one stopped node from a copy of its data.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use openraft::EntryPayload;
use parking_lot::Mutex;
use prost::Message as _;

use super::{OfflineError, ReplayLimit, StoppedStores, copy};
use crate::{
    GroupId, Machine, NodeId,
    env::Env,
    host::data_dir::STATE_DIR,
    proto::{MarkRecord, NodeIdentity},
    raft::{
        codec::{self, Applied},
        log::GroupLog,
        recovery,
        types::LogId,
    },
    storage::StateStore,
};

/// A stopped node whose data is read from a copy.
pub(super) struct StoppedNode {
    env: Env,
    dir: PathBuf,
    /// The state store is copied and opened only if a snapshot is missing or damaged.
    records: Mutex<Option<Arc<dyn StateStore>>>,
    copy: StoppedStores,
    /// The lock on the original data directory.
    _lock: Option<File>,
}

impl StoppedNode {
    /// Copies the data directory `dir`, which the caller has locked, and opens the copy.
    pub(super) fn open(env: &Env, dir: &Path, copy_to: &Path, lock: Option<File>) -> Result<Self, OfflineError> {
        copy::copy(dir, copy_to).map_err(OfflineError::at(dir))?;
        let copy = StoppedStores::open(env, copy_to).map_err(OfflineError::at(dir))?;
        let copy = copy.ok_or_else(|| OfflineError::NoNode(dir.to_owned()))?;
        if copy.identity.serve_only {
            return Err(OfflineError::ServeOnly(dir.to_owned()));
        }
        if !copy.identity.formed {
            return Err(OfflineError::NotJoined(dir.to_owned()));
        }
        Ok(Self { env: env.clone(), dir: dir.to_owned(), records: Mutex::default(), copy, _lock: lock })
    }

    pub(super) fn id(&self) -> NodeId {
        self.copy.identity.node_id
    }

    pub(super) fn identity(&self) -> &NodeIdentity {
        &self.copy.identity
    }

    pub(super) fn cluster_id(&self) -> &[u8] {
        &self.copy.identity.cluster_id
    }

    /// Returns the node's original data directory.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the node's own start marks, and the latest marks that it has seen from other nodes.
    pub(super) fn marks(&self) -> Result<MarkRecord, OfflineError> {
        let record = self.copy.found.get(&GroupId::MARKS).and_then(|found| found.vote.clone());
        let record = record.map(MarkRecord::decode).transpose().map_err(OfflineError::at(&self.dir))?;
        Ok(record.unwrap_or_default())
    }

    /// Returns the last entry of a group's log, or `None` if the node has no replica of the group.
    pub(super) fn last(&self, group: GroupId) -> io::Result<Option<LogId>> {
        Ok(self.copy.group_log(group)?.last())
    }

    /// Visits the commands in a group's log with their indexes. Returns the index up to which the log is purged.
    pub(super) fn for_each_command(
        &self,
        group: GroupId,
        mut visit: impl FnMut(u64, &[u8]),
    ) -> io::Result<Option<u64>> {
        let log = self.copy.group_log(group)?;
        let [purged, last] = [log.purged(), log.last()].map(|id| id.map(|id| id.index));
        self.copy.for_each_entry(group, purged, last, |entry| {
            if let EntryPayload::Normal(command) = entry.payload {
                visit(entry.log_id.index, &command.0);
            }
        })?;
        Ok(purged)
    }

    /// Returns the highest term of a group that the node has seen.
    pub(super) fn term(&self, group: GroupId) -> io::Result<u64> {
        let vote = self.copy.found.get(&group).and_then(|found| found.vote.clone());
        let vote = vote.map(codec::decode_vote).transpose()?;
        let last = self.last(group)?;
        Ok(vote.map_or(0, |vote| vote.leader_id.term).max(last.map_or(0, |id| id.leader_id.term)))
    }

    /// Restores a group's state machine and applies the log to it. Returns the last index that is known to be
    /// committed, and the machine's log position.
    pub(super) fn restore(
        &self,
        group: GroupId,
        machine: &mut dyn Machine,
        limit: ReplayLimit,
    ) -> io::Result<(Option<u64>, Applied)> {
        let log = self.copy.group_log(group)?;
        let applied = self.restore_base(&log, machine)?;
        let applied = self.copy.replay(&log, machine, applied, ReplayLimit::Committed)?;
        let committed = applied.last.map(|id| id.index);
        Ok((committed, self.copy.replay(&log, machine, applied, limit)?))
    }

    /// Restores a state from which the log can be replayed without a gap. It uses the snapshot if possible, and the
    /// durable records if the snapshot is missing or damaged.
    fn restore_base(&self, log: &GroupLog, machine: &mut dyn Machine) -> io::Result<Applied> {
        let group = log.group();
        let purged = log.purged().map(|id| id.index);
        let (applied, records) = match self.copy.read_snapshot(group) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => (Applied::default(), Vec::new()),
            read => read?,
        };
        if applied.last.map(|id| id.index) >= purged {
            machine.restore(&mut records.into_iter()).map_err(codec::damaged)?;
            return Ok(applied);
        }
        let applied = recovery::restore_records(group, machine, &*self.open_records()?)?;
        if applied.last.map(|id| id.index) < purged {
            let what = format!("{group}: neither the snapshot nor the records reach the beginning of the log");
            return Err(codec::damaged(what));
        }
        Ok(applied)
    }

    fn open_records(&self) -> io::Result<Arc<dyn StateStore>> {
        let mut records = self.records.lock();
        if let Some(open) = &*records {
            return Ok(open.clone());
        }
        let path = self.copy.data.part(STATE_DIR);
        copy::copy_folder(&self.dir.join(STATE_DIR), &path)?;
        let open = self.env.stores.open_state(&path, &*self.env.blocking)?;
        *records = Some(open.clone());
        Ok(open)
    }
}
