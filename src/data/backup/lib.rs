//! Backup, restore and disaster recovery for an Andante cluster.
//!
//! - [`create`] backs up a running cluster through its public API. [`create_offline`] reads the disk of a stopped node.
//! - [`Scheduler`] makes backups at a fixed interval, and keeps them in a [`Target`](andante_file_store::Target) with an
//!   [`archive`] of the logs. [`list`], [`locate`] and [`fetch`] find them there.
//! - [`verify`] replays a backup and its archive without a cluster. [`restore`] loads the result into a new cluster.
//! - [`recover`] turns one stopped node into a cluster of its own after the majority of the nodes is lost.
//!
//! This crate moves files and calls the cluster. The rules about money are in [`andante_campaign::book`].
//!
//! # Format
//!
//! A backup is a directory with these files:
//!
//! | file | format | content |
//! |---|---|---|
//! | `manifest.json` | 1 and 2 | The list of the other files, with their checksums. |
//! | `cluster.records` | 2 | An `andante.v1.ReadClusterRecordsResponse`. |
//! | `shard-000.snapshot` | 2 | The records of one shard's book, each an `andante.node.v1.SnapshotRecord`. |
//! | `shard-000.campaigns` | 1 | The campaigns of one shard, each an `andante.book.v1.CampaignBackup`. |
//! | `shard-000.ledgers` | 1 | The final ledgers of its deleted campaigns, and the [records](andante_base::backup_records) of level 5 and later. |
//!
//! Each message in a file follows its length, which has 4 big-endian bytes. The manifest is written last, so a directory
//! without it is an incomplete backup. Only the backup's owner can read its directory and files.
//!
//! Each shard is read at one index of its log. Shards are read at different times, which is safe because a campaign
//! belongs to only one shard, and because all credit is counted again before a restored cluster runs.
//!
//! Clusters below feature level 9 give only format 1, which has no archive and cannot bill the old cluster's tokens. Format
//! 2 has the keys of those tokens. No backup has access tokens or the certificate authority, because a new cluster has its own.

pub mod archive;
mod create;
mod create_offline;
mod error;
mod files;
mod listing;
mod manifest;
mod names;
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
pub use manifest::{ArchiveLink, BackupBlock, FileEntry, LedgersEntry, MANIFEST, Manifest, ShardEntry};
pub use names::StoredBackup;
pub use restore::{Restored, restore};
pub use schedule::{Schedule, ScheduleEvent, Scheduler, end_schedule};
pub use settings::BackupSettings;
pub use stall::create_and_report_stalls;
pub use store::{Located, TargetError, fetch, list, locate};
pub use verify::{Verified, verify};
