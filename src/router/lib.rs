//! Slates, scores and outcomes. Any node answers any client, and calls other nodes only for what it cannot do itself.
//!
//! The handlers have validated the requests. Replies name what is missing or unknown. Each module imports only those
//! above it in this table.
//!
//! | module | job |
//! |---|---|
//! | `learned` | What the requests teach this node: listener costs, scales of relevance and demand. |
//! | [`peer`] | Calls to other nodes. |
//! | [`forecast_counts`], [`funnel`], [`decision_log`], `surfaces` | What the node records about its requests. |
//! | [`topology`] | The leader of each shard, and the catalog. |
//! | [`exchange`] | Calls from cells to their leaders. |
//! | `settle` | The way of outcomes to the log of their shard. |
//! | `router` | The [`Router`], which holds the state of all these modules. |
//! | `outcome` | Reports and reversals. |
//! | `tokens` | Quotes, claims and the minting of tokens. |
//! | `score` | Slates and scores. |

pub mod decision_log;
pub mod exchange;
pub mod forecast_counts;
pub mod funnel;
mod learned;
mod outcome;
pub mod peer;
mod router;
mod score;
mod settle;
mod surfaces;
mod tokens;
pub mod topology;

pub use self::{
    learned::listener_cost::ListenerCosts,
    router::Router,
    score::{FinishCall, ScoresCall, SlateCall},
};
