//! `andante campaign`.

mod bulk;
mod changes;
mod explain;
mod export;
mod force;
mod import;
mod list;
mod state;
mod update;
mod watch;

use std::process::ExitCode;

use andante_api::{
    settings::{Kind, SETTINGS, Setting},
    v1::{self, BillableKind, Campaign, CampaignPhase, CampaignState},
};
use andante_base::words;
use andante_ui_shared::{
    blocks::Blocks,
    campaign::{
        file,
        list::{explanation, pace},
    },
    connect::Common,
    failure::{Failure, REFUSED},
    forecast, json,
    look::{counted, first_of, in_line, money},
    output::Output,
    time,
    titles::Titles,
    typed,
    wording::Wording,
};
use clap::Subcommand;

use self::state::Verb;
pub(super) use self::update::Edit;
use super::spec_args::{Settings, SpecArgs};

/// Track ids that are shown of a campaign's up to 500.
const TRACKS_SHOWN: usize = 5;
const BARRED_SHOWN: usize = 20;

const NO_NAME: &str = "the campaign's name is missing. Give it on the command line or in the file";

/// Create, change and watch campaigns.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

// One value per process: its size does not matter.
#[allow(clippy::large_enum_variant)]
#[derive(Debug, Subcommand)]
enum Command {
    /// Create a campaign from options, a file, or both.
    ///
    /// A campaign needs a name, an owner, at least one track, an end, a budget and a price. Options override the file.
    /// With a token that is bound to one owner, the owner can be left out, and its terms supply the price.
    #[command(
        override_usage = "andante campaign create <NAME> --owner <OWNER> --track <ID,...> --end <TIME> \
                          --budget <AMOUNT> --price <AMOUNT> [OPTIONS]\n       \
                          andante campaign create [NAME] --file <FILE> [OPTIONS]",
        after_help = "Examples:
  andante campaign create spring-ep --owner northlight --track nl-01,nl-02 --end +30d --budget 500.00 --price 0.02
  andante campaign create spring-ep-uk --file spring-ep.json --market GB"
    )]
    Create(Create),
    /// Show a campaign's settings and what it has spent.
    ///
    /// `settled` is the money that has been billed. `reserved` is held for placements, in blocks called allowances, and
    /// is freed again if the placements are not billed. `explanation` appears when the campaign is behind or ahead of its
    /// plan.
    #[command(after_help = "Examples:
  andante campaign get spring-ep
  andante campaign get spring-ep --json > spring-ep.json")]
    Get(Get),
    /// List campaigns with their spend and their plan.
    ///
    /// `settled` is the money that has been billed, and `planned` is what should have been billed by now. `reserved` is
    /// the money held for placements, and `billed` is the number of billed streams or impressions.
    #[command(after_help = "Examples:
  andante campaign list
  andante campaign list --owner northlight --sort behind
  andante campaign list --needs-attention
  andante campaign list --track nl-01 --state running")]
    List(list::Args),
    /// Show who changed a campaign, when, and from what to what.
    ///
    /// The log names the access token of each change. It also covers deleted campaigns of this name.
    #[command(after_help = "Examples:
  andante campaign changes spring-ep")]
    Changes(changes::Args),
    /// Change the settings of one or more campaigns.
    ///
    /// Settings that you do not give stay as they are. --track, --market, --surface and --tag replace a whole list.
    /// The --add-... and --remove-... options change single entries, and --clear empties a list.
    #[command(after_help = "Examples:
  andante campaign update spring-ep --budget 650.00 --add-track nl-03
  andante campaign update --for-owner northlight --end +14d --dry-run")]
    Update(update::Args),
    /// Pause campaigns. Placements that were already handed out can still be billed.
    #[command(after_help = "Examples:
  andante campaign pause spring-ep
  andante campaign pause --for-tag season=spring --dry-run")]
    Pause(state::Args),
    /// Resume paused campaigns.
    #[command(after_help = "Examples:
  andante campaign resume spring-ep
  andante campaign resume --for-owner northlight")]
    Resume(state::Args),
    /// End campaigns permanently. Placements that were already handed out can still be billed.
    #[command(after_help = "Examples:
  andante campaign end spring-ep
  andante campaign end --for-file names.txt --dry-run")]
    End(state::End),
    /// Delete campaigns.
    ///
    /// A campaign stops at once, and is removed when none of its placements can be billed any more. Afterwards,
    /// `andante campaign get NAME --deleted` shows what it spent.
    #[command(after_help = "Examples:
  andante campaign delete spring-ep
  andante campaign delete --for-tag test --yes")]
    Delete(state::Delete),
    /// Create or update many campaigns from an Excel, CSV or JSON file.
    ///
    /// It is safe to import the same file again. An import never pauses or resumes a campaign, but a higher budget
    /// restarts a campaign that had spent its whole budget. The command says what it skipped or interpreted in the
    /// file. If some campaigns fail, it exits with code 8 if it has changed others, and otherwise with code 4.
    #[command(after_help = "Examples:
  andante campaign import plan.xlsx --time-zone Europe/Stockholm --dry-run
  andante campaign import plan.csv --update")]
    Import(import::Args),
    /// Export campaigns as CSV or JSON. `import` reads both formats.
    #[command(after_help = "Examples:
  andante campaign export --owner northlight --output plan.csv
  andante campaign export --format json")]
    Export(export::Args),
    /// Check every condition for a campaign's delivery, and show what blocks it.
    ///
    /// The output names the first condition that blocks, says what to change, and projects how much of the budget will
    /// be delivered. It also shows how often listeners skip each track. The exit code is 0 even if something blocks.
    #[command(after_help = "Examples:
  andante campaign explain spring-ep
  andante campaign explain spring-ep --json")]
    Explain(explain::Args),
    /// Compare a campaign's spend with its plan, until the campaign ends or you press Ctrl-C.
    ///
    /// `settled` is the money that has been billed, `planned` is what should have been billed by now, and `reserved` is
    /// held for placements. `threshold` shows how selective the campaign is. At 1 it promotes candidates whose value
    /// for the price is above average, and at higher values it promotes fewer. `placed` compares the real
    /// placements with those that the scores predict. It departs from 100 % if rankers' own models build the slates.
    #[command(after_help = "Examples:
  andante campaign watch spring-ep
  andante campaign watch spring-ep --every 5s --count 12")]
    Watch(watch::Args),
}

#[derive(Debug, clap::Args)]
struct Create {
    /// A unique name of up to 63 lowercase letters, digits, dots, underscores and hyphens. Required unless the file has
    /// one. Give a new name together with --file to copy a campaign.
    #[arg(value_parser = typed::text)]
    name: Option<String>,
    #[command(flatten)]
    spec: SpecArgs,
    /// An id that makes it safe to repeat the command: the campaign is created at most once. Default: a random id.
    #[arg(long)]
    request_id: Option<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct Get {
    /// The name of the campaign.
    #[arg(value_parser = typed::text)]
    name: String,
    /// Show the most recently deleted campaign of this name, with what it spent.
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    common: Common,
}

impl Args {
    pub(crate) fn json(&self) -> bool {
        let common = match &self.command {
            Command::Create(args) => &args.common,
            Command::Get(args) => &args.common,
            Command::List(args) => &args.common,
            Command::Update(args) => &args.common,
            Command::Pause(args) | Command::Resume(args) => &args.common,
            Command::End(args) => &args.change.common,
            Command::Changes(args) => &args.common,
            Command::Delete(args) => &args.change.common,
            Command::Import(args) => &args.common,
            Command::Export(args) => &args.common,
            Command::Explain(args) => &args.common,
            Command::Watch(args) => &args.common,
        };
        common.json
    }
}

/// Runs a subcommand.
pub(crate) async fn run(args: Args, wording: Wording) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json());
    match args.command {
        Command::Create(args) => create(args, wording, output).await?,
        Command::Get(args) => get(args, output).await?,
        Command::List(args) => list::run(args, output).await?,
        Command::Changes(args) => changes::run(args, output).await?,
        Command::Update(args) => return update::run(args, wording, output).await,
        Command::Pause(args) => return state::run(Verb::Pause, args, false, &wording, output).await,
        Command::Resume(args) => return state::run(Verb::Resume, args, false, &wording, output).await,
        Command::End(args) => return state::run(Verb::End, args.change, args.yes, &wording, output).await,
        Command::Delete(args) => return state::delete(args, &wording, output).await,
        Command::Import(args) => return import::run(args, wording, output).await,
        Command::Export(args) => export::run(args, output).await?,
        Command::Explain(args) => explain::run(args, output).await?,
        Command::Watch(args) => watch::run(args, output).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn create(args: Create, wording: Wording, output: Output) -> anyhow::Result<()> {
    let settings = args.spec.read()?;
    let Settings { mut spec, state, file_names, has_spent, .. } = settings.clone();
    let wording = wording.with_file(&file_names);
    match (args.name, state) {
        (Some(name), _) => spec.name = name,
        // Nobody who copies files means to start what was stopped.
        (None, Some(state)) if state != CampaignState::Active => {
            let name = &spec.name;
            let state = json::name(state);
            return Err(Failure::usage(format!(
                "campaign {name:?} is {state} in the file, but a new campaign would start running. To create it \
                 anyway, give its name on the command line"
            ))
            .into());
        }
        (None, _) if spec.name.is_empty() => {
            return Err(Failure::usage(NO_NAME).into());
        }
        (None, _) => {}
    }
    let request_id = args.request_id.unwrap_or_else(andante_ui_shared::connect::new_request_id);
    output.note(format_args!("request id {request_id}"));
    let client = args.common.client()?;
    if spec.owner.is_empty() {
        spec.owner = andante_ui_shared::campaign::import::only_owner(&client).await?;
    }
    let request = v1::CreateCampaignRequest { request_id, spec: Some(spec.clone()) };
    say_notes(&client, &settings, output).await?;
    let mut created = client.create_campaign(request).await.map_err(|error| Failure::from(error).worded(&wording))?;
    created.warnings.extend(
        has_spent.then(|| "the file shows spend, but the new campaign begins with its whole budget".to_owned()),
    );
    let as_it_is = v1::ForecastCampaignsRequest {
        spec: Some(v1::CampaignSpec { name: spec.name.clone(), ..Default::default() }),
        given: Some(prost_types::FieldMask { paths: vec!["name".to_owned()] }),
        update: true,
        ..Default::default()
    };
    let forecasts = forecast::aside(&client, vec![as_it_is]).await.unwrap_or_default().forecasts;
    created.warnings.extend(forecasts.iter().flat_map(|one| forecast::doubts(one, money)));
    warn(output, &created.warnings);
    let text = described(&client, created.campaign.as_ref(), output).await;
    output.result(&created, |_| text)
}

async fn get(Get { name, deleted, common }: Get, output: Output) -> anyhow::Result<()> {
    let client = common.client()?;
    let campaign = if deleted { client.get_deleted_campaign(&name).await? } else { client.get_campaign(&name).await? };
    if deleted && campaign.deleted_ms == 0 {
        let why = "this cluster runs an older version of Andante, which does not keep deleted campaigns";
        return Err(Failure::new(REFUSED, why).into());
    }
    let text = described(&client, Some(&campaign), output).await;
    output.result(&v1::GetCampaignResponse { campaign: Some(campaign) }, |_| text)
}

/// A campaign as text, with the titles and the blocks of its tracks. It is empty if the output is JSON.
async fn described(client: &andante_client::Client, campaign: Option<&Campaign>, output: Output) -> String {
    let Some(campaign) = campaign.filter(|_| !output.is_json()) else { return String::new() };
    let titles = Titles::of_campaign(client, campaign).await;
    let blocks = Blocks::read(client).await;
    let mut shown = titles.in_campaign(campaign);
    if let (Some(spec), Some(shown)) = (&campaign.spec, &mut shown.spec) {
        // A long list is cut, so the blocked tracks come first.
        let mut ids = Vec::from_iter(&spec.track_ids);
        ids.sort_by_key(|id| !blocks.has(&spec.owner, id));
        shown.track_ids = ids.into_iter().map(|id| titles.show(id) + blocks.mark(&spec.owner, id)).collect();
    }
    describe(&shown)
}

/// Says what was skipped or interpreted in the file of these settings.
async fn say_notes(client: &andante_client::Client, settings: &Settings, output: Output) -> anyhow::Result<()> {
    file::notes(client, &settings.findings)
        .await?
        .iter()
        .for_each(|note| output.note(format_args!("note: {}", in_line(note))));
    Ok(())
}

fn warn(output: Output, warnings: &[String]) {
    for warning in warnings {
        output.note(format_args!("warning: {warning}"));
    }
}

fn show(output: Output, campaign: Option<Campaign>) -> anyhow::Result<()> {
    // Every answer that is just a campaign looks like this.
    output.result(&v1::GetCampaignResponse { campaign }, |shown| {
        shown.campaign.as_ref().map_or_else(|| "the campaign was deleted".to_owned(), describe)
    })
}

/// The state that people see: the phase, or the stored state if an older node sends no phase.
fn standing(phase: CampaignPhase, state: CampaignState) -> String {
    if phase == CampaignPhase::Unspecified { json::name(state) } else { json::name(phase) }
}

/// The row of a setting. A setting that is left empty has none, unless that has a meaning such as "all markets".
fn setting_row(setting: &Setting, spec: &v1::CampaignSpec) -> Option<(String, String)> {
    let value = match (setting.kind, setting.entries(spec)) {
        (Kind::Tracks(_), Some(tracks)) => first_of(&tracks, TRACKS_SHOWN),
        (_, Some(entries)) => words::value(setting, &entries.join(", ")),
        (_, None) => words::value(setting, &setting.text(spec)),
    };
    let is_shown = setting.is_set(spec) || matches!(setting.kind, Kind::Targets(_) | Kind::TimeZone(_));
    is_shown.then(|| (setting.title(), format!("{value} {}", setting.unit)))
}

fn describe(campaign: &Campaign) -> String {
    let spec = campaign.spec.clone().unwrap_or_default();
    let ledger = campaign.ledger.unwrap_or_default();
    let billed = if spec.billable() == BillableKind::Impression { "impression" } else { "stream" };
    let mut reserved = money(ledger.open_micros);
    if ledger.open_allowances > 0 {
        let allowances = counted(ledger.open_allowances.into(), "allowance");
        reserved += &format!(" for current and upcoming placements ({allowances})");
    }
    let outcomes = [
        counted(ledger.impressions, "impression"),
        counted(ledger.streams, "stream"),
        counted(ledger.short_streams, "short stream"),
        counted(ledger.skips, "skip"),
        counted(ledger.saves, "save"),
    ];
    let v1::Ledger { released, expired, refused_closed, late_reserve_micros, billed_late, unfunded, held_out, .. } =
        ledger;
    let has_money = !andante_ui_shared::campaign::list::counts_plays(campaign);
    let mut reversed = counted(ledger.reversed, "play");
    if has_money {
        let due = money(ledger.settled_micros.saturating_sub(ledger.credited_micros));
        reversed += &format!(", so {} is credited and {due} is due", money(ledger.credited_micros));
    }
    let late_reserve = format!("{} of the budget is kept for late plays", money(late_reserve_micros));
    let hold_outs =
        format!("{}, {} streamed without the promotion", counted(held_out, "placement"), ledger.held_out_streams);
    let explanation = explanation(&campaign.explanation, pace(campaign));
    let barred = campaign.barred_tracks.iter().map(|track| format!("{}: {}", track.track_id, track.reason));
    let barred = barred.take(BARRED_SHOWN);
    let others = campaign.barred_tracks.len().saturating_sub(BARRED_SHOWN);
    let barred = barred.chain((others > 0).then(|| format!("and {others} more, which --json lists")));
    // Each figure says whether it is shown.
    let figures = [
        ("state", true, standing(campaign.phase(), campaign.state())),
        ("opt-in", campaign.opt_in_artist.is_some(), "part of a selection, which `andante opt-in` changes".to_owned()),
        ("locked", campaign.pause_locked, "an owner under terms can neither resume nor delete it".to_owned()),
        ("settled", has_money, money(ledger.settled_micros)),
        ("reserved", has_money, reserved),
        ("billed", true, counted(ledger.billed, billed)),
        ("outcomes", true, outcomes.join(", ")),
        ("unused tokens", true, format!("{released} released, {expired} expired, {refused_closed} reported too late")),
        ("late reserve", late_reserve_micros > 0, late_reserve),
        ("billed late", billed_late > 0, format!("{billed_late} of the billed plays")),
        ("unfunded", unfunded > 0, format!("{} for which no money was left", counted(unfunded, "late play"))),
        ("reversed", ledger.reversed > 0, reversed),
        ("held out", held_out > 0, hold_outs),
        ("etag", true, format!("{} (the campaign's version, for --etag)", campaign.etag)),
        ("deleted", campaign.deleted_ms > 0, time::show(campaign.deleted_ms)),
        ("explanation", !explanation.is_empty(), explanation),
    ];
    let figures = figures.into_iter().filter(|(_, is_shown, _)| *is_shown).map(|(key, _, text)| (key.to_owned(), text));
    let figures = figures.chain(barred.map(|text| ("barred".to_owned(), text)));
    let settings = SETTINGS.iter().filter_map(|setting| setting_row(setting, &spec));
    format!("{}\n\n{}", aligned(settings.collect()), aligned(figures.collect()))
}

fn aligned(rows: Vec<(String, String)>) -> String {
    let width = rows.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
    let lines: Vec<String> =
        rows.iter().map(|(key, value)| format!("{key:width$}  {}", in_line(value)).trim_end().into()).collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn campaign() -> Campaign {
        let spec = v1::CampaignSpec {
            name: "summer-hit".into(),
            owner: "label".into(),
            track_ids: vec!["t1".into(), "t2".into()],
            markets: vec!["SE".into(), "DE".into()],
            start_ms: 1_767_225_600_000,
            end_ms: 1_767_312_000_000,
            budget_micros: 50_000_000,
            price_micros: 20_000,
            min_stream_ms: 30_500,
            hold_ms: 300_000,
            billable: BillableKind::Stream.into(),
            relevance_floor: 0.375,
            relative_floor: 1.25,
            boost_cap: 0.625,
            frequency_cap: Some(2),
            frequency_window_ms: 86_400_000,
            ..Default::default()
        };
        let ledger = v1::Ledger {
            settled_micros: 1_240_000,
            open_micros: 260_000,
            billed: 62,
            open_allowances: 2,
            ..Default::default()
        };
        Campaign {
            spec: Some(spec),
            etag: "3".into(),
            state: CampaignState::Active.into(),
            ledger: Some(ledger),
            explanation: "few requests".into(),
            phase: CampaignPhase::Running.into(),
            ..Default::default()
        }
    }

    #[test]
    fn a_campaign_is_described_for_people() {
        insta::assert_snapshot!(describe(&campaign()), @"
        name              summer-hit
        owner             label
        tracks            t1, t2
        start             2026-01-01T00:00:00Z
        end               2026-01-02T00:00:00Z
        time zone         UTC
        budget            50.00
        price             0.02 per billed play
        markets           SE, DE
        surfaces          all
        frequency cap     2 per listener
        billed for        streams
        frequency window  1 day
        minimum stream    30.5 seconds
        hold time         5 minutes
        relevance floor   0.375
        relative floor    1.25 times the typical relevance
        boost cap         0.625

        state          RUNNING
        settled        1.24
        reserved       0.26 for current and upcoming placements (2 allowances)
        billed         62 streams
        outcomes       0 impressions, 0 streams, 0 short streams, 0 skips, 0 saves
        unused tokens  0 released, 0 expired, 0 reported too late
        etag           3 (the campaign's version, for --etag)
        explanation    few requests
        ");
    }

    #[test]
    fn of_many_tracks_the_first_are_shown_and_the_others_counted() {
        let mut campaign = campaign();
        campaign.spec.as_mut().expect("it has settings").track_ids = (1..=17).map(|i| format!("t{i}")).collect();
        campaign.deleted_ms = 1_767_312_000_000;
        let shown = describe(&campaign);
        assert!(shown.contains("tracks            t1, t2, t3, t4, t5 and 12 more\n"), "{shown}");
        assert!(shown.contains("deleted        2026-01-02T00:00:00Z\n"), "{shown}");
    }

    #[test]
    fn hold_outs_are_shown_once_there_are_any() {
        let ledger = v1::Ledger { held_out: 40, held_out_streams: 3, ..Default::default() };
        let shown = describe(&Campaign { ledger: Some(ledger), ..campaign() });
        assert!(shown.contains("held out       40 placements, 3 streamed without the promotion\n"), "{shown}");
    }

    #[test]
    fn late_plays_and_credits_are_shown_once_there_are_any() {
        let mut campaign = campaign();
        campaign.spec.as_mut().expect("it has settings").late_window_ms = Some(604_800_000);
        let ledger = campaign.ledger.as_mut().expect("it has a ledger");
        (ledger.billed_late, ledger.unfunded, ledger.reversed) = (5, 1, 2);
        (ledger.credited_micros, ledger.late_reserve_micros) = (40_000, 2_500_000);
        let expected = "late reserve   2.50 of the budget is kept for late plays\n\
                        billed late    5 of the billed plays\n\
                        unfunded       1 late play for which no money was left\n\
                        reversed       2 plays, so 0.04 is credited and 1.20 is due\n";
        let shown = describe(&campaign);
        assert!(
            shown.contains(expected) && shown.contains("late window       7 days after the hold time\n"),
            "{shown}"
        );
    }

    #[test]
    fn a_node_that_tells_no_phase_is_shown_with_the_state() {
        assert_eq!(standing(CampaignPhase::Unspecified, CampaignState::Active), "ACTIVE");
        assert_eq!(standing(CampaignPhase::Finished, CampaignState::Active), "FINISHED");
    }
}
