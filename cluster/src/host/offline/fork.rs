//! Finds the client writes that one replica's log has and another one's lacks.
//!
//! Two replicas of a Raft group normally agree up to the end of the shorter log. Old copies that were started together
//! can elect a leader of their own, and then the same index, even with the same term, holds different entries in the
//! two logs.

use std::{collections::BTreeMap, io};

use xxhash_rust::xxh3::xxh3_64;

use super::node::StoppedNode;
use crate::{GroupId, NodeId};

/// What the application knows about one command in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CommandInfo {
    /// A client asked for the command, and may have been told that it succeeded.
    pub is_client_write: bool,
    /// When the command was proposed, in UTC milliseconds, or 0 if it does not say.
    pub proposed_ms: u64,
}

/// The client writes that only one of two replicas has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OwnWrites {
    /// The node with that replica.
    pub node: NodeId,
    /// The number of log entries. One entry may hold many outcomes.
    pub entries: u64,
    /// The time of the latest of them, in UTC milliseconds, or 0 if it is unknown.
    pub latest_ms: u64,
}

/// The commands in a replica's log.
#[derive(Debug, Default)]
pub(super) struct Commands {
    node: NodeId,
    /// Entries up to this index are only in the snapshot.
    purged: Option<u64>,
    /// The hash and description of each command, by log index.
    by_index: BTreeMap<u64, (u64, CommandInfo)>,
}

impl Commands {
    pub(super) fn read(node: &StoppedNode, group: GroupId, describe: fn(&[u8]) -> CommandInfo) -> io::Result<Self> {
        let mut by_index = BTreeMap::new();
        let purged = node.for_each_command(group, |index, command| {
            by_index.insert(index, (xxh3_64(command), describe(command)));
        })?;
        Ok(Self { node: node.id(), purged, by_index })
    }

    /// The client writes in this log that `other` lacks.
    pub(super) fn missing_in(&self, other: &Self) -> OwnWrites {
        // The other log's purged entries are older than those that it still has. A later entry cannot be among them.
        let times = other.by_index.values().map(|(_, info)| info.proposed_ms);
        let purged_before_ms = times.filter(|ms| *ms != 0).min().unwrap_or(u64::MAX);
        let is_missing = |(index, (hash, info)): &(&u64, &(u64, CommandInfo))| match Some(**index) <= other.purged {
            true => info.proposed_ms > purged_before_ms,
            false => other.by_index.get(index).is_none_or(|(other, _)| other != hash),
        };
        let missing = self.by_index.iter().filter(|(_, (_, info))| info.is_client_write).filter(is_missing);
        missing.fold(OwnWrites { node: self.node, ..OwnWrites::default() }, |own, (_, (_, info))| OwnWrites {
            entries: own.entries + 1,
            latest_ms: own.latest_ms.max(info.proposed_ms),
            ..own
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log from `(index, content, time)`. Contents from 100 on are client writes.
    fn log(purged: Option<u64>, entries: &[(u64, u64, u64)]) -> Commands {
        let entry =
            |&(index, hash, proposed_ms)| (index, (hash, CommandInfo { is_client_write: hash >= 100, proposed_ms }));
        Commands { node: 1, purged, by_index: entries.iter().map(entry).collect() }
    }

    #[test]
    fn only_client_writes_that_the_other_log_lacks_count() {
        let original = log(None, &[(1, 100, 10), (2, 101, 20), (3, 102, 30)]);
        let never_started = log(None, &[(1, 100, 10)]);
        let only_granted = log(None, &[(1, 100, 10), (2, 7, 50), (4, 8, 60)]);
        let also_billed = log(None, &[(1, 100, 10), (2, 107, 50), (4, 108, 60)]);
        let own = |one: &Commands, other| (one.missing_in(other).entries, one.missing_in(other).latest_ms);
        assert_eq!(own(&never_started, &original), (0, 0));
        assert_eq!(own(&only_granted, &original), (0, 0));
        assert_eq!(own(&also_billed, &original), (2, 60));
        assert_eq!(own(&original, &also_billed), (2, 30));

        // The original has gone on for so long that it has purged the indexes of the copies.
        let purged = log(Some(8), &[(9, 110, 40)]);
        assert_eq!(own(&never_started, &purged), (0, 0));
        assert_eq!(own(&also_billed, &purged), (2, 60));
    }
}
