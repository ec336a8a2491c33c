//! A campaign's change log in plain words.

use andante_api::v1::{CampaignChange, FieldChange, ListCampaignChangesResponse};
use andante_ui_shared::{campaign::changes, wording::Wording};

use super::dates;
use crate::text;

pub(super) struct Log {
    /// The time, the author and what changed. The latest comes first.
    pub(super) entries: Vec<(String, String, Vec<String>)>,
    pub(super) omitted: u64,
}

impl Log {
    pub(super) fn new(log: &ListCampaignChangesResponse, time_zone: &str) -> Self {
        let wording = Wording::of_form(&Default::default());
        let entry = |change: &CampaignChange| {
            let who = if change.author.is_empty() { String::new() } else { format!("by {}", change.author) };
            let how = if change.imported { " from a sheet" } else { "" };
            let mut lines = changes::what(change, &wording);
            for (line, field) in lines.iter_mut().zip(&change.changes).filter(|_| !change.created) {
                if let Some(plain) = plain(field, time_zone) {
                    *line = plain;
                }
            }
            (text::time(change.at_ms, time_zone), format!("{who}{how}"), lines)
        };
        Self { entries: log.changes.iter().rev().map(entry).collect(), omitted: log.omitted }
    }
}

/// The changes that the command writes as constants or as moments in UTC.
fn plain(FieldChange { field, before, after }: &FieldChange, time_zone: &str) -> Option<String> {
    let moved = |title: &str, show: fn(u64, &str) -> String| {
        let before = show(before.parse().ok()?, time_zone);
        let after = show(after.parse().ok()?, time_zone);
        Some(format!("{title} {before} → {after}"))
    };
    match (field.as_str(), after.as_str()) {
        ("state", "ACTIVE") => Some("resumed".into()),
        ("state", "PAUSED") => Some("paused".into()),
        ("state", "ENDED") => Some("ended".into()),
        ("state", "DELETING") => Some("deleted".into()),
        ("start_ms", _) => moved("first day", dates::start),
        ("end_ms", _) => moved("last day", dates::end),
        _ => None,
    }
}
