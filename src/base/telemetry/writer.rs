//! Writes log lines on a thread of its own. If the reader of the log stalls, lines are dropped and counted, and no thread
//! that answers requests ever waits.

use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

use tracing_subscriber::fmt::MakeWriter;

/// The lines that may wait. They take a few megabytes.
const QUEUED_LINES: usize = 8_192;
/// The longest wait for the lines that are still queued when the process ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

enum Message {
    Line(Vec<u8>),
    /// The thread drops this sender when it has written all earlier lines.
    Flush(SyncSender<()>),
}

/// The queue to the writing thread. Clones share it.
#[derive(Clone)]
pub(super) struct LineQueue {
    queue: SyncSender<Message>,
    dropped: Arc<AtomicU64>,
}

impl LineQueue {
    /// Starts the thread that writes to `sink`.
    pub(super) fn start(sink: impl Write + Send + 'static) -> io::Result<Self> {
        let (queue, messages) = sync_channel(QUEUED_LINES);
        let dropped = Arc::<AtomicU64>::default();
        let counted = dropped.clone();
        thread::Builder::new().name("log".into()).spawn(move || write_all(&messages, sink, &counted))?;
        Ok(Self { queue, dropped })
    }

    /// The lines that were dropped so far.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Waits briefly until the queued lines are written.
    pub(super) fn flush(&self) {
        let (done, is_done) = sync_channel(0);
        if self.queue.try_send(Message::Flush(done)).is_ok() {
            // Both errors end the wait: the thread is done, or the reader still stalls.
            let _ = is_done.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

fn write_all(messages: &Receiver<Message>, mut sink: impl Write, dropped: &AtomicU64) {
    let mut told = 0;
    while let Ok(first) = messages.recv() {
        for message in std::iter::once(first).chain(messages.try_iter()) {
            match message {
                // There is no place to report that the log cannot be written.
                Message::Line(line) => drop(sink.write_all(&line)),
                Message::Flush(done) => drop(done),
            }
        }
        let now = dropped.load(Ordering::Relaxed);
        if let lines @ 1.. = now - std::mem::replace(&mut told, now) {
            tracing::warn!(lines, "log lines were dropped, because the reader of standard error was too slow");
        }
    }
}

impl<'a> MakeWriter<'a> for LineQueue {
    type Writer = &'a Self;

    fn make_writer(&'a self) -> &'a Self {
        self
    }
}

/// The formatter writes each line with one call.
impl Write for &LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queue.try_send(Message::Line(line.to_vec())).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    #[test]
    fn a_stalled_reader_blocks_nobody_and_each_line_is_written_in_order_or_counted() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = LineQueue::start(writer).unwrap();
        let count = 4 * QUEUED_LINES;
        for number in 0..count {
            queue.make_writer().write_all(format!("{number:0100}\n").as_bytes()).unwrap();
        }
        let dropped = queue.dropped() as usize;
        drop(queue);
        let written: Vec<String> = BufReader::new(reader).lines().map(Result::unwrap).collect();
        assert!(dropped > 0 && written.len() >= QUEUED_LINES && written.is_sorted());
        assert_eq!(written.len() + dropped, count);
    }
}
