//! Reads the state of a stopped node in two independent ways, so that the results can be compared. One way uses only
//! snapshots and logs. The other way starts from the durable records, as a starting node does.

use std::{io, path::Path};

use super::{
    config::MachineFactory,
    data_dir::STATE_DIR,
    error::StartError,
    offline::{ReplayLimit, StoppedStores},
};
use crate::{
    GroupId, Machine, ShardId,
    env::Env,
    raft::{
        codec::{self, Applied},
        log::GroupLog,
        recovery,
    },
};

/// The state of a shard of a stopped node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplayedShard {
    /// The number of the shard.
    pub shard: ShardId,
    /// The index of the last entry that was applied, if there is one.
    pub applied: Option<u64>,
    /// The digest of the state machine after that entry.
    pub digest: u64,
}

/// Replays the committed entries of a stopped node's logs into new state machines. Each replay begins at the shard's
/// snapshot, if it has one, and ignores the durable records. The call blocks.
///
/// After a crash, the records can contain entries that the log has not yet marked as committed. The replay therefore goes
/// at least as far as the shards in `reached`.
///
/// Opening the log cuts off a torn tail, as a start would. Nothing else is changed.
///
/// # Errors
/// The same as for a start.
pub fn replay_logs(
    env: &Env,
    data_dir: &Path,
    factory: &MachineFactory,
    reached: &[ReplayedShard],
) -> Result<Vec<ReplayedShard>, StartError> {
    let Some(stores) = StoppedStores::open(env, data_dir)? else { return Ok(Vec::new()) };
    replay_shards(&stores, factory, reached, |log, machine| restore_snapshot(&stores, log.group(), machine))
}

/// Recovers the shards of a stopped node from their durable records and logs, as a start does. It opens no port and
/// holds no election. Damaged records are replaced by the snapshot and the log, but they are not moved into quarantine.
/// The call blocks.
///
/// # Errors
/// The same as for a start.
pub fn recover_stopped(env: &Env, data_dir: &Path, factory: &MachineFactory) -> Result<Vec<ReplayedShard>, StartError> {
    let Some(stores) = StoppedStores::open(env, data_dir)? else { return Ok(Vec::new()) };
    let failed = |source| StartError::Io { what: "state store", source };
    let state = env.stores.open_state(&stores.data.part(STATE_DIR), &*env.blocking).map_err(failed)?;
    let recovered = replay_shards(&stores, factory, &[], |log, machine| {
        let group = log.group();
        let applied = match recovery::restore_records(group, machine, &*state) {
            Ok(applied) => {
                let fits = recovery::check(group, &applied, log, &*stores.snapshots)?;
                fits.map_err(|gap| codec::damaged(format_args!("{group}: {gap}")))?;
                applied
            }
            Err(e) if e.kind() == io::ErrorKind::InvalidData => Applied::default(),
            Err(e) => return Err(e),
        };
        match applied.last {
            Some(_) => Ok(applied),
            None => restore_snapshot(&stores, group, machine),
        }
    })?;
    state.close().map_err(failed)?;
    Ok(recovered)
}

/// Replays each shard that has a log on this node, and then closes the log store. `restore` loads the state from which
/// a replay begins and returns its log position.
fn replay_shards(
    stores: &StoppedStores,
    factory: &MachineFactory,
    reached: &[ReplayedShard],
    restore: impl Fn(&GroupLog, &mut dyn Machine) -> io::Result<Applied>,
) -> Result<Vec<ReplayedShard>, StartError> {
    let failed = |source| StartError::Io { what: "log", source };
    let mut shards = Vec::new();
    for shard in (0..stores.identity.shard_count).map(ShardId) {
        let log = stores.group_log(shard.group()).map_err(failed)?;
        if log.is_pristine() {
            continue;
        }
        let mut machine = factory(shard);
        let start = restore(&log, &mut *machine).map_err(failed)?;
        let mut applied = stores.replay(&log, &mut *machine, start, ReplayLimit::Committed).map_err(failed)?;
        let end = reached.iter().find(|other| other.shard == shard).and_then(|other| other.applied);
        if end > applied.last.map(|id| id.index) {
            applied = stores.replay_until(log.group(), &mut *machine, applied, end).map_err(failed)?;
        }
        shards.push(ReplayedShard { shard, applied: applied.last.map(|id| id.index), digest: machine.digest() });
    }
    stores.log.close().map_err(failed)?;
    Ok(shards)
}

fn restore_snapshot(stores: &StoppedStores, group: GroupId, machine: &mut dyn Machine) -> io::Result<Applied> {
    let (applied, records) = stores.read_snapshot(group)?;
    machine.restore(&mut records.into_iter()).map_err(codec::damaged)?;
    Ok(applied)
}
