//! The stores and the snapshot permits that all groups of a node share.

use std::{collections::BTreeSet, io, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::flush::Flusher;
use crate::{
    GroupId,
    env::Blocking,
    storage::{SnapshotStore, StateStore},
};

/// Snapshots built at once on a node: each uses the disk at full speed, and the log shares it.
const CONCURRENT_BUILDS: usize = 1;

/// What all groups of a node share.
pub struct GroupStores {
    /// Records.
    pub state: Arc<dyn StateStore>,
    /// Snapshot files.
    pub snapshots: Arc<dyn SnapshotStore>,
    /// Threads for work that blocks.
    pub blocking: Arc<dyn Blocking>,
    /// Makes changed records durable.
    pub flusher: Arc<Flusher>,
    /// Admits snapshot builds.
    pub permits: SnapshotPermits,
}

/// Admits snapshot builds of all groups of a node, in the order in which they are due.
#[derive(Debug, Clone)]
pub struct SnapshotPermits(Arc<Admission>);

#[derive(Debug)]
struct Admission {
    builds: Arc<Semaphore>,
    /// Groups whose logs are long, but have too few entries for openraft.
    deferred: Mutex<BTreeSet<GroupId>>,
    added: Notify,
}

impl Default for SnapshotPermits {
    fn default() -> Self {
        let builds = Arc::new(Semaphore::new(CONCURRENT_BUILDS));
        Self(Arc::new(Admission { builds, deferred: Mutex::default(), added: Notify::new() }))
    }
}

impl SnapshotPermits {
    /// Waits for a permit; fails once closed.
    pub(super) async fn acquire(&self) -> io::Result<OwnedSemaphorePermit> {
        self.0.builds.clone().acquire_owned().await.map_err(|_| io::Error::other("the node is stopping"))
    }

    /// A group needs a snapshot that openraft would defer.
    pub(super) fn defer(&self, group: GroupId) {
        self.0.deferred.lock().insert(group);
        self.0.added.notify_one();
    }

    /// Waits for a group that needs a snapshot although openraft defers it: openraft counts the entries of a log, and a
    /// few large ones can fill a disk.
    pub async fn next_deferred(&self) -> GroupId {
        loop {
            if let Some(group) = self.0.deferred.lock().pop_first() {
                return group;
            }
            self.0.added.notified().await;
        }
    }

    /// Admits no more builds and waits for those that run. Flushing has stopped, which ends those that wait.
    pub async fn close(&self) {
        let _all = self.0.builds.acquire_many(CONCURRENT_BUILDS as u32).await;
        self.0.builds.close();
    }
}
