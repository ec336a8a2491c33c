//! `andante opt-in set`, `add` and `withdraw`.

use std::{path::PathBuf, process::ExitCode, sync::Arc, time::Duration};

use andante_api::v1::{OptInList, OptInTrack, SelectionAction, SelectionChange, SelectionDifference};
use andante_client::Client;
use andante_ui_shared::{
    connect::Common,
    exit_code::{self, REFUSED},
    failure::Failure,
    look::{self, bar, counted, in_line},
    opt_in::{self, columns::ListReading, file::Listed},
    output::Output,
    typed,
};
use serde::Serialize;

/// The changed tracks that the text lists, unless it is a dry run.
const TRACKS_SHOWN: usize = 20;

#[derive(Debug, clap::Args)]
#[group(id = "selection_change")]
pub(super) struct Args {
    /// An Excel or CSV file with a column for the tracks and optionally one for their artists, or a plain list with one
    /// track on each line. Use `-` for standard input. A track is an id, or an ISRC that the track register knows.
    file: Option<PathBuf>,
    /// The ids or ISRCs of tracks. Separate several with commas, or repeat the option.
    #[arg(long, value_name = "TRACK,...")]
    track: Vec<String>,
    /// All tracks of this artist. Tracks that are opted in this way come from the register. Repeat the option for
    /// several artists.
    #[arg(long = "artist", value_name = "ARTIST", value_parser = typed::filter)]
    artists: Vec<String>,
    /// All selected tracks for `withdraw`, and otherwise all of the owner's eligible tracks in the register.
    #[arg(long = "all", conflicts_with_all = ["file", "track", "artists"])]
    all_tracks: bool,
    /// The owner. Required unless the access token is bound to only one.
    #[arg(long, value_parser = typed::filter)]
    owner: Option<String>,
    /// When the change takes effect. Months begin at midnight UTC.
    #[arg(long = "from", value_name = "WHEN", value_enum, ignore_case = true, default_value = "now")]
    start: Start,
    #[command(flatten)]
    reading: ListReading,
    /// Show the difference without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Refuse the change unless the selection still has this etag, which a dry run shows. Default: no check.
    #[arg(long, default_value = "", hide_default_value = true)]
    etag: String,
    /// Do not ask before making the change. Without a terminal, withdrawing most of the tracks needs this option.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

/// The options of a change that can promote more.
#[derive(Debug, clap::Args)]
pub(super) struct Promotion {
    /// The markets of the whole selection, or `all`. Default: they stay as they are, which is all at first.
    #[arg(long, value_name = "MARKET,...", value_parser = |typed: &str| opt_in::targets(typed, str::to_uppercase))]
    markets: Option<OptInList>,
    /// The surfaces of the whole selection, or `all`. Default: they stay as they are, which is all at first.
    #[arg(long, value_name = "SURFACE,...", value_parser = |typed: &str| opt_in::targets(typed, str::to_lowercase))]
    surfaces: Option<OptInList>,
    #[command(flatten)]
    pub(super) change: Args,
}

impl From<Args> for Promotion {
    fn from(change: Args) -> Self {
        Self { markets: None, surfaces: None, change }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Start {
    /// At once.
    Now,
    /// When the next month begins.
    NextMonth,
}

#[derive(Serialize)]
struct Changed<'a> {
    dry_run: bool,
    #[serde(flatten)]
    difference: &'a SelectionDifference,
    /// The line of each refused entry in the file, or 0.
    refused_lines: Vec<u64>,
    notes: &'a [String],
}

pub(super) async fn run(action: SelectionAction, args: Promotion, output: Output) -> anyhow::Result<ExitCode> {
    let Promotion { markets, surfaces, change: args } = args;
    let named = typed::list("--track", &args.track)?.unwrap_or_default();
    let sets_targets = action == SelectionAction::Add && (markets.is_some() || surfaces.is_some());
    if args.file.is_none() && named.is_empty() && args.artists.is_empty() && !args.all_tracks && !sets_targets {
        return Err(Failure::usage("name the tracks with a file, --track, --artist or --all").into());
    }
    // A takedown that names each track must not wait for a confirmation.
    let is_takedown =
        action == SelectionAction::Remove && args.file.is_none() && args.artists.is_empty() && !args.all_tracks;
    let file = args.file;
    let reading = args.reading;
    let read = move || file.map(|path| Listed::read(&path, &reading)).transpose();
    let mut listed = tokio::task::spawn_blocking(read).await??.unwrap_or_default();
    listed.notes.iter().for_each(|note| output.note(format_args!("note: {note}")));
    let client = args.common.client()?;
    listed.check_isrcs(&client).await?;
    listed.tracks.extend(named.into_iter().map(|track| OptInTrack { track, artist: String::new() }));
    let mut change = SelectionChange {
        owner: args.owner.unwrap_or_default(),
        action: action.into(),
        from_next_month: args.start == Start::NextMonth,
        markets,
        surfaces,
        artists: args.artists,
        all_tracks: args.all_tracks,
        dry_run: args.dry_run,
        etag: args.etag,
        track_count: None,
        may_withdraw_most: args.yes || is_takedown,
    };
    let tracks = Arc::from(std::mem::take(&mut listed.tracks));
    let send = async |change| send(&client, change, Arc::clone(&tracks), &listed, output).await;
    let mut is_shown = false;
    if !args.dry_run && !args.yes && output.can_ask() {
        let difference = send(SelectionChange { dry_run: true, ..change.clone() }).await?;
        if !difference.is_unchanged {
            output.note(describe(&difference, &listed, TRACKS_SHOWN));
            if output.confirm("Change the selection?".to_owned()).await? != Some(true) {
                return Err(Failure::new(REFUSED, "nothing was changed").into());
            }
            is_shown = true;
        }
        change.etag = difference.before.unwrap_or_default().etag;
    }
    let difference = &send(change).await?;
    let refused_lines = difference.refused.iter().map(|refused| listed.line(refused)).collect();
    output.result(&Changed { dry_run: args.dry_run, difference, refused_lines, notes: &listed.notes }, |_| {
        let before = difference.before.clone().unwrap_or_default();
        let verdict = match (difference.is_unchanged, args.dry_run) {
            (true, _) => "the selection stays as it is".to_owned(),
            (false, true) => format!("dry run: nothing was changed. The etag is {}", before.etag),
            (false, false) => format!("the selection of {} was changed", in_line(&before.owner)),
        };
        let shown_max = if args.dry_run { usize::MAX } else { TRACKS_SHOWN };
        if is_shown { verdict } else { format!("{}\n{verdict}", describe(difference, &listed, shown_max)) }
    })?;
    let highest = if difference.refused_total > 0 { REFUSED } else { 0 };
    Ok(ExitCode::from(exit_code::of_many(highest, !args.dry_run && !difference.is_unchanged)))
}

async fn send(
    client: &Client,
    change: SelectionChange,
    tracks: Arc<[OptInTrack]>,
    listed: &Listed,
    output: Output,
) -> anyhow::Result<SelectionDifference> {
    let waiting = bar(output.is_json(), None, "{spinner} comparing the tracks with the selection {elapsed}");
    waiting.enable_steady_tick(Duration::from_millis(200));
    let answer = client.change_selection(change, tracks).await;
    waiting.finish_and_clear();
    Ok(listed.explained(answer?))
}

fn describe(difference: &SelectionDifference, listed: &Listed, shown_max: usize) -> String {
    let after = difference.after.clone().unwrap_or_default();
    let mut lines = vec![super::show::months_table(&after, opt_in::compared(difference, "->"))];
    let mut tracks = look::table(["track", "artist", "change"]);
    for track in difference.tracks.iter().take(shown_max) {
        tracks.add_row([&*in_line(&track.track_id), &in_line(&track.artist), &opt_in::change(track)]);
    }
    let shown = difference.tracks.len().min(shown_max) as u64;
    lines.extend((shown > 0).then(|| tracks.to_string()));
    if difference.changed_count > shown {
        lines.push(format!("and {}", counted(difference.changed_count - shown, "more track")));
    }
    if difference.refused_total > 0 {
        lines.push(format!("{} left out:", counted(difference.refused_total, "row")));
    }
    lines.extend(difference.refused.iter().map(|refused| {
        let line = Some(listed.line(refused)).filter(|line| *line > 0).map(|line| format!("line {line}"));
        let place: Vec<String> =
            line.into_iter().chain(Some(refused.track.clone()).filter(|id| !id.is_empty())).collect();
        format!("  {}", in_line(&format!("{}: {}", place.join(", "), refused.reason)))
    }));
    if let more @ 1.. = difference.refused_total.saturating_sub(difference.refused.len() as u64) {
        lines.push(format!("  and {more} more"));
    }
    let warnings = difference.warnings.iter().cloned().chain(opt_in::obstacles(&after));
    lines
        .extend(warnings.map(|warning| format!("warning: {}", Vec::from_iter(warning.lines().map(in_line)).join(" "))));
    lines.join("\n")
}
