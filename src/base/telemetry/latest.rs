//! Keeps the latest log lines in memory, for bug reports.

use std::{collections::VecDeque, fmt::Write as _};

use parking_lot::Mutex;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{
    Layer,
    fmt::{
        FormatFields as _,
        format::{DefaultFields, Writer},
        time::{FormatTime as _, SystemTime},
    },
    layer::Context,
};

/// These two limits keep the lines within a megabyte.
const LINES_MAX: usize = 1_000;
const LINE_BYTES_MAX: usize = 1_000;

/// The lines of this process.
pub(super) static LATEST: Latest = Latest::new();

/// The latest lines, oldest first. More verbose levels than `info` are left out, because they may quote requests.
pub(super) struct Latest(Mutex<VecDeque<String>>);

impl Latest {
    const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    fn lines(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }
}

/// The latest log lines of this process. There are none unless [`start`](super::start) was called.
pub fn latest_lines() -> Vec<String> {
    LATEST.lines()
}

impl<S: Subscriber> Layer<S> for &'static Latest {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = *event.metadata().level();
        let target = event.metadata().target();
        if level > Level::INFO {
            return;
        }
        let mut line = String::new();
        // A field that cannot be formatted only ends the line early.
        let _ = SystemTime
            .format_time(&mut Writer::new(&mut line))
            .and_then(|()| write!(line, " {level} {target}: "))
            .and_then(|()| DefaultFields::new().format_fields(Writer::new(&mut line), event));
        let line = line[..line.floor_char_boundary(LINE_BYTES_MAX)].to_owned();
        let mut lines = self.0.lock();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line);
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn only_the_latest_lines_are_kept_and_only_their_beginnings() {
        static KEPT: Latest = Latest::new();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(&KEPT), || {
            (0..=LINES_MAX).for_each(|number| tracing::info!(number, "counting"));
            tracing::warn!("{}", "ä".repeat(LINE_BYTES_MAX));
            tracing::debug!("a request");
        });
        let lines = KEPT.lines();
        assert_eq!(lines.len(), LINES_MAX);
        assert!(lines[0].contains(" INFO ") && lines[0].ends_with(": counting number=2"), "{}", lines[0]);
        assert!((LINE_BYTES_MAX - 1..=LINE_BYTES_MAX).contains(&lines[LINES_MAX - 1].len()));
    }
}
