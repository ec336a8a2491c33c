//! Cleaning of old files gives way to the writer.
//!
//! raft-engine copies the entries that are still needed out of old files, and does not allow
//! [changes of history](super::view::Write::changes_history) meanwhile. Copying may take seconds, and the writes of all groups
//! would wait behind such a change. So the next read of the copying fails, which ends it between two batches, where a crash may
//! end it, too. What was copied stays; a later cleaning does the rest.

use std::{
    io,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, ThreadId},
};

use parking_lot::{Mutex, MutexGuard};

/// Keeps cleaning and changes of history apart.
#[derive(Default)]
pub(super) struct Cleaning {
    turn: Mutex<()>,
    /// The thread that cleans.
    cleaner: OnceLock<ThreadId>,
    writer_waits: AtomicBool,
    gave_way: AtomicBool,
}

impl Cleaning {
    /// Cleans, always on the same thread. To give way is no error.
    pub(super) fn run(&self, clean: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.cleaner.get_or_init(|| thread::current().id());
        let _turn = self.turn.lock();
        let cleaned = clean();
        if self.gave_way.swap(false, Ordering::Relaxed) { Ok(()) } else { cleaned }
    }

    /// For the writer: ends a cleaning that is under way. No other one begins until the guard is dropped.
    pub(super) fn interrupt(&self) -> MutexGuard<'_, ()> {
        self.writer_waits.store(true, Ordering::Relaxed);
        let turn = self.turn.lock();
        self.writer_waits.store(false, Ordering::Relaxed);
        turn
    }

    /// Called before each read of a file. Fails for a cleaning that has to give way.
    pub(super) fn check_read(&self) -> io::Result<()> {
        if self.writer_waits.load(Ordering::Relaxed) && self.cleaner.get() == Some(&thread::current().id()) {
            self.gave_way.store(true, Ordering::Relaxed);
            return Err(io::Error::other("cleaning gives way to the writer"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        ops::Range,
        path::Path,
        sync::{
            Arc,
            mpsc::{Receiver, SyncSender, channel, sync_channel},
        },
        time::Duration,
    };

    use andante_env::{Clock, OsThreads, SystemClock};
    use andante_machine::GroupId;
    use bytes::Bytes;

    use super::*;
    use crate::{EngineLogStore, LogEngineConfig, LogEntry, LogStore, OnFlush};

    const OLD: GroupId = GroupId(1);
    const OTHER: GroupId = GroupId(2);
    const SMALL: LogEngineConfig = LogEngineConfig { target_file_bytes: 128 << 10, purge_threshold_bytes: 512 << 10 };

    /// The log reads its clock before and after each sync: the cleaning takes such a step only when the test lets it.
    struct Steps(SyncSender<()>);

    impl Clock for Steps {
        fn now_ms(&self) -> u64 {
            0
        }

        fn monotonic_micros(&self) -> u64 {
            if thread::current().name() == Some("log-purge") {
                let _is_over = self.0.send(());
            }
            0
        }
    }

    fn open(dir: &Path, config: &LogEngineConfig) -> EngineLogStore {
        EngineLogStore::open(dir, config, Arc::new(SystemClock::default()), &OsThreads).expect("opens")
    }

    /// Four of them are copied at once.
    fn entries(indexes: Range<u64>, filling: u8) -> Vec<LogEntry> {
        indexes.map(|index| LogEntry { index, data: vec![filling ^ index as u8; 33 << 10].into() }).collect()
    }

    fn begin(write: impl FnOnce(OnFlush)) -> Receiver<io::Result<()>> {
        let (done, synced) = channel();
        write(Box::new(move |flushed| drop(done.send(flushed))));
        synced
    }

    fn synced(write: impl FnOnce(OnFlush)) {
        begin(write).recv().expect("is answered").expect("is written");
    }

    fn has(store: &EngineLogStore, expected: &[LogEntry]) -> bool {
        store.read(OLD, expected[0].index..u64::MAX, usize::MAX).expect("reads") == expected
    }

    #[test]
    fn other_groups_do_not_wait_for_a_cleaning_when_one_cuts_its_log() {
        let dir = tempfile::tempdir().expect("a folder");
        let store = open(dir.path(), &LogEngineConfig { purge_threshold_bytes: 1 << 30, ..SMALL });
        (0..100).for_each(|at| synced(|done| store.append(OLD, entries(4 * at..4 * at + 4, 0), done)));
        store.close().expect("closes");
        let (step, steps) = sync_channel(0);
        let store = EngineLogStore::open(dir.path(), &SMALL, Arc::new(Steps(step)), &OsThreads).expect("opens");
        // Dropped first, also if the test fails: the store waits for its cleaning.
        let steps = steps;
        // raft-engine asks nine times for a shorter log, in four steps each. Then it copies, in hundreds.
        for index in 0..60 {
            synced(|done| store.append(OTHER, entries(index..index + 1, 0), done));
            steps.recv().expect("it cleans");
        }

        let _cut = begin(|done| store.truncate_after(OLD, Some(199), done));
        let voted = begin(|done| store.save_vote(OTHER, Bytes::from_static(b"vote"), done));
        let is_synced = |_| {
            let _step = steps.try_recv();
            voted.recv_timeout(Duration::from_millis(100)).is_ok_and(|written| written.is_ok())
        };
        assert!((0..100).any(is_synced), "the vote waits for the copying");

        drop(steps);
        store.close().expect("closes");
        assert!(has(&open(dir.path(), &SMALL), &entries(0..200, 0)));
    }

    /// The log is longer than a clean one should be and moves on, so that copies are copied again.
    #[test]
    fn cleanings_that_gave_way_lose_nothing() {
        let dir = tempfile::tempdir().expect("a folder");
        let mut expected = entries(0..40, 0);
        for start in 0..5 {
            let store = open(dir.path(), &SMALL);
            if start == 0 {
                synced(|done| store.append(OLD, expected.clone(), done));
            }
            assert!(has(&store, &expected), "after {start} starts");
            for round in 1..=150 {
                let mut end = expected[0].index + expected.len() as u64;
                if round % 11 == 0 {
                    end -= 3;
                    expected.truncate(expected.len() - 3);
                    synced(|done| store.truncate_after(OLD, Some(end - 1), done));
                }
                let more = entries(end..expected[0].index + 41, round);
                expected.extend(more.clone());
                synced(|done| store.append(OLD, more, done));
                synced(|done| store.purge(OLD, expected.remove(0).index, Bytes::new(), done));
            }
            assert!(has(&store, &expected));
            store.close().expect("closes");
        }
    }
}
