//! Compares two selections.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{MonthDifference, SelectionDifference, TrackChange, TrackDifference};
use andante_base::work::checkpoint;

use super::{NEXT_MONTH, OptInPart, Selection, THIS_MONTH};

/// The tracks that a difference lists. With the longest ids and artists, they still fit into a response.
const LISTED_MAX: usize = 5_000;

/// What changes between two selections. The result has no summaries yet.
pub async fn difference(before: &Selection, after: &Selection) -> SelectionDifference {
    let touched = touched_tracks(before, after).await;
    let old = before.homes(|track| touched.contains(track)).await;
    let new = after.homes(|track| touched.contains(track)).await;
    let mut months = [MonthDifference::default(); 2];
    let mut changed_count = 0;
    let mut removed = Vec::new();
    let mut others = Vec::new();
    for track in old.keys().chain(new.keys().filter(|track| !old.contains_key(*track))) {
        checkpoint().await;
        let old = old.get(track).copied().unwrap_or_default().map(|home| home.map(|at| &before.opt_in_parts[at]));
        let new = new.get(track).copied().unwrap_or_default().map(|home| home.map(|at| &after.opt_in_parts[at]));
        let changes = [THIS_MONTH, NEXT_MONTH].map(|month| change(old[month], new[month]));
        if changes == [TrackChange::Unspecified; 2] {
            continue;
        }
        changed_count += 1;
        for (month, change) in months.iter_mut().zip(changes) {
            month.added += u64::from(change == TrackChange::Added);
            month.removed += u64::from(change == TrackChange::Removed);
            month.regrouped += u64::from(change == TrackChange::Regrouped);
        }
        let list = if changes.contains(&TrackChange::Removed) { &mut removed } else { &mut others };
        if list.len() < LISTED_MAX {
            let opt_in_part = old.into_iter().chain(new).flatten().next_back();
            list.push(TrackDifference {
                track_id: track.to_string(),
                artist: opt_in_part.map(|opt_in_part| opt_in_part.artist.clone()).unwrap_or_default(),
                this_month: changes[THIS_MONTH].into(),
                next_month: changes[NEXT_MONTH].into(),
            });
        }
    }
    let keeps_targets = |month| after.len(month) == 0 || before.targets(month) == after.targets(month);
    SelectionDifference {
        this_month: Some(months[THIS_MONTH]),
        next_month: Some(months[NEXT_MONTH]),
        tracks: removed.into_iter().chain(others).take(LISTED_MAX).collect(),
        changed_count,
        is_unchanged: changed_count == 0
            && keeps_targets(THIS_MONTH)
            && keeps_targets(NEXT_MONTH)
            && before.has_mixed_targets() == after.has_mixed_targets(),
        ..SelectionDifference::default()
    }
}

/// The tracks of the opt-in parts that differ. No other track can have changed.
pub(super) async fn touched_tracks<'a>(before: &'a Selection, after: &'a Selection) -> BTreeSet<&'a str> {
    let mut unmatched: BTreeMap<&str, &OptInPart> = before.opt_in_parts.iter().map(|old| (&*old.name, old)).collect();
    let mut differing = Vec::new();
    for new in &after.opt_in_parts {
        checkpoint().await;
        let is_same = |old: &&OptInPart| old.artist == new.artist && old.months == new.months;
        if unmatched.get(&*new.name).is_some_and(is_same) {
            unmatched.remove(&*new.name);
        } else {
            differing.push(new);
        }
    }
    differing.extend(unmatched.into_values());
    let mut touched = BTreeSet::new();
    for opt_in_part in differing {
        checkpoint().await;
        touched.extend(opt_in_part.months.iter().flat_map(|month| &month.tracks).map(String::as_str));
    }
    touched
}

fn change(before: Option<&OptInPart>, after: Option<&OptInPart>) -> TrackChange {
    match (before, after) {
        (None, Some(_)) => TrackChange::Added,
        (Some(_), None) => TrackChange::Removed,
        (Some(before), Some(after)) if before.artist != after.artist => TrackChange::Regrouped,
        _ => TrackChange::Unspecified,
    }
}
