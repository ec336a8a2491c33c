//! Lets backups run on virtual time.

use std::time::Duration;

const STEP: Duration = Duration::from_millis(1);

/// Awaits work that streams files through tokio's blocking pool, as a backup does.
///
/// Tokio holds a paused clock while such a thread runs, even if the thread waits for the network. This function advances
/// the clock meanwhile, but never faster than real time.
pub(crate) async fn with_file_threads<T>(work: impl Future<Output = T>) -> T {
    let ticking = tokio::spawn(async {
        while tokio::task::spawn_blocking(|| std::thread::sleep(STEP)).await.is_ok() {
            tokio::time::advance(STEP).await;
        }
    });
    let result = work.await;
    ticking.abort();
    result
}
