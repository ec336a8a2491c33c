//! Decides where replicas and leaders are to be, and the next step there.
//!
//! Functions of values: no clock, no IO, nothing asynchronous. The host's tasks observe, call them, and act.
//! - [`plan`]: the steps of an operation, judged by [`check`]; [`load`] and [`work`]: the nodes' bytes and work.
//! - [`automatic`]: the operations that the directory's leader begins itself: a node has joined, or is lost.
//! - [`balancer`]: the rebalances that it begins after a lasting imbalance.
//! - [`execute`]: the next command of an open operation, issued by the directory's leader.
//! - [`membership`]: the next change of a group's members, made by the group's leader.
//! - [`leaders`]: the next leadership to hand over, decided by every node for the groups that it leads.
//! - [`fitness`]: whether a node that is up is fit to lead.
//! - [`feature`]: when the directory's leader raises the feature level.
//! - [`weakness()`]: what a cluster of few nodes does not survive.

mod assign;
pub mod automatic;
pub mod balancer;
mod busiest;
pub mod check;
mod draft;
pub mod execute;
pub mod feature;
mod few_nodes;
pub mod fitness;
pub mod leaders;
pub mod load;
pub mod membership;
mod observed;
pub mod plan;
mod ranking;
pub mod work;

pub use crate::directory::REPLICATION;
pub use few_nodes::weakness;
pub use observed::{Observation, Place, PlanInput, Progress, ProgressOf, REPLY_WITHIN, UnderWay};
