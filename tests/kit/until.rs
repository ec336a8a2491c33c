//! Waits with a timeout.

use std::time::{Duration, Instant};

/// Longest wait for anything. Starts, stops and answers take moments, a replay some seconds, but builds may use the
/// same two cores.
pub const PATIENCE: Duration = Duration::from_secs(180);
/// Time between two checks.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Checks until there is a value; fails after [`PATIENCE`].
pub fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        assert!(started.elapsed() < PATIENCE, "waited {PATIENCE:?} for {what}");
        std::thread::park_timeout(LOOK_EVERY);
    }
}
