//! Selections and their changes in words, for the commands and the console.

pub mod columns;
pub mod file;

use andante_api::v1::{MonthSelection, OptInList, Selection, SelectionDifference, TrackChange, TrackDifference};
use andante_formats::value;

use super::{look::counted, time};

/// What a person has typed as markets or surfaces. `all` lifts the restriction.
pub fn targets(typed: &str, case: fn(&str) -> String) -> Result<OptInList, String> {
    let entries: Vec<String> = value::list(typed).iter().map(|entry| case(entry)).collect();
    match (entries.iter().any(|entry| entry.eq_ignore_ascii_case("all")), entries.len()) {
        (true, 1) => Ok(OptInList::default()),
        (false, 1..) => Ok(OptInList { entries }),
        _ => Err("write either all or a list".to_owned()),
    }
}

/// Markets or surfaces as text.
pub fn listed(entries: &[String]) -> String {
    if entries.is_empty() { "all".to_owned() } else { entries.join(" ") }
}

/// The titles of a selection's two months.
pub fn months(selection: &Selection) -> [String; 2] {
    let day: String = time::show(selection.next_month_ms).chars().take_while(|letter| *letter != 'T').collect();
    ["now".to_owned(), format!("from {day}")]
}

/// A title, and a value for each month.
pub type Row = (&'static str, [String; 2]);

/// What a selection has in both months.
pub fn facts(selection: &Selection) -> Vec<Row> {
    let months = [&selection.this_month, &selection.next_month].map(|month| month.clone().unwrap_or_default());
    let row = |title, text: fn(&MonthSelection) -> String| (title, months.each_ref().map(text));
    vec![
        row("tracks", |month| month.tracks.to_string()),
        row("artists", |month| month.artists.to_string()),
        row("markets", |month| listed(&month.targets.clone().unwrap_or_default().markets)),
        row("surfaces", |month| listed(&month.targets.clone().unwrap_or_default().surfaces)),
    ]
}

/// The facts before and after a change, and the numbers of tracks that change.
pub fn compared(difference: &SelectionDifference, arrow: &str) -> Vec<Row> {
    let [before, after] = [&difference.before, &difference.after].map(|one| facts(&one.clone().unwrap_or_default()));
    let pair = |old: &String, new: &String| if old == new { new.clone() } else { format!("{old} {arrow} {new}") };
    let compare = |((title, old), (_, new)): (Row, Row)| (title, [pair(&old[0], &new[0]), pair(&old[1], &new[1])]);
    let mut rows: Vec<Row> = before.into_iter().zip(after).map(compare).collect();
    let months = [difference.this_month, difference.next_month].map(Option::unwrap_or_default);
    rows.push(("added", months.map(|month| month.added.to_string())));
    rows.push(("removed", months.map(|month| month.removed.to_string())));
    if months.iter().any(|month| month.regrouped > 0) {
        rows.push(("new artist", months.map(|month| month.regrouped.to_string())));
    }
    rows
}

/// What happens to a track.
pub fn change(track: &TrackDifference) -> String {
    let word = |change| match change {
        TrackChange::Added => "added",
        TrackChange::Removed => "removed",
        TrackChange::Regrouped => "given this artist",
        TrackChange::Unspecified => "",
    };
    match (word(track.this_month()), word(track.next_month())) {
        (this, next) if this == next => this.to_owned(),
        ("", next) => format!("{next} from next month"),
        (this, "") => format!("{this} for this month"),
        (this, next) => format!("{this} for this month, {next} from next month"),
    }
}

/// What keeps a selection or some of its tracks from being promoted.
pub fn obstacles(selection: &Selection) -> Vec<String> {
    let has_tracks = [&selection.this_month, &selection.next_month].into_iter().flatten().any(|month| month.tracks > 0);
    let whole =
        (has_tracks && !selection.stopped.is_empty()).then(|| format!("nothing is promoted: {}", selection.stopped));
    let some = (selection.stopped_tracks > 0).then(|| {
        let tracks = counted(selection.stopped_tracks, "track");
        andante_base::words::with_remedy(
            &format!("{tracks} cannot be promoted now"),
            "`andante opt-in show --by track` says why",
        )
    });
    whole.into_iter().chain(some).collect()
}
