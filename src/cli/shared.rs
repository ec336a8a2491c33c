//! What the commands and the console share: sheets, imports, parsers, formatters and wording. It imports neither.

pub(crate) mod activity;
pub(crate) mod audience;
pub(crate) mod campaign;
pub(crate) mod connect;
pub mod exit_code;
pub(crate) mod export;
pub(crate) mod failure;
pub(crate) mod forecast;
pub(crate) mod input;
pub(crate) mod json;
pub(crate) mod lift;
pub(crate) mod look;
pub(crate) mod operation;
pub(crate) mod opt_in;
pub(crate) mod output;
pub(crate) mod report;
pub(crate) mod score;
pub(crate) mod status;
pub(crate) mod terms;
pub(crate) mod threads;
pub(crate) mod time;
pub(crate) mod titles;
pub(crate) mod typed;
pub(crate) mod version;
pub(crate) mod wording;
