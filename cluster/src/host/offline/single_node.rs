//! Makes a stopped node the only member of every group of its cluster.
//!
//! The new data is written next to the old data, with a snapshot, records and an empty log for each group. It then
//! replaces the old data, which is moved to a folder of its own. During the replacement the node has no log and refuses
//! to start. [`finish`] completes an interrupted replacement.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    OfflineError, Survivors, copy,
    directory::{self, SKIPPED},
};
use crate::{
    GroupId, Record, ShardId,
    host::{
        data_dir::{LOG_DIR, SNAPSHOT_DIR, STATE_DIR, write_identity},
        removal::recoveries,
        start::fence,
    },
    proto::{NodeIdentity, Recovery},
    raft::{
        codec::{self, Applied},
        types::{LeaderId, LogId, Member, Membership, StoredMembership, Vote},
    },
    storage::{LogStore, SnapshotStore, StateStore},
};

/// The folder in which the new data is written.
const NEW: &str = "recovering";
/// A file in that folder, written once the new data is complete. It contains the name of the folder for the old data.
const COMPLETE: &str = "complete";
/// The prefix of the folder for the old data. The time of the recovery follows it.
const PREVIOUS: &str = "before-recovery-";
/// The file for the caller's report.
const REPORT: &str = "recovered.json";

impl Survivors {
    /// Makes the first node the only member of every group. `records` returns the records of each shard in key order.
    /// `settings` replace those of the directory, where `None` removes one. `report` is saved as `recovered.json` in the
    /// node's data directory. Returns the folder with the previous data.
    ///
    /// The node then starts as a single-node cluster that other nodes can join. Lost nodes that come back are told that
    /// they were removed.
    ///
    /// # Errors
    /// See [`OfflineError`].
    pub fn force_single_node(
        &self,
        mut records: impl FnMut(ShardId) -> Vec<Record>,
        settings: BTreeMap<String, Option<Vec<u8>>>,
        report: &[u8],
    ) -> Result<PathBuf, OfflineError> {
        let node = self.node_id();
        let dir = self.nodes[0].dir();
        let member = self.directory.nodes.get(&node).ok_or(OfflineError::Removed(node))?;
        let member = Member { address: member.address.clone() };
        let failed = || OfflineError::at(dir);
        let new = dir.join(NEW);
        if new.exists() {
            fs::remove_dir_all(&new).map_err(failed())?;
        }
        let first = |group| self.first_entry(group).map_err(failed());
        let mut first_entries: BTreeMap<ShardId, LogId> = BTreeMap::new();
        for shard in self.shards() {
            first_entries.insert(shard, first(shard.group())?);
        }
        let mut directory_records =
            directory::with_one_node(&self.directory_records, node, &first_entries).map_err(failed())?;
        directory::remember(&mut directory_records, [recoveries(&self.directory), vec![self.recovery()?]].concat());
        for (name, value) in settings {
            directory::put_setting(&mut directory_records, &name, value);
        }

        let stores = NewStores::create(self, &new).map_err(failed())?;
        stores.write(GroupId::DIRECTORY, first(GroupId::DIRECTORY)?, &member, directory_records).map_err(failed())?;
        for (shard, id) in first_entries {
            stores.write(shard.group(), id, &member, records(shard)).map_err(failed())?;
        }
        let identity = self.nodes[0].identity().clone();
        let identity = NodeIdentity { boot_id: identity.boot_id + SKIPPED, ..identity };
        // Without new marks, a returning lost node would take this node for an old copy and ignore its own removal.
        let marks = fence::record_anew(node, identity.boot_id);
        stores.log.save_vote(GroupId::MARKS, marks, Box::new(|_| ()));
        stores.close().map_err(failed())?;
        write_identity(&new, &identity).map_err(failed())?;
        write(&new.join(REPORT), report).map_err(failed())?;
        match_file_owner(dir, &new).map_err(failed())?;
        let former = format!("{PREVIOUS}{}", self.env.clock.now_ms());
        write(&new.join(COMPLETE), former.as_bytes()).map_err(failed())?;
        tracing::warn!(node, "this node is now a single-node cluster, without the writes that only lost nodes had");
        replace(dir, &former).map_err(failed())
    }

    /// Describes this recovery for the nodes that it removes.
    fn recovery(&self) -> Result<Recovery, OfflineError> {
        let mut last_kept = BTreeMap::new();
        for group in self.shards().map(ShardId::group).chain([GroupId::DIRECTORY]) {
            let best = self.choice.best(&self.nodes, group)?;
            last_kept.extend(best.map(|(last, _)| (group.0, codec::log_id_to_proto(&last))));
        }
        let last_node_id = self.directory.cluster.as_ref().map_or(0, |cluster| cluster.last_node_id);
        Ok(Recovery { last_node_id: directory::last_removed(last_node_id), kept_node_id: self.node_id(), last_kept })
    }

    /// Returns the entry with which a group continues. It is later than any entry that the surviving nodes know.
    fn first_entry(&self, group: GroupId) -> io::Result<LogId> {
        let mut term = 0;
        let mut index = 0;
        for node in &self.nodes {
            term = node.term(group)?.max(term);
            index = node.last(group)?.map_or(0, |id| id.index).max(index);
        }
        Ok(LogId { leader_id: LeaderId { term: term + 1, node_id: self.node_id() }, index: index + SKIPPED })
    }
}

/// The stores of the new data.
struct NewStores {
    log: Arc<dyn LogStore>,
    state: Arc<dyn StateStore>,
    snapshots: Arc<dyn SnapshotStore>,
}

impl NewStores {
    fn create(survivors: &Survivors, new: &Path) -> io::Result<Self> {
        fs::create_dir_all(new)?;
        let stores = &survivors.env.stores;
        let blocking = &*survivors.env.blocking;
        Ok(Self {
            log: stores.open_log(&new.join(LOG_DIR), blocking)?,
            state: stores.open_state(&new.join(STATE_DIR), blocking)?,
            snapshots: stores.open_snapshots(&new.join(SNAPSHOT_DIR), blocking)?,
        })
    }

    /// Writes a group as if it had just installed a snapshot that ends with the entry `id`. The leader of that entry is
    /// the group's only member.
    fn write(&self, group: GroupId, id: LogId, member: &Member, records: Vec<Record>) -> io::Result<()> {
        let node = id.leader_id.node_id;
        let membership = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, member.clone())]));
        let membership = membership.map_err(|error| io::Error::other(error.to_string()))?;
        let applied = Applied { last: Some(id), membership: StoredMembership::new(Some(id), membership) };
        let marker = codec::encode_applied(&applied);
        self.snapshots.publish(group, &marker, &mut records.iter().cloned())?;
        self.state.replace(group, &mut records.into_iter(), &marker)?;
        let vote = Vote { leader_id: id.leader_id, committed: true };
        // Errors of these two writes are reported when the log is closed.
        self.log.save_vote(group, codec::encode_vote(&vote), Box::new(|_| ()));
        self.log.purge(group, id.index, codec::encode_log_id(&id), Box::new(|_| ()));
        Ok(())
    }

    fn close(self) -> io::Result<()> {
        self.state.close()?;
        self.log.close()
    }
}

/// Completes an interrupted replacement of a node's data, and returns the folder with the previous data. Returns `None`
/// if no replacement had begun, so that the old data is still in place.
///
/// # Errors
/// See [`OfflineError`].
pub fn finish(data_dir: &Path) -> Result<Option<PathBuf>, OfflineError> {
    let _lock = copy::lock(data_dir)?;
    match fs::read_to_string(data_dir.join(NEW).join(COMPLETE)) {
        // If the old log has not been moved yet, the node may have run on the old data since. The new data is then
        // stale.
        Ok(former) if data_dir.join(&former).join(LOG_DIR).exists() => {
            replace(data_dir, &former).map(Some).map_err(OfflineError::at(data_dir))
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(OfflineError::at(data_dir)(error)),
        _ => Ok(None),
    }
}

/// Returns whether an interrupted replacement of a node's data prevents it from starting. [`finish`] completes it.
pub fn is_interrupted(data_dir: &Path) -> bool {
    let new = data_dir.join(NEW);
    // The new log is moved into place last.
    new.join(LOG_DIR).exists()
        && fs::read_to_string(new.join(COMPLETE)).is_ok_and(|former| data_dir.join(former).join(LOG_DIR).exists())
}

/// Replaces the old data with the new data. The old log is moved out first and the new log is moved in last, so the
/// node can never start with a mix of both. Every step can be repeated.
fn replace(data_dir: &Path, former: &str) -> io::Result<PathBuf> {
    let new = data_dir.join(NEW);
    let former = data_dir.join(former);
    fs::create_dir_all(&former)?;
    match_file_owner(data_dir, &former)?;
    let parts = [LOG_DIR, STATE_DIR, SNAPSHOT_DIR, REPORT];
    for part in parts.iter().filter(|part| new.join(part).exists()) {
        let old = data_dir.join(part);
        let kept = former.join(part);
        if old.exists() && kept.exists() {
            // The node was started during the replacement and created an empty folder.
            fs::remove_dir_all(&old)?;
        } else if old.exists() {
            fs::rename(&old, &kept)?;
            sync(data_dir)?;
        }
    }
    sync(&former)?;
    // The new identity file is renamed over the old one, so that the directory always has one.
    if new.join(copy::IDENTITY_FILE).exists() {
        fs::rename(new.join(copy::IDENTITY_FILE), data_dir.join(copy::IDENTITY_FILE))?;
        sync(data_dir)?;
    }
    for part in parts.iter().rev().filter(|part| new.join(part).exists()) {
        fs::rename(new.join(part), data_dir.join(part))?;
        sync(data_dir)?;
    }
    fs::remove_dir_all(&new)?;
    sync(data_dir)?;
    Ok(former)
}

/// Gives new files to the user that owns the node's data. An administrator may run the recovery as a different user.
fn match_file_owner(data_dir: &Path, new: &Path) -> io::Result<()> {
    let owner = fs::metadata(data_dir.join(copy::IDENTITY_FILE))?;
    let metadata = fs::metadata(new)?;
    if metadata.uid() != owner.uid() {
        chown(new, Some(owner.uid()), Some(owner.gid()))?;
    }
    if metadata.is_dir() {
        for entry in fs::read_dir(new)? {
            match_file_owner(data_dir, &entry?.path())?;
        }
    }
    Ok(())
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(content)?;
    file.sync_all()?;
    sync(path.parent().expect("a file has a parent folder"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(dir: &Path, part: &str) -> Option<String> {
        fs::read_to_string(dir.join(part).join("file")).ok()
    }

    fn fill(dir: &Path, text: &str) {
        for part in [LOG_DIR, STATE_DIR, SNAPSHOT_DIR] {
            fs::create_dir_all(dir.join(part)).expect("creates");
            fs::write(dir.join(part).join("file"), text).expect("writes");
        }
    }

    /// Interrupts a replacement after each step, with and without an attempt to start the node in between.
    #[test]
    fn an_interrupted_replacement_can_be_finished_after_every_step() {
        let away = true;
        let back = false;
        let moves = [(LOG_DIR, away), (STATE_DIR, away), (SNAPSHOT_DIR, away), (SNAPSHOT_DIR, back), (STATE_DIR, back)];
        for done in 0..=moves.len() {
            for was_started in [false, true] {
                let dir = tempfile::tempdir().expect("a temporary folder");
                let data = dir.path();
                let new = dir.path().join(NEW);
                let former = dir.path().join("former");
                fill(data, "old");
                fill(&new, "new");
                for (dir, text) in [(data, "old"), (&*new, "new")] {
                    fs::write(dir.join("identity"), text).expect("writes");
                }
                fs::write(new.join(COMPLETE), "former").expect("writes");
                fs::create_dir_all(&former).expect("creates");
                for (part, is_away) in &moves[..done] {
                    let (from, to) = if *is_away { (data, &*former) } else { (&*new, data) };
                    fs::rename(from.join(part), to.join(part)).expect("moves");
                }
                if was_started {
                    [LOG_DIR, STATE_DIR, SNAPSHOT_DIR].iter().for_each(|part| {
                        fs::create_dir_all(data.join(part)).expect("creates");
                    });
                }
                assert_eq!(is_interrupted(data), done > 0, "{done} {was_started}");
                let finished = finish(data).expect("finishes");
                assert!(!is_interrupted(data), "{done} {was_started}");
                if done == 0 {
                    assert_eq!((finished, content(data, LOG_DIR)), (None, Some("old".into())), "nothing had begun");
                    continue;
                }
                assert_eq!(finished.as_ref(), Some(&former), "{done} {was_started}");
                for part in [LOG_DIR, STATE_DIR, SNAPSHOT_DIR] {
                    let both = (content(data, part), content(&former, part));
                    assert_eq!(both, (Some("new".into()), Some("old".into())), "{part} {done} {was_started}");
                }
                assert_eq!(fs::read_to_string(data.join("identity")).expect("is there"), "new");
                assert!(finish(data).expect("looks").is_none(), "{done} {was_started}");
            }
        }
    }
}
