//! Probes of a group: a replicated write of an empty entry shows whether the group accepts writes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::{Instant, timeout, timeout_at},
};

use super::Group;
use crate::{env::Clock, raft::types::Raft};

/// A probe is a write: its result is reused for this time.
const PROBE_LIFE: Duration = Duration::from_secs(1);
/// Timeout of a probe with quick disks: a client's write would have failed by then.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a group's last probe.
#[derive(Debug, Clone)]
pub(crate) struct Probe {
    at: Instant,
    /// How long the write took; 0 if it failed.
    pub(crate) micros: u64,
    /// Why it failed; empty if it did not.
    pub(crate) error: String,
}

/// The probes of one group.
#[derive(Default)]
pub(super) struct Probes {
    /// It is locked while a probe is under way.
    last: Arc<Mutex<Option<Probe>>>,
    has_failed: Arc<AtomicBool>,
}

impl Probe {
    /// A probe that has just ended; without an error if that is empty.
    fn ended(error: impl Into<String>) -> Self {
        Self { at: Instant::now(), micros: 0, error: error.into() }
    }
}

impl Group {
    /// The result of writing an empty entry, at most once a second for all callers. If a caller's deadline comes first,
    /// the probe continues, and its result is there for the next caller.
    ///
    /// Slow disks give the write this `allowance` of further time. Callers do not wait for that long. While the write is
    /// under way, they get the previous result.
    pub(crate) async fn probe(&self, clock: &Arc<dyn Clock>, allowance: Duration, deadline: Instant) -> Probe {
        let begun = Instant::now();
        let deadline = if allowance.is_zero() { deadline } else { deadline.min(begun + PROBE_TIMEOUT) };
        let under_way = || {
            if allowance.is_zero() || self.probes.has_failed.load(Ordering::Relaxed) {
                return Probe::ended("an earlier test write has not finished yet");
            }
            Probe { micros: (begun.elapsed().as_micros() as u64).max(1), ..Probe::ended("") }
        };
        let Ok(last) = timeout_at(deadline, self.probes.last.clone().lock_owned()).await else { return under_way() };
        if let Some(probe) = last.as_ref().filter(|probe| probe.at.elapsed() < PROBE_LIFE) {
            return probe.clone();
        }
        let raft = self.raft.clone();
        let clock = clock.clone();
        let has_failed = self.probes.has_failed.clone();
        let probing = tokio::spawn(async move {
            let probe = write_probe(raft, clock, PROBE_TIMEOUT + allowance, last).await;
            has_failed.store(!probe.error.is_empty(), Ordering::Relaxed);
            probe
        });
        match timeout_at(deadline, probing).await {
            Ok(Ok(probe)) => probe,
            Ok(Err(_)) | Err(_) => under_way(),
        }
    }
}

/// Writes an empty entry and measures how long it takes.
async fn write_probe(
    raft: Raft,
    clock: Arc<dyn Clock>,
    limit: Duration,
    mut last: OwnedMutexGuard<Option<Probe>>,
) -> Probe {
    let begun_micros = clock.monotonic_micros();
    let mut probe = match timeout(limit, raft.write_blank()).await {
        Ok(Ok(_)) => Probe::ended(""),
        Ok(Err(e)) => Probe::ended(e.to_string()),
        Err(_) => Probe::ended("a majority of the replicas did not confirm a test write in time"),
    };
    if probe.error.is_empty() {
        probe.micros = (clock.monotonic_micros() - begun_micros).max(1);
    }
    *last = Some(probe.clone());
    probe
}
