//! The names of the folders in a target. Each has the start time of a backup or an archive, and its cluster.

use jiff::{Timestamp, civil::DateTime, tz::Offset};
use serde::Serialize;

/// The format of the time in a backup's name. With it, names sort by time.
const TIME: &str = "%Y%m%dT%H%M%S%.3fZ";
/// How many digits of the cluster's id a name contains.
const CLUSTER_DIGITS: usize = 8;
/// The start of the name of an archive's folder. The rest has the form of a backup's name.
const ARCHIVE_PREFIX: &str = "archive-";

/// A backup in a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StoredBackup {
    /// The name of its folder.
    pub name: String,
    /// When the backup started according to the cluster's clock, in UTC milliseconds.
    pub begun_ms: u64,
    /// The first digits of the cluster's id.
    pub cluster: String,
    /// Whether it has a manifest. It has none if its upload or its removal was interrupted.
    pub complete: bool,
}

impl StoredBackup {
    /// Parses the name of a folder. Returns `None` if a scheduler would not have chosen this name.
    pub(crate) fn read(folder: &str, complete: bool) -> Option<Self> {
        let (time, cluster) = folder.split_once('-')?;
        let begun = DateTime::strptime(TIME, time).and_then(|time| Offset::UTC.to_timestamp(time)).ok()?;
        let begun_ms = u64::try_from(begun.as_millisecond()).ok()?;
        let is_id = cluster.len() == CLUSTER_DIGITS && cluster.bytes().all(|digit| digit.is_ascii_hexdigit());
        let is_ours = is_id && name(begun_ms, cluster) == folder;
        is_ours.then(|| Self { name: folder.to_owned(), begun_ms, cluster: cluster.to_owned(), complete })
    }

    /// Whether it is a backup of the cluster with this id.
    pub fn is_of(&self, cluster_id: &str) -> bool {
        self.cluster == id_prefix(cluster_id)
    }
}

/// Whether a scheduler could have chosen this name for a backup.
pub(crate) fn is_backup_name(folder: &str) -> bool {
    StoredBackup::read(folder, true).is_some()
}

/// The name of the folder of an archive that begins at this time.
pub(crate) fn archive_name(begun_ms: u64, cluster_id: &str) -> String {
    format!("{ARCHIVE_PREFIX}{}", name(begun_ms, id_prefix(cluster_id)))
}

/// The time and the cluster in the name of an archive's folder, or `None` for any other name.
pub(crate) fn archive_of(folder: &str) -> Option<StoredBackup> {
    StoredBackup::read(folder.strip_prefix(ARCHIVE_PREFIX)?, true)
}

/// Whether a scheduler could have chosen this name for an archive.
pub(crate) fn is_archive_name(folder: &str) -> bool {
    archive_of(folder).is_some()
}

pub(crate) fn id_prefix(cluster_id: &str) -> &str {
    cluster_id.get(..CLUSTER_DIGITS).unwrap_or(cluster_id)
}

pub(crate) fn name(begun_ms: u64, cluster: &str) -> String {
    let time = i64::try_from(begun_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default();
    format!("{}-{cluster}", time.strftime(TIME))
}
