//! The seams between a process and the world: clock, network, randomness, threads.
//!
//! Production implementations stand beside the traits; the simulation has its own. No other code of a node reads a
//! clock, opens a socket, reads entropy or starts an OS thread (`tests/program/tidy.rs` checks it and lists the
//! exceptions). Waits use `tokio::time`, whose clock the simulation controls.

mod backoff;
mod blocking;
mod clock;
mod crash_point;
mod memory;
mod network;
mod opaque;
mod queues;
mod rng;

use std::sync::Arc;

pub use backoff::Backoff;
pub use blocking::{Blocking, OsThreads, lower_thread_priority};
pub use clock::{Clock, SystemClock};
pub use crash_point::{crash_point, enable_crash_points};
pub use network::{Incoming, Io, Network, TcpNetwork};
pub use opaque::Opaque;
pub use queues::{limit_queues, queue_capacity};
pub use rng::{Rng, SystemRng};

/// The environment of a client. Cheap to clone.
#[derive(Clone)]
pub struct CallerEnv {
    /// Wall and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// Outgoing connections.
    pub network: Arc<dyn Network>,
    /// Randomness.
    pub rng: Arc<dyn Rng>,
}

impl CallerEnv {
    /// The machine's clock, network and randomness.
    pub fn production() -> Self {
        Self { clock: Arc::new(SystemClock::default()), network: Arc::new(TcpNetwork), rng: Arc::new(SystemRng) }
    }
}
