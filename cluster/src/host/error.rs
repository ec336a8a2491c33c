//! Errors of a start, a proposal and a setting.

use std::{io, net::SocketAddr, path::PathBuf};

use crate::{GroupId, NodeId, fatal::FatalReason, raft::Gap};

/// Why a node did not start. Nothing was changed, unless the variant says so.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another process uses this data directory.
    #[error("the data directory {} is in use by another process", path.display())]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// The data was written by a newer program, or its node has announced a higher feature level to the cluster: start
    /// the newer program.
    #[error(
        "the data directory needs a program of feature level {found}, but this program supports only level {known}. \
         Install the newer program"
    )]
    FormatTooNew {
        /// Format of the data: the feature level it needs.
        found: u32,
        /// Newest format this program reads.
        known: u32,
    },
    /// The upgrade cannot be held, because the node could not work at the level of its data. Nothing was changed.
    #[error(
        "the data directory has feature level {found}, but an upgrade can be held only from level {needed} on. Upgrade to \
         the previous release first, or make a backup and start without `hold_upgrade`"
    )]
    TooOldToHold {
        /// The feature level of the data.
        found: u32,
        /// The lowest level at which this program works.
        needed: u32,
    },
    /// The number of shards is chosen once, when the cluster is formed.
    #[error("this cluster has {stored} shards, which can't be changed to {asked}. Remove the `shards` setting")]
    ShardCountDiffers {
        /// What the cluster has.
        stored: u32,
        /// What was requested.
        asked: u32,
    },
    /// A number of shards that is not allowed.
    #[error("the number of shards must be 1 to {max}, not {asked}")]
    BadShardCount {
        /// What was requested.
        asked: u32,
        /// Most shards.
        max: u32,
    },
    /// A group that existed has lost its log. Restore the data directory from a backup.
    #[error("the log of {group} is missing")]
    LostGroup {
        /// The group.
        group: GroupId,
    },
    /// Log and snapshot of a group leave a gap: synced data was lost. Restore the data directory from a backup.
    #[error("{group}: {gap}")]
    Gap {
        /// The group.
        group: GroupId,
        /// What is missing.
        gap: Gap,
    },
    /// The disk, or damaged data (`InvalidData`).
    #[error("{what}: {source}")]
    Io {
        /// Which part of the data.
        what: &'static str,
        /// The error.
        source: io::Error,
    },
    /// Consensus did not start.
    #[error("{group}: {why}")]
    Raft {
        /// The group.
        group: GroupId,
        /// Its error.
        why: String,
    },
    /// The peer address can't be listened on: it is taken, or not one of this machine's.
    #[error("can't listen for peers on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// The data directory belongs to a node that has not finished joining its cluster. Start it with `join` again.
    #[error("this node has not joined its cluster yet. Start it again with --join")]
    NotJoined,
    /// A node that can hold shards was started as a serve-only node.
    #[error(
        "this is the data of node {0}, which holds shards and votes. Start it without --serve-only, or decommission it \
         and empty its data directory first"
    )]
    HoldsShards(NodeId),
    /// A serve-only node was started as one that can hold shards.
    #[error("this is the data of a serve-only node. Start it with --serve-only, or empty its data directory first")]
    WasServeOnly,
    /// The join token is invalid, the cluster refuses this node, or it can't be reached. The request's nonce was
    /// written, so that the next try is the same request.
    #[error("joining the cluster: {0}")]
    Join(String),
    /// Keys or certificates are invalid, or the cluster uses TLS and this node does not, or the reverse.
    #[error("security between nodes: {0}")]
    Security(String),
    /// The node failed or was removed from the cluster during the start, or its data is a copy.
    #[error("the node had to stop: {0}")]
    Fatal(#[source] FatalReason),
    /// The directory had no leader in time.
    #[error("the directory has no leader after {waited_s} s")]
    NoDirectory {
        /// How long the start waited.
        waited_s: u64,
    },
}

/// Why a proposal has no reply. After [`ProposeError::Unknown`] it may have been applied; after all others it was not.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not applied: this node does not lead the shard. Retry at the leader.
    #[error("this node is not the leader{}", leader.map(|node| format!("; node {node} is")).unwrap_or_default())]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Not applied, with the reason. Retry.
    #[error("unavailable: {0}")]
    Unavailable(&'static str),
    /// Not applied: too much is in flight. Back off.
    #[error("overloaded")]
    Overloaded,
    /// Not applied: the command is too long for a log entry. The caller's fault.
    #[error("the command has {bytes} bytes, more than {max_bytes}")]
    TooLarge {
        /// Its length.
        bytes: usize,
        /// The longest allowed.
        max_bytes: usize,
    },
    /// It may have been applied, or may still be, with the reason. Retry only a command that is safe to repeat.
    #[error("outcome unknown: {0}")]
    Unknown(&'static str),
    /// Not applied: this node is stopping or has failed.
    #[error("the node is stopping")]
    Stopping,
}

/// Why a setting was not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// Its revision differs from the expected one: read it again.
    #[error("the setting has revision {revision}")]
    Mismatch {
        /// Its revision; 0: there is no such setting.
        revision: u64,
    },
    /// Name, value or number of settings is beyond the limits.
    #[error("{0}")]
    Refused(String),
    /// The directory could not be written.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}
