//! How serve-only nodes start, leave, and are forgotten.
//!
//! Such a node keeps nothing that the cluster needs. It therefore joins as a new node at every start, whatever its data
//! directory holds: an old copy of the directory, a copy from another node's image, or one from before a recovery.

use std::{collections::BTreeMap, fs, io, time::Duration};

use tokio::time::Instant;

use super::{
    Host, Standing,
    config::HostConfig,
    data_dir::{DataDir, LOG_DIR, SNAPSHOT_DIR, STATE_DIR, joining_identity},
    error::StartError,
    shared::Shared,
};
use crate::{
    NodeId,
    directory::Directory,
    fatal::FatalReason,
    proto::{NodeIdentity, RemoveServeOnlyNode, directory_command::Command},
};

/// The cluster forgets a serve-only node that has been unreachable for this long, or for the healing delay if that is
/// shorter.
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// How long a stopping node tries to leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the identity with which a start goes on, given the one in the data directory. Deletes the stores of a former
/// serve-only node.
pub(super) fn identity_for(
    config: &HostConfig,
    data: &DataDir,
    found: Option<NodeIdentity>,
    nonce: [u8; 16],
) -> Result<Option<NodeIdentity>, StartError> {
    match found {
        Some(found) if !found.serve_only && !config.serve_only => return Ok(Some(found)),
        Some(found) if !found.serve_only && found.node_id != 0 => return Err(StartError::HoldsShards(found.node_id)),
        Some(found) if !config.serve_only && found.node_id != 0 => return Err(StartError::WasServeOnly),
        // A node that was never admitted has no stores.
        _ if !config.serve_only => return Ok(None),
        _ if config.join.is_none() => return Err(StartError::Join("a serve-only node needs --join".into())),
        _ => {}
    }
    // Without an identity, nothing shows that such folders belong to a serve-only node.
    for part in [LOG_DIR, STATE_DIR, SNAPSHOT_DIR].into_iter().filter(|_| found.is_some()) {
        match fs::remove_dir_all(data.part(part)) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                return Err(StartError::Io { what: "deleting the data of the previous start", source });
            }
            _ => {}
        }
    }
    Ok(Some(NodeIdentity { serve_only: true, ..joining_identity(nonce) }))
}

fn removal(node_id: NodeId) -> Command {
    Command::RemoveServeOnlyNode(RemoveServeOnlyNode { node_id })
}

impl Shared {
    /// Removes this node from the cluster if it is serve-only.
    pub(super) async fn leave(&self) {
        if !self.serve_only || self.gate.fatal.is_set() {
            return;
        }
        self.leaders.set_leaving(self.node_id, true);
        match self.tell_directory(removal(self.node_id), Instant::now() + LEAVE_TIMEOUT).await {
            Ok(_) => tracing::info!("this serve-only node has left the cluster"),
            Err(error) => tracing::warn!(%error, "this serve-only node could not leave, so the cluster will forget it"),
        }
    }

    /// Stops this serve-only node because the cluster no longer lists it, unless it is leaving anyway.
    pub(super) fn stop_forgotten(&self) {
        if !self.leaders.is_leaving(self.node_id) {
            self.gate.fatal.stop(FatalReason::Forgotten);
        }
    }
}

impl Host {
    /// The nodes that are worth asking: all that can hold shards, and the serve-only ones that are linked to this one.
    /// A serve-only node that has disappeared would only make the caller wait.
    pub fn nodes_to_ask(&self) -> Vec<NodeId> {
        let directory = self.shared.directory.borrow().clone();
        let linked = directory.serve_only.keys().filter(|node| self.shared.away(**node).is_none());
        directory.nodes.keys().chain(linked).copied().collect()
    }
}

/// Since when the directory's leader has missed each serve-only node.
#[derive(Default)]
pub(super) struct Missed(BTreeMap<NodeId, Instant>);

impl Missed {
    /// The command that removes the next node which has been missed for too long.
    pub(super) fn next(&mut self, shared: &Shared, directory: &Directory) -> Option<Command> {
        // While this node is cut off, the others may be working.
        let is_judge = shared.standing.get() == Standing::WithMajority;
        let missed = directory.serve_only.keys().filter(|node| is_judge && shared.away(**node).is_some());
        self.0 = missed.map(|node| (*node, self.0.get(node).copied().unwrap_or_else(Instant::now))).collect();
        let after = shared.heal_after().map_or(FORGET_AFTER, |after| after.min(FORGET_AFTER));
        let (&node, _) = self.0.iter().find(|(_, since)| since.elapsed() >= after)?;
        tracing::info!(node, "forgetting a serve-only node that stays unreachable");
        Some(removal(node))
    }
}
