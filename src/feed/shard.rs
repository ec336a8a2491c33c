//! Exports one batch of one shard, exactly once.

use std::ops::Range;

use andante_api::v1::{FeedCursor, FeedRow, FeedRowKind, ReadFeedRequest, ReserveFeedBatchRequest};
use async_recursion::async_recursion as boxed;
use tokio::task::spawn_blocking;

use crate::{
    ExportError, ExportEvent, Exporter,
    batch::{Batch, Fill},
    layout::{date_of, feed_path, is_feed_path},
    schema::FEED,
};

/// The name of a batch that has only rows for other readers, such as their opening rows. It gets no file.
const NO_ROWS: &str = "no rows";

/// Whether a shard has further rows to export.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    CaughtUp,
    Behind,
}

impl Exporter {
    /// Exports the next batch of a shard. It is safe to drop the future, or to kill the process, at any point.
    #[boxed]
    pub(crate) async fn export_batch(&self, shard: u32) -> Result<Progress, ExportError> {
        let (batch, fill) = self.read(shard, Batch::default()).await?;
        if fill == Fill::Overtaken {
            return Ok(Progress::Behind);
        }
        if batch.positions.is_empty() {
            return Ok(Progress::CaughtUp);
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
        if positions == batch.positions && reserved.name == request.name {
            self.finish(shard, batch, &reserved.name).await?;
            return Ok(if fill == Fill::Open { Progress::CaughtUp } else { Progress::Behind });
        }
        drop(batch);
        self.take_over(shard, positions, &reserved.name).await?;
        Ok(Progress::Behind)
    }

    /// Finishes a batch that an earlier attempt or another process has reserved.
    async fn take_over(&self, shard: u32, positions: Range<u64>, name: &str) -> Result<(), ExportError> {
        if name != NO_ROWS && !is_feed_path(name, &self.reader.id, shard, &positions) {
            return Err(ExportError::Mismatch(format!(
                "another program has reserved the batch {name:?} of the reader {:?}. Give the exporter a reader of its \
                 own with --reader",
                self.reader.name
            )));
        }
        match self.read(shard, Batch::reserved(&positions)).await? {
            (batch, Fill::Full) => self.finish(shard, batch, name).await,
            (_, Fill::Overtaken) => Ok(()),
            (_, Fill::Open) => Err(ExportError::Incomplete(shard)),
        }
    }

    /// Fills a batch from the acknowledged position on.
    async fn read(&self, shard: u32, mut batch: Batch) -> Result<(Batch, Fill), ExportError> {
        let mut stream = self.client.read_feed(ReadFeedRequest {
            reader: self.reader.name.clone(),
            // The cursor makes the call fail if the reader has been deleted and created again.
            cursors: vec![self.cursor(shard, 0)],
            follow: false,
            shards: vec![shard],
        });
        let mut fill = Fill::Open;
        while fill == Fill::Open
            && let Some(message) = stream.next().await?
        {
            fill = batch.add(message);
        }
        Ok((batch, fill))
    }

    /// Stores a reserved batch and acknowledges it.
    async fn finish(&self, shard: u32, batch: Batch, name: &str) -> Result<(), ExportError> {
        if name != NO_ROWS {
            let gaps = batch.rows.iter().filter(|row| row.kind() == FeedRowKind::Gap);
            let gaps: Vec<_> = gaps.map(|gap| gap.position..gap.until_position).collect();
            let (count, rows, metadata) = (batch.rows.len(), batch.rows, self.metadata());
            let file = spawn_blocking(move || FEED.encode(&rows, &metadata)).await.expect("the task does not panic")?;
            // An existing file may have the rows that the cluster has dropped since, so only a new file reports gaps.
            if self.store(name, count, file).await? {
                gaps.into_iter().for_each(|positions| (self.notify)(ExportEvent::Gap { shard, positions }));
            }
        }
        Ok(self.client.acknowledge_feed(&self.reader.name, vec![self.cursor(shard, batch.positions.end)]).await?)
    }

    fn cursor(&self, shard: u32, position: u64) -> FeedCursor {
        FeedCursor { shard, position, reader_id: self.reader.id.clone() }
    }
}
