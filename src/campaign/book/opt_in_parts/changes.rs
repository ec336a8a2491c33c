//! Describes the changes of an opt-in part for its change log and for the feed. Its budget and its flight mean nothing to its
//! owner, so they are left out.

use super::only_in;
use crate::proto::{FieldChange, Spec};

/// The tracks of one change that a change log names. The opt-in part's own log has all of them.
const TRACKS_LOGGED: usize = 10;
/// The fields that list tracks.
pub(in crate::book) const TRACK_FIELDS: [&str; 2] = ["track_ids", "next_track_ids"];

/// The changes for the change log.
pub(super) fn logged(before: &Spec, after: &Spec) -> Vec<FieldChange> {
    let shortened = |tracks: Vec<&str>| match tracks.split_at_checked(TRACKS_LOGGED) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => tracks.join(", "),
    };
    let mut changes = tracks(before, after, shortened);
    changes.extend(targets(before, after));
    let terms = |spec: &Spec| {
        [
            ("billable", spec.billable().as_str_name().trim_start_matches("KIND_").to_owned()),
            ("min_stream_ms", spec.min_stream_ms.to_string()),
            ("hold_ms", spec.hold_ms.to_string()),
            ("late_window_ms", spec.late_window_ms.to_string()),
            ("boost_cap", spec.boost_cap.to_string()),
            ("relevance_floor", spec.relevance_floor.to_string()),
            ("relative_floor", spec.relative_floor.to_string()),
            ("frequency_cap", spec.frequency_cap.to_string()),
            ("frequency_window_ms", spec.frequency_window_ms.to_string()),
        ]
    };
    let pairs = terms(before).into_iter().zip(terms(after));
    changes.extend(pairs.filter(|(old, new)| old != new).map(|((field, old), (_, new))| change(field, old, new)));
    changes
}

/// The first settings of a new opt-in part, apart from its tracks.
pub(in crate::book) fn first(spec: &Spec) -> Vec<FieldChange> {
    let artist = spec.opt_in.as_ref().map(|opt_in| change("opt_in_artist", String::new(), opt_in.artist.clone()));
    artist.into_iter().chain(targets(&Spec::default(), spec)).collect()
}

/// The removed and the added tracks of both months.
pub(in crate::book) fn tracks(before: &Spec, after: &Spec, text: impl Fn(Vec<&str>) -> String) -> Vec<FieldChange> {
    let lists = months(before, after).into_iter().zip(TRACK_FIELDS).map(|((old, new), field)| {
        let is_changed = old.tracks != new.tracks;
        let [removed, added] = [only_in(&old.tracks, &new.tracks), only_in(&new.tracks, &old.tracks)];
        is_changed.then(|| change(field, text(removed), text(added)))
    });
    lists.flatten().collect()
}

/// The removed and the added markets and surfaces of both months.
fn targets(before: &Spec, after: &Spec) -> Vec<FieldChange> {
    let mut changes = Vec::new();
    for ((old, new), prefix) in months(before, after).into_iter().zip(["", "next_"]) {
        for (field, old, new) in [("markets", old.markets, new.markets), ("surfaces", old.surfaces, new.surfaces)] {
            if old != new {
                let [removed, added] = [only_in(&old, &new), only_in(&new, &old)].map(|list| list.join(", "));
                changes.push(change(&format!("{prefix}{field}"), removed, added));
            }
        }
    }
    changes
}

/// The settings before and after a change for this month, and for the next one if either has its own.
fn months(before: &Spec, after: &Spec) -> Vec<(Spec, Spec)> {
    let mut months = vec![(before.clone(), after.clone())];
    if before.next_month().or(after.next_month()).is_some() {
        let mut before = before.clone();
        let mut after = after.clone();
        before.renew();
        after.renew();
        months.push((before, after));
    }
    months
}

fn change(field: &str, before: String, after: String) -> FieldChange {
    FieldChange { field: field.into(), before, after, before_hash: 0 }
}
