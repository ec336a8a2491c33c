//! Stores the node's [verified time](andante_base::clock) in its data directory, so that it survives a restart.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use andante_base::clock::NodeClock;
use andante_cluster::env::Blocking;
use andante_router::topology::Topology;
use tokio::time::sleep;

/// The file holds UTC milliseconds as text.
const FILE: &str = "clock";
/// How often the file is written. A crash loses at most this much, which only delays purging.
const EVERY: Duration = Duration::from_secs(600);

/// Gives the clock the stored time. If the file is missing or damaged, the node asks the others. The latest time in its
/// data is only the last resort, because a wrong clock may have written it.
pub(super) async fn load(topology: &Topology, blocking: &dyn Blocking, data_dir: &Path) {
    let clock = &topology.clock;
    let path = data_dir.join(FILE);
    let stored = blocking.call(move || fs::read_to_string(path).ok()?.trim().parse::<u64>().ok()).await.flatten();
    if let Some(stored_ms) = stored {
        clock.verify(stored_ms);
    }
    if let Some(latest_ms @ 1..) = topology.shards.iter().map(|shard| shard.book().shard_time_ms()).max() {
        clock.assume(latest_ms);
    }
    if topology.host.directory().borrow().nodes.keys().all(|node| *node == topology.me) {
        clock.learn_verified(&[]);
    }
    let hours = unverified_hours(clock);
    if hours > 0 {
        tracing::warn!(
            hours,
            "the clock has advanced while this node was down. Unless another node kept running, these hours do not count \
             towards closing months, freeing credit and purging ended campaigns until you run \
             `andante server confirm-clock`"
        );
    }
    store(clock, blocking, data_dir).await;
}

/// The whole hours that an operator has yet to confirm. A new node has none while it waits for the others' time.
pub(super) fn unverified_hours(clock: &NodeClock) -> u64 {
    clock.verified_ms().map_or(0, |_| clock.unverified_ms() / 3_600_000)
}

/// Keeps the stored time current. Call it right after [`load`].
pub(super) fn keep_stored(
    clock: Arc<NodeClock>,
    blocking: Arc<dyn Blocking>,
    data_dir: PathBuf,
) -> impl Future<Output = ()> {
    let is_stored = clock.verified_ms().is_some();
    async move {
        if is_stored {
            sleep(EVERY).await;
        }
        clock.until_verified().await;
        loop {
            store(&clock, &*blocking, &data_dir).await;
            sleep(EVERY).await;
        }
    }
}

async fn store(clock: &NodeClock, blocking: &dyn Blocking, data_dir: &Path) {
    let Some(measured_ms) = clock.measured_ms() else { return };
    let path = data_dir.join(FILE);
    let new = path.with_extension("new");
    let write = move || fs::write(&new, format!("{measured_ms}\n")).and_then(|()| fs::rename(&new, path));
    if let Some(Err(error)) = blocking.call(write).await {
        tracing::warn!(%error, "the time could not be stored in the data directory");
    }
}
