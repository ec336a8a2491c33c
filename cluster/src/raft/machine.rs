//! `RaftStateMachine` over a replica, the state store and the snapshot store.

use std::{io, sync::Arc};

use futures::{Stream, StreamExt};
use openraft::{
    OptionalSend,
    storage::{EntryResponder, RaftStateMachine},
};

use super::{
    group_stores::GroupStores,
    replica::Replica,
    snapshot::{self, SnapshotBuilder, SnapshotData},
    types::{LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig},
};

/// After this many bytes of commands, other tasks get their turn. Applying them takes about a quarter of a millisecond.
const YIELD_AFTER_BYTES: u64 = 4 << 10;

/// One group's state machine, as openraft drives it.
pub struct GroupMachine {
    replica: Arc<Replica>,
    stores: Arc<GroupStores>,
    /// The bytes that the replica had applied when this task last yielded.
    yielded_at_bytes: u64,
}

impl GroupMachine {
    /// The machine of a replica.
    pub fn new(replica: Arc<Replica>, stores: Arc<GroupStores>) -> Self {
        Self { replica, stores, yielded_at_bytes: 0 }
    }
}

impl RaftStateMachine<TypeConfig> for GroupMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.replica.applied();
        Ok((applied.last, applied.membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let reply = self.replica.apply(entry)?;
            if self.replica.is_log_long() {
                self.stores.permits.defer(self.replica.group());
            }
            if let Some(responder) = responder {
                responder.send(reply);
            }
            let applied_bytes = self.replica.position().bytes;
            if applied_bytes >= self.yielded_at_bytes + YIELD_AFTER_BYTES {
                self.yielded_at_bytes = applied_bytes;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        Some(SnapshotBuilder::new(self.replica.clone(), self.stores.clone(), force))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder::new(self.replica.clone(), self.stores.clone(), true)
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        snapshot::install(self.replica.clone(), self.stores.clone(), meta, data).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        // openraft reads it at a start, and each time that a peer needs it.
        let stores = self.stores.clone();
        let replica = self.replica.clone();
        let found = self.stores.blocking.call(move || snapshot::outgoing(&*stores.snapshots, replica));
        found.await.unwrap_or_else(|| Err(io::Error::other("reading the snapshot panicked")))
    }
}
