//! Manages campaigns. Any node accepts a request, and passes it to the leaders of the shards that it concerns.
//!
//! [`requests`] decides what each call of the API does. It uses the subjects below, which [`Management`] joins. They
//! reach the shards through the `shard_client`, which sends a `peer_read`. `for_peers` answers on the other side.
//!
//! - `writes` creates and changes campaigns through the log, and `repeats` finds out whether a request was applied before.
//! - `reads` answers linearizable reads. It adds an explanation to each campaign.
//! - `list` collects a page of campaigns from all shards, each of which it reads with a `scan`.
//! - `checklist` collects the facts about one campaign's delivery.
//! - `projection` says where a delivery will end, `attention` flags campaigns, and `cause` words why they lag.
//! - `forecast` collects the counts of all nodes and the competing campaigns for the model.
//! - `histories` reads change logs and histories, and [`reports`] turns them into what owners read.
//! - `feed` reads the feed of a shard, and applies the commands of its readers.
//! - `accounts` reads and changes the accounts of owners, and `counts` reads what an owner has booked.
//! - `batch` remembers the credit that many writes share, and `owner_names` finds a misspelt owner.
//! - `opt_in_parts` reads and writes the campaigns that carry opt-ins, and `stops` tells them of blocks and suspensions.
//! - `register` reads and writes the track register, and `restrictions` enforces it in the campaigns that this node leads.
//! - `chores` runs the leaders' background work, and `stalls` notices when reports have stopped.
//! - `migration` repairs the accounts after an upgrade or a recovery.
//! - [`error`] says why a call has no result.
//! - `backup` reads and restores whole shards.

mod accounts;
mod artists;
mod attention;
mod backup;
mod backup_log;
mod batch;
mod cause;
mod checklist;
mod chores;
mod counts;
mod due;
pub mod error;
mod feed;
mod for_peers;
mod forecast;
mod histories;
mod list;
mod management;
mod migration;
mod opt_in_parts;
mod owner_names;
mod peer_read;
mod projection;
mod reads;
mod register;
mod repeats;
pub mod reports;
pub mod requests;
mod restrictions;
mod scan;
pub mod selection;
mod shard_client;
mod stalls;
mod stops;
mod writes;

use std::sync::Arc;

use andante_api::v1::CampaignPhase;
use andante_base::{
    blocked::Blocked,
    settings::{Settings, SettingsInForce},
};
use andante_campaign::proto;
use andante_router::topology::Topology;

use self::shard_client::ShardClient;
pub use self::{
    backup::{Backups, ShardContent, ShardParts},
    checklist::Diagnoses,
    feed::{Feed, FeedShard, reader_id},
    forecast::{Basis, Forecast, Forecasts, Inquiry},
    histories::{ReportError, Reports},
    list::{ListPage, ListQuery, Position},
    management::Management,
    opt_in_parts::OptInParts,
    peer_read::Read,
    reads::Named,
    register::{OPTIONAL_WAIT, Register, TrackPage},
    reports::{CampaignView, PacingView},
    shard_client::{SCANS_AT_ONCE, SHARDS_AT_ONCE},
};

/// Reads and writes single campaigns, and lists them.
pub struct Campaigns {
    topology: Arc<Topology>,
    shards: ShardClient,
    settings: Arc<Settings>,
    cluster_settings: SettingsInForce,
    blocked: Arc<Blocked>,
    accounts: Arc<accounts::Accounts>,
    flags: attention::Flags,
}

/// Which campaigns to list.
#[derive(Debug, Clone, Default)]
pub struct ListFilter {
    /// Only this owner's.
    pub owner: Option<String>,
    /// Only those with this label (and value).
    pub label: Option<(String, Option<String>)>,
    /// Only those in this state.
    pub state: Option<proto::State>,
    /// If this is not empty, only those of these owners.
    pub owners: Vec<String>,
    /// Whether `owners` is compared with the normal form of each campaign's owner.
    pub any_spelling: bool,
    /// Only those with this track.
    pub track: Option<String>,
    /// Only those whose name, display name or owner contains this lowercase text.
    pub search: Option<String>,
    /// Only those in this phase.
    pub phase: Option<CampaignPhase>,
    /// Whether the campaigns that carry opt-ins are listed too.
    pub with_opt_ins: bool,
    /// Only those that need attention. A scan does not check this.
    pub needs_attention: bool,
}

/// Why a read failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No replica could confirm that its state is current. Retry after a while.
    #[error("{reason}")]
    Unavailable {
        /// The reason.
        reason: String,
        /// When a retry makes sense.
        retry_after_ms: u64,
    },
    /// Too much in flight. Retry after a while.
    #[error("too many reads in flight")]
    Overloaded {
        /// When a retry makes sense.
        retry_after_ms: u64,
    },
}

/// Why a write did not succeed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WriteError {
    /// The book refused it; nothing changed. The caller must change the request.
    #[error("{detail}")]
    Refused {
        /// The kind of refusal.
        refusal: proto::Refusal,
        /// The reason.
        detail: String,
        /// With BUDGET_TOO_LOW: the lowest budget possible now.
        lowest_budget_micros: u64,
        /// The campaign as it is, if it exists.
        campaign: Option<Box<proto::Campaign>>,
    },
    /// A forced change would give up more late plays than the caller has accepted; nothing changed.
    #[error(
        "this gives up late plays that may be worth up to {}. They would never be billed",
        andante_formats::value::money_text(*loss_micros)
    )]
    LossNotAccepted {
        /// The most that they may be worth.
        loss_micros: u64,
    },
    /// This request was applied before, and its campaign was deleted since.
    #[error("this request was already applied, and its campaign has since been deleted")]
    Gone,
    /// Surely not applied, for a temporary reason. Retry after a while.
    #[error("not applied: {reason}")]
    Unavailable {
        /// The reason.
        reason: String,
        /// When a retry makes sense.
        retry_after_ms: u64,
    },
    /// Surely not applied: a limit is reached. A retry alone does not help.
    #[error("not applied: {reason}")]
    Full {
        /// The limit, and what helps.
        reason: String,
    },
    /// Surely not applied: the owner is suspended, or has reached its credit limit or its quota.
    #[error("{reason}")]
    Limited {
        /// The limit, and what helps.
        reason: String,
    },
    /// Too much in flight; surely not applied. Retry after a while.
    #[error("too many writes in flight")]
    Overloaded {
        /// When a retry makes sense.
        retry_after_ms: u64,
    },
    /// May or may not have been applied. Retry with the same id to find out.
    #[error("the write may or may not have been applied; retry with the same request id to find out")]
    Unknown,
}
