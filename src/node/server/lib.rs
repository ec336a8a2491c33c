//! A node of Andante. It joins the parts below, and serves them to clients. `src/README.md` has diagrams of the flows.
//!
//! - [`node`] starts and stops the parts, and keeps them in step with the directory.
//! - [`handlers`] is the gRPC server of `andante.v1`, with HTTP for metrics and probes.
//!
//! Everything else here comes from the crates of the parts.

pub mod handlers;
pub mod node;

pub use andante_actor::{self as actor, cell, shard, weeks};
pub use andante_base::{
    access, backup_records, blocked, calendar, clock, config, feature, metrics, owners, register, rpc, settings,
    telemetry, words, work,
};
pub use andante_management as campaigns;
pub use andante_router::{self as router, peer};
pub use andante_status::{self as status, operation};
