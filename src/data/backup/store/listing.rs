//! Names the backups in a target, and decides which of them can be removed.

use std::collections::{BTreeMap, BTreeSet};

use andante_campaign::day::DAY_MS;
use jiff::{Timestamp, civil::DateTime, tz::Offset};
use serde::Serialize;

use crate::Manifest;

/// The format of the time in a backup's name. With it, names sort by time.
const TIME: &str = "%Y%m%dT%H%M%S%.3fZ";
/// How many digits of the cluster's id a name contains.
const CLUSTER_DIGITS: usize = 8;
/// A backup that is dated more than this far in the future was made with a wrong clock.
const FUTURE_MS: u64 = 300_000;
/// The start of the name of an archive's folder. The rest has the form of a backup's name.
const ARCHIVE_PREFIX: &str = "archive-";
/// The first backup of each day, in UTC, is kept for this many days.
const DAILY_KEPT_DAYS: u64 = 31;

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
    /// Returns the entry under which the backup with this manifest is stored.
    pub(crate) fn of(manifest: &Manifest) -> Self {
        let cluster = id_prefix(&manifest.cluster_id).to_owned();
        let name = name(manifest.begun_ms, &cluster);
        Self { name, begun_ms: manifest.begun_ms, cluster, complete: true }
    }

    /// Parses the name of a folder. Returns `None` if a scheduler would not have chosen this name.
    fn read(folder: &str, complete: bool) -> Option<Self> {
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

/// Whether a time is so far ahead of `now_ms` that one of the two clocks was wrong.
pub(crate) fn is_in_the_future(begun_ms: u64, now_ms: u64) -> bool {
    begun_ms > now_ms.saturating_add(FUTURE_MS)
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

fn id_prefix(cluster_id: &str) -> &str {
    cluster_id.get(..CLUSTER_DIGITS).unwrap_or(cluster_id)
}

fn name(begun_ms: u64, cluster: &str) -> String {
    let time = i64::try_from(begun_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default();
    format!("{}-{cluster}", time.strftime(TIME))
}

/// The newest complete backup of a cluster, among those that are not dated in the future.
pub(crate) fn newest<'a>(kept: &'a [StoredBackup], cluster_id: &str, now_ms: u64) -> Option<&'a StoredBackup> {
    let ours = kept.iter().filter(|backup| backup.complete && backup.is_of(cluster_id));
    ours.filter(|backup| !is_in_the_future(backup.begun_ms, now_ms)).max_by_key(|backup| backup.begun_ms)
}

/// Returns the backups of a cluster that can be removed if the newest `keep` complete ones stay, and the first complete one
/// of each day for a month.
///
/// An incomplete backup is removed only if a newer complete one exists. Backups of other clusters are never removed,
/// because this cluster may have been restored from one of them. A backup that is dated in the future is neither
/// counted nor removed, because it is unknown which of the two clocks was wrong.
pub(crate) fn obsolete(mut kept: Vec<StoredBackup>, cluster_id: &str, keep: usize, now_ms: u64) -> Vec<StoredBackup> {
    kept.retain(|backup| backup.is_of(cluster_id) && !is_in_the_future(backup.begun_ms, now_ms));
    kept.sort_by_key(|backup| backup.begun_ms);
    let mut days = BTreeSet::new();
    let mut daily = BTreeSet::new();
    for backup in kept.iter().filter(|backup| backup.complete) {
        let day = backup.begun_ms / DAY_MS;
        if days.insert(day) && now_ms / DAY_MS <= day + DAILY_KEPT_DAYS {
            daily.insert(backup.begun_ms);
        }
    }
    kept.reverse();
    let mut complete = 0;
    kept.retain(|backup| {
        let has_newer = complete > 0;
        complete += usize::from(backup.complete);
        if backup.complete { complete > keep.max(1) && !daily.contains(&backup.begun_ms) } else { has_newer }
    });
    kept
}

/// Returns the complete backup with this name, or the newest one without a name. One that is dated in the future is the
/// last choice.
pub(crate) fn choose<'a>(kept: &'a [StoredBackup], name: Option<&str>, now_ms: u64) -> Option<&'a StoredBackup> {
    let mut complete = kept.iter().filter(|backup| backup.complete);
    if let Some(name) = name {
        return complete.find(|backup| backup.name == name);
    }
    complete.max_by_key(|backup| (!is_in_the_future(backup.begun_ms, now_ms), backup.begun_ms))
}

/// Whether a complete backup belongs neither to the manifest's cluster nor to one from which that was restored. The
/// newest backup is then not necessarily the wanted one.
pub(crate) fn has_unrelated(kept: &[StoredBackup], manifest: &Manifest) -> bool {
    let is_related = |backup: &StoredBackup| {
        backup.is_of(&manifest.cluster_id) || manifest.former_cluster_ids.iter().any(|id| backup.is_of(id))
    };
    kept.iter().any(|backup| backup.complete && !is_related(backup))
}

/// Lists the backups among some folders. The map says for each folder whether it has a manifest.
pub(crate) fn backups(folders: BTreeMap<String, bool>) -> Vec<StoredBackup> {
    folders.iter().filter_map(|(folder, complete)| StoredBackup::read(folder, *complete)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const CLUSTER: &str = "5f3a90c1d2e3f4a5b6c7d8e9f0a1b2c3";

    fn kept(hour: u64, cluster_id: &str, complete: bool) -> StoredBackup {
        StoredBackup::read(&name(hour * HOUR_MS, id_prefix(cluster_id)), complete).expect("is a backup's name")
    }

    #[test]
    fn names_contain_time_and_cluster_and_sort_by_time() {
        let of = |ms| name(ms, id_prefix(CLUSTER));
        assert_eq!(of(1_800_000_000_123), "20270115T080000.123Z-5f3a90c1");
        for ms in [0, 1, 999, 1_800_000_000_000, 1_800_000_000_120, 4_102_444_800_000] {
            let read = StoredBackup::read(&of(ms), true).expect("is a backup's name");
            assert_eq!((read.begun_ms, read.is_of(CLUSTER)), (ms, true));
            assert!(ms == 0 || of(ms - 1) < of(ms));
        }
        let [no_cluster, no_millis] = ["20270115T080000.123Z", "20270115T080000Z-5f3a90c1"];
        for folder in
            ["", "making", no_cluster, no_millis, "20270115T080000.123Z-5f3a90c1d2", "20270115T080000.123Z-copy"]
        {
            assert_eq!(StoredBackup::read(folder, true), None, "{folder}");
        }
    }

    /// The hours of the complete and of the incomplete backups, the number to keep, and the hours of the removed ones.
    type Case<'a> = (&'a [u64], &'a [u64], usize, &'a [u64]);

    #[test]
    fn a_backup_is_removed_only_if_its_cluster_has_a_newer_complete_one() {
        let other = "00000000d2e3f4a5b6c7d8e9f0a1b2c3";
        let table: [Case<'_>; 7] = [
            (&[], &[], 1, &[]),
            (&[], &[1, 2], 1, &[]),
            (&[3], &[1, 2], 1, &[1, 2]),
            (&[3], &[1, 4], 1, &[1]),
            (&[1, 2, 3], &[], 3, &[]),
            (&[1, 2, 3, 4], &[], 2, &[1, 2]),
            (&[1, 2], &[], 0, &[1]),
        ];
        for (complete, incomplete, keep, expected) in table {
            let ours = complete.iter().map(|hour| kept(*hour, CLUSTER, true));
            let ours = ours.chain(incomplete.iter().map(|hour| kept(*hour, CLUSTER, false)));
            let all: Vec<StoredBackup> = ours.chain([kept(0, other, true), kept(9, other, true)]).collect();
            assert_eq!(
                newest(&all, CLUSTER, u64::MAX).map(|backup| backup.begun_ms / HOUR_MS),
                complete.iter().max().copied()
            );
            let mut gone: Vec<u64> =
                obsolete(all, CLUSTER, keep, u64::MAX).iter().map(|backup| backup.begun_ms / HOUR_MS).collect();
            gone.sort();
            assert_eq!(gone, expected, "{complete:?} {incomplete:?} {keep}");
        }
    }

    #[test]
    fn the_first_backup_of_each_day_stays_for_a_month() {
        let mut stored = Vec::new();
        for hour in 0..40 * 24 {
            stored.push(kept(hour, CLUSTER, true));
            let old = obsolete(stored.clone(), CLUSTER, 24, hour * HOUR_MS);
            stored.retain(|backup| !old.contains(backup));
        }
        let hours: Vec<u64> = stored.iter().map(|backup| backup.begun_ms / HOUR_MS).collect();
        let expected: Vec<u64> = (8..39).map(|day| day * 24).chain(39 * 24..40 * 24).collect();
        assert_eq!(hours, expected);
    }

    #[test]
    fn the_newest_complete_backup_is_the_default() {
        let ours = [kept(1, CLUSTER, true), kept(2, CLUSTER, true), kept(3, CLUSTER, false)];
        assert_eq!(choose(&ours, None, u64::MAX), Some(&ours[1]));
        assert_eq!(choose(&ours, Some(&ours[0].name), u64::MAX), Some(&ours[0]));
        assert_eq!(choose(&ours, Some(&ours[2].name), u64::MAX), None, "it is not complete");
        assert_eq!(choose(&[], None, u64::MAX), None);
    }

    #[test]
    fn a_backup_from_the_future_is_neither_the_newest_nor_pushes_out_another() {
        let at = |hour: u64| StoredBackup::read(&name(hour * HOUR_MS, id_prefix(CLUSTER)), true).expect("is a name");
        let all = vec![at(0), at(1), at(2), at(720)];
        let now_ms = 3 * HOUR_MS;
        assert_eq!(newest(&all, CLUSTER, now_ms), Some(&at(2)));
        assert_eq!(choose(&all, None, now_ms), Some(&at(2)));
        assert_eq!(obsolete(all.clone(), CLUSTER, 1, now_ms), [at(1)]);
        // With a clock that is behind, nothing is removed.
        assert_eq!(obsolete(all, CLUSTER, 1, 0), []);
    }
}
