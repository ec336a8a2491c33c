//! The one task per node that makes changed records durable: one sync serves all groups.

use std::{collections::BTreeMap, io, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::MutexGuard,
    time::{Instant, sleep, timeout},
};

use super::{
    codec::{self, Applied},
    log::FlushGate,
    replica::{Cut, FlushSignals, Replica},
};
use crate::{
    GroupId, Machine, Record,
    env::Blocking,
    fatal::Fatal,
    storage::{StateStore, overflow::OverflowStore},
};

/// The shortest time from the first change to the pass that makes it durable. The log has all entries, so waiting loses
/// nothing, and a record that changes often is written only once.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// The longest such time while passes are quick. A pass begins earlier once a restart would have enough work to repeat.
const FLUSH_INTERVAL_USUAL: Duration = Duration::from_secs(30);

/// The longest such time if passes are slow. They must take only a small part of the node's time.
const FLUSH_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// How much longer than a pass the time until the next one is.
const PASSES_APART: u32 = 10;

/// A pass in which nothing was written for so long is reported, again and again: the disk or the state store does not answer,
/// and nothing else shows it until the log is too long.
const REPORT_AFTER: Duration = Duration::from_secs(10);

/// Makes the changed records of all groups of a node durable.
pub struct Flusher {
    state: Arc<dyn StateStore>,
    overflow: Arc<OverflowStore>,
    blocking: Arc<dyn Blocking>,
    signals: Arc<FlushSignals>,
    replicas: Mutex<Vec<Arc<Replica>>>,
    /// Held during a pass.
    pass: tokio::sync::Mutex<()>,
    /// When the pass that is under way began, or wrote the records of a group last.
    pass_since: Arc<Mutex<Option<Instant>>>,
    /// When the state store last took a record of each snapshot that is being installed.
    installs_since: Mutex<BTreeMap<GroupId, Instant>>,
    fatal: Fatal,
}

/// A pass, until it is dropped.
pub(super) struct Pass<'a> {
    flusher: &'a Flusher,
    _alone: MutexGuard<'a, ()>,
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        *self.flusher.pass_since.lock() = None;
    }
}

impl Flusher {
    /// A flusher without groups. [`Flusher::run`] does its work.
    pub fn new(
        state: Arc<dyn StateStore>,
        overflow: Arc<OverflowStore>,
        blocking: Arc<dyn Blocking>,
        fatal: Fatal,
    ) -> Arc<Self> {
        Arc::new(Self {
            state,
            overflow,
            blocking,
            signals: Arc::default(),
            replicas: Mutex::default(),
            pass: tokio::sync::Mutex::default(),
            pass_since: Arc::default(),
            installs_since: Mutex::default(),
            fatal,
        })
    }

    /// The rows that the groups' machines have dropped.
    pub(crate) fn overflow(&self) -> &Arc<OverflowStore> {
        &self.overflow
    }

    /// Adds a group whose machine and durable records are at `applied`.
    pub fn add(&self, group: GroupId, machine: Box<dyn Machine>, applied: Applied, gate: FlushGate) -> Arc<Replica> {
        let signals = self.signals.clone();
        let replica = Replica::new(group, machine, applied, gate, signals, self.overflow.clone(), self.fatal.clone());
        let replica = Arc::new(replica);
        self.replicas.lock().push(replica.clone());
        replica
    }

    /// Removes a group. None of its batches is written after that.
    pub(crate) async fn remove(&self, group: GroupId) {
        let _pass = self.pause().await;
        self.replicas.lock().retain(|replica| replica.group() != group);
    }

    /// Flushes changes when there are enough of them, or when they are old. It is idle while nothing changes. Returns when
    /// stopped, or after an error, which stops the node.
    pub async fn run(self: Arc<Self>) {
        let mut interval = FLUSH_INTERVAL;
        loop {
            self.signals.dirty.notified().await;
            let due = async {
                sleep(interval).await;
                let _is_old =
                    timeout(FLUSH_INTERVAL_USUAL.saturating_sub(interval), self.signals.enough.notified()).await;
            };
            tokio::select! {
                () = self.signals.now.notified() => {}
                () = due => {}
            }
            self.signals.reset_work();
            let began = Instant::now();
            let mut flush = pin!(self.flush());
            let flushed = loop {
                tokio::select! {
                    flushed = &mut flush => break flushed,
                    () = sleep(REPORT_AFTER) => {
                        let busy_for = self.busy_for();
                        if busy_for >= REPORT_AFTER {
                            let seconds = busy_for.as_secs();
                            tracing::warn!(seconds, "changed records are not durable yet: the disk is slow or hangs");
                        }
                    }
                }
            };
            if let Err(e) = flushed {
                if !*self.signals.stopped.borrow() {
                    self.fatal.fail(format_args!("state store: {e}"));
                    self.stop();
                }
                return;
            }
            interval = (PASSES_APART * began.elapsed()).clamp(FLUSH_INTERVAL, FLUSH_INTERVAL_MAX);
        }
    }

    /// Makes everything applied so far durable, never ahead of the groups' flushed logs.
    ///
    /// # Errors
    /// The state store's (final, since what was cut is lost with it), or the node stops before the log is flushed.
    pub async fn flush(&self) -> io::Result<()> {
        let _pass = self.pause().await;
        let replicas = self.replicas.lock().clone();
        // On a thread: it waits for machines that are at work.
        let cut = self.blocking.call(move || {
            let mut cuts: Vec<(Arc<Replica>, Cut)> = Vec::new();
            for replica in replicas {
                if let Some(cut) = replica.cut()? {
                    cuts.push((replica, cut));
                }
            }
            io::Result::Ok(cuts)
        });
        let cuts = cut.await.unwrap_or_else(|| {
            Err(io::Error::other("the state machine panicked while its changed records were collected"))
        })?;
        if cuts.is_empty() {
            return Ok(());
        }
        for (replica, cut) in &cuts {
            if let Some(last) = cut.applied.last {
                replica.log_flushed(last.index).await?;
            }
        }
        let state = self.state.clone();
        let pass_since = self.pass_since.clone();
        let overflow = self.overflow.clone();
        let written = self.blocking.call_in_background(move || {
            // The dropped rows come first. Once the records are durable, a restart no longer repeats the entries that
            // dropped them, and the log may be purged.
            overflow.save();
            let mut written = Vec::new();
            for (replica, Cut { changes, applied }) in cuts {
                state.write(replica.group(), &changes(), &codec::encode_applied(&applied))?;
                *pass_since.lock() = Some(Instant::now());
                written.push((replica, applied));
            }
            state.sync()?;
            written.iter().for_each(|(replica, applied)| replica.set_durable(applied));
            io::Result::Ok(())
        });
        written.await.unwrap_or_else(|| Err(io::Error::other("the write panicked")))
    }

    /// Ends all waits for the disk: nothing is flushed after that.
    pub fn stop(&self) {
        self.signals.stopped.send_replace(true);
    }

    /// Replaces the durable records of a group by those of a snapshot; blocking.
    pub(super) fn replace(
        &self,
        group: GroupId,
        records: impl Iterator<Item = Record>,
        marker: &[u8],
    ) -> io::Result<()> {
        let goes_on = || {
            self.installs_since.lock().insert(group, Instant::now());
        };
        goes_on();
        let replaced = self.state.replace(group, &mut records.inspect(|_| goes_on()), marker);
        self.installs_since.lock().remove(&group);
        replaced
    }

    /// For how long a pass or an installation that is under way has written nothing.
    pub(crate) fn busy_for(&self) -> Duration {
        let installs_since = self.installs_since.lock().values().min().copied();
        let since = installs_since.into_iter().chain(*self.pass_since.lock()).min();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Blocks other passes.
    pub(super) async fn pause(&self) -> Pass<'_> {
        let alone = self.pass.lock().await;
        *self.pass_since.lock() = Some(Instant::now());
        Pass { flusher: self, _alone: alone }
    }
}
