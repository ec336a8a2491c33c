//! One group's machine on this node.

use std::{
    any::Any,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::sync::{MutexGuard, Notify, watch};

use super::{
    codec::{self, Applied},
    log::FlushGate,
    transfers::{Position, Transfers},
    types::{Entry, LeaderId, LogId, Reply, StoredMembership},
};
use crate::{GroupId, Machine, Record, RecordChange, fatal::Fatal, storage::overflow::OverflowStore};

/// Applied entries after which changed records are made durable at once. Bounds what a restart applies again and the
/// size of one batch, while a hot record is still written once for thousands of changes.
const FLUSH_AFTER_APPLIES: u64 = 20_000;

/// The work that a restart may repeat, counted in bytes of the commands of all groups. That is some 200,000 outcomes, which
/// take a second or two.
const REPLAY_BYTES_MAX: u64 = 16 << 20;
/// Reading an entry again takes as long as applying this many bytes.
const ENTRY_BYTES: u64 = 512;

/// Bytes of commands after which a snapshot is due, however few they are. Ordinary ones are so short that the number of
/// entries decides.
const SNAPSHOT_EVERY_BYTES: u64 = 64 << 20;

/// Wakes the flushing task.
#[derive(Debug)]
pub(super) struct FlushSignals {
    /// There are changes to flush.
    pub(super) dirty: Notify,
    /// There are enough of them for a pass.
    pub(super) enough: Notify,
    /// The bytes of commands that were applied since the last flush began. A flush is due at [`REPLAY_BYTES_MAX`].
    work_bytes: AtomicU64,
    /// Flush them now.
    pub(super) now: Notify,
    /// Nothing is flushed after this.
    pub(super) stopped: watch::Sender<bool>,
}

impl Default for FlushSignals {
    fn default() -> Self {
        Self {
            dirty: Notify::new(),
            enough: Notify::new(),
            work_bytes: AtomicU64::new(0),
            now: Notify::new(),
            stopped: watch::Sender::new(false),
        }
    }
}

impl FlushSignals {
    fn add_work(&self, bytes: u64) {
        let before = self.work_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before < REPLAY_BYTES_MAX && before + bytes >= REPLAY_BYTES_MAX {
            self.enough.notify_one();
        }
    }

    /// Call it before a pass takes the changes.
    pub(super) fn reset_work(&self) {
        self.work_bytes.store(0, Ordering::Relaxed);
    }

    /// Waits for `awaited`, at most until flushing stops. Fails if that was before.
    pub(super) async fn or_stopped<T>(&self, awaited: impl Future<Output = T>) -> io::Result<T> {
        let mut stopped = self.stopped.subscribe();
        tokio::select! {
            biased;
            // The sender lives in `self`.
            _ = stopped.wait_for(|stopped| *stopped) => Err(io::Error::other("the node is stopping")),
            done = awaited => Ok(done),
        }
    }
}

struct Core {
    machine: Box<dyn Machine>,
    /// The entry the last cut was made at.
    cut_at: Option<LogId>,
    applies_since_cut: u64,
    /// The machine has panicked, so its state may be inconsistent.
    broken: bool,
}

/// The changes since the last cut, and the position that the records reach with them.
pub(super) struct Cut {
    pub(super) changes: Box<dyn FnOnce() -> Vec<RecordChange> + Send + Sync>,
    pub(super) applied: Applied,
}

/// A consistent view of a machine.
pub(super) struct View {
    pub(super) records: Box<dyn Iterator<Item = Record> + Send>,
    pub(super) applied: Applied,
}

/// One group's machine and its position in the log. It is only accessed between two applies.
pub struct Replica {
    group: GroupId,
    /// Locked while the machine works. Restoring a snapshot takes long: async code locks it only to apply an entry,
    /// which never happens meanwhile.
    core: Mutex<Core>,
    /// The entry applied last and the current membership. It changes only while `core` is locked, and can be read at
    /// any time.
    applied: Mutex<Applied>,
    /// Bytes of all commands applied since the start.
    applied_bytes: AtomicU64,
    /// The same when the last snapshot was begun.
    snapshot_bytes: AtomicU64,
    /// A snapshot replaces its state and records: there is nothing to flush.
    installing: AtomicBool,
    gate: FlushGate,
    signals: Arc<FlushSignals>,
    overflow: Arc<OverflowStore>,
    /// The log index of the durable records.
    durable: watch::Sender<Option<u64>>,
    /// The leader that proposed the entry applied last.
    applied_by: watch::Sender<Option<LeaderId>>,
    /// Held while a snapshot of this group is published: one at a time. Whether none is published any more.
    publishing: tokio::sync::Mutex<bool>,
    /// The snapshots of this group that are being sent.
    pub(super) transfers: Transfers,
    fatal: Fatal,
}

impl Replica {
    /// A replica whose machine and durable records are at `applied`.
    pub(super) fn new(
        group: GroupId,
        machine: Box<dyn Machine>,
        applied: Applied,
        gate: FlushGate,
        signals: Arc<FlushSignals>,
        overflow: Arc<OverflowStore>,
        fatal: Fatal,
    ) -> Self {
        follow_restored(&overflow, group, &*machine);
        let last = applied.last;
        Self {
            group,
            core: Mutex::new(Core { machine, cut_at: last, applies_since_cut: 0, broken: false }),
            applied: Mutex::new(applied),
            applied_bytes: AtomicU64::new(0),
            snapshot_bytes: AtomicU64::new(0),
            installing: AtomicBool::new(false),
            gate,
            signals,
            overflow,
            durable: watch::Sender::new(last.map(|id| id.index)),
            applied_by: watch::Sender::new(last.map(|id| id.leader_id)),
            publishing: tokio::sync::Mutex::default(),
            transfers: Transfers::default(),
            fatal,
        }
    }

    /// The group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The entry applied last and the current membership.
    pub fn applied(&self) -> Applied {
        self.applied.lock().clone()
    }

    /// The index applied last; `None`: nothing was applied yet.
    pub fn applied_index(&self) -> Option<u64> {
        self.applied.lock().last.map(|id| id.index)
    }

    /// How much of the log was applied.
    pub(super) fn position(&self) -> Position {
        Position { index: self.applied_index().unwrap_or(0), bytes: self.applied_bytes.load(Ordering::Relaxed) }
    }

    /// The index applied last and the machine's digest, taken together. `None` in place of the index: nothing was
    /// applied yet.
    pub fn digest(&self) -> io::Result<(Option<u64>, u64)> {
        self.with_core(|core| (self.applied_index(), core.machine.digest()))
    }

    /// Runs `read` between two applies; returns the index applied last and the result.
    pub fn between_applies<T>(&self, read: impl FnOnce() -> T) -> io::Result<(Option<u64>, T)> {
        self.with_core(|_| (self.applied_index(), read()))
    }

    /// The log index of the durable records.
    pub fn durable(&self) -> Option<u64> {
        *self.durable.borrow()
    }

    /// The leader that proposed the entry applied last; changes only with the leader.
    pub fn applied_by(&self) -> watch::Receiver<Option<LeaderId>> {
        self.applied_by.subscribe()
    }

    /// A snapshot is begun, or about to be.
    pub(super) fn begin_snapshot(&self) {
        self.snapshot_bytes.store(self.applied_bytes.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Whether the log has grown by so many bytes that a snapshot is due. Once for each.
    pub(super) fn is_log_long(&self) -> bool {
        let applied = &self.applied_bytes;
        let before = &self.snapshot_bytes;
        let grown = applied.load(Ordering::Relaxed).saturating_sub(before.load(Ordering::Relaxed));
        let is_long = grown >= SNAPSHOT_EVERY_BYTES;
        if is_long {
            self.begin_snapshot();
        }
        is_long
    }

    /// Waits for the turn to publish a snapshot of this group.
    ///
    /// # Errors
    /// The replica was removed.
    pub(super) async fn publishing(&self) -> io::Result<MutexGuard<'_, bool>> {
        let has_ended = self.publishing.lock().await;
        if *has_ended {
            return Err(io::Error::other(format!("the replica of {} was removed", self.group)));
        }
        Ok(has_ended)
    }

    /// Ends the publication of snapshots of this group, because its data is removed. openraft does not end a build that
    /// waits for space or for its turn.
    pub(crate) async fn end_publishing(&self) {
        *self.publishing.lock().await = true;
    }

    /// Waits until the log is flushed up to `index`.
    ///
    /// # Errors
    /// The node stops before.
    pub(super) async fn log_flushed(&self, index: u64) -> io::Result<()> {
        self.or_stopped(self.gate.wait(index)).await
    }

    /// Waits for `awaited`, at most until the node stops.
    ///
    /// # Errors
    /// It stops before.
    pub(super) async fn or_stopped<T>(&self, awaited: impl Future<Output = T>) -> io::Result<T> {
        self.signals.or_stopped(awaited).await
    }

    /// Runs `work` between two applies. A panic of the machine means a broken invariant, and stops the node.
    fn with_core<T>(&self, work: impl FnOnce(&mut Core) -> T) -> io::Result<T> {
        let mut core = self.core.lock();
        if core.broken {
            return Err(io::Error::other(format!("the machine of {} is broken", self.group)));
        }
        catch_unwind(AssertUnwindSafe(|| work(&mut core))).map_err(|panic| {
            core.broken = true;
            let what = format!("the machine of {} panicked: {}", self.group, panic_text(&*panic));
            self.fatal.fail(&what);
            io::Error::other(what)
        })
    }

    /// Applies one entry.
    pub(super) fn apply(&self, entry: Entry) -> io::Result<Reply> {
        let id = entry.log_id;
        let work_bytes = match &entry.payload {
            EntryPayload::Normal(command) if self.group != GroupId::DIRECTORY => ENTRY_BYTES + command.0.len() as u64,
            // A starting node reads the directory and the memberships from the records, so they must be recent.
            _ => REPLAY_BYTES_MAX,
        };
        let (reply, applies, new_leader) = self.with_core(|core| {
            let reply = match entry.payload {
                EntryPayload::Blank => Reply::default(),
                EntryPayload::Normal(command) => {
                    self.applied_bytes.fetch_add(command.0.len() as u64, Ordering::Relaxed);
                    let reply = core.machine.apply(id.index, &command.0);
                    self.overflow.follow(self.group, core.machine.overflow());
                    Reply(reply)
                }
                EntryPayload::Membership(membership) => {
                    self.applied.lock().membership = StoredMembership::new(Some(id), membership);
                    Reply::default()
                }
            };
            let before = self.applied.lock().last.replace(id);
            let new_leader = before.map(|last| last.leader_id) != Some(id.leader_id);
            core.applies_since_cut += 1;
            (reply, core.applies_since_cut, new_leader)
        })?;
        if new_leader {
            self.applied_by.send_replace(Some(id.leader_id));
        }
        self.signals.add_work(work_bytes);
        if applies == 1 {
            self.signals.dirty.notify_one();
        } else if applies == FLUSH_AFTER_APPLIES {
            self.signals.now.notify_one();
        }
        Ok(reply)
    }

    /// Takes the changes since the last cut, between two applies. `None`: nothing was applied since.
    pub(super) fn cut(&self) -> io::Result<Option<Cut>> {
        if self.installing.load(Ordering::Acquire) {
            return Ok(None);
        }
        self.with_core(|core| {
            let applied = self.applied();
            if core.cut_at == applied.last {
                return None;
            }
            core.cut_at = applied.last;
            core.applies_since_cut = 0;
            Some(Cut { changes: core.machine.cut_changes(), applied })
        })
    }

    pub(super) fn set_installing(&self, installing: bool) {
        self.installing.store(installing, Ordering::Release);
    }

    /// The records of a cut are durable.
    pub(super) fn set_durable(&self, applied: &Applied) {
        self.durable.send_replace(applied.last.map(|id| id.index));
    }

    /// Makes the records up to `index` durable, and waits for it.
    ///
    /// # Errors
    /// The node stops before.
    pub(super) async fn flush_records(&self, index: u64) -> io::Result<()> {
        let mut durable = self.durable.subscribe();
        if *durable.borrow_and_update() >= Some(index) {
            return Ok(());
        }
        self.signals.dirty.notify_one();
        self.signals.now.notify_one();
        // The sender lives in `self`.
        let flushed = async { drop(durable.wait_for(|durable| *durable >= Some(index)).await) };
        self.or_stopped(flushed).await
    }

    /// A view of the machine, taken between two applies; blocking.
    pub(super) fn view(&self) -> io::Result<View> {
        self.with_core(|core| View { records: core.machine.snapshot(), applied: self.applied() })
    }

    /// Replaces the machine's state; blocking. The caller replaces the durable records with the same.
    pub(crate) fn replace(&self, records: &mut dyn Iterator<Item = Record>, applied: Applied) -> io::Result<()> {
        let last = applied.last;
        self.with_core(|core| {
            core.machine.restore(records).map_err(codec::damaged)?;
            // The store already has the restored records.
            drop(core.machine.take_changes());
            follow_restored(&self.overflow, self.group, &*core.machine);
            core.cut_at = last;
            *self.applied.lock() = applied;
            core.applies_since_cut = 0;
            io::Result::Ok(())
        })??;
        self.applied_by.send_replace(last.map(|id| id.leader_id));
        Ok(())
    }
}

/// Fits a group's dropped rows to a machine that has just been restored.
fn follow_restored(overflow: &OverflowStore, group: GroupId, machine: &dyn Machine) {
    for void in machine.void_positions() {
        overflow.discard(group, &void);
    }
    overflow.follow(group, machine.overflow());
}

/// The message of a panic.
fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}
