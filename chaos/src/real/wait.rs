//! Waits for conditions, so that a verdict does not depend on the speed of the machine.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The longest wait for a node to start, for the cluster to recover, or for an operation to end.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(250);

/// Repeats an attempt until it succeeds. Returns the last error after [`WAIT_MAX`].
pub(super) async fn until<T>(attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    within(WAIT_MAX, attempt).await
}

pub(super) async fn within<T>(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL).await,
            result => return result,
        }
    }
}
