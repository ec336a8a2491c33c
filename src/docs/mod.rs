//! The main pages of the manual. Start with [`concepts`], and then read [`ranker`] or [`campaigns`].
//!
//! The whole manual is in `src/docs/`, with its index in `README.md`. Its diagrams and links are written for a Markdown
//! viewer. In rustdoc, use the list below to move between the pages.

#[doc = include_str!("concepts/README.md")]
pub mod concepts {}

#[doc = include_str!("integrate/ranker.md")]
pub mod ranker {}

#[doc = include_str!("integrate/clients.md")]
pub mod clients {}

#[doc = include_str!("integrate/play-logs.md")]
pub mod play_logs {}

#[doc = include_str!("integrate/export.md")]
pub mod data {}

#[doc = include_str!("sell/labels.md")]
pub mod owners {}

#[doc = include_str!("sell/campaigns.md")]
pub mod campaigns {}

#[doc = include_str!("sell/spreadsheets.md")]
pub mod spreadsheets {}

#[doc = include_str!("sell/opt-ins.md")]
pub mod opt_ins {}

#[doc = include_str!("sell/reports.md")]
pub mod reports {}

#[doc = include_str!("sell/console.md")]
pub mod console {}

#[doc = include_str!("reference/api.md")]
pub mod api {}

#[doc = include_str!("reference/performance.md")]
pub mod performance {}

/// Forecasts are described under [`campaigns`].
pub mod forecasts {}
