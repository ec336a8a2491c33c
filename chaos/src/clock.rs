//! Clocks that show a wrong time.

use std::sync::{
    Arc,
    atomic::{AtomicI64, AtomicU64, Ordering},
};

use andante_cluster::env::Clock;
use tokio::time::{Duration, Instant};

/// The start of February 2027, UTC milliseconds. A run with opt-ins begins 50 seconds before it.
pub const MONTH_END_MS: u64 = 1_801_440_000_000;
const BEFORE_MONTH_END_MS: u64 = 50_000;

/// Any other run begins 30 seconds before midnight in Los Angeles, so that a day and an hour end while faults come.
static EPOCH_MS: AtomicU64 = AtomicU64::new(1_799_999_970_000);

/// The time that the run has skipped.
static SKIPPED_MS: AtomicU64 = AtomicU64::new(0);

/// What a correct clock shows, less the simulated time. Until time is skipped, that is the run's first moment.
pub fn epoch_ms() -> u64 {
    EPOCH_MS.load(Ordering::Relaxed) + SKIPPED_MS.load(Ordering::Relaxed)
}

/// Lets time pass at once on all wall clocks and monotonic clocks. Timers and messages do not notice it.
pub fn skip(ms: u64) {
    SKIPPED_MS.fetch_add(ms, Ordering::Relaxed);
}

/// Lets the run of this process begin shortly before [`MONTH_END_MS`].
pub fn begin_before_month_end() {
    EPOCH_MS.store(MONTH_END_MS - BEFORE_MONTH_END_MS, Ordering::Relaxed);
}

/// How a host's clock differs from the truth; restarts of the host do not change it. Faults do.
#[derive(Debug, Default)]
pub struct Skew {
    offset_micros: AtomicI64,
    /// Parts per million by which it runs too fast.
    drift_ppm: AtomicI64,
    /// The true time since when it drifts like that; what it had drifted before is in the offset.
    since_micros: AtomicI64,
    /// The true time at which the host last read it.
    read_micros: AtomicI64,
}

impl Skew {
    /// The true time, as this clock shows it.
    fn shown_micros(&self, true_micros: i64) -> i64 {
        true_micros + self.offset_micros.load(Ordering::Relaxed) + self.drifted_micros(true_micros)
    }

    fn drifted_micros(&self, true_micros: i64) -> i64 {
        let since = true_micros - self.since_micros.load(Ordering::Relaxed);
        since * self.drift_ppm.load(Ordering::Relaxed) / 1_000_000
    }

    /// By how much it is ahead now, milliseconds; negative: behind.
    pub fn ahead_ms(&self, true_elapsed: Duration) -> i64 {
        let true_micros = true_elapsed.as_micros() as i64;
        (self.shown_micros(true_micros) - true_micros) / 1_000
    }

    /// For how long after a true time the host has read it; zero: not once.
    pub fn read_after(&self, true_elapsed: Duration) -> Duration {
        let read_micros = self.read_micros.load(Ordering::Relaxed) as u64;
        Duration::from_micros(read_micros).saturating_sub(true_elapsed)
    }

    /// Steps it.
    pub fn step_ms(&self, by_ms: i64) {
        self.offset_micros.fetch_add(by_ms * 1_000, Ordering::Relaxed);
    }

    /// From now on it runs too fast by `ppm` parts per million, or too slow if that is negative.
    pub fn drift(&self, true_elapsed: Duration, ppm: i64) {
        let true_micros = true_elapsed.as_micros() as i64;
        self.offset_micros.fetch_add(self.drifted_micros(true_micros), Ordering::Relaxed);
        self.since_micros.store(true_micros, Ordering::Relaxed);
        self.drift_ppm.store(ppm, Ordering::Relaxed);
    }

    /// From now on it shows the true time.
    pub fn heal(&self) {
        self.drift_ppm.store(0, Ordering::Relaxed);
        self.offset_micros.store(0, Ordering::Relaxed);
    }
}

/// The true time of the simulation: since its first moment, as it is on the host that asks.
pub fn true_elapsed() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// The true time, UTC milliseconds.
pub fn true_now_ms() -> u64 {
    epoch_ms() + true_elapsed().as_millis() as u64
}

/// The clock of a host between two restarts. Its monotonic time is true and begins anew with each start.
#[derive(Debug)]
pub struct SkewedClock {
    start: Instant,
    skew: Arc<Skew>,
}

impl SkewedClock {
    /// A clock for a host that starts now.
    pub fn new(skew: Arc<Skew>) -> Self {
        Self { start: Instant::now(), skew }
    }
}

impl Clock for SkewedClock {
    fn now_ms(&self) -> u64 {
        let true_micros = true_elapsed().as_micros() as i64;
        self.skew.read_micros.store(true_micros, Ordering::Relaxed);
        let shown_ms = self.skew.shown_micros(true_micros) / 1_000;
        epoch_ms().saturating_add_signed(shown_ms)
    }

    fn monotonic_micros(&self) -> u64 {
        self.start.elapsed().as_micros() as u64 + SKIPPED_MS.load(Ordering::Relaxed) * 1_000
    }
}
