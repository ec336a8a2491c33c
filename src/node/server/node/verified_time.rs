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
use tokio::{sync::Mutex, time::sleep};

/// The file holds UTC milliseconds as text.
const FILE: &str = "clock";
/// How often the file is written. A crash loses at most this much, which only delays purging.
const EVERY_MS: u64 = 600_000;
const LOOK_EVERY: Duration = Duration::from_secs(2);

pub(super) struct TimeFile {
    clock: Arc<NodeClock>,
    blocking: Arc<dyn Blocking>,
    path: PathBuf,
    /// The time that was last written. The lock is held during a write.
    stored_ms: Mutex<u64>,
}

/// Gives the clock the stored time. If the file is missing or damaged, the node asks the others. The latest time in its
/// data is only the last resort, because a wrong clock may have written it.
pub(super) async fn load(topology: &Topology, file: &TimeFile) {
    let clock = &topology.clock;
    let path = file.path.clone();
    let stored = file.blocking.call(move || fs::read_to_string(path).ok()?.trim().parse::<u64>().ok()).await.flatten();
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
    file.store().await;
}

/// The whole hours that an operator has yet to confirm. A new node has none while it waits for the others' time.
pub(super) fn unverified_hours(clock: &NodeClock) -> u64 {
    clock.verified_ms().map_or(0, |_| clock.unverified_ms() / 3_600_000)
}

impl TimeFile {
    pub(super) fn new(clock: Arc<NodeClock>, blocking: Arc<dyn Blocking>, data_dir: &Path) -> Arc<Self> {
        Arc::new(Self { clock, blocking, path: data_dir.join(FILE), stored_ms: Mutex::new(0) })
    }

    /// Keeps the stored time current, also when it jumps because another node's clock was confirmed.
    pub(super) async fn keep_stored(self: Arc<Self>) {
        self.clock.until_verified().await;
        loop {
            let stored_ms = *self.stored_ms.lock().await;
            if self.clock.measured_ms().is_some_and(|now_ms| now_ms.abs_diff(stored_ms) >= EVERY_MS) {
                self.store().await;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    pub(super) async fn store(&self) {
        let mut stored_ms = self.stored_ms.lock().await;
        let Some(measured_ms) = self.clock.measured_ms() else { return };
        *stored_ms = measured_ms;
        let path = self.path.clone();
        let new = path.with_extension("new");
        let write = move || fs::write(&new, format!("{measured_ms}\n")).and_then(|()| fs::rename(&new, path));
        if let Some(Err(error)) = self.blocking.call(write).await {
            tracing::warn!(%error, "the time could not be stored in the data directory");
        }
    }
}
