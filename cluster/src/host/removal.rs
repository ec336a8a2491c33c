//! Decides whether a node that was removed from its cluster may delete its data.
//!
//! An orderly removal leaves nothing behind. A forced recovery removes nodes whose data it has not seen, and these
//! nodes may have gone on serving. The recovered cluster therefore tells them where its logs end.

use std::io;

use openraft::EntryPayload;
use prost::Message as _;

use super::shared::Shared;
use crate::{
    NodeId,
    directory::Directory,
    fatal::FatalReason,
    proto::{Recoveries, Recovery},
    raft::{codec, log::GroupLog, types::LogId},
    storage::LogStore,
};

/// The directory's setting that holds the [`Recoveries`].
pub(super) const RECOVERIES: &str = "recoveries";

/// The recoveries that a directory remembers.
pub(super) fn recoveries(directory: &Directory) -> Vec<Recovery> {
    let stored = directory.settings.get(RECOVERIES).and_then(|setting| Recoveries::decode(setting.value.clone()).ok());
    stored.unwrap_or_default().recoveries
}

impl super::Host {
    /// A number that increases with each forced recovery, and is 0 without one.
    pub fn recovery(&self) -> u64 {
        recoveries(&self.directory().borrow()).last().map_or(0, |recovery| recovery.last_node_id)
    }
}

/// The recovery that removed a node, if one did.
pub(super) fn recovery_of(directory: &Directory, node: NodeId) -> Option<Recovery> {
    recoveries(directory).into_iter().find(|recovery| node <= recovery.last_node_id && node != recovery.kept_node_id)
}

/// Returns why this node stops, now that a peer has said that it was removed. `details` are those of the peer's answer.
pub(super) async fn reason(shared: &Shared, details: &[u8]) -> FatalReason {
    let Some(recovery) = Recovery::decode(details).ok().filter(|_| !details.is_empty()) else {
        return FatalReason::TakenOut;
    };
    let mut logs = shared.starting_logs.lock().clone();
    logs.extend(shared.groups.all().iter().map(|group| group.log.clone()));
    let store = shared.log.clone();
    let has_more = shared.env.blocking.call(move || {
        // The directory's entries count too, because they hold access tokens and settings. A log that cannot be read
        // may hold anything.
        logs.iter().any(|log| {
            let kept = recovery.last_kept.get(&log.group().0).map(codec::log_id_from_proto);
            has_commands_after(&*store, log, kept).unwrap_or(true)
        })
    });
    if has_more.await == Some(false) { FatalReason::TakenOut } else { FatalReason::HasLostWrites }
}

/// Whether a log has, or once had, a command after the entry `kept`. Elections and changes of members write entries
/// without a command. Blocking.
fn has_commands_after(store: &dyn LogStore, log: &GroupLog, kept: Option<LogId>) -> io::Result<bool> {
    let first = log.purged().map_or(0, |id| id.index + 1);
    for index in (first..log.last().map_or(0, |id| id.index + 1)).rev() {
        let stored = store.read(log.group(), index..index + 1, usize::MAX)?.pop().ok_or(io::ErrorKind::NotFound)?;
        let entry = codec::decode_entry(stored.data)?;
        if Some(entry.log_id) <= kept {
            return Ok(false);
        }
        if matches!(entry.payload, EntryPayload::Normal(_)) {
            return Ok(true);
        }
    }
    Ok(log.purged() > kept)
}
