//! The one thread that writes: all queued writes become one batch with one sync, then the callbacks run in order.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use raft_engine::env::FileSystem;

use super::{
    batch::{BatchBuilder, Framed, INDEX_BYTES, into_io},
    config::WATERMARK_INTERVAL,
    files::Watch,
    helpers::Helpers,
    queue::{Queued, Work},
    shared::Shared,
    store::Engine,
};
use andante_env::Clock;

pub(super) struct Writer<F: FileSystem> {
    pub(super) shared: Arc<Shared>,
    pub(super) watch: Arc<Watch>,
    pub(super) clock: Arc<dyn Clock>,
    /// `None` once closed.
    pub(super) engine: Option<Arc<Engine<F>>>,
    pub(super) helpers: Helpers,
    pub(super) builder: BatchBuilder,
    /// Number of the last batch.
    pub(super) last_batch: u64,
    /// Asks for housekeeping, every `purge_interval_bytes` written.
    pub(super) purge_interval_bytes: u64,
    pub(super) unpurged_bytes: u64,
    /// When the watermark is stored next, if it is behind the log by then.
    pub(super) watermark_due_micros: u64,
}

const WATERMARK_INTERVAL_MICROS: u64 = WATERMARK_INTERVAL.as_micros() as u64;

impl<F: FileSystem> Writer<F> {
    /// Runs until the store is dropped.
    pub(super) fn run(mut self) {
        let mut batch = Vec::new();
        let mut last_write = Duration::ZERO;
        loop {
            let lag = self.engine.is_some() && self.watch.watermark.stale();
            match self.shared.queue.next(&mut batch, lag, last_write) {
                Work::Write => {
                    let begun = self.clock.monotonic_micros();
                    self.write(&mut batch);
                    last_write = Duration::from_micros(self.clock.monotonic_micros().saturating_sub(begun));
                }
                Work::Refuse(error) => call_back(&mut batch, &Err(error)),
                Work::Idle => self.store_watermark(),
                Work::Close => {
                    self.close_files(true);
                    self.shared.queue.set_closed();
                }
                Work::End => break,
            }
        }
        self.close_files(false);
        self.shared.queue.set_ended();
    }

    fn write(&mut self, batch: &mut Vec<Queued>) {
        // raft-engine panics on some errors. The node treats that like a failed disk.
        let result = catch_unwind(AssertUnwindSafe(|| self.write_batch(batch)))
            .unwrap_or_else(|_| Err(io::Error::other("the log engine panicked")));
        match &result {
            Ok(()) => self.shared.queue.durable(batch),
            Err(error) => self.shared.queue.fail(error),
        }
        call_back(batch, &result);
        if result.is_ok() && self.watch.watermark.stale() && self.clock.monotonic_micros() >= self.watermark_due_micros
        {
            self.store_watermark();
        }
    }

    fn write_batch(&mut self, queued: &[Queued]) -> io::Result<()> {
        let engine = self.engine.as_ref().ok_or_else(|| io::Error::other("the log is closed"))?;
        let number = self.last_batch + 1;
        self.builder.start(number)?;
        for write in queued {
            self.builder.add(write, |index| {
                let entry = engine.get_entry::<Framed>(super::format::region(write.group), index).map_err(into_io)?;
                Ok(entry.ok_or_else(|| io::Error::other("an entry to keep is gone"))?.value.split_off(INDEX_BYTES))
            })?;
        }
        let changes_history = queued.iter().any(|queued| queued.write.changes_history());
        let _no_cleaning = changes_history.then(|| self.watch.cleaning.interrupt());
        let bytes = engine.write(&mut self.builder.batch, true).map_err(into_io)? as u64;
        self.watch.check()?;
        self.last_batch = number;
        if self.watch.watermark.synced(number, self.watch.append_file(), &self.builder.votes) {
            self.watch.watermark.store()?;
            // A node that writes marks its log with a vote every second or so. The next one comes first, and saves two
            // syncs.
            self.watermark_due_micros = self.clock.monotonic_micros() + 2 * WATERMARK_INTERVAL_MICROS;
        }

        let written = &self.shared.written;
        written.batches.fetch_add(1, Ordering::Relaxed);
        written.writes.fetch_add(queued.len() as u64, Ordering::Relaxed);
        written.entries.fetch_add(self.builder.entries, Ordering::Relaxed);
        written.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.shared.size_bytes.store(engine.get_used_size() as u64, Ordering::Relaxed);
        self.unpurged_bytes += bytes;
        if self.unpurged_bytes >= self.purge_interval_bytes {
            self.unpurged_bytes = 0;
            self.helpers.purge();
        }
        Ok(())
    }

    fn store_watermark(&mut self) {
        self.watermark_due_micros = self.clock.monotonic_micros() + WATERMARK_INTERVAL_MICROS;
        if let Err(error) = self.watch.watermark.store() {
            self.shared.queue.fail(&error);
        }
    }

    /// Closes all files, after the helpers have done so.
    fn close_files(&mut self, graceful: bool) {
        let Some(engine) = self.engine.take() else { return };
        self.helpers.end();
        self.shared.queue.wait_for_helpers();
        if graceful {
            self.store_watermark();
        }
        // Cuts what was allocated ahead.
        drop(engine);
        if let Err(error) = self.watch.check() {
            self.shared.queue.fail(&error);
        }
    }
}

fn call_back(batch: &mut Vec<Queued>, result: &io::Result<()>) {
    for done in batch.drain(..).filter_map(|queued| queued.done) {
        done(result.as_ref().copied().map_err(|e| io::Error::new(e.kind(), e.to_string())));
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        sync::{atomic::AtomicU64, mpsc::channel},
    };

    use andante_env::OsThreads;
    use andante_machine::GroupId;
    use bytes::Bytes;

    use super::*;
    use crate::{EngineLogStore, LogEngineConfig, LogEntry, LogStore, OnFlush};

    const GROUP: GroupId = GroupId(1);

    #[derive(Default)]
    struct Hand(AtomicU64);

    impl Clock for Hand {
        fn now_ms(&self) -> u64 {
            0
        }

        fn monotonic_micros(&self) -> u64 {
            self.0.load(Ordering::SeqCst)
        }
    }

    #[test]
    fn votes_that_come_about_as_often_as_the_watermark_is_due_store_it_alone() {
        let dir = tempfile::tempdir().unwrap();
        let clock = Arc::new(Hand::default());
        let store = EngineLogStore::open(dir.path(), &LogEngineConfig::default(), clock.clone(), &OsThreads).unwrap();
        let synced = |write: &dyn Fn(OnFlush)| {
            let (done, result) = channel();
            write(Box::new(move |flushed| done.send(flushed).unwrap()));
            result.recv().unwrap().unwrap();
        };
        let watermark = || fs::read(dir.path().join("witness")).unwrap();
        clock.0.store(WATERMARK_INTERVAL_MICROS, Ordering::SeqCst);
        synced(&|done| store.save_vote(GROUP, Bytes::from_static(b"vote"), done));
        let with_vote = watermark();
        clock.0.store(WATERMARK_INTERVAL_MICROS * 5 / 2, Ordering::SeqCst);
        for index in 1..3 {
            synced(&|done| store.append(GROUP, vec![LogEntry { index, data: Bytes::new() }], done));
        }
        assert_eq!(watermark(), with_vote);
    }
}
