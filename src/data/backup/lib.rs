//! Backup, restore and disaster recovery for an Andante cluster.
//!
//! - [`create`] backs up a running cluster through its public API. [`create_offline`] reads the disk of a stopped node.
//! - [`verify`] checks the files of a backup without a cluster. [`restore`] loads them into a new cluster.
//! - [`Scheduler`] makes backups at a fixed interval and keeps them in a [`Target`](andante_file_store::Target).
//!   [`list`] and [`fetch`] find them there.
//! - [`recover`] turns one stopped node into a cluster of its own after the majority of the nodes is lost.
//!
//! This crate moves files and calls the cluster. The rules about money are in [`andante_campaign::book`].
//!
//! # Format
//!
//! A backup is a directory with these files:
//!
//! | file | content |
//! |---|---|
//! | `manifest.json` | The list of the other files, with their checksums. |
//! | `shard-000.campaigns` | The campaigns of one shard. |
//! | `shard-000.ledgers` | The final ledgers of its deleted campaigns, and the [records](andante_base::backup_records) of level 5 and later. |
//!
//! The manifest is written last, so a directory without it is an incomplete backup. In a shard's file, each campaign is
//! a 4-byte big-endian length followed by an encoded `andante.book.v1.CampaignBackup`. A final ledger is an
//! `andante.book.v1.Campaign` with the same kind of length. Only the backup's owner can read its directory and files.
//!
//! Each shard is read at one index of its log. Shards are read at different times, which is safe because a campaign
//! belongs to only one shard.
//!
//! A backup leaves out the keys that sign tokens. With these keys, old tokens would bill in two clusters, and anyone
//! who can read the backup could forge tokens. It also leaves out access tokens and the certificate authority, because
//! a new cluster has its own. Deletions and closed allowances are left out because they only answer late retries.

mod create;
mod create_offline;
mod error;
mod files;
mod manifest;
pub mod recover;
mod restore;
mod schedule;
mod settings;
mod stall;
mod stopped_book;
mod store;
mod verify;

pub use create::create;
pub use create_offline::{ReadShard, create_offline};
pub use error::BackupError;
pub use manifest::{BackupBlock, LedgersEntry, MANIFEST, Manifest, ShardEntry};
pub use restore::{Restored, restore};
pub use schedule::{Schedule, ScheduleEvent, Scheduler, end_schedule};
pub use settings::BackupSettings;
pub use stall::create_and_report_stalls;
pub use store::{StoredBackup, TargetError, fetch, list};
pub use verify::verify;
