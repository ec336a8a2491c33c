//! A clock that starts in the past and catches up in jumps.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use andante_cluster::env::Clock;

/// A jump advances the wall clock and the monotonic clock together. To a node, it looks as if the machine had been
/// suspended, so the node keeps trusting its clock.
pub(super) struct LaggingClock {
    machine: Arc<dyn Clock>,
    first_lag_ms: u64,
    lag_ms: AtomicU64,
}

impl LaggingClock {
    pub(super) fn new(machine: Arc<dyn Clock>, lag_ms: u64) -> Self {
        Self { machine, first_lag_ms: lag_ms, lag_ms: lag_ms.into() }
    }

    /// How far the clock is behind the machine's.
    pub(super) fn lag_ms(&self) -> u64 {
        self.lag_ms.load(Ordering::Relaxed)
    }

    /// Jumps ahead, but not beyond the machine's time. Only one task may call it.
    pub(super) fn jump(&self, ms: u64) {
        self.lag_ms.store(self.lag_ms().saturating_sub(ms), Ordering::Relaxed);
    }
}

impl Clock for LaggingClock {
    fn now_ms(&self) -> u64 {
        self.machine.now_ms().saturating_sub(self.lag_ms())
    }

    fn monotonic_micros(&self) -> u64 {
        self.machine.monotonic_micros() + (self.first_lag_ms - self.lag_ms()) * 1_000
    }

    fn cpu_micros(&self) -> u64 {
        self.machine.cpu_micros()
    }

    fn memory_bytes(&self) -> u64 {
        self.machine.memory_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Stopped;

    impl Clock for Stopped {
        fn now_ms(&self) -> u64 {
            10_000
        }

        fn monotonic_micros(&self) -> u64 {
            0
        }
    }

    #[test]
    fn both_times_jump_together_until_they_reach_the_present() {
        let clock = LaggingClock::new(Arc::new(Stopped), 3_000);
        for expected in [(7_000, 0), (9_000, 2_000_000), (10_000, 3_000_000), (10_000, 3_000_000)] {
            assert_eq!((clock.now_ms(), clock.monotonic_micros()), expected);
            clock.jump(2_000);
        }
    }
}
