//! Shows the events and the errors of the exporter and of a compaction.

use andante_feed::{ExportError, ExportEvent, Gap};
use andante_ui_shared::{failure::Failure, look::counted, output::Output};
use serde_json::{Value, json};

use super::{read, values};

/// Prints an event. New files go to standard output, and other events go to standard error. With `--json`, all events
/// go to standard output.
pub(super) fn report(event: &ExportEvent<'_>, output: Output) {
    let (value, text) = describe(event);
    if output.is_json() || matches!(event, ExportEvent::Wrote { .. } | ExportEvent::Merged { .. }) {
        // A service keeps running even if its output is closed.
        let _unread = output.next(&value, |_| text);
    } else {
        output.note(text);
    }
}

fn describe(event: &ExportEvent<'_>) -> (Value, String) {
    match event {
        ExportEvent::Created(name) => (json!({"event": "created", "reader": name}), read::created(name)),
        ExportEvent::Wrote { path, rows, bytes } => (
            json!({"event": "wrote", "path": path, "rows": rows, "bytes": bytes}),
            format!("wrote {path}: {}, {}", counted(*rows as u64, "row"), values::size(*bytes as u64)),
        ),
        ExportEvent::Gap { shard, positions } => (
            json!({"event": "gap", "shard": shard, "position": positions.start, "until_position": positions.end}),
            read::gap(*shard, positions),
        ),
        ExportEvent::HeldByGaps(gaps) => (
            json!({"event": "held", "gaps": Value::from_iter(gaps.iter().map(gap_value))}),
            format!(
                "warning: the markers do not move, because of {}. `andante feed gaps` shows what was lost",
                counted(gaps.len() as u64, "gap")
            ),
        ),
        ExportEvent::Completed(date) => {
            (json!({"event": "completed", "date": date.to_string()}), format!("Marked {date} as complete."))
        }
        ExportEvent::Merged { path, files, rows, bytes } => (
            json!({"event": "merged", "path": path, "files": files, "rows": rows, "bytes": bytes}),
            format!(
                "merged {} into {path}: {}, {}",
                counted(*files as u64, "file"),
                counted(*rows as u64, "row"),
                values::size(*bytes as u64)
            ),
        ),
        ExportEvent::Skipped(error) => {
            (json!({"event": "skipped", "message": error.to_string()}), format!("warning: {error}"))
        }
        ExportEvent::Recording => (json!({"event": "recording"}), "The nodes are recording decisions.".to_owned()),
        ExportEvent::Dropped(records) => (
            json!({"event": "dropped", "records": records}),
            format!(
                "warning: dropped {} of the decision log. If the target is working, give --decisions a smaller share",
                counted(*records, "record")
            ),
        ),
        ExportEvent::Unreachable(node_id) => (
            json!({"event": "unreachable", "node_id": node_id}),
            format!("warning: node {node_id} does not answer, so some of its decisions may be missing"),
        ),
        ExportEvent::Failed(error) => {
            let why = match error {
                ExportError::Cluster(error) => Failure::from(error.clone()).to_string(),
                error => error.to_string(),
            };
            (json!({"event": "failed", "message": why}), format!("warning: {why} (will be retried)"))
        }
    }
}

pub(super) fn gap_value(gap: &Gap) -> Value {
    json!({
        "name": gap.to_string(),
        "date": gap.date.to_string(),
        "shard": gap.shard,
        "position": gap.positions.start,
        "until_position": gap.positions.end,
        "recovery": gap.is_recovery(),
        "accepted": gap.is_accepted,
    })
}
