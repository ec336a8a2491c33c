//! Probes of a group: a replicated write of an empty entry shows whether the group accepts writes.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, timeout, timeout_at},
};

use super::Group;
use crate::{env::Clock, raft::types::Raft};

/// A probe is a write: its result is reused for this time.
const PROBE_LIFE: Duration = Duration::from_secs(1);
/// Timeout of a probe: a client's write would have failed by then.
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

impl Probe {
    /// A probe that has just ended; without an error if that is empty.
    fn ended(error: impl Into<String>) -> Self {
        Self { at: Instant::now(), micros: 0, error: error.into() }
    }
}

impl Group {
    /// The result of writing an empty entry, at most once a second for all callers. If a caller's deadline comes first,
    /// the probe continues, and its result is there for the next caller.
    pub(crate) async fn probe(&self, clock: &Arc<dyn Clock>, deadline: Instant) -> Probe {
        let under_way = || Probe::ended("an earlier test write has not finished yet");
        let Ok(last) = timeout_at(deadline, self.last_probe.clone().lock_owned()).await else { return under_way() };
        if let Some(probe) = last.as_ref().filter(|probe| probe.at.elapsed() < PROBE_LIFE) {
            return probe.clone();
        }
        let probing = tokio::spawn(write_probe(self.raft.clone(), clock.clone(), last));
        match timeout_at(deadline, probing).await {
            Ok(Ok(probe)) => probe,
            Ok(Err(_)) | Err(_) => under_way(),
        }
    }
}

/// Writes an empty entry and measures how long it takes.
async fn write_probe(raft: Raft, clock: Arc<dyn Clock>, mut last: OwnedMutexGuard<Option<Probe>>) -> Probe {
    let begun_micros = clock.monotonic_micros();
    let mut probe = match timeout(PROBE_TIMEOUT, raft.write_blank()).await {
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
