//! Opens the stores of a data directory and restores the machines.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, iter,
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{
    GroupId, Machine, NodeId,
    directory::MAX_SHARDS,
    env::Env,
    fatal::Fatal,
    host::{
        config::{DEFAULT_SHARDS, HostConfig},
        data_dir::{
            DataDir, LOG_DIR, OVERFLOW_DIR, SNAPSHOT_DIR, STATE_DIR, format_of, joining_identity, new_identity,
        },
        error::StartError,
        serve_only,
        upgrade::level_at_start,
    },
    proto::NodeIdentity,
    raft::{
        GroupStores, Replica, SnapshotPermits,
        codec::{Applied, damaged as damaged_data},
        log::GroupLog,
        recovery,
    },
    storage::{LogStore, RecoveredGroup, SnapshotStore, StateStore, overflow::OverflowStore},
};

/// The node that forms a cluster; later ones get their ids from the directory.
const FIRST_NODE: NodeId = 1;

/// Locks the data directory and counts this start, durably, before anything else happens. A new node that is to join a
/// cluster has no id yet.
pub(super) fn boot(config: &HostConfig, random_id: [u8; 16]) -> Result<(DataDir, NodeIdentity), StartError> {
    let shards = config.shards;
    if let Some(asked) = shards.filter(|asked| !(1..=MAX_SHARDS).contains(asked)) {
        return Err(StartError::BadShardCount { asked, max: MAX_SHARDS });
    }
    let data = DataDir::lock(&config.data_dir)?;
    let stored = data.read_identity(config.feature_level)?;
    if let Some(stored) = &stored
        && config.hold_upgrade
        && stored.formed
        && stored.format_version < config.working_level
    {
        return Err(StartError::TooOldToHold { found: stored.format_version, needed: config.working_level });
    }
    let found = serve_only::identity_for(config, &data, stored, random_id)?;
    let mut identity = match (found, &config.join) {
        (Some(found), _) => found,
        (None, None) => new_identity(FIRST_NODE, random_id, shards.unwrap_or(DEFAULT_SHARDS), config.feature_level),
        (None, Some(_)) => joining_identity(random_id),
    };
    check_shards(&identity, shards)?;
    if !identity.formed {
        // The cluster learns the node's level together with the new node.
        let level =
            level_at_start(config.feature_level, config.hold_upgrade && identity.joined, identity.format_version);
        identity.format_version = identity.format_version.max(format_of(level));
    }
    if identity.gives_up_data {
        for part in [LOG_DIR, STATE_DIR, SNAPSHOT_DIR, OVERFLOW_DIR] {
            data.quarantine(part, identity.boot_id).map_err(failed("quarantine"))?;
        }
        identity.gives_up_data = false;
    }
    identity.boot_id += 1;
    data.write_identity(&identity)?;
    Ok((data, identity))
}

/// A cluster keeps its number of shards.
pub(super) fn check_shards(identity: &NodeIdentity, asked: Option<u32>) -> Result<(), StartError> {
    match asked.filter(|asked| identity.shard_count != 0 && *asked != identity.shard_count) {
        Some(asked) => Err(StartError::ShardCountDiffers { stored: identity.shard_count, asked }),
        None => Ok(()),
    }
}

/// How long a start waits for the stores of a host that was dropped in this process just before.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The open stores of a node and what the log store found.
pub(super) struct OpenStores {
    pub(super) log: Arc<dyn LogStore>,
    pub(super) state: Arc<dyn StateStore>,
    pub(super) snapshots: Arc<dyn SnapshotStore>,
    pub(super) found: BTreeMap<GroupId, RecoveredGroup>,
}

fn failed(what: &'static str) -> impl Fn(io::Error) -> StartError {
    move |source| StartError::Io { what, source }
}

/// A group's machine, restored from its records, and its log.
pub(super) struct Restored {
    pub(super) group: GroupId,
    pub(super) machine: Box<dyn Machine>,
    pub(super) applied: Applied,
    pub(super) log: GroupLog,
}

/// Machines restored at the same time: each needs a processor, and room for its records.
const RESTORED_AT_ONCE: usize = 4;
/// A start that takes longer logs its progress.
const PROGRESS_AFTER: Duration = Duration::from_secs(1);

/// A group's machine, and its records' position or why it can't be restored from them.
pub(super) struct RestoredRecords {
    group: GroupId,
    machine: Box<dyn Machine>,
    records: io::Result<Applied>,
}

/// Restores machines from their durable records, some at once. In the order of `machines`.
/// `None`: one panicked.
pub(super) async fn restore_records(
    env: &Env,
    state: &Arc<dyn StateStore>,
    machines: Vec<(GroupId, Box<dyn Machine>)>,
) -> Option<Vec<RestoredRecords>> {
    let begun = Instant::now();
    let groups = machines.len();
    let waiting = Arc::new(Mutex::new(machines.into_iter().enumerate()));
    let restored = join_all((0..RESTORED_AT_ONCE).map(|_| {
        let waiting = waiting.clone();
        let state = state.clone();
        env.blocking.call(move || {
            let next = || waiting.lock().next();
            let restored = iter::from_fn(next).map(|(position, (group, mut machine))| {
                let records = recovery::restore_records(group, &mut *machine, &*state);
                if begun.elapsed() >= PROGRESS_AFTER {
                    tracing::info!(%group, groups, waiting = waiting.lock().len(), "starting: reading the stored records");
                }
                (position, RestoredRecords { group, machine, records })
            });
            restored.collect::<Vec<_>>()
        })
    }));
    let mut restored: Vec<_> = restored.await.into_iter().collect::<Option<Vec<_>>>()?.into_iter().flatten().collect();
    restored.sort_by_key(|(position, _)| *position);
    Some(restored.into_iter().map(|(_, restored)| restored).collect())
}

impl OpenStores {
    /// Opens the stores; blocking. A state store that is damaged as a whole is put into quarantine.
    fn open(env: &Env, data: &DataDir, boot_id: u64) -> Result<Self, StartError> {
        let stores = &env.stores;
        let blocking = &*env.blocking;
        let log = stores.open_log(&data.part(LOG_DIR), blocking).map_err(failed("log"))?;
        let snapshots = stores.open_snapshots(&data.part(SNAPSHOT_DIR), blocking).map_err(failed("snapshots"))?;
        let state = match stores.open_state(&data.part(STATE_DIR), blocking) {
            Err(e) if e.kind() == io::ErrorKind::InvalidData => {
                tracing::error!(error = %e, "the state store is damaged; rebuilding it from snapshots and logs");
                data.quarantine(STATE_DIR, boot_id).map_err(failed("quarantine"))?;
                stores.open_state(&data.part(STATE_DIR), blocking)
            }
            opened => opened,
        };
        let found = log.recovered();
        Ok(Self { log, state: state.map_err(failed("state store"))?, snapshots, found })
    }

    /// Checks the restored groups against logs and snapshots; blocking. Damaged records are put into quarantine, and all
    /// groups start from their snapshots and logs then.
    pub(super) fn check(
        &mut self,
        env: &Env,
        data: &DataDir,
        boot_id: u64,
        mut restored: Vec<RestoredRecords>,
        fatal: &Fatal,
    ) -> Result<Vec<Restored>, StartError> {
        let mut damaged = false;
        for RestoredRecords { group, records, .. } in &restored {
            if let Err(e) = records
                && e.kind() == io::ErrorKind::InvalidData
            {
                tracing::error!(%group, error = %e, "the records are damaged; rebuilding all of them from snapshots and logs");
                damaged = true;
            }
        }
        if damaged {
            self.state.close().map_err(failed("state store"))?;
            data.quarantine(STATE_DIR, boot_id).map_err(failed("quarantine"))?;
            let reopened = env.stores.open_state(&data.part(STATE_DIR), &*env.blocking);
            self.state = reopened.map_err(failed("state store"))?;
            for RestoredRecords { group, machine, records } in &mut restored {
                // A store without a directory of its own was not moved aside.
                self.state.remove_group(*group).map_err(failed("state store"))?;
                *records = machine.restore(&mut iter::empty()).map_err(damaged_data).map(|()| {
                    drop(machine.take_changes());
                    Applied::default()
                });
            }
        }
        restored
            .into_iter()
            .map(|RestoredRecords { group, machine, records }| {
                let applied = records.map_err(failed("state store"))?;
                let found = self.found.remove(&group).unwrap_or_default();
                let log = GroupLog::open(self.log.clone(), group, found, fatal.clone()).map_err(failed("log"))?;
                let fits = recovery::check(group, &applied, &log, &*self.snapshots).map_err(failed("snapshots"))?;
                fits.map_err(|gap| StartError::Gap { group, gap })?;
                Ok(Restored { group, machine, applied, log })
            })
            .collect()
    }

    /// What all groups share.
    pub(super) fn group_stores(&self, env: &Env, flusher: Arc<crate::raft::Flusher>) -> Arc<GroupStores> {
        Arc::new(GroupStores {
            state: self.state.clone(),
            snapshots: self.snapshots.clone(),
            blocking: env.blocking.clone(),
            flusher,
            permits: SnapshotPermits::default(),
        })
    }
}

impl Restored {
    /// Hands the machine to the flusher.
    pub(super) fn into_replica(self, stores: &GroupStores) -> (Arc<Replica>, GroupLog) {
        let gate = self.log.gate().clone();
        (stores.flusher.add(self.group, self.machine, self.applied, gate), self.log)
    }
}

/// Opens the store of dropped rows, and removes those of all groups but the `kept` ones.
pub(super) async fn open_overflow(
    env: &Env,
    data: &DataDir,
    kept: BTreeSet<GroupId>,
    reserve_bytes: u64,
) -> Result<Arc<OverflowStore>, StartError> {
    let stores = env.stores.clone();
    let dir = data.part(OVERFLOW_DIR);
    let opened = env.blocking.call(move || {
        let store = OverflowStore::open(stores.open_overflow(&dir)?, reserve_bytes)?;
        store.remove_groups(|group| !kept.contains(&group));
        Ok(Arc::new(store))
    });
    opened.await.unwrap_or_else(|| Err(io::Error::other("a thread panicked"))).map_err(failed("overflow"))
}

/// Opens the stores. Waits for a previous host of this process, which has unlocked the data directory but whose last
/// tasks may still hold the stores.
pub(super) async fn open_stores(env: &Env, data: &Arc<DataDir>, boot_id: u64) -> Result<OpenStores, StartError> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        let on_thread = env.clone();
        let data = data.clone();
        let opened = env.blocking.call(move || OpenStores::open(&on_thread, &data, boot_id)).await;
        let panicked = || StartError::Io { what: "opening the stores", source: io::Error::other("a thread panicked") };
        match opened.ok_or_else(panicked)? {
            Err(StartError::Io { source, .. })
                if source.kind() == io::ErrorKind::ResourceBusy && Instant::now() < deadline =>
            {
                sleep(RELEASE_CHECK_INTERVAL).await;
            }
            opened => return opened,
        }
    }
}
