//! Detects that a backup has stalled, and reports the reason.

use std::{
    convert::Infallible,
    io,
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use andante_macros::boxed;
use tokio::time::{Instant, sleep};

use crate::{ArchiveLink, BackupError, Manifest, create::create_linked};
use andante_api::v1::ClusterHealth;
use andante_client::Client;

/// How often progress is checked. A healthy cluster normally sends campaigns within this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// A healthy cluster may just be busy, so its stall is reported only after this time.
const BUSY_MAX: Duration = Duration::from_secs(30);
/// The backup fails if no campaign arrives for this long. It is longer than the deadline of a call.
const STALL_MAX: Duration = Duration::from_secs(900);

/// Works like [`create`](fn@crate::create), and reports stalls. A scheduler names the `archive` that continues the backup.
/// If nothing arrives for a few seconds, it calls `on_stall` with
/// the status of the cluster, and again whenever that status changes. It gives up after 15 minutes without progress.
///
/// # Errors
/// See [`BackupError`].
#[boxed]
pub async fn create_and_report_stalls(
    client: &Client,
    dir: &Path,
    archive: Option<ArchiveLink>,
    progress: &(dyn Fn(u64) + Sync),
    on_stall: &(dyn Fn(&str) + Sync),
) -> Result<Manifest, BackupError> {
    let arrived = AtomicU64::new(0);
    let count = |campaigns| {
        arrived.fetch_add(1, Ordering::Relaxed);
        progress(campaigns);
    };
    tokio::select! {
        created = create_linked(client, dir, archive, &count) => created,
        stalled = until_stalled(client, &arrived, on_stall) => {
            let Err(why) = stalled;
            Err(BackupError::io(dir)(io::Error::new(io::ErrorKind::TimedOut, why)))
        }
    }
}

/// Returns the last known reason once nothing has arrived for [`STALL_MAX`].
async fn until_stalled(
    client: &Client,
    arrived: &AtomicU64,
    on_stall: &(dyn Fn(&str) + Sync),
) -> Result<Infallible, String> {
    let mut before = 0;
    let mut since = Instant::now();
    let mut reported = String::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        let now = arrived.load(Ordering::Relaxed);
        if now != before {
            (before, since) = (now, Instant::now());
            reported.clear();
            continue;
        }
        let reason = match client.cluster_status().await {
            Ok(status) if status.health() == ClusterHealth::Healthy && since.elapsed() < BUSY_MAX => continue,
            Ok(status) => format!("the cluster status is: {}", status.verdict),
            Err(error) => error.to_string(),
        };
        if since.elapsed() > STALL_MAX {
            return Err(format!("the backup made no progress for {} minutes ({reason})", STALL_MAX.as_secs() / 60));
        }
        if reason != reported {
            on_stall(&reason);
            reported = reason;
        }
    }
}
