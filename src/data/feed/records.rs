//! Notes in the target up to which position the rows of each shard have been exported.
//!
//! A *record* is an empty file whose name is a position. It is written after a batch's file and before the batch is
//! acknowledged. A target whose latest record lies before the acknowledged position is therefore an older copy. The
//! files of the feed cannot show that, because users may delete them, and because some batches have no file.
//!
//! Records are never overwritten, so a slow process cannot move one back. Older ones are removed where that is allowed.

use std::collections::BTreeMap;

use andante_api::v1::FeedCursor;
use andante_file_store::Target;
use bytes::Bytes;

use crate::{
    ExportError, Exporter,
    batch::Batch,
    day::visit_feed_files,
    files::add,
    layout::{date_of, feed_path},
    pairing::ID_FILE,
};

fn folder(reader_id: &str, shard: u32) -> String {
    format!("_reader/positions/{reader_id}_{shard:03}")
}

fn name(position: u64) -> String {
    format!("{position:016}")
}

/// The path of a shard's record.
pub(crate) fn path(reader_id: &str, shard: u32, position: u64) -> String {
    format!("{}/{}", folder(reader_id, shard), name(position))
}

/// The positions of a shard's records from this one on, in ascending order.
pub(crate) async fn list(target: &Target, reader_id: &str, shard: u32, from: u64) -> Result<Vec<u64>, ExportError> {
    let names =
        target.file_names(&folder(reader_id, shard), &from.checked_sub(1).map(name).unwrap_or_default()).await?;
    Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
}

impl Exporter {
    /// The position up to which the target has a shard's rows. It is at least the acknowledged one.
    ///
    /// # Errors
    /// The target is gone, has been replaced, or is an older copy.
    pub(crate) async fn stored_until(&self, shard: u32, acknowledged: u64) -> Result<u64, ExportError> {
        self.check_target().await?;
        let mut records = list(&self.target, &self.reader.id, shard, acknowledged).await?;
        if records.is_empty() {
            self.align(&[self.cursor(shard, acknowledged)], false).await?;
            records = list(&self.target, &self.reader.id, shard, acknowledged).await?;
        }
        let latest = records.pop().ok_or_else(|| ExportError::Vanished(self.record_path(shard, acknowledged)))?;
        self.forget(shard, &records).await;
        Ok(latest)
    }

    /// Ensures that each of these shards has a record at or after its acknowledged position. An older exporter writes
    /// no records, so the names of the files count too. With `adopt`, a gap takes the place of missing rows.
    pub(crate) async fn align(&self, acknowledged: &[FeedCursor], adopt: bool) -> Result<(), ExportError> {
        let target = &self.target;
        let id = &self.reader.id;
        let mut unrecorded = Vec::new();
        for &FeedCursor { shard, position, .. } in acknowledged {
            if list(target, id, shard, position).await?.is_empty() {
                unrecorded.push((shard, position, list(target, id, shard, 0).await?.pop()));
            }
        }
        if unrecorded.is_empty() {
            return Ok(());
        }
        let mut ends = BTreeMap::new();
        visit_feed_files(target, id, |shard, positions, _| {
            let end = ends.entry(shard).or_insert(0);
            *end = positions.end.max(*end);
        })
        .await?;
        self.check_target().await?;
        for (shard, position, recorded) in unrecorded {
            let end = ends.get(&shard).copied().max(recorded).unwrap_or(0);
            if let Some(recorded) = recorded.filter(|_| end < position) {
                if !adopt {
                    return Err(ExportError::Mismatch(format!(
                        "{target} lacks rows that have been exported, so it is probably an older copy. Shard {shard} \
                         ends there at position {end} instead of {position}. Bring the newer files back. If they are \
                         lost, pass --adopt once, which continues after a gap"
                    )));
                }
                let missing = end..position;
                let now_ms = self.now_ms().await?;
                let path = feed_path(date_of(now_ms), id, shard, &missing);
                self.store_batch(shard, Batch::gap(shard, missing, now_ms), &path, recorded).await?;
            }
            let until = end.max(position);
            self.record(shard, until, &[ID_FILE]).await?;
            self.forget(shard, recorded.filter(|recorded| *recorded < until).as_slice()).await;
        }
        Ok(())
    }

    pub(crate) fn record_path(&self, shard: u32, position: u64) -> String {
        path(&self.reader.id, shard, position)
    }

    /// Writes a record. The files at `anchors` must exist.
    pub(crate) async fn record(&self, shard: u32, position: u64, anchors: &[&str]) -> Result<(), ExportError> {
        add(&self.target, &self.record_path(shard, position), Bytes::new(), anchors).await.map(drop)
    }

    /// Tries to remove older records. They do no harm if they stay, and an exporter needs no right to delete.
    pub(crate) async fn forget(&self, shard: u32, positions: &[u64]) {
        if !positions.is_empty() {
            let names = positions.iter().copied().map(name).collect();
            let _stay = self.target.remove_files(&folder(&self.reader.id, shard), names).await.is_err();
        }
    }
}
