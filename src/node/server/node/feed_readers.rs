//! How far the feed's readers are behind in the shards that this node leads, and how long their rows stay on its disk.

use std::collections::BTreeMap;

use andante_actor::shard::Role;
use andante_api::v1::Remark;
use andante_base::finding::Kind;
use andante_campaign::day::DAY_MS;
use andante_management::Feed;
use andante_router::topology::Topology;
use tokio::time::{Duration, Instant};

/// A reader has stopped if its oldest row has waited this long. By default the exporter lets rows wait for five minutes.
const STOPPED_AFTER_S: u64 = 1_800;
/// Rows stay on disk for this long after they have left the backlog. That covers a long weekend, and the repair after it.
const KEPT_MS: u64 = 7 * DAY_MS;
/// Lost rows are named for this long after their reader has passed them.
const DROPS_NAMED: Duration = Duration::from_secs(3_600);
const STATUS: &str = "andante feed status";

#[derive(Default)]
pub(super) struct FeedReaders {
    /// When each reader last had lost rows ahead of it.
    lost: BTreeMap<String, Instant>,
}

impl FeedReaders {
    /// Lets old rows expire, sets the metrics of the feed, and returns its findings. Those about a reader have the same text
    /// on every node.
    pub(super) fn sample(&mut self, topology: &Topology, feed: &Feed) -> Vec<Remark> {
        // A clock that has jumped ahead must not delete rows.
        if let Some(verified_ms) = topology.clock.verified_ms() {
            topology.host.expire_overflow(verified_ms.saturating_sub(KEPT_MS));
        }
        let mut readers = BTreeMap::new();
        let mut largest = (0, 0);
        // The backlogs that will soon overflow, or already do.
        let mut filling_bytes = 0;
        for shard in topology.shards.iter().filter(|shard| shard.role() == Role::Leading) {
            let backlog = shard.book().backlog();
            let status = feed.status_here(shard.id, backlog);
            largest = largest.max((status.backlog_bytes, status.limit_bytes));
            if status.backlog_bytes > status.limit_bytes / 2 {
                filling_bytes += status.backlog_bytes;
            }
            for reader in status.readers {
                if reader.dropped_rows > 0 {
                    self.lost.insert(reader.name.clone(), Instant::now());
                }
                let [lag_s, dropped]: &mut [u64; 2] = readers.entry(reader.name).or_default();
                *lag_s = (reader.lag_ms / 1_000).max(*lag_s);
                *dropped += reader.dropped_rows;
            }
        }
        let (bytes, limit_bytes) = largest;
        let disk = topology.host.overflow_usage();
        topology.metrics.set_feed_readers(&readers);
        topology.metrics.feed_backlog.set(bytes.cast_signed());
        topology.metrics.feed_limit.set(limit_bytes.cast_signed());
        topology.metrics.feed_disk.set(disk.bytes.cast_signed());
        topology.metrics.feed_disk_limit.set(disk.limit_bytes.cast_signed());

        let mut texts = Vec::new();
        for (name, _) in readers.iter().filter(|(_, [lag_s, _])| *lag_s > STOPPED_AFTER_S) {
            texts.push(format!(
                "the feed's reader {name:?} is more than half an hour behind, so its exporter has probably stopped. Its \
                 rows are kept for seven days. Start the exporter again, or delete the reader if nobody needs it"
            ));
        }
        self.lost.retain(|name, at| at.elapsed() < DROPS_NAMED && readers.contains_key(name));
        for name in self.lost.keys() {
            texts.push(format!("the feed has dropped rows that its reader {name:?} had not read"));
        }
        let node = topology.me;
        if disk.is_failing {
            texts
                .push(format!("node {node} cannot write the feed's unread rows to its disk, so they may soon be lost"));
        } else if disk.bytes + filling_bytes > disk.limit_bytes / 2 {
            texts.push(format!(
                "the feed's unread rows need more than half of their space on the disk of node {node}, so the oldest may \
                 soon be lost. Let the readers catch up, or add disk space"
            ));
        }
        texts.into_iter().map(|text| Kind::FeedLags.remark(text, STATUS)).collect()
    }
}
