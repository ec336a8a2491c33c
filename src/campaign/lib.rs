//! The pure core: what a campaign is, what it may spend, and when to promote.
//!
//! No IO, no async, no clock, no randomness, no global state: the crate has no dependency that offers them, and
//! `tests/purity.rs` searches for what the standard library offers. Everything is a function of values; time is an
//! argument.
//!
//! - Money: [`ledger`] and [`allowance`] (with its [`bitmap`]) per campaign, all campaigns of a shard in the [`book`].
//!   [`spec`] checks settings against [`limits`]; a [`quote`] proves an offer, and a [`token`] proves a placement; a
//!   repeated [`request`] is recognised, and a change can expect a [`version`]; digests compare the campaigns of a
//!   [`backup`]. An allowance belongs to a [`day`], and the [`history`] tells when and where money was spent.
//!   Grants leave a reserve for [`late`] plays, and [`lift`] estimates what the promotion has added.
//! - Delivery: a [`score`] uses the learned [`quality`], and [`merge`] picks winners within the [`guardrails`].
//!   [`pacing`] spreads the budget over the expected [`traffic`], and [`explain`] finds what blocks a campaign.
//! - The [`controller`] holds the rules of a campaign's actor. It runs the pacer and plans the grants.
//! - What campaigns expect before they have seen traffic: the [`week`] of their [`markets`].

pub mod allowance;
pub mod backup;
pub mod bitmap;
pub mod book;
pub mod controller;
pub mod day;
pub mod explain;
pub mod guardrails;
pub mod history;
pub mod key_hash;
pub mod late;
pub mod ledger;
pub mod lift;
pub mod limits;
pub mod markets;
pub mod merge;
pub mod pacing;
mod packed;
pub mod quality;
pub mod quote;
pub mod relevance;
pub mod request;
pub mod score;
pub mod spec;
pub mod token;
pub mod traffic;
pub mod version;
pub mod week;

/// Commands, replies and records (`andante.book.v1`).
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all)]
pub mod proto {
    include!("generated/andante.book.v1.rs");
}
