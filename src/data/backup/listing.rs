//! Lists the backups in a target, finds their archives, and decides which backups can be removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use andante_campaign::day::DAY_MS;
use andante_cluster::env::{Clock as _, SystemClock};

use crate::{
    BackupError,
    manifest::{ArchiveLink, MANIFEST, Manifest},
    names::{StoredBackup, id_prefix, name},
};

/// A backup that is dated more than this far in the future was made with a wrong clock.
const FUTURE_MS: u64 = 300_000;
/// The first backup of each day, in UTC, is kept for this many days.
const DAILY_KEPT_DAYS: u64 = 31;

impl StoredBackup {
    /// Returns the entry under which the backup with this manifest is stored.
    pub(crate) fn of(manifest: &Manifest) -> Self {
        let cluster = id_prefix(&manifest.cluster_id).to_owned();
        let name = name(manifest.begun_ms, &cluster);
        Self { name, begun_ms: manifest.begun_ms, cluster, complete: true }
    }
}

/// Whether a time is so far ahead of `now_ms` that one of the two clocks was wrong.
pub(crate) fn is_in_the_future(begun_ms: u64, now_ms: u64) -> bool {
    begun_ms > now_ms.saturating_add(FUTURE_MS)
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

pub(crate) fn list_directory(root: &Path) -> io::Result<Vec<StoredBackup>> {
    let mut folders = BTreeMap::new();
    for entry in std::fs::read_dir(root)? {
        let entry = entry?;
        if entry.path().is_dir() {
            folders.insert(entry.file_name().to_string_lossy().into_owned(), entry.path().join(MANIFEST).is_file());
        }
    }
    Ok(backups(folders))
}

/// Whether a backup is its cluster's newest.
pub(crate) fn is_newest(stored: &[StoredBackup], manifest: &Manifest) -> bool {
    let own: Vec<StoredBackup> = stored.iter().filter(|backup| backup.is_of(&manifest.cluster_id)).cloned().collect();
    choose(&own, None, SystemClock::default().now_ms()).is_some_and(|newest| newest.begun_ms == manifest.begun_ms)
}

/// The name of the backup that its cluster made next.
pub(crate) fn next_after<'a>(stored: &'a [StoredBackup], manifest: &Manifest) -> Option<&'a str> {
    let later =
        stored.iter().filter(|backup| backup.is_of(&manifest.cluster_id) && backup.begun_ms > manifest.begun_ms);
    later.filter(|backup| backup.complete).min_by_key(|backup| backup.begun_ms).map(|backup| &*backup.name)
}

/// Whether an archive had ended before this later backup. An archive continues only the last backup that was made while it
/// ran, so an earlier one is restored as it was made.
pub(crate) fn has_ended(link: &ArchiveLink, next: Option<Manifest>) -> bool {
    next.is_some_and(|next| next.archive.is_none_or(|other| other.folder != link.folder))
}

/// The local folder of the archive that continues the backup in `dir`. It lies in `dir` after a download, and otherwise
/// beside it. The call blocks.
pub(crate) fn archive_folder(
    dir: &Path,
    manifest: &Manifest,
    link: &ArchiveLink,
) -> Result<Option<PathBuf>, BackupError> {
    if dir.join(&link.folder).is_dir() {
        return Ok(Some(dir.join(&link.folder)));
    }
    let dir = dir.canonicalize().map_err(BackupError::io(dir))?;
    let Some(root) = dir.parent() else { return Ok(None) };
    let folder = root.join(&link.folder);
    if !folder.is_dir() || !dir.ends_with(StoredBackup::of(manifest).name) {
        return Ok(None);
    }
    let stored = list_directory(root).map_err(BackupError::io(root))?;
    let next = next_after(&stored, manifest).and_then(|name| Manifest::read(&root.join(name)).ok());
    let is_continued = is_newest(&stored, manifest) || has_ended(link, next);
    Ok(if is_continued { Some(folder) } else { None })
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
