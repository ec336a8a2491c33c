//! Time.

use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

use super::memory;

/// The only source of time. Waiting is done with `tokio::time`.
pub trait Clock: Send + Sync + 'static {
    /// Wall clock, UTC milliseconds. May step in both directions.
    fn now_ms(&self) -> u64;
    /// Microseconds since a fixed moment of this process. Never decreases.
    fn monotonic_micros(&self) -> u64;
    /// CPU time that this process has used, microseconds; 0: not known.
    fn cpu_micros(&self) -> u64 {
        0
    }
    /// The resident memory of this process, or 0 if it is not known. Like CPU time, it is not simulated.
    fn memory_bytes(&self) -> u64 {
        0
    }
    /// The memory limit of the container or the service in which this process runs, or else the machine's memory.
    fn memory_limit_bytes(&self) -> Option<u64> {
        None
    }
}

/// Goes on while the machine is suspended, as the wall clock does: after a laptop's sleep or a pause of a virtual machine
/// the two must agree, or the wall clock would count as wrong. `Instant` stands still on Linux.
#[cfg(target_os = "linux")]
const STEADY: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const STEADY: ClockId = ClockId::Monotonic;

/// The machine's clock.
#[derive(Debug)]
pub struct SystemClock {
    start_micros: u64,
}

impl Default for SystemClock {
    fn default() -> Self {
        Self { start_micros: micros(STEADY) }
    }
}

impl Clock for SystemClock {
    fn now_ms(&self) -> u64 {
        // A clock before 1970 reads as 0: far beyond the skew margin, so it is reported and not used.
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64)
    }

    fn monotonic_micros(&self) -> u64 {
        micros(STEADY) - self.start_micros
    }

    fn cpu_micros(&self) -> u64 {
        micros(ClockId::ProcessCPUTime)
    }

    fn memory_bytes(&self) -> u64 {
        memory::resident_bytes()
    }

    fn memory_limit_bytes(&self) -> Option<u64> {
        memory::limit_bytes()
    }
}

fn micros(clock: ClockId) -> u64 {
    let now = clock_gettime(clock);
    now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1_000
}
