//! What the commands and the console share: sheets, imports, parsers, formatters and wording. It imports neither.

pub mod activity;
pub mod audience;
pub mod campaign;
pub mod connect;
pub mod exit_code;
pub mod export;
pub mod failure;
pub mod forecast;
pub mod input;
mod isrcs;
pub mod json;
pub mod lift;
pub mod look;
pub mod operation;
pub mod opt_in;
pub mod output;
pub mod report;
pub mod score;
pub mod status;
pub mod terms;
pub mod threads;
pub mod time;
pub mod titles;
pub mod track_list;
pub mod typed;
pub mod version;
pub mod wording;
