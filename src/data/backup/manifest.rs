//! The manifest of a backup.

use std::path::Path;

use andante_base::backup_records::holds_records;
use serde::{Deserialize, Serialize};

use crate::{
    BackupError, BackupSettings,
    files::{self, Content, ShardWriter},
    store::listing::is_backup_name,
};
use andante_api::v1;
use andante_campaign::backup::LedgersDigest;

/// Name of the manifest's file.
pub const MANIFEST: &str = "manifest.json";
/// The current format.
pub(crate) const FORMAT: u32 = 1;

/// Describes a backup and lists its files. Its fields are those of feature level 4, so that every later program can
/// read it. Newer data is in the [records](andante_base::backup_records) among the final ledgers.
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
    /// The tracks that no campaign may promote.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_tracks: Vec<BackupBlock>,
    /// Number of campaigns.
    pub campaigns: u64,
    /// The digest of the ledgers of all campaigns. It does not depend on the number of shards.
    pub digest: String,
    /// One entry for each shard's file.
    pub shards: Vec<ShardEntry>,
    /// BLAKE3 hash of the fields above.
    pub checksum: String,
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
    /// Digest of their ledgers.
    pub digest: String,
    /// The final ledgers, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub final_ledgers: Option<LedgersEntry>,
}

impl ShardEntry {
    pub(crate) fn new(shard: u32, content: Content, applied_index: u64, next_incarnation: u32) -> Self {
        let Content { bytes, checksum, campaigns, digest } = content;
        let file = files::shard_file(shard);
        let digest = digest.to_string();
        Self { shard, file, bytes, checksum, applied_index, next_incarnation, campaigns, digest, final_ledgers: None }
    }

    /// Writes the shard's final ledgers into the backup's directory, and lists them. The call blocks.
    pub(crate) fn with_final_ledgers(self, dir: &Path, ledgers: &[Vec<u8>]) -> Result<Self, BackupError> {
        if ledgers.is_empty() {
            return Ok(self);
        }
        let path = dir.join(files::ledgers_file(self.shard));
        let written = ShardWriter::create(path.clone()).and_then(|mut writer| {
            ledgers.iter().try_for_each(|ledger| writer.write(ledger))?;
            let content = writer.content();
            writer.publish().map(|()| content)
        });
        let Content { bytes, checksum, .. } = written.map_err(BackupError::io(&path))?;
        let ledgers = ledgers.iter().filter(|entry| !holds_records(entry)).count() as u64;
        Ok(Self { final_ledgers: Some(LedgersEntry { bytes, checksum, ledgers }), ..self })
    }

    /// The shard's files. Their names follow from its number, so a manifest cannot name a path of its own choice.
    pub(crate) fn files(&self) -> impl Iterator<Item = ListedFile<'_>> {
        let campaigns = ListedFile { name: files::shard_file(self.shard), bytes: self.bytes, checksum: &self.checksum };
        let ledgers = self.final_ledgers.iter().map(|LedgersEntry { bytes, checksum, .. }| ListedFile {
            name: files::ledgers_file(self.shard),
            bytes: *bytes,
            checksum,
        });
        std::iter::once(campaigns).chain(ledgers)
    }
}

/// Formats the id of a cluster as the API does.
pub(crate) fn cluster_id_text(id: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(id))
}

fn damaged(why: String) -> BackupError {
    BackupError::Damaged(vec![format!("{MANIFEST}: {why}")])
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
        self.files().iter().map(|file| file.bytes).sum()
    }

    /// The number of final ledgers of deleted campaigns.
    pub fn final_ledgers(&self) -> u64 {
        self.shards.iter().flat_map(|shard| &shard.final_ledgers).map(|entry| entry.ledgers).sum()
    }

    /// All files except the manifest.
    pub(crate) fn files(&self) -> Vec<ListedFile<'_>> {
        self.shards.iter().flat_map(ShardEntry::files).collect()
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
                let mut folders: Vec<String> = std::fs::read_dir(dir)
                    .map_err(BackupError::io(dir))?
                    .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
                    .filter(|name| is_backup_name(name) && dir.join(name).join(MANIFEST).is_file())
                    .collect();
                folders.sort_unstable();
                return Err(match folders.pop() {
                    Some(newest) => BackupError::Several { dir: dir.to_owned(), newest },
                    None => damaged("the file is missing, so this directory holds no complete backup".into()),
                });
            }
            Err(error) => return Err(BackupError::io(&dir.join(MANIFEST))(error)),
        };
        Self::parse(&text)
    }

    pub(crate) fn parse(text: &[u8]) -> Result<Self, BackupError> {
        // The version is read first, because it is the only field that every format has.
        let format = serde_json::from_slice::<serde_json::Value>(text).ok().and_then(|json| json["format"].as_u64());
        if let Some(format) = format.filter(|format| *format > FORMAT.into()) {
            return Err(damaged(format!(
                "the backup has format {format}, but this program reads only format {FORMAT}. Upgrade Andante"
            )));
        }
        let manifest: Self = serde_json::from_slice(text).map_err(|error| damaged(error.to_string()))?;
        if manifest.checksum != manifest.hash().to_string() {
            return Err(damaged("the checksum does not match, so the file has been changed".into()));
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
