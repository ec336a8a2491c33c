//! Replaces the many small files of a day with a few merged ones.
//!
//! A day's merged files are numbered, and each names its *sources* in its metadata. A compaction repeats two steps:
//!
//! 1. It removes the sources of the merged files that exist.
//! 2. It merges files that none of them names, and stores the result under the next number unless that is taken.
//!
//! Storing a merged file is the only decision, and only one process can make it for each number. No file is therefore
//! merged twice, or removed before it has been merged. That holds without a lock and after a kill at any point. Between
//! the two steps a row is in two files, which the guide's views allow for.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use andante_file_store::{StoreError, Target};
use andante_macros::boxed;
use futures::{StreamExt as _, stream};
use jiff::civil::Date;
use tokio::time::sleep;

use crate::{
    ExportError, ExportEvent,
    day::{Day, dates, sources},
    files::{add, blocking, read_whole},
    layout::{day_folder, merged_name, positions_of},
    merge::{Limits, Merger, Size},
    pairing::{self, ID_FILE},
    records,
    schema::{CLAIMS, DECISIONS, FEED},
};

/// How many sources are downloaded at the same time.
const READS_AT_ONCE: usize = 8;
/// A directory is listed in no order, so a listing that is under way can miss both a new merged file and its removed
/// sources. The sources stay this long to let such a listing end.
const LISTING_TIME: Duration = Duration::from_secs(1);

/// Compacts the days before this date in all tables of an export.
///
/// # Errors
/// See [`ExportError`]. A damaged file stops only the compaction of its own day.
#[boxed]
pub async fn compact(
    target: &Target,
    before: Date,
    notify: &(dyn Fn(ExportEvent<'_>) + Send + Sync),
) -> Result<(), ExportError> {
    Compaction::new(target, Limits::DEFAULT, notify).await?.all_days(before).await
}

struct Compaction<'a> {
    target: &'a Target,
    limits: Limits,
    notify: &'a (dyn Fn(ExportEvent<'_>) + Send + Sync),
    reader_id: String,
    /// The latest record of each shard, as far as it has been needed. Older exporters write none.
    recorded: BTreeMap<u32, Option<u64>>,
}

impl<'a> Compaction<'a> {
    async fn new(
        target: &'a Target,
        limits: Limits,
        notify: &'a (dyn Fn(ExportEvent<'_>) + Send + Sync),
    ) -> Result<Self, ExportError> {
        Ok(Self { target, limits, notify, reader_id: pairing::reader_id(target).await?, recorded: BTreeMap::new() })
    }

    async fn all_days(mut self, before: Date) -> Result<(), ExportError> {
        let mut result = Ok(());
        for table in [FEED.name, DECISIONS.name, CLAIMS.name] {
            for date in dates(self.target, table).await?.into_iter().filter(|date| *date < before) {
                match self.day(&day_folder(table, date)).await {
                    Err(damaged @ ExportError::Damaged { .. }) => {
                        if let Err(earlier) = std::mem::replace(&mut result, Err(damaged)) {
                            (self.notify)(ExportEvent::Skipped(&earlier));
                        }
                    }
                    compacted => compacted?,
                }
            }
        }
        // A target that is gone must not look like one that is compacted.
        pairing::check(self.target, &self.reader_id).await.and(result)
    }

    async fn day(&mut self, folder: &str) -> Result<(), ExportError> {
        let mut replaced = BTreeSet::new();
        let mut known = 0;
        let mut day = Day::list(self.target, &self.reader_id, folder).await?;
        while !day.exported.is_empty() {
            for number in known..day.merged {
                replaced.extend(sources(self.target, &self.merged_path(folder, number + 1)).await?);
            }
            known = day.merged;
            let (obsolete, rest): (Vec<_>, _) = day.exported.iter().cloned().partition(|name| replaced.contains(name));
            self.remove(folder, obsolete, known).await?;
            let rest = self.only_recorded(rest).await?;
            if rest.len() < 2 {
                break;
            }
            let merged = self.merge(folder, rest, known).await;
            let before = std::mem::replace(&mut day, Day::list(self.target, &self.reader_id, folder).await?);
            match merged {
                // Another process has merged and removed the source.
                Ok(()) | Err(ExportError::Vanished(_)) if day.merged > before.merged => {}
                Ok(()) => return Err(ExportError::Vanished(self.merged_path(folder, known + 1))),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Removes sources of the merged files up to this number.
    async fn remove(&self, folder: &str, names: Vec<String>, merged: u16) -> Result<(), ExportError> {
        if names.is_empty() {
            return Ok(());
        }
        if matches!(self.target, Target::Directory(_)) {
            sleep(LISTING_TIME).await;
        }
        // The target may have been exchanged for an older copy.
        let latest = self.merged_path(folder, merged);
        self.target.read_end(&latest, 1).await?.ok_or(ExportError::Vanished(latest))?;
        Ok(self.target.remove_files(folder, names).await?)
    }

    /// Leaves out the files of batches that are not finished. An exporter would write them again.
    async fn only_recorded(&mut self, mut names: Vec<String>) -> Result<Vec<String>, ExportError> {
        for (shard, _) in names.iter().filter_map(|name| positions_of(name)).collect::<Vec<_>>() {
            if let Entry::Vacant(unknown) = self.recorded.entry(shard) {
                unknown.insert(records::list(self.target, &self.reader_id, shard, 0).await?.pop());
            }
        }
        names.retain(|name| {
            positions_of(name)
                .is_none_or(|(shard, positions)| self.recorded[&shard].is_none_or(|at| positions.end <= at))
        });
        Ok(names)
    }

    /// Builds the merged file that follows the one with this number, from as many of these files as it takes.
    async fn merge(&self, folder: &str, names: Vec<String>, merged: u16) -> Result<(), ExportError> {
        let number = merged.checked_add(1).ok_or_else(|| StoreError::Refused {
            what: format!("compacting {folder}"),
            why: format!("it has {merged} merged files"),
        })?;
        // Without the right to delete, each row would stay in two files. Nobody writes a file with the number 0.
        self.target.remove_files(folder, vec![merged_name(&self.reader_id, 0)]).await?;
        let read = |name: String| async move { (read_whole(self.target, &format!("{folder}/{name}")).await, name) };
        let mut files = stream::iter(names).map(read).buffered(READS_AT_ONCE);
        let mut merger = Merger::new(folder, self.limits);
        while !merger.is_full()
            && let Some((file, name)) = files.next().await
        {
            let file = file?;
            merger = blocking(move || merger.add(name, file).map(|()| merger)).await?;
        }
        drop(files);
        let Size { sources, rows, .. } = merger.size();
        let path = self.merged_path(folder, number);
        let file = blocking(move || merger.finish()).await?;
        let bytes = file.len();
        pairing::check(self.target, &self.reader_id).await?;
        if add(self.target, &path, file, &[ID_FILE]).await? {
            (self.notify)(ExportEvent::Merged { path: &path, files: sources, rows, bytes });
        }
        Ok(())
    }

    fn merged_path(&self, folder: &str, number: u16) -> String {
        format!("{folder}/{}", merged_name(&self.reader_id, number))
    }
}

#[cfg(test)]
mod tests;
