//! What an update or import changed, for people.

use crate::{
    look::{in_line, money},
    time,
};
use andante_api::v1::FieldChange;

/// Changes in a line each.
pub(super) fn lines(changes: &[FieldChange]) -> Vec<String> {
    changes.iter().map(line).collect()
}

/// `budget 5.00 -> 6.00`, or `tracks: removed a, b; added c`.
fn line(FieldChange { field, before, after }: &FieldChange) -> String {
    let line = match field.as_str() {
        "labels" | "markets" | "surfaces" | "track_ids" => {
            let parts = [("removed", before), ("added", after)].into_iter().filter(|(_, entries)| !entries.is_empty());
            let parts: Vec<String> = parts.map(|(what, entries)| format!("{what} {entries}")).collect();
            format!("{}: {}", field.replace("track_ids", "tracks"), parts.join("; "))
        }
        _ => {
            let name = match field.as_str() {
                "hold_ms" => "hold time".to_owned(),
                other => other.trim_end_matches("_micros").trim_end_matches("_ms").replace('_', " "),
            };
            let shown = |value: &String| match value.parse::<u64>() {
                Ok(micros) if field.ends_with("_micros") => money(micros),
                Ok(ms) if field == "start_ms" || field == "end_ms" => time::show(ms),
                Ok(ms) if field.ends_with("_ms") => time::length(ms),
                _ => value.clone(),
            };
            format!("{name} {} -> {}", shown(before), shown(after))
        }
    };
    in_line(&line).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_told_as_people_know_the_settings() {
        let of = |field: &str, before: &str, after: &str| {
            line(&FieldChange { field: field.into(), before: before.into(), after: after.into() })
        };
        assert_eq!(of("budget_micros", "5000000", "6500000"), "budget 5.00 -> 6.50");
        assert_eq!(of("end_ms", "1767225600000", "1767312000000"), "end 2026-01-01T00:00:00Z -> 2026-01-02T00:00:00Z");
        assert_eq!(of("hold_ms", "60000", "90000"), "hold time 1 minute -> 90 seconds");
        assert_eq!(of("owner", "a\u{1b}", "b"), "owner a\\u001b -> b");
        assert_eq!(of("track_ids", "a, b", "c"), "tracks: removed a, b; added c");
        assert_eq!(of("markets", "", "SE"), "markets: added SE");
    }
}
