//! The server of `andante.v1`: gRPC, and HTTP for metrics and probes. Handlers are thin: they admit a call, and pass it to
//! the router, to `andante_management::requests` or to the node.
//!
//! - [`Listeners`], [`serve`]: sockets, start and drain.
//! - `validate_scores`: the checks of the score path.
//! - `call`: what all RPCs share: deadline, admission, metrics, span, panics. `jobs`: tells admission who calls, and
//!   sends long replies.
//! - `incoming`, `connections`: TLS, limits and the end of connections. `dispatch`: where their requests run.
//!   `backlog`, `batching`: their reads and writes under overload.
//! - `http`, `monitor`: HTTP. `pages`: the place of the console on the gRPC port.
//! - `auth`: authorization. `contract`: refuses calls that no handler understands. `home`: and those that are meant for
//!   another cluster.
//! - `score`, `outcome`, `campaign`, `watch`, `feed`, `server`, `cluster`, `access`,
//!   `owner`, `track`, `opt_in`, `forecast`, `backup`: the handlers.
//!   `operation`: validation and errors of operations, for `cluster`.
//! - `codec`: the encoding of `score`'s messages.
//! - `details`: adds a reason to tonic's own errors.

mod access;
mod auth;
mod backlog;
mod backup;
mod batching;
mod call;
mod campaign;
mod cluster;
mod codec;
mod connections;
mod contract;
mod details;
mod dispatch;
mod feed;
mod forecast;
mod health;
mod home;
mod incoming;
mod jobs;
mod monitor;
mod observer;
mod operation;
mod opt_in;
mod outcome;
mod owner;
mod pages;
mod score;
mod serve;
mod server;
mod track;
mod validate_scores;
mod watch;

pub mod http;

pub use observer::CallObserver;
pub use serve::{Listeners, ServeConfig, serve};
