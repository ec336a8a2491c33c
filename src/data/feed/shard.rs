//! Exports one batch of one shard, exactly once.

use std::ops::Range;

use andante_api::v1::{FeedCursor, FeedRow, FeedRowKind, ReadFeedRequest, ReserveFeedBatchRequest};
use andante_client::FeedStream;
use andante_macros::boxed;

use crate::{
    ExportError, ExportEvent, Exporter, Gap,
    batch::{Batch, Fill},
    files::{blocking, read_whole},
    layout::{date_in, date_of, feed_path, is_feed_path},
    recovery::is_recovery,
    schema::FEED,
    stored_rows,
};

/// The name of a batch that has only rows for other readers, such as their opening rows. It gets no file.
const NO_ROWS: &str = "no rows";

/// Whether a shard has further rows to export.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    CaughtUp,
    Behind,
}

/// Refuses rows of a kind that only a later program knows. Storing them would drop their new fields for good.
pub fn check_kinds(rows: &[FeedRow]) -> Result<(), ExportError> {
    match rows.iter().find(|row| row.kind() == FeedRowKind::Unspecified) {
        None => Ok(()),
        Some(FeedRow { shard, position, kind, .. }) => Err(ExportError::Mismatch(format!(
            "shard {shard} has a row of the unknown kind {kind} at position {position}. Run this command with the \
             version that the nodes run. The cluster keeps the rows until then"
        ))),
    }
}

impl Exporter {
    /// Exports the next batch of a shard. It is safe to drop the future, or to kill the process, at any point.
    #[boxed]
    pub(crate) async fn export_batch(&self, shard: u32) -> Result<Progress, ExportError> {
        let (batch, fill) = self.read(shard, Batch::default()).await?;
        if fill == Fill::Overtaken {
            return Ok(Progress::Behind);
        }
        let stored_until = self.stored_until(shard, batch.positions.start).await?;
        if batch.positions.is_empty() {
            if stored_until == batch.positions.start {
                return Ok(Progress::CaughtUp);
            }
            // Another process may have read and stored further rows meanwhile.
            let has_grown = self.read(shard, Batch::default()).await?.0.positions.end > batch.positions.end;
            return if has_grown { Ok(Progress::Behind) } else { Err(self.ahead_of_cluster(shard)) };
        }
        let path = |first: &FeedRow| feed_path(date_of(first.at_ms), &self.reader.id, shard, &batch.positions);
        let request = ReserveFeedBatchRequest {
            reader: self.reader.name.clone(),
            from: Some(self.cursor(shard, batch.positions.start)),
            until_position: batch.positions.end,
            name: batch.rows.first().map_or_else(|| NO_ROWS.to_owned(), path),
        };
        let reserved = self.client.reserve_feed_batch(&request).await?;
        let positions = reserved.from_position..reserved.until_position;
        if positions.start > batch.positions.start {
            return Ok(Progress::Behind);
        }
        if positions.is_empty() {
            return Err(ExportError::Incomplete(shard));
        }
        if stored_until == positions.end {
            self.acknowledge(shard, positions.end).await?;
            return Ok(Progress::Behind);
        }
        if stored_until > positions.start {
            let Some(lost_from) = self.find_recovery(shard, positions.start, stored_until).await? else {
                return Ok(Progress::Behind);
            };
            // The recovery has kept these rows, and has lost only their acknowledgement.
            if lost_from > positions.start {
                self.acknowledge(shard, lost_from.min(stored_until)).await?;
                return Ok(Progress::Behind);
            }
        }
        let is_own = positions == batch.positions && reserved.name == request.name;
        let start = positions.start;
        let finished = if is_own {
            self.finish(shard, batch, &reserved.name, stored_until).await
        } else {
            drop(batch);
            self.take_over(shard, positions, &reserved.name, stored_until).await
        };
        match finished {
            Ok(()) if is_own && fill == Fill::Open => Ok(Progress::CaughtUp),
            // Another process has finished the batch first, and has removed the record that was its anchor.
            Err(ExportError::Vanished(_)) if self.stored_until(shard, start).await? > stored_until => {
                Ok(Progress::Behind)
            }
            finished => finished.map(|()| Progress::Behind),
        }
    }

    /// Finishes a batch that an earlier attempt or another process has reserved.
    async fn take_over(
        &self,
        shard: u32,
        positions: Range<u64>,
        name: &str,
        stored_until: u64,
    ) -> Result<(), ExportError> {
        if name != NO_ROWS && !is_feed_path(name, &self.reader.id, shard, &positions) {
            return Err(ExportError::Mismatch(format!(
                "another program has reserved the batch {name:?} of the reader {:?}. Give the exporter a reader of its \
                 own with --reader",
                self.reader.name
            )));
        }
        match self.read(shard, Batch::reserved(&positions)).await? {
            (batch, Fill::Full) => self.finish(shard, batch, name, stored_until).await,
            (_, Fill::Overtaken) => Ok(()),
            (_, Fill::Open) => Err(ExportError::Incomplete(shard)),
        }
    }

    /// Fills a batch from the acknowledged position on.
    async fn read(&self, shard: u32, mut batch: Batch) -> Result<(Batch, Fill), ExportError> {
        let mut stream = self.stream(shard);
        let mut fill = Fill::Open;
        while fill == Fill::Open
            && let Some(message) = stream.next().await?
        {
            check_kinds(&message.rows)?;
            fill = batch.add(message);
        }
        Ok((batch, fill))
    }

    /// The rows of a shard from the acknowledged position on.
    pub(crate) fn stream(&self, shard: u32) -> FeedStream {
        self.client.read_feed(ReadFeedRequest {
            reader: self.reader.name.clone(),
            // The cursor makes the call fail if the reader has been deleted and created again.
            cursors: vec![self.cursor(shard, 0)],
            follow: false,
            shards: vec![shard],
        })
    }

    /// Stores a reserved batch, records its end in the target, and acknowledges it. Each write needs the previous
    /// record, so none of them can go to another target or to an older copy.
    async fn finish(&self, shard: u32, batch: Batch, name: &str, stored_until: u64) -> Result<(), ExportError> {
        let anchor = self.record_path(shard, stored_until);
        let until = batch.positions.end;
        if name == NO_ROWS {
            self.record(shard, until, &[&anchor]).await?;
        } else {
            self.store_batch(shard, batch, name, stored_until).await?;
            self.record(shard, until, &[&anchor, name]).await?;
        }
        self.forget(shard, &[stored_until]).await;
        self.acknowledge(shard, until).await
    }

    /// Stores the file of a batch, together with all that its gaps call for. The latest record is at `stored_until`.
    pub(crate) async fn store_batch(
        &self,
        shard: u32,
        Batch { rows, positions, .. }: Batch,
        path: &str,
        stored_until: u64,
    ) -> Result<(), ExportError> {
        let anchor = self.record_path(shard, stored_until);
        let date = date_in(path).expect("the path was checked");
        let mut gaps = Vec::new();
        for gap in rows.iter().filter(|row| row.kind() == FeedRowKind::Gap) {
            gaps.push(gap.position..gap.until_position);
            if is_recovery(&(gap.position..gap.until_position)) {
                self.cancel_lost_rows(gap, stored_until, date).await?;
            }
        }
        let count = rows.len();
        let metadata = self.metadata();
        let file = blocking(move || FEED.encode(&rows, &metadata)).await?;
        // An existing file may have the rows that the cluster has dropped since.
        if !self.store(path, count, file, &anchor).await? && !gaps.is_empty() {
            let file = read_whole(&self.target, path).await?;
            let rows = blocking(move || stored_rows::decode(file, shard, &positions)).await;
            gaps = rows.map_err(ExportError::damaged(path))?.iter().filter_map(|row| row.gap()).collect();
        }
        for positions in gaps {
            if (Gap { date, shard, positions: positions.clone(), is_accepted: false })
                .note(&self.target, &anchor)
                .await?
            {
                (self.notify)(ExportEvent::Gap { shard, positions });
            }
        }
        Ok(())
    }

    async fn acknowledge(&self, shard: u32, position: u64) -> Result<(), ExportError> {
        self.check_target().await?;
        Ok(self.client.acknowledge_feed(&self.reader.name, vec![self.cursor(shard, position)]).await?)
    }

    pub(crate) fn cursor(&self, shard: u32, position: u64) -> FeedCursor {
        FeedCursor { shard, position, reader_id: self.reader.id.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_of_an_unknown_kind_stops_the_export() {
        let rows = [FeedRowKind::Rights.into(), 99].map(|kind| FeedRow { kind, ..FeedRow::default() });
        assert!(check_kinds(&rows[..1]).is_ok());
        let error = check_kinds(&rows).expect_err("is refused");
        assert!(!error.is_retried() && error.to_string().contains("unknown kind 99"), "{error}");
    }
}
