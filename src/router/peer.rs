//! Calls between a cluster's nodes (`andante.peer.v1`): the messages and the client.
//!
//! The server is `node::peer_service`. Both sides belong to one cluster, and their builds are at most one feature level
//! apart. The host secures the connections.

mod links;

pub use links::{CallError, Dial, Links};

/// Messages, client and server of `andante.peer.v1`.
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all)]
pub mod v1 {
    include!("peer/generated/andante.peer.v1.rs");
}
