//! Compares two selections.

use andante_api::v1::{MonthDifference, SelectionDifference, TrackChange, TrackDifference};
use andante_base::work::checkpoint;

use super::{Carrier, NEXT_MONTH, Selection, THIS_MONTH};

/// The tracks that a difference lists. With the longest ids and artists, they still fit into a response.
const LISTED_MAX: usize = 5_000;

/// What changes between two selections. The result has no summaries yet.
pub async fn difference(before: &Selection, after: &Selection) -> SelectionDifference {
    let old = before.homes().await;
    let new = after.homes().await;
    let mut months = [MonthDifference::default(); 2];
    let mut changed_count = 0;
    let mut removed = Vec::new();
    let mut others = Vec::new();
    for track in old.keys().chain(new.keys().filter(|track| !old.contains_key(*track))) {
        checkpoint().await;
        let [old, new] = [&old, &new].map(|homes| homes.get(track).copied().unwrap_or_default());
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
            let carrier = old.into_iter().chain(new).flatten().next_back();
            list.push(TrackDifference {
                track_id: track.to_string(),
                artist: carrier.map(|carrier| carrier.artist.clone()).unwrap_or_default(),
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

fn change(before: Option<&Carrier>, after: Option<&Carrier>) -> TrackChange {
    match (before, after) {
        (None, Some(_)) => TrackChange::Added,
        (Some(_), None) => TrackChange::Removed,
        (Some(before), Some(after)) if before.artist != after.artist => TrackChange::Regrouped,
        _ => TrackChange::Unspecified,
    }
}
