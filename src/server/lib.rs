//! A node of Andante. `src/README.md` has diagrams of its parts and flows.
//!
//! The rules of campaigns are in `andante-campaign`, and replication is in `andante-cluster`. Each module below imports
//! only modules from earlier lines.
//!
//! | modules | subject |
//! |---|---|
//! | `wire_spec`, [`words`] | A campaign's settings in the form of the API, and in words. |
//! | [`feature`], [`settings`], [`config`] | The commands that a cluster may use, and what operators configure. |
//! | [`access`], [`rpc`], [`metrics`], [`telemetry`] | Access tokens, the table of RPCs, counters, logs and traces. |
//! | [`weeks`], [`clock`], [`calendar`] | The learned weekly traffic of each market, the node's time, and days. |
//! | [`owners`], [`blocked`], `surface_list` | The directory's lists of owners, blocked tracks and surfaces. |
//! | [`register`] | The rules of the track register. |
//! | [`backup_records`] | The data that a backup carries beside the campaigns. |
//! | [`work`] | Admission: classes of work, fair shares, and the yielding of bulk work to scores. |
//! | `counters` | The counts for forecasts, and their file. |
//! | [`cell`] | What the score path reads about one campaign. |
//! | [`shard`] | The book and the cells of one shard, and the state machine that updates them. |
//! | [`actor`] | One supervised actor for each active campaign. |
//! | [`peer`], `decision_log` | Calls to other nodes, and the sampled decisions that wait for their readers. |
//! | [`status`], `topology` | The cluster's health, its leaders and the catalog. |
//! | `exchange` | Reports from cells to leaders, and their answers. |
//! | [`campaigns`] | Reads and writes of campaigns, and the feed. |
//! | [`router`] | Scores and outcomes. |
//! | [`operation`], `activity` | Operations, the last hour and recent events, as operators see them. |
//! | [`node`] | The node, which joins all parts. |
//! | [`handlers`] | The gRPC server of `andante.v1`, and HTTP for metrics and probes. |

pub mod access;
mod activity;
pub mod actor;
pub mod backup_records;
pub mod blocked;
pub mod calendar;
pub mod campaigns;
pub mod cell;
pub mod clock;
pub mod config;
mod counters;
mod decision_log;
mod directory_setting;
mod documented;
mod exchange;
pub mod feature;
pub mod handlers;
mod learner;
mod listener_cost;
mod listener_keys;
pub mod metrics;
pub mod node;
pub mod operation;
pub mod owners;
pub mod peer;
mod records;
pub mod register;
pub mod router;
pub mod rpc;
mod selection;
pub mod settings;
pub mod shard;
pub mod status;
mod surface_list;
pub mod telemetry;
mod topology;
pub mod weeks;
mod wire_spec;
pub mod words;
pub mod work;
