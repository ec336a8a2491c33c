//! The actors of a node, and the state that they share with its requests.
//!
//! - A [`cell`] is what the score path reads about one campaign, and the cells bid in an [`auction`].
//! - A [`shard`] has the book and the cells of its campaigns, and the state machine that updates them.
//! - [`weeks`] has the learned weekly traffic of each market.
//!
//! The actors have three levels of supervision.
//!
//! - `node` supervises the shards and has the node's only ticker.
//! - `supervisor` supervises one shard. Its `children` start, tick, park, restart and quarantine the campaigns' actors,
//!   within a `quota` for each tick and by the policy in `supervision`. Its `tick_proposer` writes their requests to
//!   the log, and `takeover` serves the campaigns of a new leader until their actors have started.
//! - `campaign` is the actor of one campaign. It runs the campaign's controller through an [`Executor`].

pub mod auction;
mod campaign;
pub mod cell;
mod child;
mod children;
mod executor;
mod messages;
pub mod node;
mod quota;
pub mod shard;
mod shard_args;
mod supervision;
mod supervisor;
mod takeover;
mod tick_proposer;
mod timer_queue;
pub mod weeks;

pub use executor::Executor;
pub use shard_args::ShardArgs;
pub use timer_queue::TimerQueue;
