//! Checks a backup without a cluster, and finds out what a restore would bring back.

use std::{io, path::Path};

use andante_api::v1;
use andante_base::{backup_records::holds_records, feature::FEATURE_LEVEL};
use prost::Message as _;

use crate::{
    BackupError, Manifest, ShardEntry,
    archive::{Replay, ShardEntries, reader::ArchiveReader},
    files::{self, Content, ShardReader},
    manifest::{CAMPAIGNS_FORMAT, ListedFile, shard_file},
};
use andante_campaign::{
    backup::{self, LedgersDigest},
    book::{CampaignState, EntryForm, is_final_ledger},
    proto::{Campaign, CampaignBackup},
};

/// A backup that has passed all checks, with what its archive adds.
#[derive(Debug, Clone, PartialEq)]
pub struct Verified {
    /// The backup's manifest.
    pub manifest: Manifest,
    /// A restore has every write that was acknowledged before this time. It is 0 if that is not known.
    pub complete_ms: u64,
    /// The number of campaigns that a restore brings back.
    pub campaigns: u64,
    /// The number of final ledgers of deleted campaigns that it brings back.
    pub final_ledgers: u64,
    /// The number of the archive's files that were replayed.
    pub archive_files: u64,
    /// The name of the archive's last file, if it is torn and was left out.
    pub torn_file: Option<String>,
    /// The highest feature level of the backup and its archive.
    pub feature_level: u32,
    /// The latest records of the cluster's directory. It is `None` for format 1, which keeps them among the final ledgers.
    pub(crate) records: Option<v1::ClusterRecords>,
}

impl Verified {
    /// Whether the snapshots have a newer feature level than this program, so that it has checked only their bytes.
    pub fn is_too_new(&self) -> bool {
        self.manifest.format != CAMPAIGNS_FORMAT && self.feature_level > FEATURE_LEVEL
    }
}

/// Checks the files, their checksums and each campaign, and replays the archive, as a restore does. Calls `progress` with
/// numbers of campaigns. Of a backup with a newer feature level, it checks the bytes alone. The call blocks.
///
/// # Errors
/// [`BackupError::Damaged`] lists all problems.
pub fn verify(dir: &Path, progress: impl Fn(u64)) -> Result<Verified, BackupError> {
    verify_each(dir, progress, |_, _| Ok(()))
}

/// Checks a backup's files and campaigns, replays its archive, and returns what a restore would bring back. It calls `each`
/// with the number and the entries of every replayed shard. A backup of format 1 has nothing to replay, so `each` is not
/// called.
pub(crate) fn verify_each(
    dir: &Path,
    progress: impl Fn(u64),
    each: impl FnMut(u32, &ShardEntries) -> Result<(), BackupError>,
) -> Result<Verified, BackupError> {
    let manifest = Manifest::read(dir)?;
    // The content is read only if the checksums match, because a damaged length field would mislead the reader.
    check_files(dir, &manifest)?;
    let verified = Verified {
        complete_ms: manifest.begun_ms,
        campaigns: manifest.campaigns,
        final_ledgers: manifest.final_ledgers(),
        archive_files: 0,
        torn_file: None,
        feature_level: manifest.feature_level,
        records: None,
        manifest,
    };
    if verified.manifest.format != CAMPAIGNS_FORMAT {
        return replay(dir, verified, progress, each);
    }
    // A backup of format 1 holds the campaigns' entries directly.
    let mut problems = Vec::new();
    let knows_level = verified.feature_level <= FEATURE_LEVEL;
    for entry in &verified.manifest.shards {
        let checked = check_campaigns(dir, entry, knows_level, &progress);
        if let Some(why) = checked.map_err(BackupError::io(&dir.join(&entry.file)))? {
            problems.push(format!("{}: {why}", entry.file));
        }
    }
    if problems.is_empty() { Ok(verified) } else { Err(BackupError::Damaged(problems)) }
}

/// Checks the size and the checksum of each file, and that the manifest agrees with itself.
fn check_files(dir: &Path, manifest: &Manifest) -> Result<(), BackupError> {
    let mut problems = Vec::new();
    for file in manifest.files() {
        let path = dir.join(&file.name);
        if let Some(why) = check_file(&path, &file).map_err(BackupError::io(&path))? {
            problems.push(format!("{}: {why}", file.name));
        }
    }
    for entry in &manifest.shards {
        if entry.file != shard_file(manifest.format, entry.shard) {
            problems.push(format!("{}: this is not the correct file name for shard {}", entry.file, entry.shard));
        }
    }
    let digests = manifest.shards.iter().map(|entry| entry.digest.parse::<LedgersDigest>().unwrap_or_default());
    let campaigns: u64 = manifest.shards.iter().map(|entry| entry.campaigns).sum();
    if digests.sum::<LedgersDigest>().to_string() != manifest.digest || campaigns != manifest.campaigns {
        problems.push("the totals in the manifest do not match the sum of its shards".into());
    }
    if problems.is_empty() { Ok(()) } else { Err(BackupError::Damaged(problems)) }
}

/// Returns what is wrong with a file's size or checksum, if anything is.
fn check_file(path: &Path, file: &ListedFile<'_>) -> io::Result<Option<String>> {
    let bytes = match path.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Some("the file is missing".into())),
        metadata => metadata?.len(),
    };
    if bytes != file.bytes {
        return Ok(Some(format!("the file has {bytes} bytes instead of {}", file.bytes)));
    }
    if files::checksum(path)? != file.checksum {
        return Ok(Some("the checksum does not match, so the file has been changed".into()));
    }
    Ok(None)
}

/// Applies the archived commands to each shard's snapshot, checks the resulting campaigns, and passes the shard's entries to
/// `each`. Returns `verified` with the counts and the time that a restore would reach.
fn replay(
    dir: &Path,
    mut verified: Verified,
    progress: impl Fn(u64),
    mut each: impl FnMut(u32, &ShardEntries) -> Result<(), BackupError>,
) -> Result<Verified, BackupError> {
    let archive = ArchiveReader::open(dir, &verified.manifest)?;
    verified.feature_level = archive.cluster.feature_level;
    verified.archive_files = archive.file_count();
    verified.torn_file.clone_from(&archive.torn_file);
    if verified.is_too_new() {
        return Ok(verified);
    }
    verified.complete_ms = archive.cluster.complete_ms;
    // The archive may have created and removed campaigns, so they are counted again.
    verified.campaigns = 0;
    for entry in &verified.manifest.shards {
        let damaged = |why: String| BackupError::Damaged(vec![format!("{}: {why}", entry.file)]);
        let path = dir.join(&entry.file);
        let records = read_all(&path).map_err(BackupError::io(&path))?;
        let mut replay = Replay::new(records, entry.applied_index, verified.manifest.begun_ms).map_err(damaged)?;
        archive.replay(entry.shard, &mut replay)?;
        verified.complete_ms = verified.complete_ms.min(replay.complete_ms());
        let entries = replay.finish().map_err(damaged)?;
        for campaign in entries.campaigns() {
            let campaign = CampaignBackup::decode(&campaign[..]).expect("the entry was just encoded");
            CampaignState::from_backup(&campaign, EntryForm::WithTokens).map_err(damaged)?;
            verified.campaigns += 1;
            progress(1);
        }
        verified.final_ledgers += entries.others().filter(|entry| !holds_records(entry)).count() as u64;
        each(entry.shard, &entries)?;
    }
    verified.records = archive.cluster.records;
    Ok(verified)
}

fn read_all(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut reader = ShardReader::open(path)?;
    let mut entries = Vec::new();
    while let Some(entry) = reader.next()? {
        entries.push(entry);
    }
    Ok(entries)
}

/// Returns the first problem in a shard of a backup of format 1. The entries are decoded only if this program knows the
/// backup's feature level.
fn check_campaigns(
    dir: &Path,
    entry: &ShardEntry,
    knows_level: bool,
    progress: impl Fn(u64),
) -> io::Result<Option<String>> {
    let mut reader = ShardReader::open(&dir.join(&entry.file))?;
    while let Some(campaign) = reader.next()? {
        if knows_level && let Err(why) = backup::decode(&campaign) {
            return Ok(Some(format!("campaign number {} is invalid: {why}", reader.content().entries)));
        }
        progress(1);
    }
    let Content { entries: campaigns, digest, .. } = reader.content();
    if campaigns != entry.campaigns || digest.to_string() != entry.digest {
        return Ok(Some(format!("its {campaigns} campaigns with the digest {digest} do not match the manifest")));
    }
    if knows_level && entry.final_ledgers.is_some() {
        let mut reader = ShardReader::open(&dir.join(files::ledgers_file(entry.shard)))?;
        while let Some(ledger) = reader.next()? {
            if !Campaign::decode(&ledger[..]).is_ok_and(|ledger| is_final_ledger(&ledger)) {
                return Ok(Some(format!("the shard's final ledger number {} is invalid", reader.content().entries)));
            }
        }
    }
    Ok(None)
}
