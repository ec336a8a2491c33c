//! What clients send and receive.

use andante_api::v1;
use andante_campaign::backup::LedgersDigest;

use super::{
    slates::{Built, Compared},
    token::TokenId,
};
use crate::linearizability::Operation;

/// A request that a client sends, or the reply that it receives. Times are true, simulated milliseconds.
pub enum ClientEvent<'a> {
    /// A request for scores was answered.
    Scored {
        /// The request, which always has an own slate.
        request: &'a v1::BuildSlateRequest,
        /// The reply.
        reply: &'a v1::GetScoresResponse,
        /// When the client sent the request.
        called_ms: u64,
        /// When the client received the reply.
        returned_ms: u64,
    },
    /// A request for a finished slate is about to be sent.
    Building {
        /// Position of the node that it goes to.
        node: usize,
        /// The request.
        request: &'a v1::BuildSlateRequest,
    },
    /// A finished slate has arrived.
    Built(Built<'a>),
    /// A request for a finished slate has failed. Its node may have issued tokens nevertheless.
    BuildFailed {
        /// The request.
        request: &'a v1::BuildSlateRequest,
        /// When the client sent the request.
        called_ms: u64,
        /// When the client received the error.
        returned_ms: u64,
    },
    /// The second slate of a pair has arrived.
    Compared(Compared<'a>),
    /// The slate that has just arrived has this placement.
    Placed(Placed<'a>),
    /// A request for a slate or for scores was not answered by its deadline.
    Unanswered {
        /// Position of the client.
        client: usize,
        /// Position of the node that received the request.
        node: usize,
        /// When the client sent the request.
        called_ms: u64,
        /// When the client gave up.
        returned_ms: u64,
    },
    /// An outcome is about to be reported, by one call.
    Reporting(&'a v1::OutcomeEvent),
    /// An outcome was reported.
    Reported {
        /// Position of the node that received the report.
        node: usize,
        /// Whether that node was allowed to hold it.
        is_patient: bool,
        /// The event.
        event: &'a v1::OutcomeEvent,
        /// The answer; `None`: there was none, or the outcome is unknown.
        result: Option<&'a v1::OutcomeResult>,
        /// When it was reported.
        called_ms: u64,
        /// When it was answered, or given up.
        returned_ms: u64,
    },
    /// The play of this token is about to be reversed, by one call.
    Reversing(&'a [u8]),
    /// A reversal has received a final answer.
    Reversed {
        /// The token.
        token: &'a [u8],
        /// The answer.
        result: &'a v1::ReversalResult,
    },
    /// A reader has received a message of the feed.
    FeedRead {
        /// The name of the reader.
        reader: &'static str,
        /// Its cursor in the message's shard, or else its acknowledged position. It has neither at first.
        asked: Option<u64>,
        /// The message.
        message: &'a v1::ReadFeedResponse,
    },
    /// A client asks for a backup of a shard; one at a time.
    BackingUp {
        /// The shard.
        shard: u32,
    },
    /// The client has received the backup.
    BackedUp {
        /// The shard.
        shard: u32,
        /// Its campaigns, encoded.
        campaigns: &'a [Vec<u8>],
        /// Their summary.
        summary: &'a v1::ShardSummary,
    },
    /// A client is about to restore a backup into the cluster, which has no campaign yet.
    Restoring {
        /// How many campaigns there are.
        campaigns: u64,
        /// Their digest.
        digest: LedgersDigest,
    },
    /// The cluster has acknowledged that the restore is complete.
    Restored,
    /// A client asks for a campaign to be deleted, or creates one that may be purged during the run.
    Deleting(&'a str),
    /// An edit or a read of a campaign has ended: its outcome is known, or the client gave up.
    Operation(&'a Operation),
    /// The operator is about to finalize the upgrade.
    Finalizing,
    /// A change of a selection has succeeded.
    SelectionChanged(SelectionChanged<'a>),
    /// A client has received a whole export of the opt-ins.
    OptInsExported(&'a v1::ExportOptInsResponse),
}

/// A placement that a client has received. Times are true, simulated milliseconds.
pub struct Placed<'a> {
    /// The listener.
    pub listener_id: &'a str,
    /// Number of the call: a request that is sent twice makes two calls.
    pub call: u64,
    /// The placement.
    pub placement: &'a v1::Placement,
    /// When the client sent the request.
    pub called_ms: u64,
    /// When the client received the reply.
    pub returned_ms: u64,
}

impl Placed<'_> {
    /// The placement's token. The oracle `promises` reports a token that cannot be read.
    pub fn token(&self) -> Option<TokenId> {
        TokenId::read(&self.placement.token)
    }
}

/// A change of a selection that has succeeded. Times are true UTC milliseconds.
pub struct SelectionChanged<'a> {
    /// The owner.
    pub owner: &'a str,
    /// The tracks about which it decides, each with whether it is selected.
    pub selected: &'a [(&'a str, bool)],
    /// Whether it waits for the next month.
    pub from_next_month: bool,
    /// When the client first sent it.
    pub called_ms: u64,
    /// When it was acknowledged.
    pub returned_ms: u64,
}
