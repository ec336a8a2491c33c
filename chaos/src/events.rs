//! What happens in a run. The world and the workloads report these events, and the oracles judge them.

mod clients;
mod nodes;
mod slates;
mod token;

use andante_campaign::book::Book;
use andante_cluster::ShardId;

pub use self::{
    clients::{ClientEvent, Placed, SelectionChanged},
    nodes::{Appended, Applied, Copied, NodeEvent, Stored, Write},
    slates::{Built, Compared, Measured, RETURNING_SURFACE},
    token::{AllowanceId, TokenId, has_history},
};

/// Any event. Nodes are named by their positions.
#[derive(Clone, Copy)]
pub enum Event<'a> {
    /// A node has applied a command.
    Applied(&'a Applied<'a>),
    /// A node's book of a shard was replaced as a whole.
    Restored(usize, ShardId, &'a Book),
    /// Something became durable.
    Stored(&'a Stored<'a>),
    /// A client has received a reply, or is about to send a request.
    Client(&'a ClientEvent<'a>),
    /// A node's process has started or ended, or its data was lost.
    Node(usize, &'a NodeEvent),
    /// A node's meter of listener cost was read.
    Measured(&'a Measured),
    /// Most nodes are lost for good.
    MajorityLost,
}
