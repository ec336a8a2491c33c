//! Logs to standard error, as text or JSON, and traces by OTLP.
//!
//! - `lines`: log lines as JSON. `latest`: the latest lines, for bug reports. `writer`: the thread that writes them.
//! - `export`: sends spans to a collector. `spans`: a span for each call that a node answers or makes.
//!
//! Spans of traces are OpenTelemetry's own, made only for calls that are sampled. Those of `tracing` add fields to log
//! lines.

mod export;
mod latest;
mod lines;
mod spans;
mod writer;

use std::{io::IsTerminal as _, sync::OnceLock};

use anyhow::Context as _;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, layer::SubscriberExt as _, util::SubscriberInitExt as _};

pub use export::{Traces, export_traces};
pub use latest::latest_lines;
pub use spans::{CallSpan, Received, Sent, continue_trace, is_traced};

use self::{latest::LATEST, lines::WithSeverity, writer::LineQueue};
use crate::config::{Config, LogFormat};

static QUEUE: OnceLock<LineQueue> = OnceLock::new();

/// The log lines that were dropped because nobody read them.
pub fn dropped_lines() -> u64 {
    QUEUE.get().map_or(0, LineQueue::dropped)
}

/// Waits up to a second until the log lines so far are written.
pub fn flush() {
    QUEUE.get().into_iter().for_each(LineQueue::flush);
}

/// Starts logging for the process; panics are logged too. Call it once, and call [`flush`] before the process ends.
///
/// # Errors
/// The filter is invalid, or logging has already been started.
pub fn start(config: &Config) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(config.log_directives()).context("log_filter")?;
    // Colours only on terminals, and not if somebody wants none (no-color.org).
    let colours = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty());
    let queue = LineQueue::start(std::io::stderr()).context("cannot start the thread that writes the log")?;
    let lines = fmt::layer().with_writer(QUEUE.get_or_init(|| queue).clone()).with_ansi(colours);
    let lines: Box<dyn Layer<Registry> + Send + Sync> = match config.log_format {
        LogFormat::Text => lines.and_then(&LATEST).with_filter(filter).boxed(),
        LogFormat::Json => lines.json().map_event_format(WithSeverity).and_then(&LATEST).with_filter(filter).boxed(),
    };
    tracing_subscriber::registry().with(lines).try_init().context("logging has already been started")?;
    log_panics();
    Ok(())
}

/// Logs panics as events with their place. The default output on standard error would break JSON logs.
fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let message = panic.payload_as_str().unwrap_or("no message");
        let backtrace = std::backtrace::Backtrace::capture();
        tracing::error!(%place, %message, %backtrace, "panic");
        // The panic may end the process.
        flush();
    }));
}
