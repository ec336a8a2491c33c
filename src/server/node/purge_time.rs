//! Stores the node's [purge time](NodeClock::purge_time_ms) in its data directory, so that it survives a restart.

use std::{fs, path::PathBuf, sync::Arc, time::Duration};

use andante_cluster::env::Blocking;
use tokio::{task::JoinHandle, time::sleep};

use crate::clock::NodeClock;

/// The file holds UTC milliseconds as text.
const FILE: &str = "clock";
/// How often the file is written. A crash loses at most this much, which only delays purging.
const EVERY: Duration = Duration::from_secs(600);

/// Gives the clock the stored time, and keeps that time current until the task is aborted. If the file is missing or
/// damaged, `latest_ms` applies, which is the latest time in the node's data or 0.
pub(super) async fn start(
    clock: Arc<NodeClock>,
    blocking: Arc<dyn Blocking>,
    data_dir: PathBuf,
    latest_ms: u64,
) -> JoinHandle<()> {
    let path = data_dir.join(FILE);
    let read = path.clone();
    let stored = blocking.call(move || fs::read_to_string(read).ok()?.trim().parse::<u64>().ok()).await.flatten();
    if let Some(known_ms) = stored.or(Some(latest_ms).filter(|ms| *ms != 0)) {
        clock.resume_purge_time(known_ms);
    }
    let hours = clock.unverified_ms() / 3_600_000;
    if hours > 0 {
        tracing::warn!(
            hours,
            "the clock has advanced while this node was down. These hours do not count towards the purging of ended \
             campaigns until you run `andante server confirm-clock`"
        );
    }
    store(&clock, &*blocking, path.clone()).await;
    tokio::spawn(async move {
        loop {
            sleep(EVERY).await;
            store(&clock, &*blocking, path.clone()).await;
        }
    })
}

async fn store(clock: &NodeClock, blocking: &dyn Blocking, path: PathBuf) {
    let (text, new) = (format!("{}\n", clock.purge_time_ms()), path.with_extension("new"));
    if let Some(Err(error)) = blocking.call(move || fs::write(&new, text).and_then(|()| fs::rename(&new, path))).await {
        tracing::warn!(%error, "the time could not be stored in the data directory");
    }
}
