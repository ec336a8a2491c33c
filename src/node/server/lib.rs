//! A node of Andante. It joins the parts below, and serves them to clients. `src/README.md` is the map of the code.
//!
//! - [`node`] starts and stops the parts, and keeps them in step with the directory.
//! - [`handlers`] is the gRPC server of `andante.v1`, with HTTP for metrics and probes.

pub mod handlers;
pub mod node;
