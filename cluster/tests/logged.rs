//! Captures the warnings that this thread logs, filtered as nodes do by default.

use std::{io, sync::Arc};

use parking_lot::Mutex;
use tracing::{
    Dispatch,
    subscriber::{DefaultGuard, NoSubscriber},
};
use tracing_subscriber::{EnvFilter, fmt::MakeWriter};

/// Captures until it is dropped.
pub(crate) struct Logged {
    text: Text,
    _listening: DefaultGuard,
    /// While only one subscriber exists, `tracing` asks the current thread's subscriber whether a log line is enabled, and
    /// caches the answer for all threads. Another test's thread could then switch a line off for this one.
    _second: Dispatch,
}

#[derive(Clone, Default)]
struct Text(Arc<Mutex<Vec<u8>>>);

impl Logged {
    pub(crate) fn start() -> Self {
        let text = Text::default();
        let filter = EnvFilter::new("warn,openraft=error");
        let lines = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(text.clone());
        let second = Dispatch::new(NoSubscriber::new());
        Self { text, _listening: tracing::subscriber::set_default(lines.finish()), _second: second }
    }

    /// The lines since the last call.
    pub(crate) fn take(&self) -> Vec<String> {
        let text = std::mem::take(&mut *self.text.0.lock());
        String::from_utf8_lossy(&text).lines().map(str::to_owned).collect()
    }
}

impl io::Write for Text {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Text {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}
