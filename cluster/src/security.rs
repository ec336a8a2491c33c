//! Mutual TLS between the nodes of a cluster, and tokens to join it.
//!
//! ```text
//! Authority             created with the cluster; replicated in the directory, hence on every node
//!   .sign(request, id)  certificate of one node: its name contains cluster and node
//! Authorities           the one that signs, and a second one while it is being replaced
//! NodeCertificate       key and certificate of this node, in <data_dir>/tls/
//! MutualTls             the certificate in use; can be replaced while connections are open
//! PeerSecurity          .accept(io) / .connect(io, node) / .connect_any(io): a connection with a verified node
//! JoinToken             pins the authority and contains a secret; JoinSecrets has the secret's hash
//! client_port_certificate   a certificate for the clients' port, by the same authority; not valid for nodes
//! connect_for_join      a connection to any node of the cluster whose authority the token pins
//! ```
//!
//! # Duties of the caller
//! 1. Set a timeout for each handshake; there is none here.
//! 2. Serve only Join on a connection without a client certificate.
//! 3. Check that a verified node still belongs to the directory: a certificate outlives its node's removal.
//!
//! Keys come from the operating system's generator (ring asks it itself), not from [`Env::rng`](crate::env::Env):
//! the simulation runs with [`PeerSecurity::Plaintext`].

mod authority;
mod client_port;
mod crypto;
mod error;
mod explain;
mod join;
mod join_secrets;
mod join_token;
mod keep_fresh;
mod name;
mod node_certificate;
mod replacement;
#[cfg(test)]
mod tests;
mod time;
mod tls;

pub use crate::proto::ReplacementStage;
pub use authority::Authority;
pub use client_port::{ClientPortCertificate, client_port_certificate};
pub use crypto::provider;
pub use error::SecurityError;
pub use join::connect_for_join;
pub use join_secrets::{JoinRefused, JoinSecrets};
pub use join_token::{JoinToken, TokenError};
pub use keep_fresh::keep_fresh;
pub use name::Validity;
pub use node_certificate::{NodeCertificate, NodeKey};
pub use replacement::{Advance, Authorities, ReplacementStep};
pub use tls::{MutualTls, PeerSecurity};
