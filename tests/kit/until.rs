//! Waits for a condition, with a timeout.

use std::time::{Duration, Instant};

/// The longest wait for anything. Most waits take seconds, but other tests and builds may share the same two cores.
pub const WAIT_MAX: Duration = Duration::from_secs(180);
/// The pause between two checks is a quarter of the time waited so far, within these bounds. A short wait therefore
/// ends promptly, and a long one leaves the processors to the nodes.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Calls `check` until it returns a value.
///
/// # Panics
/// After [`WAIT_MAX`].
#[track_caller]
pub fn until<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(started.elapsed() < WAIT_MAX, "waited {WAIT_MAX:?} for {what}");
        std::thread::sleep((started.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
