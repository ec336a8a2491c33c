//! Opens and removes this node's replicas as the directory assigns them.
//!
//! A member that loses entries which it acknowledged breaks consensus. A replica is therefore removed in three steps:
//! it is closed to its peers; then the directory is read linearizably; and only if the shard is still assigned
//! elsewhere, its data is deleted.
//!
//! Before that, the directory's records are made durable. After a restart this node's copy of the directory is then at
//! least as new as at the removal: a shard that it assigns to this node and that has no log *was* lost.

use std::{io, sync::Arc, time::Duration};

use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::{
    error::StartError,
    group::{Group, eligibility::reject_former_leaders},
    open::Pristine,
    shared::Shared,
};
use crate::{
    GroupId, ShardId,
    directory::Directory,
    mutant,
    raft::{Replica, codec::Applied, log::GroupLog},
};

/// How long a removal waits for one linearizable read of the directory.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two tries to remove replicas while the directory has no leader.
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// A stopped replica, closed to its peers.
struct Closed {
    replica: Arc<Replica>,
    log: GroupLog,
}

/// Whether the directory assigns a shard to this node.
fn is_assigned(shared: &Shared, directory: &Directory, shard: ShardId) -> bool {
    directory.replicas.get(&shard).is_some_and(|replicas| replicas.all().any(|node| node == shared.node_id))
}

/// Whether this node has a shard, as the shard's leader has confirmed.
fn has_copy(shared: &Shared, directory: &Directory, shard: ShardId) -> bool {
    directory.replicas.get(&shard).is_some_and(|replicas| replicas.nodes.contains(&shared.node_id))
}

/// Opens the assigned replicas and removes the others, for ever. An error stops the node.
pub(super) async fn follow_directory(shared: Arc<Shared>) {
    let mut directory = shared.directory.clone();
    let mut closed: Vec<Closed> = Vec::new();
    loop {
        let now = directory.borrow_and_update().clone();
        let in_doubt = match step(&shared, &now, &mut closed).await {
            Ok(in_doubt) => in_doubt,
            Err(e) => {
                if !shared.gate.is_stopping() {
                    shared.gate.fatal.fail(format_args!("replicas: {e}"));
                }
                return;
            }
        };
        let alive = tokio::select! {
            changed = directory.changed() => changed.is_ok(),
            () = sleep(RETRY_EVERY), if in_doubt => true,
        };
        if !alive || shared.gate.is_stopping() {
            return;
        }
    }
}

/// Opens and removes replicas once. Returns whether a removal waits for a linearizable read of the directory.
async fn step(shared: &Arc<Shared>, directory: &Directory, closed: &mut Vec<Closed>) -> Result<bool, StartError> {
    let mut missing = Vec::new();
    for &shard in directory.replicas.keys() {
        let group = shard.group();
        let here = shared.groups.get(shard.group());
        match (is_assigned(shared, directory, shard), here) {
            // It had a log, which is lost. Or this copy of the directory is old, and the shard has left since.
            (true, None) if has_copy(shared, directory, shard) => missing.push(shard),
            (true, None) if closed.iter().all(|closed| closed.replica.group() != group) => {
                let group = open(shared, shard).await?;
                shared.groups.insert(group);
            }
            (false, Some(here)) => {
                tracing::info!(%shard, "the shard is no longer assigned to this node");
                shared.groups.remove(group);
                here.stop().await;
                closed.push(Closed { replica: here.replica.clone(), log: here.log.clone() });
            }
            _ => {}
        }
    }
    missing.retain(|shard| closed.iter().all(|closed| closed.replica.group() != shard.group()));
    if closed.is_empty() && missing.is_empty() {
        return Ok(false);
    }
    if shared.read_index(GroupId::DIRECTORY, Instant::now() + READ_TIMEOUT).await.is_err() {
        return Ok(true);
    }
    let directory = shared.directory.borrow().clone();
    if let Some(lost) = missing.into_iter().find(|shard| has_copy(shared, &directory, *shard)) {
        return Err(StartError::LostGroup { group: lost.group() });
    }
    for Closed { replica, log } in closed.drain(..) {
        let group = replica.group();
        if group.shard().is_some_and(|shard| is_assigned(shared, &directory, shard)) {
            // Assigned again, and its data is complete.
            shared.groups.insert(shared.start_group(replica, log, Pristine::Wait).await?);
        } else {
            remove(shared, replica).await.map_err(|source| StartError::Io { what: "removing a replica", source })?;
        }
    }
    Ok(false)
}

/// Opens the replica of a shard that was not here before.
async fn open(shared: &Arc<Shared>, shard: ShardId) -> Result<Arc<Group>, StartError> {
    let group = shard.group();
    let failed = |source| StartError::Io { what: "opening a replica", source };
    let on_thread = shared.clone();
    let opened = shared.env.blocking.call(move || {
        let shared = on_thread;
        // Remains of an interrupted removal.
        shared.stores.state.remove_group(group)?;
        shared.stores.snapshots.remove_group(group)?;
        let log = GroupLog::open(shared.log.clone(), group, Default::default(), shared.gate.fatal.clone())?;
        io::Result::Ok(((shared.factory)(shard), log))
    });
    let panicked = || failed(io::Error::other("the machine factory panicked"));
    let (machine, mut log) = opened.await.ok_or_else(panicked)?.map_err(failed)?;
    let pristine = if mutant!(ShardFormedAnew) {
        Pristine::Form
    } else {
        let directory = shared.directory.borrow().clone();
        reject_former_leaders(shared.node_id, &directory, &mut log).await.map_err(failed)?;
        Pristine::Wait
    };
    let replica = shared.stores.flusher.add(group, machine, Applied::default(), log.gate().clone());
    tracing::info!(%shard, "opening a replica on this node");
    shared.start_group(replica, log, pristine).await
}

/// Removes all data of a replica. The log goes first: without it the rest is ignored.
async fn remove(shared: &Arc<Shared>, replica: Arc<Replica>) -> io::Result<()> {
    let group = replica.group();
    // The directory's records first, see the module's documentation.
    shared.stores.flusher.flush().await?;
    shared.stores.flusher.remove(group).await;
    replica.end_publishing().await;
    let (tx, removed) = oneshot::channel();
    shared.log.remove_group(group, Box::new(move |result| drop(tx.send(result))));
    removed
        .await
        .unwrap_or_else(|_| Err(io::Error::other("the log store stopped before it had removed the replica's log")))?;
    let on_thread = shared.clone();
    let machine = replica.clone();
    let removed = shared.env.blocking.call(move || {
        on_thread.stores.state.remove_group(group)?;
        on_thread.stores.snapshots.remove_group(group)?;
        // A machine that is still referenced elsewhere becomes empty.
        machine.replace(&mut std::iter::empty(), Applied::default())?;
        on_thread.overflow().remove_groups(|other| other == group);
        Ok(())
    });
    removed.await.unwrap_or_else(|| Err(io::Error::other("removing the replica panicked")))?;
    tracing::info!(%group, "the replica is removed");
    Ok(())
}

#[cfg(test)]
mod tests;
