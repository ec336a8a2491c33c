//! Checks a backup without a cluster.

use std::{io, path::Path};

use crate::{
    BackupError, Manifest, ShardEntry,
    files::{self, Content, ShardReader},
};
use andante_campaign::backup::{self, LedgersDigest};

/// Checks the files, their checksums, each campaign and the digests, as a restore does. Calls `progress` for each
/// campaign. The call blocks.
///
/// # Errors
/// [`BackupError::Damaged`] lists all problems.
pub fn verify(dir: &Path, progress: impl Fn(u64)) -> Result<Manifest, BackupError> {
    let manifest = Manifest::read(dir)?;
    let mut problems = Vec::new();
    for entry in &manifest.shards {
        match check(dir, entry, &progress) {
            Ok(Ok(())) => {}
            Ok(Err(why)) => problems.push(format!("{}: {why}", entry.file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                problems.push(format!("{}: the file is missing", entry.file))
            }
            Err(error) => return Err(BackupError::io(&dir.join(&entry.file))(error)),
        }
    }
    let digests = manifest.shards.iter().map(|entry| entry.digest.parse::<LedgersDigest>().unwrap_or_default());
    let campaigns: u64 = manifest.shards.iter().map(|entry| entry.campaigns).sum();
    if digests.sum::<LedgersDigest>().to_string() != manifest.digest || campaigns != manifest.campaigns {
        problems.push("the totals in the manifest do not match the sum of its shards".into());
    }
    if problems.is_empty() { Ok(manifest) } else { Err(BackupError::Damaged(problems)) }
}

/// Checks a shard's file. The inner error describes the first problem in it.
fn check(dir: &Path, entry: &ShardEntry, progress: impl Fn(u64)) -> io::Result<Result<(), String>> {
    if entry.file != files::shard_file(entry.shard) {
        return Ok(Err(format!("this is not the correct file name for shard {}", entry.shard)));
    }
    let path = dir.join(&entry.file);
    let bytes = path.metadata()?.len();
    if bytes != entry.bytes {
        return Ok(Err(format!("the file has {bytes} bytes instead of {}", entry.bytes)));
    }
    // The checksum is compared first, because a damaged length field would mislead the reader.
    if files::checksum(&path)? != entry.checksum {
        return Ok(Err("the checksum does not match, so the file has been changed".into()));
    }
    let mut reader = ShardReader::open(&path)?;
    while let Some(campaign) = reader.next()? {
        if let Err(why) = backup::decode(&campaign) {
            return Ok(Err(format!("campaign number {} is invalid: {why}", reader.content().campaigns)));
        }
        progress(1);
    }
    let Content { campaigns, digest, .. } = reader.content();
    if campaigns != entry.campaigns || digest.to_string() != entry.digest {
        return Ok(Err(format!("its {campaigns} campaigns with the digest {digest} do not match the manifest")));
    }
    Ok(Ok(()))
}
