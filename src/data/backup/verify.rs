//! Checks a backup without a cluster.

use std::{io, path::Path};

use andante_base::feature::FEATURE_LEVEL;
use prost::Message as _;

use crate::{
    BackupError, Manifest, ShardEntry,
    files::{self, Content, ShardReader},
    manifest::ListedFile,
};
use andante_campaign::{
    backup::{self, LedgersDigest},
    book::is_final_ledger,
    proto::Campaign,
};

/// Checks the files, their checksums, each campaign and the digests, as a restore does. Calls `progress` for each
/// campaign. Only the cluster can judge the campaigns of a newer feature level, so of those it checks the bytes alone.
/// The call blocks.
///
/// # Errors
/// [`BackupError::Damaged`] lists all problems.
pub fn verify(dir: &Path, progress: impl Fn(u64)) -> Result<Manifest, BackupError> {
    let manifest = Manifest::read(dir)?;
    let mut problems = Vec::new();
    for entry in &manifest.shards {
        let before = problems.len();
        for file in entry.files() {
            let path = dir.join(&file.name);
            problems.extend(
                check_file(&path, &file).map_err(BackupError::io(&path))?.map(|why| format!("{}: {why}", file.name)),
            );
        }
        // The content is read only if the checksums match, because a damaged length field would mislead the reader.
        if problems.len() == before {
            let problem = check_content(dir, entry, manifest.feature_level <= FEATURE_LEVEL, &progress)
                .map_err(BackupError::io(&dir.join(&entry.file)))?;
            problems.extend(problem.map(|why| format!("{}: {why}", entry.file)));
        }
    }
    let digests = manifest.shards.iter().map(|entry| entry.digest.parse::<LedgersDigest>().unwrap_or_default());
    let campaigns: u64 = manifest.shards.iter().map(|entry| entry.campaigns).sum();
    if digests.sum::<LedgersDigest>().to_string() != manifest.digest || campaigns != manifest.campaigns {
        problems.push("the totals in the manifest do not match the sum of its shards".into());
    }
    if problems.is_empty() { Ok(manifest) } else { Err(BackupError::Damaged(problems)) }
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
    Ok((files::checksum(path)? != file.checksum)
        .then(|| "the checksum does not match, so the file has been changed".into()))
}

/// Returns the first problem in a shard's campaigns and final ledgers, if there is one.
fn check_content(dir: &Path, entry: &ShardEntry, is_known: bool, progress: impl Fn(u64)) -> io::Result<Option<String>> {
    if entry.file != files::shard_file(entry.shard) {
        return Ok(Some(format!("this is not the correct file name for shard {}", entry.shard)));
    }
    let mut reader = ShardReader::open(&dir.join(&entry.file))?;
    while let Some(campaign) = reader.next()? {
        if is_known && let Err(why) = backup::decode(&campaign) {
            return Ok(Some(format!("campaign number {} is invalid: {why}", reader.content().campaigns)));
        }
        progress(1);
    }
    let Content { campaigns, digest, .. } = reader.content();
    if campaigns != entry.campaigns || digest.to_string() != entry.digest {
        return Ok(Some(format!("its {campaigns} campaigns with the digest {digest} do not match the manifest")));
    }
    if is_known && entry.final_ledgers.is_some() {
        let mut reader = ShardReader::open(&dir.join(files::ledgers_file(entry.shard)))?;
        while let Some(ledger) = reader.next()? {
            if !Campaign::decode(&ledger[..]).is_ok_and(|ledger| is_final_ledger(&ledger)) {
                return Ok(Some(format!("the shard's final ledger number {} is invalid", reader.content().campaigns)));
            }
        }
    }
    Ok(None)
}
