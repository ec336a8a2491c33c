//! Actors own campaigns, cells serve scores.
//!
//! - [`node`]: the node's supervisor and its one ticker.
//! - [`supervisor`]: one per shard. Its `children` are the campaigns' actors: started, restarted, quarantined, as
//!   many at a tick as its `quota` allows. Its `tick_proposer` makes one log entry per tick.
//! - [`campaign`]: one actor per active campaign; installs its allowances in its cell.
//! - [`cell`], [`block`], [`traffic`]: what the score path reads and writes, without messages; on every node, wherever the
//!   campaign's actor is. [`side`]: what the cells of a shard have in common on one node.
//! - [`role`], `takeover`: what a shard does on this node when its leader changes.
//! - [`shard`]: the book and the cells of a shard, and the book as the cluster's machine.
//! - [`proposer`]: batches outcomes into log entries. Settling needs no actor.
//! - [`supervision`], [`clock`]: when to restart an actor, and the node's time.

mod agenda;
pub mod block;
pub mod campaign;
pub mod cell;
mod child;
mod children;
pub mod clock;
pub mod node;
pub mod proposer;
mod quota;
pub mod role;
pub mod shard;
pub mod side;
pub mod stranded;
pub mod supervision;
pub mod supervisor;
mod takeover;
mod tick_proposer;
pub mod traffic;
mod upcoming;

pub use cell::{Bid, Cell, Life, ScoreQuery, TakeRefused, Taken, track_key};
pub use clock::NodeClock;
pub(crate) use proposer::known_status;
pub use proposer::{Proposer, SettleResult};
pub use role::Role;
pub use shard::{BookMachine, BookObserver, CellObserver, Shard, ShardTable};
