//! What a change of an owner's selection does, with its forecast. A click in the catalogue and a file both lead here.

use andante_api::v1::{
    OptInTrack, PlannedOptIn, Selection, SelectionAction, SelectionChange, SelectionDifference, TrackChange,
    TrackDifference,
};
use andante_base::calendar;
use andante_ui_shared::opt_in;
use askama::Template;

use super::{
    control::Message,
    forecast::Panel,
    tracks,
    words::{self, counted},
};
use crate::{text, visit::Visit};

/// The changed tracks and the refused rows that a page lists.
pub(super) const LISTED_MAX: usize = 200;

#[derive(Debug, Template)]
#[template(path = "editing/difference.html")]
pub(super) struct Difference {
    /// The change in a sentence or two.
    summary: String,
    months: [String; 2],
    /// A title, and a value for each month.
    facts: Vec<(String, [String; 2])>,
    warnings: Vec<Message>,
    forecast: Option<Panel>,
    /// The title, the artist and the change of each listed track.
    tracks: Vec<[String; 3]>,
    changed_count: u64,
    /// The line, the track and the reason of each listed entry that was left out.
    pub(super) refused: Vec<[String; 3]>,
    refused_total: u64,
}

/// The first day of a selection's next month.
pub(super) fn next_month(selection: &Selection) -> String {
    words::long_day(calendar::date(calendar::day_at(&words::zone(""), selection.next_month_ms)))
}

/// Why the visitor cannot opt in any tracks, if that is so.
pub(super) fn obstacle(selection: &Selection) -> Option<String> {
    let why = match (selection.max_tracks, selection.stopped.as_str()) {
        (0, _) => "Your terms do not allow opt-ins.".to_owned(),
        (_, "") => return None,
        (_, stopped) => format!("No opted-in track is promoted at the moment. {}", text::sentence(stopped)),
    };
    Some(format!("{why} Only the operator of the music service can change that."))
}

impl Difference {
    /// `named` has the tracks of the change. Only a dry run gets a forecast.
    pub(super) async fn new(
        visit: &Visit,
        change: &SelectionChange,
        named: &[OptInTrack],
        difference: &SelectionDifference,
    ) -> Self {
        let after = difference.after.clone().unwrap_or_default();
        let listed = &difference.tracks[..difference.tracks.len().min(LISTED_MAX)];
        let ids: Vec<String> = listed.iter().map(|track| track.track_id.clone()).collect();
        let forecast = async {
            let (planned, ids, is_withdrawn) = planned(change, named, difference).filter(|_| change.dry_run)?;
            Some(Panel::of_opt_in(visit, planned, ids, is_withdrawn).await)
        };
        let (known, forecast) = tokio::join!(Box::pin(tracks::read(visit, &ids)), Box::pin(forecast));
        let row = |(entry, track): (tracks::Entry, &TrackDifference)| {
            [entry.title, track.artist.clone(), text::capitalised(&opt_in::change(track))]
        };
        let refused = difference.refused.iter().take(LISTED_MAX);
        let facts = opt_in::compared(difference, "→").into_iter();
        Self {
            summary: summary(difference, &next_month(&after), change.dry_run),
            months: ["Now".to_owned(), format!("From {}", next_month(&after))],
            facts: facts.map(|(title, values)| (text::capitalised(title), values)).collect(),
            warnings: Message::all(&[difference.warnings.clone(), opt_in::obstacles(&after)].concat()),
            forecast,
            tracks: tracks::entries(&ids, known.as_deref()).into_iter().zip(listed).map(row).collect(),
            changed_count: difference.changed_count,
            refused: refused
                .map(|one| [(one.index + 1).to_string(), one.track.clone(), text::plain(&one.reason)])
                .collect(),
            refused_total: difference.refused_total,
        }
    }
}

fn summary(difference: &SelectionDifference, next_month: &str, is_dry: bool) -> String {
    let [this, next] = [difference.this_month, difference.next_month].map(Option::unwrap_or_default);
    let verbs = if is_dry { ["opts in", "withdraws"] } else { ["has opted in", "has withdrawn"] };
    let mut sentences = Vec::new();
    for (verb, now, later) in [(verbs[0], this.added, next.added), (verbs[1], this.removed, next.removed)] {
        match (now, later) {
            (0, 0) => {}
            (0, _) => sentences.push(format!("This {verb} {} from {next_month}.", counted(later, "track"))),
            _ => sentences.push(format!("This {verb} {} at once.", counted(now, "track"))),
        }
    }
    sentences.join(" ")
}

/// The request for the forecast of the added tracks. If none is added, it has the withdrawn ones, and the last result is
/// true.
fn planned(
    change: &SelectionChange,
    named: &[OptInTrack],
    difference: &SelectionDifference,
) -> Option<(PlannedOptIn, Vec<String>, bool)> {
    let [this, next] = [difference.this_month, difference.next_month].map(Option::unwrap_or_default);
    let after = difference.after.clone()?;
    let targets = after.next_month?.targets.unwrap_or_default();
    let mut planned =
        PlannedOptIn { owner: after.owner, markets: targets.markets, surfaces: targets.surfaces, ..Default::default() };
    let kind = if this.added + next.added > 0 { TrackChange::Added } else { TrackChange::Removed };
    let is_meant = |track: &&TrackDifference| track.this_month() == kind || track.next_month() == kind;
    let mut ids: Vec<String> = difference.tracks.iter().filter(is_meant).map(|track| track.track_id.clone()).collect();
    if difference.changed_count > difference.tracks.len() as u64 {
        // The difference is cut short, so only the tracks that the change names can be forecast.
        if kind == TrackChange::Removed && change.action() != SelectionAction::Remove {
            return None;
        }
        (planned.artists, planned.all_tracks) = (change.artists.clone(), change.all_tracks);
        ids = named.iter().map(|entry| entry.track.clone()).collect();
    } else if ids.is_empty() {
        return None;
    }
    Some((planned, ids, kind == TrackChange::Removed))
}
