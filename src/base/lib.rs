//! What the parts of a node share. Each module below imports only modules from its own or earlier lines.
//!
//! | modules | subject |
//! |---|---|
//! | [`wire_spec`], [`words`], [`calendar`] | A campaign's settings in the form of the API and in words, and days. |
//! | [`records`], [`directory_setting`] | The records that nodes keep in the directory, and how they change. |
//! | [`feature`] | The commands that a cluster may use. |
//! | [`finding`], [`funnel`] | The kinds of the status's findings, and the steps from a request to a billed play. |
//! | [`owners`], [`blocked`], [`surface_list`], [`listener_keys`], [`token_keys`] | The directory's lists and keys. |
//! | [`settings`], [`clock`] | The settings of a node and of its cluster, and the node's time. |
//! | [`backup_records`] | The data that a backup carries beside the campaigns. |
//! | [`access`], [`rpc`], [`metrics`] | Access tokens, the table of RPCs, and counters. |
//! | [`work`] | Admission: classes of work, fair shares, and the yielding of bulk work to scores. |
//! | [`pages`] | The interface between the server and the web console. |
//! | [`config`], [`telemetry`] | What operators configure, and logs and traces. |

pub mod access;
pub mod backup_records;
pub mod blocked;
pub mod calendar;
pub mod clock;
pub mod commands;
pub mod config;
pub mod directory_setting;
mod documented;
pub mod feature;
pub mod finding;
pub mod funnel;
pub mod listener_keys;
pub mod metrics;
pub mod owners;
pub mod pages;
pub mod records;
pub mod rpc;
pub mod settings;
pub mod surface_list;
pub mod telemetry;
pub mod token_keys;
pub mod wire_spec;
pub mod words;
pub mod work;
