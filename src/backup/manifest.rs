//! The manifest of a backup.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::{
    BackupError,
    files::{self, Content},
};
use andante_campaign::backup::LedgersDigest;
use andante_server::settings::ClusterSettings;

/// Name of the manifest's file.
pub const MANIFEST: &str = "manifest.json";
/// The current format.
pub(crate) const FORMAT: u32 = 1;

/// Describes a backup and lists its files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The version of the backup format.
    pub format: u32,
    /// The id of the cluster, as 32 hexadecimal digits.
    pub cluster_id: String,
    /// Incarnation of the cluster. A restored cluster has a higher one.
    pub incarnation: u64,
    /// Feature level that a cluster needs for a restore.
    pub feature_level: u32,
    /// When the backup started according to the cluster's clock, in UTC milliseconds.
    pub begun_ms: u64,
    /// The cluster's settings.
    pub settings: ClusterSettings,
    /// Number of campaigns.
    pub campaigns: u64,
    /// The digest of the ledgers of all campaigns. It does not depend on the number of shards.
    pub digest: String,
    /// One entry for each shard's file.
    pub shards: Vec<ShardEntry>,
    /// BLAKE3 hash of the fields above.
    pub checksum: String,
}

/// One shard of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShardEntry {
    /// The number of the shard.
    pub shard: u32,
    /// The name of the shard's file.
    pub file: String,
    /// Length of the file.
    pub bytes: u64,
    /// BLAKE3 hash of the file.
    pub checksum: String,
    /// The log index at which the campaigns were read.
    pub applied_index: u64,
    /// Incarnation for the shard's next campaign.
    pub next_incarnation: u32,
    /// Number of campaigns.
    pub campaigns: u64,
    /// Digest of their ledgers.
    pub digest: String,
}

impl ShardEntry {
    pub(crate) fn new(shard: u32, content: Content, applied_index: u64, next_incarnation: u32) -> Self {
        let Content { bytes, checksum, campaigns, digest } = content;
        let (file, digest) = (files::shard_file(shard), digest.to_string());
        Self { shard, file, bytes, checksum, applied_index, next_incarnation, campaigns, digest }
    }
}

/// Formats the id of a cluster as the API does.
pub(crate) fn cluster_id_text(id: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(id))
}

impl Manifest {
    /// Computes the totals and the checksum and writes the manifest, which completes the backup. The call blocks.
    pub(crate) fn publish(mut self, dir: &Path) -> Result<Self, BackupError> {
        let digest = |shard: &ShardEntry| shard.digest.parse::<LedgersDigest>().expect("the digest was just encoded");
        self.digest = self.shards.iter().map(digest).sum::<LedgersDigest>().to_string();
        self.campaigns = self.shards.iter().map(|shard| shard.campaigns).sum();
        self.checksum = self.hash().to_string();
        let mut text = serde_json::to_string_pretty(&self).expect("a manifest is JSON");
        text.push('\n');
        let path = dir.join(MANIFEST);
        files::write(path.clone(), text.as_bytes()).map_err(BackupError::io(&path))?;
        Ok(self)
    }

    fn hash(&self) -> blake3::Hash {
        let unsealed = Self { checksum: String::new(), ..self.clone() };
        blake3::hash(&serde_json::to_vec(&unsealed).expect("a manifest is JSON"))
    }

    /// Returns the id of the backup. Two backups with the same id have the same content.
    pub fn id(&self) -> [u8; 16] {
        self.hash().as_bytes()[..16].try_into().expect("a hash is longer")
    }

    /// Length of all files except the manifest.
    pub fn bytes(&self) -> u64 {
        self.shards.iter().map(|shard| shard.bytes).sum()
    }

    /// Reads the manifest in a directory.
    ///
    /// # Errors
    /// The manifest is missing or damaged, or it has a newer format.
    pub fn read(dir: &Path) -> Result<Self, BackupError> {
        if !dir.is_dir() {
            return Err(BackupError::Missing(dir.to_owned()));
        }
        let damaged = |why: String| BackupError::Damaged(vec![format!("{MANIFEST}: {why}")]);
        let text = match std::fs::read(dir.join(MANIFEST)) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(damaged("the file is missing, so this directory holds no complete backup".into()));
            }
            Err(error) => return Err(BackupError::io(&dir.join(MANIFEST))(error)),
        };
        // The version is read first, because it is the only field that every format has.
        let format = serde_json::from_slice::<serde_json::Value>(&text).ok().and_then(|json| json["format"].as_u64());
        if let Some(format) = format.filter(|format| *format > FORMAT.into()) {
            return Err(damaged(format!(
                "the backup has format {format}, but this program reads only format {FORMAT}. Upgrade Andante"
            )));
        }
        let manifest: Self = serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;
        if manifest.checksum != manifest.hash().to_string() {
            return Err(damaged("the checksum does not match, so the file has been changed".into()));
        }
        Ok(manifest)
    }
}
