//! The manifest of a backup.

use std::path::Path;

use andante_base::backup_records::holds_records;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::{
    BackupError, BackupSettings,
    files::{self, CLUSTER_FILE, Content, ShardReader},
    names::is_archive_name,
};
use andante_api::v1;
use andante_campaign::backup::LedgersDigest;

/// Name of the manifest's file.
pub const MANIFEST: &str = "manifest.json";
/// The format of a backup with campaigns, which clusters below feature level 9 give.
pub(crate) const CAMPAIGNS_FORMAT: u32 = 1;
/// The format of a backup with snapshots.
pub(crate) const SNAPSHOT_FORMAT: u32 = 2;

/// Describes a backup and lists its files. Later feature levels add no field, so that every program that knows a format
/// can read it. Their data is in the [records](andante_base::backup_records).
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
    /// The last moment that the backup has, in UTC milliseconds. It is when the backup of a running cluster began, or
    /// the time of the latest entry on a stopped node's disk. It is 0 if that disk has no entry with a time.
    pub begun_ms: u64,
    /// The cluster's settings.
    pub settings: BackupSettings,
    /// The tracks that no campaign may promote. Format 2 has them among the cluster's records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_tracks: Vec<BackupBlock>,
    /// Number of campaigns.
    pub campaigns: u64,
    /// The sum of the shards' digests.
    pub digest: String,
    /// One entry for each shard's file.
    pub shards: Vec<ShardEntry>,
    /// The file with the directory's records. Only format 2 has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_records: Option<FileEntry>,
    /// The ids of the clusters from which this one was restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_cluster_ids: Vec<String>,
    /// Where the archive continues the backup, if a scheduler has made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveLink>,
    /// BLAKE3 hash of the fields above.
    pub checksum: String,
}

/// The size and the checksum of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileEntry {
    /// Length of the file.
    pub bytes: u64,
    /// BLAKE3 hash of the file.
    pub checksum: String,
}

/// The place in an [archive](crate::archive) from which a backup needs it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ArchiveLink {
    /// The archive's folder in the target.
    pub folder: String,
    /// The number of the first file that had not been written when the backup began.
    pub first_file: u64,
}

/// A blocked track in a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupBlock {
    track_id: String,
    reason: String,
    author: String,
    blocked_ms: u64,
}

impl From<v1::BlockedTrack> for BackupBlock {
    fn from(v1::BlockedTrack { track_id, reason, author, blocked_ms, .. }: v1::BlockedTrack) -> Self {
        Self { track_id, reason, author, blocked_ms }
    }
}

impl From<BackupBlock> for v1::BlockedTrack {
    fn from(BackupBlock { track_id, reason, author, blocked_ms }: BackupBlock) -> Self {
        Self { track_id, reason, author, blocked_ms, ..Self::default() }
    }
}

/// The file with the final ledgers of a shard's deleted campaigns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LedgersEntry {
    /// Length of the file.
    pub bytes: u64,
    /// BLAKE3 hash of the file.
    pub checksum: String,
    /// Number of ledgers, without the entries that hold other records.
    pub ledgers: u64,
}

/// A file that a manifest lists.
pub(crate) struct ListedFile<'a> {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) checksum: &'a str,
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
    /// The digest of the file's entries.
    pub digest: String,
    /// The final ledgers, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub final_ledgers: Option<LedgersEntry>,
}

impl ShardEntry {
    pub(crate) fn new(shard: u32, file: String, content: Content, summary: &v1::ShardSummary) -> Self {
        let Content { bytes, checksum, digest, .. } = content;
        let &v1::ShardSummary { applied_index, campaigns, next_incarnation, .. } = summary;
        let digest = digest.to_string();
        Self { shard, file, bytes, checksum, applied_index, next_incarnation, campaigns, digest, final_ledgers: None }
    }

    /// Writes the shard's final ledgers into the backup's directory, and lists them. The call blocks.
    pub(crate) fn with_final_ledgers(self, dir: &Path, ledgers: &[Vec<u8>]) -> Result<Self, BackupError> {
        if ledgers.is_empty() {
            return Ok(self);
        }
        let path = dir.join(files::ledgers_file(self.shard));
        let written = files::write_entries(&path, ledgers.iter().cloned());
        let Content { bytes, checksum, .. } = written.map_err(BackupError::io(&path))?;
        let ledgers = ledgers.iter().filter(|entry| !holds_records(entry)).count() as u64;
        Ok(Self { final_ledgers: Some(LedgersEntry { bytes, checksum, ledgers }), ..self })
    }

    /// The shard's files. Their names follow from its number, so a manifest cannot name a path of its own choice.
    fn files(&self, format: u32) -> impl Iterator<Item = ListedFile<'_>> {
        let campaigns =
            ListedFile { name: shard_file(format, self.shard), bytes: self.bytes, checksum: &self.checksum };
        let ledgers = self.final_ledgers.iter().map(|LedgersEntry { bytes, checksum, .. }| ListedFile {
            name: files::ledgers_file(self.shard),
            bytes: *bytes,
            checksum,
        });
        std::iter::once(campaigns).chain(ledgers)
    }
}

/// The name of a shard's main file in a backup of this format.
pub(crate) fn shard_file(format: u32, shard: u32) -> String {
    if format == SNAPSHOT_FORMAT { files::snapshot_file(shard) } else { files::shard_file(shard) }
}

fn damaged(why: String) -> BackupError {
    BackupError::Damaged(vec![format!("{MANIFEST}: {why}")])
}

impl Manifest {
    /// Writes the directory's records into `dir`, and returns the unpublished manifest of a backup with these snapshots.
    /// The call blocks.
    pub(crate) fn of_snapshots(
        dir: &Path,
        cluster: v1::ReadClusterRecordsResponse,
        begun_ms: u64,
        shards: Vec<ShardEntry>,
    ) -> Result<Self, BackupError> {
        let path = dir.join(CLUSTER_FILE);
        let written = files::write_entries(&path, [cluster.encode_to_vec()]).map_err(BackupError::io(&path))?;
        let records = cluster.records.unwrap_or_default();
        Ok(Self {
            format: SNAPSHOT_FORMAT,
            cluster_id: cluster.cluster_id,
            incarnation: cluster.incarnation,
            feature_level: cluster.feature_level,
            begun_ms,
            settings: BackupSettings::new(records.settings.unwrap_or_default(), cluster.feature_level),
            blocked_tracks: Vec::new(),
            campaigns: 0,
            digest: String::new(),
            shards,
            cluster_records: Some(FileEntry { bytes: written.bytes, checksum: written.checksum }),
            former_cluster_ids: records.former_cluster_ids,
            archive: None,
            checksum: String::new(),
        })
    }

    /// Reads the directory's records from a backup of format 2. The call blocks.
    pub(crate) fn read_cluster_records(dir: &Path) -> Result<v1::ReadClusterRecordsResponse, BackupError> {
        let path = dir.join(CLUSTER_FILE);
        let entry = ShardReader::open(&path).and_then(|mut reader| reader.next()).map_err(BackupError::io(&path))?;
        v1::ReadClusterRecordsResponse::decode(&entry.unwrap_or_default()[..])
            .map_err(|error| BackupError::Damaged(vec![format!("{CLUSTER_FILE}: {error}")]))
    }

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
        self.files().iter().map(|file| file.bytes).sum()
    }

    /// The number of final ledgers of deleted campaigns in a backup of format 1.
    pub fn final_ledgers(&self) -> u64 {
        self.shards.iter().flat_map(|shard| &shard.final_ledgers).map(|entry| entry.ledgers).sum()
    }

    /// All files except the manifest.
    pub(crate) fn files(&self) -> Vec<ListedFile<'_>> {
        let mut listed: Vec<ListedFile<'_>> = self.shards.iter().flat_map(|shard| shard.files(self.format)).collect();
        if let Some(FileEntry { bytes, checksum }) = &self.cluster_records {
            listed.push(ListedFile { name: CLUSTER_FILE.to_owned(), bytes: *bytes, checksum });
        }
        listed
    }

    /// Reads the manifest in a directory.
    ///
    /// # Errors
    /// The manifest is missing or damaged, or it has a newer format.
    pub fn read(dir: &Path) -> Result<Self, BackupError> {
        if !dir.is_dir() {
            return Err(BackupError::Missing(dir.to_owned()));
        }
        let text = match std::fs::read(dir.join(MANIFEST)) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(damaged("the file is missing, so this directory holds no complete backup".into()));
            }
            Err(error) => return Err(BackupError::io(&dir.join(MANIFEST))(error)),
        };
        Self::parse(&text)
    }

    pub(crate) fn parse(text: &[u8]) -> Result<Self, BackupError> {
        // The version is read first, because it is the only field that every format has.
        let format = serde_json::from_slice::<serde_json::Value>(text).ok().and_then(|json| json["format"].as_u64());
        if let Some(format) = format.filter(|format| *format > SNAPSHOT_FORMAT.into()) {
            return Err(damaged(format!(
                "the backup has format {format}, but this program reads only formats up to {SNAPSHOT_FORMAT}. Upgrade Andante"
            )));
        }
        let manifest: Self = serde_json::from_slice(text).map_err(|error| damaged(error.to_string()))?;
        if manifest.checksum != manifest.hash().to_string() {
            return Err(damaged("the checksum does not match, so the file has been changed".into()));
        }
        if manifest.archive.as_ref().is_some_and(|link| !is_archive_name(&link.folder)) {
            return Err(damaged("the name of the archive's folder is invalid".into()));
        }
        Ok(manifest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The released programs of feature levels 3 and 4 wrote these manifests.
    #[test]
    fn released_manifests_keep_their_settings_and_their_checksums() {
        let older = v1::ClusterSettings {
            skew_margin_ms: 8_000,
            close_grace_ms: 7_000,
            retry_window_ms: 90_000,
            heal_after_ms: 60_000,
            ..Default::default()
        };
        let changed = v1::ClusterSettings {
            promoted_share: Some(0.25),
            skip_margin: Some(0.5),
            currency: "SEK".into(),
            late_window_ms: 604_800_000,
            ..older.clone()
        };
        let defaults = v1::ClusterSettings {
            skew_margin_ms: 5_000,
            close_grace_ms: 30_000,
            retry_window_ms: 600_000,
            heal_after_ms: 300_000,
            promoted_share: Some(1.0),
            skip_margin: Some(0.3),
            ..Default::default()
        };
        let texts: Vec<&str> = include_str!("tests/released_manifests.jsonl").lines().collect();
        assert_eq!(texts.len(), 3);
        for (text, expected) in texts.into_iter().zip([older, defaults, changed]) {
            let manifest = Manifest::parse(text.as_bytes()).expect("the checksum matches");
            assert_eq!(v1::ClusterSettings::from(manifest.settings.clone()), expected);
            // A node of this version sends all settings, whatever the cluster's feature level.
            let sent = andante_base::settings::ClusterSettings::from(expected).into();
            let settings = BackupSettings::new(sent, manifest.feature_level);
            assert_eq!(serde_json::to_string(&Manifest { settings, ..manifest }).expect("it is JSON"), text);
            // Tools that sort the keys do not change a manifest, but an unknown setting does.
            let mut sorted: serde_json::Value = serde_json::from_str(text).expect("it is JSON");
            sorted.sort_all_objects();
            assert!(Manifest::parse(sorted.to_string().as_bytes()).is_ok());
            let error = Manifest::parse(text.replace("close_grace_ms", "grace_ms").as_bytes()).expect_err("is unknown");
            assert!(error.to_string().contains("unknown field `grace_ms`"), "{error}");
        }
    }

    #[test]
    fn a_manifest_of_any_later_level_has_the_settings_of_level_4() {
        let settings = andante_base::settings::ClusterSettings { listener_cap: 3, ..Default::default() };
        let written = |level| serde_json::to_string(&BackupSettings::new(settings.clone().into(), level));
        assert_eq!(written(u32::MAX).expect("it is JSON"), written(4).expect("it is JSON"));
        assert!(!written(5).expect("it is JSON").contains("listener_cap"));
    }

    #[test]
    fn a_late_window_is_written_only_if_the_cluster_has_one() {
        let written = |late_window_ms| {
            let settings = v1::ClusterSettings { late_window_ms, ..Default::default() };
            let text = serde_json::to_string(&BackupSettings::new(settings.clone(), 3)).expect("it is JSON");
            let read: BackupSettings = serde_json::from_str(&text).expect("it is read back");
            assert_eq!(v1::ClusterSettings::from(read), settings);
            text
        };
        assert_eq!(written(0), r#"{"skew_margin_ms":0,"close_grace_ms":0,"retry_window_ms":0,"heal_after_ms":0}"#);
        assert!(written(86_400_000).ends_with(r#","late_window_ms":86400000}"#));
    }
}
