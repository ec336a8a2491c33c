//! The messages that a shard's supervisor receives from its node, its actors and its proposals.

use andante_campaign::proto::{self, Holder};
use andante_cluster::host::Leadership;
use ractor::RpcReplyPort;

/// Messages to a shard's supervisor.
#[derive(Debug)]
pub(crate) enum ShardMessage {
    /// The node's tick.
    Tick,
    /// A request of a campaign's actor.
    Request {
        /// The key of the actor's campaign.
        key: u64,
        request: Box<ActorRequest>,
    },
    /// The proposal of an entry with grants, shrinks and checkpoints has ended.
    EntryDone(EntryResult),
    /// The proposal of a `CloseExpired` command has ended, whether or not it was applied.
    Closed {
        /// The session in which it was proposed.
        session: u64,
    },
    /// The pause after a failed entry is over.
    Retry,
    /// The timeout of draining is over.
    GiveUp,
    /// The shard's leadership changed.
    Leadership(Leadership),
    /// Make a campaign's actor panic; replies with its holder.
    Crash(u64, RpcReplyPort<Option<Holder>>),
    /// End all actors and give back their unissued tokens; replies when that is applied.
    Drain(RpcReplyPort<()>),
}

/// What an actor asks its supervisor to do.
#[derive(Debug, Default)]
pub(crate) struct ActorRequest {
    /// The epoch of the actor's holder.
    pub(super) epoch: u64,
    /// Grants for the next entry, with consecutive numbers.
    pub(super) grants: Vec<proto::Grant>,
    pub(super) shrinks: Vec<proto::Shrink>,
    pub(super) checkpoint: Option<proto::Checkpoint>,
    /// When to tick the actor again even without traffic, in UTC milliseconds.
    pub(super) wake_ms: Option<u64>,
    /// The actor can end, because its campaign has no traffic or was removed.
    pub(super) idle: bool,
    /// This is the actor's last request, after which the supervisor stops it.
    pub(super) last: bool,
}

/// The outcome of proposing an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryOutcome {
    Applied,
    /// The entry was certainly not applied.
    NotApplied,
    /// The entry may have been applied, or may still be applied later.
    Unknown,
    /// The entry was certainly not applied, because the node is stopping.
    Stopping,
}

/// The outcome of a tick's entry, with its content.
#[derive(Debug)]
pub(crate) struct EntryResult {
    /// The session in which it was proposed.
    pub(crate) session: u64,
    pub(crate) outcome: EntryOutcome,
    /// Grants that actors requested.
    pub(crate) grants: Vec<proto::Grant>,
    /// Grants for interim holders.
    pub(crate) interim_grants: Vec<proto::Grant>,
    pub(crate) shrinks: Vec<proto::Shrink>,
}
