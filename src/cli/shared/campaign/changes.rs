//! Changes of a campaign's settings in words.

use crate::shared::{
    look::{in_line, money},
    time,
};
use andante_api::v1::{CampaignChange, FieldChange};

/// What an entry of the log did, in a line for each setting.
pub(crate) fn what(change: &CampaignChange) -> Vec<String> {
    match (change.created, &change.changes[..]) {
        (true, _) => vec!["created".to_owned()],
        (false, []) => vec!["saved without a difference".to_owned()],
        (false, changes) => lines(changes),
    }
}

/// Changes in a line each.
pub(crate) fn lines(changes: &[FieldChange]) -> Vec<String> {
    changes.iter().map(line).collect()
}

/// What people call a setting.
pub(crate) fn title(field: &str) -> String {
    match field {
        "hold_ms" => "hold time".to_owned(),
        "track_ids" => "tracks".to_owned(),
        other => other.trim_end_matches("_micros").trim_end_matches("_ms").replace('_', " "),
    }
}

/// `budget 5.00 -> 6.00`, or `tracks: removed a, b; added c`.
fn line(FieldChange { field, before, after }: &FieldChange) -> String {
    let line = match field.as_str() {
        "labels" | "markets" | "surfaces" | "track_ids" => {
            let parts = [("removed", before), ("added", after)].into_iter().filter(|(_, entries)| !entries.is_empty());
            let parts: Vec<String> = parts.map(|(what, entries)| format!("{what} {entries}")).collect();
            format!("{}: {}", title(field), parts.join("; "))
        }
        _ => {
            let shown = |value: &String| match value.parse::<u64>() {
                Ok(0) if field.starts_with("daily_cap") => "none".to_owned(),
                Err(_) if value.is_empty() => (if field == "time_zone" { "UTC" } else { "none" }).to_owned(),
                Ok(micros) if field.ends_with("_micros") => money(micros),
                Ok(ms) if field == "start_ms" || field == "end_ms" => time::show(ms),
                Ok(ms) if field == "late_window_ms" => time::window(ms),
                Ok(ms) if field.ends_with("_ms") => time::length(ms),
                _ => value.clone(),
            };
            format!("{} {} -> {}", title(field), shown(before), shown(after))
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
        assert_eq!(of("late_window_ms", "0", "604800000"), "late window none -> 7 days");
        assert_eq!(of("owner", "a\u{1b}", "b"), "owner a\\u001b -> b");
        assert_eq!(of("track_ids", "a, b", "c"), "tracks: removed a, b; added c");
        assert_eq!(of("markets", "", "SE"), "markets: added SE");
    }
}
