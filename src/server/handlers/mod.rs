//! The server of `andante.v1`: gRPC, and HTTP for metrics and probes. Handlers are thin: they validate, call the node,
//! and map errors.
//!
//! - [`Listeners`], [`serve`]: sockets, start and drain.
//! - `validate`, `spec`, `mask`, `review`, `page`: requests, as pure functions.
//! - `call`: what all RPCs share: deadline, admission, metrics, span, panics. `jobs`: tells admission who calls, and
//!   sends long replies.
//! - `incoming`, `connections`: TLS, limits and the end of connections. `batching`: their writes under overload.
//! - `http`, `monitor`: HTTP. `pages`: the place of the console on the gRPC port.
//! - `auth`: authorization. `contract`: refuses calls that no handler understands. `home`: and those that are meant for
//!   another cluster.
//! - `score`, `outcome`, `campaign`, `import`, `watch`, `report`, `lift`, `feed`, `server`, `cluster`, `access`,
//!   `owner`, `track`, `opt_in`, `forecast`, `backup`: the handlers.
//!   `operation`: validation and errors of operations, for `cluster`.
//! - `admission`: holds the writes of campaigns to their owners' terms and credit, and to the track register.
//! - `codec`: the encoding of `score`'s messages.
//! - `error`, `details`: errors as gRPC statuses.

mod access;
mod accounts;
mod admission;
mod auth;
mod backup;
mod batching;
mod blocked;
mod call;
mod campaign;
mod changes;
mod cluster;
mod codec;
mod connections;
mod contract;
mod details;
mod error;
mod feed;
mod forecast;
mod health;
mod home;
mod import;
mod incoming;
mod jobs;
mod lift;
mod mask;
mod monitor;
mod operation;
mod opt_in;
mod outcome;
mod owner;
mod page;
mod pages;
mod report;
mod review;
mod score;
mod serve;
mod server;
mod spec;
mod track;
mod validate;
mod warnings;
mod watch;

pub mod http;

pub use import::doubts;
pub use pages::{Inside, Pages};
pub use review::{Review, review_new, review_update, setting_changes, stored_settings};
pub use serve::{Listeners, ServeConfig, serve};
