//! The user's guide. Start with [`concepts`], and then read [`ranker`] or [`campaigns`].
//!
//! Each page is a Markdown file in `src/docs/`. Its diagrams and its links to other files are written for a Markdown
//! viewer. In rustdoc, use the list below to move between the pages.

#[doc = include_str!("concepts.md")]
pub mod concepts {}

#[doc = include_str!("ranker.md")]
pub mod ranker {}

#[doc = include_str!("campaigns.md")]
pub mod campaigns {}

#[doc = include_str!("forecasts.md")]
pub mod forecasts {}

#[doc = include_str!("opt-ins.md")]
pub mod opt_ins {}

#[doc = include_str!("owners.md")]
pub mod owners {}

#[doc = include_str!("console.md")]
pub mod console {}

#[doc = include_str!("spreadsheets.md")]
pub mod spreadsheets {}

#[doc = include_str!("reports.md")]
pub mod reports {}

#[doc = include_str!("play-logs.md")]
pub mod play_logs {}

#[doc = include_str!("data.md")]
pub mod data {}

#[doc = include_str!("clients.md")]
pub mod clients {}

#[doc = include_str!("api.md")]
pub mod api {}

#[doc = include_str!("performance.md")]
pub mod performance {}
