//! Changes of a campaign's settings in words.

use andante_api::{
    settings,
    v1::{CampaignChange, FieldChange},
};
use andante_base::words;

use crate::{look::in_line, wording::Wording};

/// What an entry of the log did, in a line for each setting.
pub fn what(change: &CampaignChange, wording: &Wording) -> Vec<String> {
    match (change.created, &change.changes[..]) {
        (true, _) => vec!["created".to_owned()],
        (false, []) => vec!["saved without a difference".to_owned()],
        (false, changes) => lines(changes, wording),
    }
}

/// Changes in a line each.
pub fn lines(changes: &[FieldChange], wording: &Wording) -> Vec<String> {
    changes.iter().map(|change| line(change, wording.arrow())).collect()
}

/// What people call a setting. The field `state` and the settings of a newer node keep their names.
pub fn title(field: &str) -> String {
    settings::named(field).map_or_else(|| field.to_owned(), |setting| setting.title())
}

/// `budget 5.00 -> 6.00`, or `tracks: removed a, b; added c`.
fn line(FieldChange { field, before, after }: &FieldChange, arrow: &str) -> String {
    let line = match settings::named(field) {
        Some(setting) if setting.kind.is_list() => {
            let parts = [("removed", before), ("added", after)].into_iter().filter(|(_, entries)| !entries.is_empty());
            let parts: Vec<String> = parts.map(|(what, entries)| format!("{what} {entries}")).collect();
            format!("{}: {}", title(field), parts.join("; "))
        }
        None if field == "barred_tracks" => {
            let parts =
                [("barred", after), ("no longer barred", before)].into_iter().filter(|(_, ids)| !ids.is_empty());
            parts.map(|(what, ids)| format!("{what}: {ids}")).collect::<Vec<_>>().join("; ")
        }
        setting => {
            let shown = |text: &String| setting.map_or_else(|| text.clone(), |setting| words::value(setting, text));
            format!("{} {} {arrow} {}", title(field), shown(before), shown(after))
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
            line(&FieldChange { field: field.into(), before: before.into(), after: after.into() }, "->")
        };
        assert_eq!(of("budget_micros", "5000000", "6500000"), "budget 5.00 -> 6.50");
        assert_eq!(of("end_ms", "1767225600000", "1767312000000"), "end 2026-01-01T00:00:00Z -> 2026-01-02T00:00:00Z");
        assert_eq!(of("hold_ms", "60000", "90000"), "hold time 1 minute -> 90 seconds");
        assert_eq!(of("late_window_ms", "0", "604800000"), "late window none -> 7 days");
        assert_eq!(of("owner", "a\u{1b}", "b"), "owner a\\u001b -> b");
        assert_eq!(of("track_ids", "a, b", "c"), "tracks: removed a, b; added c");
        assert_eq!(of("state", "ACTIVE", "PAUSED"), "state ACTIVE -> PAUSED");
        assert_eq!(of("markets", "", "SE"), "markets: added SE");
        assert_eq!(of("barred_tracks", "a", "b (not eligible)"), "barred: b (not eligible); no longer barred: a");
    }
}
