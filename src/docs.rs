//! The main pages of the manual. Start with [`concepts`], and then read [`ranker`] or [`campaigns`].
//!
//! The whole manual is in `src/docs/`, with its index in `README.md`. Its diagrams and links are written for a Markdown
//! viewer. In rustdoc, use the list below to move between the pages.

#[doc = include_str!("docs/concepts/README.md")]
pub mod concepts {}

#[doc = include_str!("docs/integrate/ranker.md")]
pub mod ranker {}

#[doc = include_str!("docs/integrate/clients.md")]
pub mod clients {}

#[doc = include_str!("docs/integrate/play-logs.md")]
pub mod play_logs {}

#[doc = include_str!("docs/integrate/export.md")]
pub mod data {}

#[doc = include_str!("docs/sell/labels.md")]
pub mod owners {}

#[doc = include_str!("docs/sell/campaigns.md")]
pub mod campaigns {}

#[doc = include_str!("docs/sell/spreadsheets.md")]
pub mod spreadsheets {}

#[doc = include_str!("docs/sell/opt-ins.md")]
pub mod opt_ins {}

#[doc = include_str!("docs/sell/reports.md")]
pub mod reports {}

#[doc = include_str!("docs/sell/console.md")]
pub mod console {}

#[doc = include_str!("docs/reference/api.md")]
pub mod api {}

#[doc = include_str!("docs/reference/performance.md")]
pub mod performance {}

/// Forecasts are described under [`campaigns`].
pub mod forecasts {}
