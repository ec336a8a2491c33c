//! What happens on nodes.

use std::fmt;

use andante_campaign::{book::Book, proto};
use andante_cluster::{
    GroupId, ShardId,
    raft::types::Entry,
    storage::{
        SnapshotInfo,
        memory::{Crash, LogOp, StateOp},
    },
};

use super::token::TokenId;

/// A command that a node has just applied.
pub struct Applied<'a> {
    /// Position of the node.
    pub node: usize,
    /// The shard.
    pub shard: ShardId,
    /// Log index.
    pub index: u64,
    /// No node had applied it before.
    pub is_first: bool,
    /// The command.
    pub command: &'a proto::Command,
    /// The reply.
    pub reply: &'a proto::Reply,
    /// The book after it.
    pub book: &'a Book,
    /// The book's digest. Computing it walks the whole book, so only every eighth index has one.
    pub digest: Option<u64>,
    /// True time, simulated milliseconds.
    pub at_ms: u64,
}

impl Applied<'_> {
    /// The outcomes of a `Settle` or the tokens of a `Reverse`, each with its status. Other commands have none.
    pub fn outcomes(&self) -> impl Iterator<Item = (&proto::Outcome, proto::OutcomeStatus)> {
        let settle = match &self.command.kind {
            Some(proto::command::Kind::Settle(settle)) => Some(settle),
            Some(proto::command::Kind::Reverse(reverse)) => reverse.tokens.as_ref(),
            _ => None,
        };
        settle.into_iter().flat_map(|settle| &settle.outcomes).zip(self.reply.outcomes())
    }

    /// Whether the token's allowance is neither open nor closed, so that only the archive can know the token.
    pub fn is_archived(&self, token: TokenId) -> bool {
        self.book.campaign(token.campaign).is_some_and(|campaign| {
            !campaign.open.contains_key(&token.number) && !campaign.closed.contains_key(&token.number)
        })
    }
}

/// Something became durable on a node's disks.
pub struct Stored<'a> {
    /// Position of the node.
    pub node: usize,
    /// The group.
    pub group: GroupId,
    /// What.
    pub write: Write<'a>,
}

/// A durable write.
pub enum Write<'a> {
    /// Of entries at the end of a log.
    Entries(&'a [Appended]),
    /// Of anything else to a log.
    Log(&'a LogOp),
    /// Of records.
    State(&'a StateOp),
    /// Of a snapshot; `None`: it is gone.
    Snapshot(Option<&'a SnapshotInfo>),
}

/// An entry in a log, read once for all oracles.
pub struct Appended {
    /// The entry.
    pub entry: Entry,
    /// A hash of its bytes.
    pub hash: u64,
}

/// Start or end of a node's process, or loss of its data.
pub enum NodeEvent {
    /// It runs.
    Started {
        /// Its id in the cluster.
        node_id: u64,
        /// Count of its starts.
        boot_id: u64,
    },
    /// Its process ended by itself: why.
    Ended(String),
    /// Its machine stopped: what that did to its disks.
    Crashed(Crash),
    /// Its disks were lost.
    DiskLost,
    /// The cluster had removed it, and its data has been deleted.
    Removed,
    /// A process was started with a copy of its disks.
    Copied(Copied),
}

/// What a process with a copy of a node's disks does.
pub enum Copied {
    /// It was refused, and has ended: why.
    Refused(String),
    /// It has ended for another reason.
    Ended(String),
    /// It runs as if it were the node.
    Runs,
    /// It has written a vote, or entries, of this group.
    Wrote(GroupId),
}

impl fmt::Display for NodeEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started { node_id, boot_id } => write!(f, "runs as node {node_id}, boot {boot_id}"),
            Self::Ended(why) => write!(f, "ended: {why}"),
            Self::Crashed(Crash { log_batch, state_written, state_lost }) => {
                let batch = match log_batch {
                    None => "no log batch was being synced".to_owned(),
                    Some((unsynced, writes)) => format!("a log batch of {writes} writes was {unsynced:?}"),
                };
                write!(
                    f,
                    "crashed; {batch}; of the unsynced record writes {state_written} survived, {state_lost} were lost"
                )
            }
            Self::DiskLost => f.write_str("lost its disks"),
            Self::Removed => f.write_str("was removed from the cluster; its data was deleted"),
            Self::Copied(Copied::Refused(why)) => write!(f, "a copy of its disks was refused: {why}"),
            Self::Copied(Copied::Ended(why)) => write!(f, "a process with a copy of its disks ended: {why}"),
            Self::Copied(Copied::Runs) => f.write_str("a process with a copy of its disks runs"),
            Self::Copied(Copied::Wrote(group)) => write!(f, "a process with a copy of its disks writes to {group}"),
        }
    }
}
