//! `RaftLogStorage` over a [`LogStore`], and the position up to which it is flushed.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
    time::Duration,
};

use openraft::{
    OptionalSend,
    entry::RaftEntry,
    storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage},
};
use parking_lot::Mutex;
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use super::{
    codec,
    config::ELECTION_MIN,
    types::{Entry, LogId, TypeConfig, Vote},
};
use crate::{
    GroupId, NodeId,
    fatal::Fatal,
    mutant,
    storage::{LogEntry, LogStore, RecoveredGroup},
};

/// The bytes of entries that are read at once. This limits the size of a replication message.
const READ_BYTES: usize = 1 << 20;

/// Up to where a group's log is flushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Flushed {
    /// Raised by each truncation: a flush that was queued before it may concern dropped entries.
    generation: u64,
    /// Everything up to this index is durable; `None`: nothing is.
    index: Option<u64>,
}

/// Tracks up to where this node's own log is flushed. openraft applies entries that were only submitted to the log, so
/// everything that is written for an applied entry waits here first.
#[derive(Debug, Clone)]
pub struct FlushGate(watch::Sender<Flushed>);

impl FlushGate {
    /// A gate for a log whose entries up to `index` are durable.
    pub fn new(index: Option<u64>) -> Self {
        Self(watch::Sender::new(Flushed { generation: 0, index }))
    }

    /// Everything up to this index is durable.
    pub fn index(&self) -> Option<u64> {
        self.0.borrow().index
    }

    /// Waits until everything up to `index` is durable; for ever if the log fails (the node stops then).
    pub async fn wait(&self, index: u64) {
        // The sender lives in `self`.
        let _ = self.0.subscribe().wait_for(|flushed| flushed.index >= Some(index)).await;
    }

    fn generation(&self) -> u64 {
        self.0.borrow().generation
    }

    /// A flush that was queued in `generation` has made everything up to `index` durable.
    fn raise(&self, generation: u64, index: Option<u64>) {
        self.0.send_if_modified(|flushed| {
            let newer = flushed.generation == generation && flushed.index < index;
            if newer {
                flushed.index = index;
            }
            newer
        });
    }

    /// Entries above `index` are about to be dropped. Returns the new generation.
    fn lower(&self, index: Option<u64>) -> u64 {
        self.0.send_modify(|flushed| {
            flushed.generation += 1;
            flushed.index = flushed.index.min(index);
        });
        self.generation()
    }
}

#[derive(Debug, Default)]
struct Ids {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// The last entry present.
    last: Option<LogId>,
    /// Whether a vote is being stored.
    is_voting: bool,
    /// The time by which the election of the latest vote should be decided. This replica begins no other one before it.
    elected_by: Option<Instant>,
    /// The successor in a transfer of the leadership, and until when other elections wait for it.
    successor_due: Option<(NodeId, Instant)>,
}

struct Inner {
    group: GroupId,
    store: Arc<dyn LogStore>,
    ids: Mutex<Ids>,
    gate: FlushGate,
    fatal: Fatal,
}

/// One group's log and vote. Clones share it.
#[derive(Clone)]
pub struct GroupLog(Arc<Inner>);

impl GroupLog {
    /// The log of a group as the store recovered it. Reads one entry (the last).
    ///
    /// # Errors
    /// `InvalidData` if something synced does not decode or is missing.
    pub fn open(store: Arc<dyn LogStore>, group: GroupId, found: RecoveredGroup, fatal: Fatal) -> io::Result<Self> {
        let last = match found.entries.end.checked_sub(1) {
            Some(last) if !found.entries.is_empty() => {
                let mut entries = store.read(group, last..last + 1, READ_BYTES)?;
                let entry = entries.pop().ok_or_else(|| codec::damaged(format_args!("{group}: no entry at {last}")))?;
                Some(codec::decode_entry(entry.data)?.log_id)
            }
            _ => None,
        };
        let ids = Ids {
            vote: found.vote.map(codec::decode_vote).transpose()?,
            committed: found.committed.map(codec::decode_log_id).transpose()?,
            purged: found.purged.map(codec::decode_log_id).transpose()?,
            last,
            ..Ids::default()
        };
        // Recovered entries were read from disk, so they are durable.
        let gate = FlushGate::new(last.or(ids.purged).map(|id| id.index));
        Ok(Self(Arc::new(Inner { group, store, ids: Mutex::new(ids), gate, fatal })))
    }

    /// The group.
    pub(crate) fn group(&self) -> GroupId {
        self.0.group
    }

    /// Up to where this log is flushed.
    pub fn gate(&self) -> &FlushGate {
        &self.0.gate
    }

    /// The last entry, or the last purged one when there is none.
    pub fn last(&self) -> Option<LogId> {
        let ids = self.0.ids.lock();
        ids.last.or(ids.purged)
    }

    /// Whether the election of this replica's latest vote may still be going on, so that nobody should begin another.
    ///
    /// openraft's election timeout runs while a vote is being stored. On a slow disk it would be over before the winner
    /// could send anything. The wait therefore begins when the vote is durable, and grows by the time that this took.
    pub(crate) fn is_electing(&self) -> bool {
        let ids = self.0.ids.lock();
        let now = Instant::now();
        let awaits_winner = ids.elected_by.is_some_and(|until| now < until);
        let awaits_successor = ids.successor_due.is_some_and(|(_, until)| now < until);
        ids.is_voting || awaits_winner || awaits_successor
    }

    /// Delays other elections during a transfer of the leadership, for `time` or until this replica's next vote. Without
    /// the delay, another voter could win while the successor still writes its log and its vote to disk.
    pub(crate) fn await_successor(&self, leader: &Vote, successor: NodeId, time: Duration) {
        let mut ids = self.0.ids.lock();
        // Only the leader that this replica follows can delay its elections.
        if ids.vote.is_some_and(|own| own.leader_id == leader.leader_id) {
            ids.successor_due = Some((successor, Instant::now() + time));
        }
    }

    /// Allows other elections again if the `lost` node is the leader or its successor, because a transfer needs both.
    pub(crate) fn give_up_successor(&self, lost: NodeId) {
        let mut ids = self.0.ids.lock();
        let was_leader = ids.vote.is_some_and(|vote| vote.leader_id.node_id == lost);
        let was_successor = ids.successor_due.is_some_and(|(successor, _)| successor == lost);
        if was_leader || was_successor {
            ids.successor_due = None;
        }
    }

    /// Whether a vote or an entry is waiting for the disk.
    pub(crate) fn is_writing(&self) -> bool {
        let ids = self.0.ids.lock();
        ids.is_voting || ids.last.map(|id| id.index) > self.0.gate.index()
    }

    /// The last purged entry.
    pub fn purged(&self) -> Option<LogId> {
        self.0.ids.lock().purged
    }

    /// Whether nothing was ever written to this group.
    pub fn is_pristine(&self) -> bool {
        let ids = self.0.ids.lock();
        ids.vote.is_none() && ids.last.is_none() && ids.purged.is_none()
    }

    /// Entries from `start` (included) to `end` (excluded), at least one if there is one, not many more bytes than
    /// [`READ_BYTES`].
    async fn read(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        if start >= end {
            return Ok(Vec::new());
        }
        let entries = self.0.store.read_async(self.0.group, start..end, READ_BYTES).await?;
        entries.into_iter().map(|entry| codec::decode_entry(entry.data)).collect()
    }

    /// The indexes of a range that may be present. openraft's contract allows ranges that reach beyond the log.
    fn bounds(&self, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let ids = self.0.ids.lock();
        let first = ids.purged.map_or(0, |id| id.index + 1);
        let past_last = ids.last.map_or(0, |id| id.index + 1);
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        (start.max(first), end.min(past_last))
    }
}

impl RaftLogReader<TypeConfig> for GroupLog {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (mut start, end) = self.bounds(&range);
        let mut entries = Vec::new();
        while start < end {
            let piece = self.read(start, end).await?;
            let Some(last) = piece.last().map(|entry| entry.log_id.index) else {
                return Err(codec::damaged(format_args!("{}: no entry at {start}", self.0.group)));
            };
            start = last + 1;
            entries.extend(piece);
        }
        Ok(entries)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.ids.lock().vote)
    }
}

impl RaftLogStorage<TypeConfig> for GroupLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let ids = self.0.ids.lock();
        Ok(LogState { last_purged_log_id: ids.purged, last_log_id: ids.last.or(ids.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let begun = Instant::now();
        {
            let mut ids = self.0.ids.lock();
            // openraft saves a vote again when its candidate has won. That fact need not survive a restart, because no leader
            // resumes without a new election, and a second write would double the time of an election.
            if ids.vote.is_some_and(|stored| stored.leader_id == vote.leader_id) || mutant!(VoteNotPersisted) {
                ids.vote = Some(*vote);
                return Ok(());
            }
            ids.is_voting = true;
            ids.successor_due = None;
        }
        let (tx, rx) = oneshot::channel();
        let done = Box::new(move |result| drop(tx.send(result)));
        self.0.store.save_vote(self.0.group, codec::encode_vote(vote), done);
        let result = rx.await.unwrap_or_else(|_| {
            Err(io::Error::other("the log store stopped before it had saved this node's Raft vote"))
        });
        result.inspect_err(|e| self.0.fatal.fail(format_args!("vote of {} is not durable: {e}", self.0.group)))?;
        let mut ids = self.0.ids.lock();
        let now = Instant::now();
        let write_time = now - begun;
        ids.vote = Some(*vote);
        ids.is_voting = false;
        // The other voters' disks may be as slow as this one, so the election gets that much more time.
        ids.elected_by = Some(now + ELECTION_MIN + write_time);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // openraft only ever raises it.
        if let Some(committed) = committed {
            self.0.store.save_committed(self.0.group, codec::encode_log_id(&committed));
            self.0.ids.lock().committed = Some(committed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.0.ids.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut last = None;
        let entries: Vec<LogEntry> = entries
            .into_iter()
            .map(|entry| {
                last = Some(entry.log_id());
                LogEntry { index: entry.log_id.index, data: codec::encode_entry(&entry) }
            })
            .collect();
        let Some(last) = last else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let callback = if mutant!(AckBeforeFlush) {
            callback.io_completed(Ok(()));
            IOFlushed::noop()
        } else {
            callback
        };
        let inner = self.0.clone();
        let generation = inner.gate.generation();
        let done = move |result: io::Result<()>| {
            match &result {
                Ok(()) => inner.gate.raise(generation, Some(last.index)),
                Err(e) => inner.fatal.fail(format_args!("log of {} is not durable: {e}", inner.group)),
            }
            callback.io_completed(result);
        };
        self.0.store.append(self.0.group, entries, Box::new(done));
        // Readable from now on.
        self.0.ids.lock().last = Some(last);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        {
            let mut ids = self.0.ids.lock();
            if ids.last.map(|id| id.index) <= last_log_id.map(|id| id.index) {
                return Ok(());
            }
            ids.last = last_log_id.filter(|id| ids.purged.is_none_or(|purged| purged.index < id.index));
        }
        let kept = last_log_id.map(|id| id.index);
        let generation = self.0.gate.lower(kept);
        // Wait until the truncation is durable, because openraft may next install a snapshot, which goes to another file. If a
        // crash left both that snapshot and the old tail of the log, the node could not start.
        let (tx, rx) = oneshot::channel();
        self.0.store.truncate_after(self.0.group, kept, Box::new(move |result| drop(tx.send(result))));
        let result =
            rx.await.unwrap_or_else(|_| Err(io::Error::other("the log store stopped before it had truncated the log")));
        result
            .inspect_err(|e| self.0.fatal.fail(format_args!("truncation of {} is not durable: {e}", self.0.group)))?;
        self.0.gate.raise(generation, kept);
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        {
            let mut ids = self.0.ids.lock();
            if ids.purged.is_some_and(|purged| purged.index >= log_id.index) {
                return Ok(());
            }
            ids.purged = Some(log_id);
            ids.last = ids.last.filter(|last| last.index > log_id.index);
        }
        let inner = self.0.clone();
        let generation = inner.gate.generation();
        // Not awaited: purged entries are in a durable snapshot, and a purge that is lost in a crash is repeated.
        let done = move |result: io::Result<()>| match result {
            // After the installation of a snapshot the index can lie past the end of the log.
            Ok(()) => inner.gate.raise(generation, Some(log_id.index)),
            Err(e) => inner.fatal.fail(format_args!("purge of {} failed: {e}", inner.group)),
        };
        self.0.store.purge(self.0.group, log_id.index, codec::encode_log_id(&log_id), Box::new(done));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryStores;

    #[tokio::test(start_paused = true)]
    async fn only_the_loss_of_the_leader_or_its_successor_ends_the_wait_for_a_transfer() {
        let leader = Vote::new(4, 1);
        for (lost, still_waits) in [(1, false), (2, false), (3, true)] {
            let found = RecoveredGroup { vote: Some(codec::encode_vote(&leader)), ..Default::default() };
            let log =
                GroupLog::open(MemoryStores::default().log.open(), GroupId(1), found, Fatal::default()).expect("opens");
            log.await_successor(&leader, 2, Duration::from_secs(8));
            log.give_up_successor(lost);
            assert_eq!(log.is_electing(), still_waits, "node {lost} is lost");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_truncation_returns_only_when_it_is_durable() {
        let disk = MemoryStores::default().log;
        let group = GroupId(1);
        let mut log = GroupLog::open(disk.open(), group, RecoveredGroup::default(), Fatal::default()).expect("opens");
        let log_id = |index: u64| openraft::testing::log_id::<TypeConfig>(1, 1, index);
        let entries = (0..3).map(|index| Entry { log_id: log_id(index), payload: openraft::EntryPayload::Blank });
        log.append(entries, IOFlushed::noop()).await.expect("appends");
        disk.hold_flushes();
        let mut truncation = std::pin::pin!(log.truncate_after(Some(log_id(0))));
        assert!(tokio::time::timeout(Duration::from_secs(60), &mut truncation).await.is_err(), "it has not waited");
        disk.release_flushes();
        truncation.await.expect("truncates");
        assert_eq!(disk.durable(group).len(), 1);
    }

    #[test]
    fn a_flush_queued_before_a_truncation_does_not_count_for_later_entries() {
        let gate = FlushGate::new(Some(3));
        let before = gate.generation();
        let after = gate.lower(Some(5));
        gate.raise(before, Some(8));
        assert_eq!(gate.index(), Some(3), "entries 6 to 8 were dropped");
        gate.raise(after, Some(5));
        assert_eq!(gate.index(), Some(5));
        gate.lower(None);
        assert_eq!(gate.index(), None);
    }

    #[test]
    fn only_a_truncation_lowers_the_gate() {
        let gate = FlushGate::new(None);
        gate.raise(gate.generation(), Some(7));
        gate.raise(gate.generation(), Some(6));
        assert_eq!(gate.index(), Some(7));
    }
}
