//! Log lines as JSON.

use std::fmt;

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{
    fmt::{FmtContext, FormatEvent, FormatFields, format::Writer},
    registry::LookupSpan,
};

/// Adds the field `severity` to JSON lines. Google's Cloud Logging reads it; without it every line on standard error
/// counts as an error there.
pub(super) struct WithSeverity<F>(pub(super) F);

impl<S, N, F> FormatEvent<S, N> for WithSeverity<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut to: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let severity = match *event.metadata().level() {
            Level::ERROR => "ERROR",
            Level::WARN => "WARNING",
            Level::INFO => "INFO",
            Level::DEBUG | Level::TRACE => "DEBUG",
        };
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        let fields = line.strip_prefix('{').ok_or(fmt::Error)?;
        write!(to, "{{\"severity\":\"{severity}\",{fields}")
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::File, sync::Arc};

    use tracing_subscriber::{fmt as subscriber, layer::SubscriberExt as _};

    use super::*;

    #[test]
    fn every_line_has_a_severity_beside_its_level() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let writer: Arc<File> = Arc::new(file.reopen().unwrap());
        let lines = subscriber::layer().with_writer(writer).json().map_event_format(WithSeverity);
        tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), || {
            let _entered = tracing::info_span!("rpc", method = "Score").entered();
            tracing::warn!(shard = 3, "late");
            tracing::info!("over");
        });
        let text = std::fs::read_to_string(file.path()).unwrap();
        let lines: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!((&lines[0]["severity"], &lines[0]["level"]), (&"WARNING".into(), &"WARN".into()), "{text}");
        assert_eq!((&lines[0]["fields"]["shard"], &lines[0]["span"]["method"]), (&3.into(), &"Score".into()), "{text}");
        assert_eq!((lines.len(), &lines[1]["severity"]), (2, &"INFO".into()), "{text}");
    }
}
