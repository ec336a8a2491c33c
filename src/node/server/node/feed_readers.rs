//! How far the feed's readers are behind in the shards that this node leads.

use std::collections::BTreeMap;

use andante_actor::shard::Role;
use andante_api::v1::Remark;
use andante_base::finding::Kind;
use andante_router::topology::Topology;
use tokio::time::{Duration, Instant};

/// A reader has stopped if its oldest row has waited this long. By default the exporter lets rows wait for five minutes.
const STOPPED_AFTER_S: u64 = 1_800;
/// Dropped rows are named for this long.
const DROPS_NAMED: Duration = Duration::from_secs(3_600);
const STATUS: &str = "andante feed status";

#[derive(Default)]
pub(super) struct FeedReaders {
    /// The rows that each shard had dropped for each reader at the previous sample.
    dropped: BTreeMap<(u32, String), u64>,
    /// When each reader last lost rows.
    lost: BTreeMap<String, Instant>,
}

impl FeedReaders {
    /// Sets the metrics of the feed, and returns its findings. Their texts are the same on every node.
    pub(super) fn sample(&mut self, topology: &Topology) -> Vec<Remark> {
        let now_ms = topology.clock.now_ms();
        let earlier = std::mem::take(&mut self.dropped);
        let mut readers = BTreeMap::new();
        let mut largest = (0, 0);
        for shard in topology.shards.iter().filter(|shard| shard.role() == Role::Leading) {
            let backlog = shard.book().backlog();
            largest = largest.max((backlog.bytes, backlog.limit_bytes));
            for (reader, _, oldest_ms) in backlog.readers {
                let key = (shard.id.0, reader.name.clone());
                if earlier.get(&key).is_some_and(|rows| *rows < reader.dropped_rows) {
                    self.lost.insert(reader.name.clone(), Instant::now());
                }
                self.dropped.insert(key, reader.dropped_rows);
                let [lag_s, dropped]: &mut [u64; 2] = readers.entry(reader.name).or_default();
                *lag_s = (now_ms.saturating_sub(oldest_ms.unwrap_or(now_ms)) / 1_000).max(*lag_s);
                *dropped += reader.dropped_rows;
            }
        }
        let (bytes, limit_bytes) = largest;
        topology.metrics.set_feed_readers(&readers);
        topology.metrics.feed_backlog.set(bytes.cast_signed());
        topology.metrics.feed_limit.set(limit_bytes.cast_signed());

        let mut texts = Vec::new();
        for (name, _) in readers.iter().filter(|(_, [lag_s, _])| *lag_s > STOPPED_AFTER_S) {
            texts.push(format!(
                "the feed's reader {name:?} is more than half an hour behind, so its exporter has probably stopped. Start \
                 that again, or delete the reader if nobody needs it"
            ));
        }
        self.lost.retain(|name, at| at.elapsed() < DROPS_NAMED && readers.contains_key(name));
        texts.extend(
            self.lost.keys().map(|name| format!("the feed has dropped rows that its reader {name:?} had not read")),
        );
        if limit_bytes > 0 && bytes > limit_bytes / 2 {
            texts.push("the backlog of the feed is more than half full, so rows may soon be dropped".to_owned());
        }
        texts.into_iter().map(|text| Kind::FeedLags.remark(text, STATUS)).collect()
    }
}
