//! Finds a stored backup and summarizes it, for the commands that read one.

use andante_backup::{self as backup, Manifest, Verified};
use andante_ui_shared::{failure::Failure, look::counted, time};
use serde::Serialize;

use super::target::TargetArgs;

/// The options that select a backup.
#[derive(Debug, clap::Args)]
pub(super) struct Source {
    #[command(flatten)]
    target_args: TargetArgs,
    /// The name of the backup, as `andante backup list` shows it. The default is the newest one.
    #[arg(long)]
    name: Option<String>,
}

impl Source {
    /// Finds the backup, and downloads it if it is in a bucket. `restored_id` is the cluster that is about to get it, if any.
    pub(super) async fn locate(self, restored_id: &str) -> Result<backup::Located, Failure> {
        Ok(backup::locate(&self.target_args.target()?, self.name.as_deref(), restored_id).await?)
    }
}

/// Summary of a backup.
#[derive(Debug, Serialize)]
pub(super) struct Summary {
    pub(super) cluster_id: String,
    pub(super) incarnation: u64,
    pub(super) begun_ms: u64,
    pub(super) campaigns: u64,
    pub(super) final_ledgers: u64,
    pub(super) shards: usize,
    pub(super) bytes: u64,
    pub(super) digest: String,
}

impl From<&Manifest> for Summary {
    fn from(manifest: &Manifest) -> Self {
        Summary {
            cluster_id: manifest.cluster_id.clone(),
            incarnation: manifest.incarnation,
            begun_ms: manifest.begun_ms,
            campaigns: manifest.campaigns,
            final_ledgers: manifest.final_ledgers(),
            shards: manifest.shards.len(),
            bytes: manifest.bytes(),
            digest: manifest.digest.clone(),
        }
    }
}

/// A backup with what its archive adds.
#[derive(Debug, Serialize)]
pub(super) struct VerifiedSummary {
    /// Its counts of campaigns and final ledgers are those after the replay.
    #[serde(flatten)]
    pub(super) backup: Summary,
    /// A restore has every write that was acknowledged before this time.
    complete_ms: u64,
    archive_files: u64,
    torn_file: Option<String>,
}

impl From<&Verified> for VerifiedSummary {
    fn from(verified: &Verified) -> Self {
        let Verified { manifest, complete_ms, campaigns, final_ledgers, archive_files, torn_file, .. } = verified;
        Self {
            backup: Summary { campaigns: *campaigns, final_ledgers: *final_ledgers, ..manifest.into() },
            complete_ms: *complete_ms,
            archive_files: *archive_files,
            torn_file: torn_file.clone(),
        }
    }
}

/// The progress display has no bar, because the number of campaigns is not known in advance.
pub(super) const COUNTED: &str = "{spinner} {pos} campaigns {per_sec} {elapsed}";

/// The last moment that a backup has.
pub(super) fn as_of(begun_ms: u64) -> String {
    if begun_ms == 0 { "an unknown time".to_owned() } else { time::show(begun_ms) }
}

/// What the archive adds to a backup.
pub(super) fn describe_archive(verified: &Verified) -> String {
    let mut text = match verified.archive_files {
        0 => "archive   none".to_owned(),
        files => format!("archive   {}, up to {}", counted(files, "file"), as_of(verified.complete_ms)),
    };
    if let Some(torn) = &verified.torn_file {
        text += &format!("\nleft out  {torn}, which is torn");
    }
    text
}
