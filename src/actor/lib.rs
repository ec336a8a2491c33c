//! The actors of a node, in three levels of supervision.
//!
//! - `node` supervises the shards and has the node's only ticker.
//! - `supervisor` supervises one shard. Its `children` start, tick, park, restart and quarantine the campaigns' actors,
//!   within a `quota` for each tick and by the policy in `supervision`. Its `tick_proposer` writes their requests to
//!   the log, and `takeover` serves the campaigns of a new leader until their actors have started.
//! - `campaign` is the actor of one campaign. It runs the campaign's controller through an [`Executor`].

mod campaign;
pub mod cell;
mod child;
mod children;
mod executor;
pub mod node;
mod quota;
pub mod shard;
mod supervision;
pub mod supervisor;
mod takeover;
mod tick_proposer;
mod timer_queue;
pub mod weeks;

pub use executor::Executor;
pub use timer_queue::TimerQueue;
