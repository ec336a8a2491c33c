//! The pure core: what a campaign is, what it may spend, and when to promote.
//!
//! No IO, no async, no clock, no randomness, no global state: the crate has no dependency that offers them, and
//! `tests/purity.rs` searches for what the standard library offers. Everything is a function of values; time is an
//! argument.
//!
//! The [`book`] has all the code that `apply` runs, and imports nothing from the other modules. Its results are frozen,
//! because replicas of different versions apply the same log. Everything else may be tuned.
//!
//! - Money: the [`book`] holds the [`ledger`], the [`allowance`]s and the [`history`] of each campaign of a shard.
//!   [`spec`] checks settings against [`limits`]. A [`quote`] proves a winning bid, and a [`token`] proves a placement.
//!   Digests compare the campaigns of a [`backup`], and [`lift`] estimates what the promotion has added.
//!   [`statement`] decides when a period is final, and [`audience`] estimates how many listeners it had.
//!   The campaigns that carry opt-ins have [`opt_in_part_names`].
//! - Delivery: a [`score`] uses the learned [`quality`], and [`merge`] picks winners within the [`guardrails`].
//!   For a [`slate`], each campaign bids one boost, under a ceiling that holds the [`listener_cost`].
//!   Each [`opt_in`] bids for what paid campaigns leave of that cost.
//!   [`pacing`] spreads the budget over the expected [`traffic`], and [`explain`] finds what blocks a campaign.
//!   The decision log has the [`propensity`] of each bid.
//! - The [`controller`] holds the rules of a campaign's actor. It runs the pacer and plans the grants.
//! - A [`forecast`] predicts plays from counted requests.
//! - What campaigns expect before they have seen traffic: the [`week`] of their [`markets`].

pub mod audience;
pub mod backup;
pub mod book;
pub mod controller;
pub mod explain;
pub mod forecast;
pub mod goal;
pub mod guardrails;
pub mod lift;
pub mod limits;
pub mod listener_cost;
pub mod markets;
pub mod merge;
pub mod opt_in;
pub mod opt_in_part_names;
pub mod pacing;
mod packed;
pub mod propensity;
pub mod protection;
pub mod quality;
pub mod quote;
pub mod relevance;
pub mod score;
pub mod slate;
pub mod spec;
pub mod statement;
pub mod token;
pub mod traffic;
pub mod week;

pub use book::{allowance, day, history, key_hash, ledger, request, version};

/// Commands, replies and records (`andante.book.v1`).
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all)]
pub mod proto {
    include!("generated/andante.book.v1.rs");
}
