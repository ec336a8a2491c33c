//! Oracles find broken promises. Each has its own file; a new oracle is a file and a line in [`all`].

mod backups;
mod balancer;
mod caps;
mod claims;
mod credit;
mod days;
mod deadlines;
mod digests;
mod endings;
mod feed;
mod grace;
mod histories;
mod holders;
mod identities;
mod late;
mod linearizable;
mod operations;
mod opt_ins;
mod overspend;
mod placements;
mod plays;
mod promises;
mod quote;
mod raft;
mod replies;
mod reservations;
mod restores;
mod reversals;
mod situations;
mod statements;
mod token;
mod told;
mod windows;

use std::{fmt, sync::Arc};

use andante_api::v1;
use andante_campaign::{backup::LedgersDigest, book::Book, proto};
use andante_cluster::{
    GroupId, ShardId,
    raft::types::Entry,
    storage::{
        SnapshotInfo,
        memory::{Crash, LogOp, StateOp},
    },
};

pub use self::{
    credit::{CREDIT_LIMIT_MICROS, CREDIT_OWNER},
    endings::watch_panics,
    opt_ins::SelectionChanged,
    quote::QuoteId,
    token::TokenId,
};
use crate::{linearizability::Operation, markers::Markers, plan::Plan, world::World};

/// What an oracle found: nothing wrong, or what is broken.
pub type Found = Result<(), String>;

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
    fn outcomes(&self) -> impl Iterator<Item = (&proto::Outcome, proto::OutcomeStatus)> {
        let settle = match &self.command.kind {
            Some(proto::command::Kind::Settle(settle)) => Some(settle),
            Some(proto::command::Kind::Reverse(reverse)) => reverse.tokens.as_ref(),
            _ => None,
        };
        settle.into_iter().flat_map(|settle| &settle.outcomes).zip(self.reply.outcomes())
    }

    /// Whether the token's allowance is neither open nor closed, so that only the archive can know the token.
    fn is_archived(&self, token: TokenId) -> bool {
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

/// A request that a client sends, or the reply that it receives. Times are true, simulated milliseconds.
pub enum ClientEvent<'a> {
    /// A score request has ended.
    Scored {
        /// Position of the node that received the request.
        node: usize,
        /// The request.
        request: &'a v1::ScoreRequest,
        /// The reply, or `None` after an error.
        reply: Option<&'a v1::ScoreResponse>,
        /// When the client sent the request.
        called_ms: u64,
        /// When the client received the reply.
        returned_ms: u64,
    },
    /// A claim has ended.
    Claimed(Claimed<'a>),
    /// The score reply or claim reply that has just arrived has this placement.
    Placed(Placed<'a>),
    /// A score request or a claim was not answered by its deadline.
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
    /// A change of a selection has succeeded.
    SelectionChanged(SelectionChanged<'a>),
    /// A client has received a whole export of the opt-ins.
    OptInsExported(&'a v1::ExportOptInsResponse),
}

/// A claim and its reply. Times are true, simulated milliseconds.
pub struct Claimed<'a> {
    /// Position of the client.
    pub client: usize,
    /// Position of the node that received the claim.
    pub node: usize,
    /// The listener for whom the offers were made.
    pub listener_id: &'a str,
    /// The claim.
    pub request: &'a v1::ClaimRequest,
    /// The reply, or `None` after an error.
    pub reply: Option<&'a v1::ClaimResponse>,
    /// When the client sent the claim.
    pub called_ms: u64,
    /// When the client received the reply or the error.
    pub returned_ms: u64,
}

impl Claimed<'_> {
    /// Each quote with its result. There are none after an error.
    fn results(&self) -> impl Iterator<Item = (&[u8], &v1::ClaimResult)> {
        let results = self.reply.into_iter().flat_map(|reply| &reply.results);
        self.request.quotes.iter().map(Vec::as_slice).zip(results)
    }
}

/// A placement that a client has received, for a slot or for a quote. Times are true, simulated milliseconds.
pub struct Placed<'a> {
    /// The listener.
    pub listener_id: &'a str,
    /// Number of the call: a request that is sent twice makes two calls.
    pub call: u64,
    /// The placement.
    pub placement: &'a v1::Placement,
    /// Whether the request set its own hold time.
    pub has_own_hold: bool,
    /// When the client sent the request.
    pub called_ms: u64,
    /// When the client received the reply.
    pub returned_ms: u64,
}

impl Placed<'_> {
    /// The placement's token. The oracle `promises` reports a token that cannot be read.
    fn token(&self) -> Option<TokenId> {
        TokenId::read(&self.placement.token)
    }
}

/// The tracks of a request's candidates, in whichever form the request has them.
fn tracks(request: &v1::ScoreRequest) -> impl Iterator<Item = &str> {
    let listed = request.candidates.iter().map(|candidate| &candidate.track_id);
    listed.chain(&request.track_ids).map(String::as_str)
}

/// Whether an event states a play that is long enough to bill. All campaigns pay for streams, and clients report only
/// lengths that are long enough for every campaign or for none.
fn is_long_play(event: &v1::OutcomeEvent) -> bool {
    let has_length = event.kind() == v1::OutcomeKind::Stream || event.last && event.kind() != v1::OutcomeKind::NotUsed;
    has_length && event.stream_ms >= 30_000
}

/// Whether an outcome with this status has billed, on time or late.
fn bills(status: proto::OutcomeStatus) -> bool {
    matches!(status, proto::OutcomeStatus::Billed | proto::OutcomeStatus::BilledLate)
}

/// Finds one kind of broken promise. Every oracle receives all events; most use few of them.
pub trait Oracle: Send {
    /// Its name: the class of what it finds.
    fn name(&self) -> &'static str;
    /// A node has applied a command.
    fn applied(&mut self, _applied: &Applied<'_>) -> Found {
        Ok(())
    }
    /// A node's book of a shard was replaced as a whole.
    fn restored(&mut self, _node: usize, _shard: ShardId, _book: &Book) -> Found {
        Ok(())
    }
    /// Something became durable.
    fn stored(&mut self, _stored: &Stored<'_>) -> Found {
        Ok(())
    }
    /// A client has received a reply, or is about to send a request.
    fn client_event(&mut self, _event: &ClientEvent<'_>) -> Found {
        Ok(())
    }
    /// A node's process starts or ends, or its data is lost.
    fn node_event(&mut self, _node: usize, _event: &NodeEvent) -> Found {
        Ok(())
    }
    /// Most nodes are lost for good, and one is to go on without them: what they had acknowledged may be lost. Returns
    /// whether the promise holds nevertheless.
    fn majority_lost(&mut self) -> bool {
        true
    }
    /// The simulation has advanced by one tick.
    fn tick(&mut self, _world: &World) -> Found {
        Ok(())
    }
    /// Clients have received all their replies and send no more requests.
    fn clients_finished(&mut self) -> Found {
        Ok(())
    }
    /// All work has ended, and replicas no longer change.
    fn audit(&mut self, _world: &World) -> Found {
        Ok(())
    }
}

/// All oracles, for a plan.
pub fn all(plan: &Plan, markers: &Arc<Markers>) -> Vec<Box<dyn Oracle>> {
    vec![
        Box::new(overspend::Overspend),
        Box::new(days::Days::new(markers.clone())),
        Box::new(credit::Credit::default()),
        Box::new(opt_ins::OptIns::new(plan, markers.clone())),
        Box::new(claims::Claims::new(plan, markers.clone())),
        Box::new(plays::Plays::new(markers.clone())),
        Box::new(promises::Promises::new(markers.clone())),
        Box::new(late::Late::new(markers.clone())),
        Box::new(reversals::Reversals::new(markers.clone())),
        Box::new(feed::Feed::new(plan, markers.clone())),
        Box::new(told::Told::default()),
        Box::new(replies::Replies::new(plan, markers.clone())),
        Box::new(placements::Placements::new(plan)),
        Box::new(holders::Holders::new(plan, markers.clone())),
        Box::new(caps::Caps::new(plan, markers.clone())),
        Box::new(reservations::Reservations::new(markers.clone())),
        Box::new(deadlines::Deadlines::new(plan)),
        Box::new(operations::Operations::new(markers.clone())),
        Box::new(balancer::Balancer::new(plan, markers.clone())),
        Box::new(backups::Backups::new(markers.clone())),
        Box::new(restores::Restores::new(plan, markers.clone())),
        Box::new(digests::Digests::default()),
        Box::new(histories::Histories),
        Box::new(statements::Statements::new(markers.clone())),
        Box::new(endings::Endings),
        Box::new(identities::Identities::default()),
        Box::new(grace::Grace::new(plan)),
        Box::new(raft::Raft::default()),
        Box::new(situations::Situations::new(markers.clone())),
        Box::new(linearizable::Linearizable::new(plan, markers.clone())),
    ]
}
