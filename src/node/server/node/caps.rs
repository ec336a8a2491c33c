//! Keeps the memory of the frequency caps bounded.

use std::sync::Arc;

use andante_api::v1::Remark;
use andante_base::finding::Kind;
use andante_router::topology::Topology;
use tokio::time::{Duration, sleep};

const FORGET_EVERY: Duration = Duration::from_secs(10);
/// The status warns from this share of the limit on. A full node stays just below its limit as old placements leave.
const WARNING_SHARE: f64 = 0.9;

/// Forgets the placements without an outcome that have left their windows, on leaders and followers alike.
pub(super) async fn keep_forgetting(topology: Arc<Topology>) {
    loop {
        sleep(FORGET_EVERY).await;
        if topology.cap_memory().bytes() == 0 {
            continue;
        }
        for shard in topology.shards.iter() {
            for cell in shard.cells() {
                while cell.frequency_cap().forget_lapsed(topology.clock.now_ms()) {
                    tokio::task::yield_now().await;
                }
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Applies the limit that follows from the node's usable memory, and updates the metrics.
pub(super) fn sample(topology: &Topology, usable_bytes: Option<u64>) {
    let memory = topology.cap_memory();
    memory.set_usable(usable_bytes);
    topology.metrics.cap_memory.set(memory.bytes().cast_signed());
    topology.metrics.cap_memory_limit.set(memory.limit_bytes().cast_signed());
}

/// The finding of a node whose memory for frequency caps is full, or nearly so.
pub(super) fn finding(topology: &Topology) -> Option<Remark> {
    let memory = topology.cap_memory();
    (memory.bytes() as f64 >= WARNING_SHARE * memory.limit_bytes() as f64).then(|| {
        let text = format!(
            "the frequency caps on node {} take {} of their {} MiB of memory. At that limit, capped campaigns promote less. \
             Let the rankers send each listener's history with their requests, or give the node more memory",
            topology.me,
            memory.bytes() >> 20,
            memory.limit_bytes() >> 20
        );
        Kind::CapMemoryFull.remark(text, "")
    })
}
