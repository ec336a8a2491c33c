//! `andante forecast`.

mod view;

use std::{path::PathBuf, process::ExitCode, sync::Arc, time::Duration};

use andante_api::v1::{
    ForecastCampaignsRequest, ForecastCampaignsResponse, OptInList, PlannedOptIn, SuggestTracksRequest,
};
use andante_client::Client;
use andante_ui_shared::{
    campaign::{
        file,
        import::{Checked, Options, only_owner},
        sheet::{Findings, Reading},
    },
    connect::Common,
    failure::Failure,
    forecast::{CAMPAIGNS_MAX, TRACKS_MAX},
    look::{bar, in_line, thousands},
    opt_in::{self, columns::ListReading, file::Listed},
    output::Output,
    time, typed,
    wording::Wording,
};
use clap::Subcommand;
use indicatif::ProgressBar;

use super::{campaign::Edit, spec_args::SpecArgs};

#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    arg_required_else_help = true,
    after_help = "Examples:
  andante forecast --track nl-01,nl-02 --end +30d
  andante forecast --track nl-01 --market SE --end +30d --budget 500.00 --price 0.02
  andante forecast --track nl-new --like nl-01 --start +7d --end +37d"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    spec: SpecArgs,
    #[command(flatten)]
    like: Like,
    #[command(flatten)]
    common: Common,
}

// One value per process: its size does not matter.
#[allow(clippy::large_enum_variant)]
#[derive(Debug, Subcommand)]
enum Command {
    /// Forecast a campaign as it is, or with the options of `campaign update`.
    #[command(after_help = "Examples:
  andante forecast edit spring-ep
  andante forecast edit spring-ep --budget 650.00 --add-track nl-03")]
    Edit(EditArgs),
    /// Forecast all campaigns of a file that `campaign import` reads.
    ///
    /// The campaigns compete with each other. One whose name exists is forecast as an edit.
    #[command(after_help = "Examples:
  andante forecast sheet plan.xlsx --time-zone Europe/Stockholm")]
    Sheet(SheetArgs),
    /// Forecast the plays that an opt-in of tracks would add.
    #[command(after_help = "Examples:
  andante forecast opt-in catalogue.csv --owner northlight
  andante forecast opt-in --artist \"Asta Lind\" --owner northlight --period 7d")]
    OptIn(OptInArgs),
    /// List an owner's tracks that would gain the most plays from promotion.
    #[command(after_help = "Examples:
  andante forecast suggest --owner northlight
  andante forecast suggest --owner northlight --markets SE,NO --skip-promoted")]
    Suggest(SuggestArgs),
}

#[derive(Debug, clap::Args)]
struct Like {
    /// The id or ISRC of an older track. Tracks with too little traffic, such as new releases, are forecast like it.
    #[arg(long = "like", value_name = "TRACK", value_parser = typed::filter)]
    like_track_id: Option<String>,
}

#[derive(Debug, clap::Args)]
struct EditArgs {
    /// The name of the campaign.
    #[arg(value_parser = typed::text)]
    name: String,
    #[command(flatten)]
    edit: Edit,
    #[command(flatten)]
    like: Like,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct SheetArgs {
    /// The Excel, CSV or JSON file, or `-` for standard input.
    file: PathBuf,
    #[command(flatten)]
    reading: Reading,
    #[command(flatten)]
    like: Like,
    #[command(flatten)]
    common: Common,
}

/// Whose tracks are promoted where, and for how long.
#[derive(Debug, clap::Args)]
struct Scope {
    /// The owner of the tracks. It can be left out if the access token is bound to only one.
    #[arg(long, value_parser = typed::filter)]
    owner: Option<String>,
    /// The ids or ISRCs of tracks. Separate several with commas, or repeat the option.
    #[arg(long = "track", value_name = "TRACK,...")]
    track_ids: Vec<String>,
    /// The markets to promote in. Default: all.
    #[arg(long, visible_alias = "market", value_name = "MARKET,...")]
    #[arg(value_parser = |typed: &str| opt_in::targets(typed, str::to_uppercase))]
    markets: Option<OptInList>,
    /// The surfaces to promote on. Default: all.
    #[arg(long, visible_alias = "surface", value_name = "SURFACE,...")]
    #[arg(value_parser = |typed: &str| opt_in::targets(typed, str::to_lowercase))]
    surfaces: Option<OptInList>,
    /// The length of time that the figures cover, at most 366d.
    #[arg(long = "period", value_name = "TIME", default_value = "30d", value_parser = time::duration)]
    period_ms: u64,
}

#[derive(Debug, clap::Args)]
struct OptInArgs {
    /// A file with tracks as `opt-in set` reads it, or `-` for standard input.
    file: Option<PathBuf>,
    #[command(flatten)]
    reading: ListReading,
    /// All tracks that the register has of this artist. Repeat the option for several artists.
    #[arg(long = "artist", value_name = "ARTIST", value_parser = typed::filter)]
    artists: Vec<String>,
    /// All of the owner's eligible tracks in the register.
    #[arg(long = "all", conflicts_with_all = ["file", "track_ids", "artists"])]
    all_tracks: bool,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    like: Like,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct SuggestArgs {
    #[command(flatten)]
    scope: Scope,
    /// Leave out the tracks that the owner already promotes.
    #[arg(long)]
    skip_promoted: bool,
    /// The largest number of tracks to list, at most 1000.
    #[arg(long = "limit", value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    max_tracks: u32,
    #[command(flatten)]
    common: Common,
}

impl Args {
    pub(crate) fn json(&self) -> bool {
        let common = match &self.command {
            None => &self.common,
            Some(Command::Edit(args)) => &args.common,
            Some(Command::Sheet(args)) => &args.common,
            Some(Command::OptIn(args)) => &args.common,
            Some(Command::Suggest(args)) => &args.common,
        };
        common.json
    }
}

pub(crate) async fn run(args: Args, wording: Wording) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json());
    match args.command {
        None => new(args.spec, args.like, &args.common, wording, output).await?,
        Some(Command::Edit(args)) => edit(args, wording, output).await?,
        Some(Command::Sheet(args)) => sheet(args, wording, output).await?,
        Some(Command::OptIn(args)) => of_opt_in(args, output).await?,
        Some(Command::Suggest(args)) => suggest(args, output).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn new(spec: SpecArgs, like: Like, common: &Common, wording: Wording, output: Output) -> anyhow::Result<()> {
    let settings = spec.read()?;
    let client = common.client()?;
    say_notes(&client, &settings.findings, output).await?;
    let request = ForecastCampaignsRequest { spec: Some(settings.spec), ..Default::default() };
    let forecast = of_campaigns(&client, vec![request], like, &wording.with_file(&settings.file_names), output).await?;
    output.result(&forecast, view::one)
}

async fn edit(args: EditArgs, wording: Wording, output: Output) -> anyhow::Result<()> {
    let client = args.common.client()?;
    // Without this, the forecast of a mistyped name would be that of a new campaign.
    client.get_campaign(&args.name).await?;
    let (update, wording) = args.edit.request(&client, &args.name, wording, output).await?;
    let mut given = update.update_mask.unwrap_or_default();
    // An empty mask would mean that all settings are given.
    if given.paths.is_empty() {
        given.paths.push("name".to_owned());
    }
    let request =
        ForecastCampaignsRequest { spec: update.spec, given: Some(given), update: true, ..Default::default() };
    output.result(&of_campaigns(&client, vec![request], args.like, &wording, output).await?, view::one)
}

async fn sheet(args: SheetArgs, wording: Wording, output: Output) -> anyhow::Result<()> {
    let path = args.file.clone();
    let options = Options { reading: args.reading, ..Options::default() };
    let read = bar(output.is_json(), None, "{spinner} {pos} campaigns read");
    let mut checked = tokio::task::spawn_blocking(move || Checked::read(&path, &options, &read)).await??;
    let refuse = |why: &str| Failure::usage(format!("{}: {why}", args.file.display()));
    let Some(planned) = checked.take_planned() else {
        let [campaigns, tracks] = [CAMPAIGNS_MAX, TRACKS_MAX].map(|most| thousands(most as u64));
        let why = format!("a forecast covers at most {campaigns} campaigns with {tracks} tracks. Split the file");
        return Err(refuse(&why).into());
    };
    checked.left_out().iter().for_each(|why| output.note(format_args!("warning: {}", in_line(why))));
    if planned.is_empty() {
        return Err(refuse("the file has no campaign to forecast").into());
    }
    let client = args.common.client()?;
    say_notes(&client, &checked.findings, output).await?;
    let (lines, campaigns): (Vec<u64>, Vec<_>) =
        planned.into_iter().map(|(index, campaign)| (checked.lines[index as usize], campaign)).unzip();
    let wording = wording.with_file(&checked.findings.file_names);
    let forecast = of_campaigns(&client, campaigns, args.like, &wording, output).await?;
    output.result(&forecast, |forecast| view::many(forecast, &lines))
}

async fn of_campaigns(
    client: &Client,
    mut campaigns: Vec<ForecastCampaignsRequest>,
    like: Like,
    wording: &Wording,
    output: Output,
) -> anyhow::Result<ForecastCampaignsResponse> {
    let owner = only_owner(client).await?;
    let like_track_id = like.like_track_id.unwrap_or_default();
    for campaign in &mut campaigns {
        campaign.like_track_id.clone_from(&like_track_id);
        if let Some(spec) = campaign.spec.as_mut().filter(|spec| spec.owner.is_empty()) {
            spec.owner.clone_from(&owner);
        }
    }
    let waiting = spinner(output);
    let answer = client.forecast_campaigns(Arc::from(campaigns)).await;
    waiting.finish_and_clear();
    Ok(answer.map_err(|error| Failure::from(error).worded(wording))?)
}

async fn of_opt_in(args: OptInArgs, output: Output) -> anyhow::Result<()> {
    let OptInArgs { file, reading, artists, all_tracks, scope, like, common } = args;
    let mut tracks = typed::list("--track", &scope.track_ids)?.unwrap_or_default();
    if file.is_none() && tracks.is_empty() && artists.is_empty() && !all_tracks {
        return Err(Failure::usage("name the tracks with a file, --track, --artist or --all").into());
    }
    let read = move || file.map(|path| Listed::read(&path, &reading)).transpose();
    let listed = tokio::task::spawn_blocking(read).await??.unwrap_or_default();
    listed.notes.iter().for_each(|note| output.note(format_args!("note: {note}")));
    listed.unread().iter().for_each(|why| output.note(format_args!("warning: {}", in_line(why))));
    tracks.extend(listed.tracks.into_iter().map(|row| row.track).filter(|track| !track.is_empty()));
    let planned = PlannedOptIn {
        owner: scope.owner.unwrap_or_default(),
        markets: entries(scope.markets),
        surfaces: entries(scope.surfaces),
        period_ms: scope.period_ms,
        artists,
        all_tracks,
        like_track_id: like.like_track_id.unwrap_or_default(),
    };
    let client = common.client()?;
    let waiting = spinner(output);
    let answer = client.forecast_opt_in(planned, Arc::from(tracks)).await;
    waiting.finish_and_clear();
    output.result(&answer?, view::opt_in)
}

async fn suggest(args: SuggestArgs, output: Output) -> anyhow::Result<()> {
    let SuggestArgs { scope, skip_promoted, max_tracks, common } = args;
    let request = SuggestTracksRequest {
        owner: scope.owner.unwrap_or_default(),
        track_ids: typed::list("--track", &scope.track_ids)?.unwrap_or_default(),
        markets: entries(scope.markets),
        surfaces: entries(scope.surfaces),
        period_ms: scope.period_ms,
        max_tracks,
        skip_promoted,
    };
    let client = common.client()?;
    let waiting = spinner(output);
    let answer = client.suggest_tracks(request).await;
    waiting.finish_and_clear();
    output.result(&answer?, view::suggestions)
}

fn entries(list: Option<OptInList>) -> Vec<String> {
    list.unwrap_or_default().entries
}

fn spinner(output: Output) -> ProgressBar {
    let waiting = bar(output.is_json(), None, "{spinner} reading the counted traffic {elapsed}");
    waiting.enable_steady_tick(Duration::from_millis(200));
    waiting
}

async fn say_notes(client: &Client, findings: &Findings, output: Output) -> anyhow::Result<()> {
    file::notes(client, findings).await?.iter().for_each(|note| output.note(format_args!("note: {}", in_line(note))));
    Ok(())
}
