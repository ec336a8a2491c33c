//! Reads a team's own requests for `andante simulate --replay`, and writes the report about them.

use std::{
    fs::{self, File},
    path::Path,
    process::ExitCode,
    sync::atomic::Ordering,
    time::Duration,
};

use andante_api::v1::CampaignState;
use andante_tools::market::{Options, Recording, SHEET_CAMPAIGNS_MAX, Sweep};
use andante_ui_shared::{
    campaign::{
        file,
        sheet::{self, Reading},
    },
    failure::Failure,
    look,
    output::Output,
    time,
};
use anyhow::Context as _;
use comfy_table::CellAlignment;
use tokio::time::timeout;

use super::{
    Args,
    requests::{self, wrong},
};

/// The largest sheet of campaigns.
const SHEET_BYTES_MAX: u64 = 256 << 20;
/// The time between two updates of a progress bar, and between two lines where there is no terminal.
const REDRAW: Duration = Duration::from_millis(200);
const LINE_EVERY: Duration = Duration::from_secs(5);

/// Reads the requests and their campaigns, and says what it has read and moved. Also returns what it had to assume.
pub(super) fn read(path: &Path, args: &Args) -> anyhow::Result<(Recording, Vec<String>)> {
    let output = Output::new(args.json);
    output.note(format_args!("reading {}", path.display()));
    let (mut recording, mapped) = requests::read(path, &args.reading)?;
    output.note(format_args!("read {}", recording.contents()));
    let mut notes = Vec::new();
    let length = args.slate_length;
    if let short @ 1.. = recording.requests_without_choice(length) {
        notes.push(format!(
            "Nothing can be promoted in {short} of {} requests, because all their valid candidates fit into a slate of \
             {length}. The file must also have the candidates that were not played.",
            recording.requests()
        ));
    }
    let mut reading = args.reading.clone();
    let is_setting = |column: &str| args.campaign_file.is_some() && sheet::mapping(&format!("x={column}")).is_ok();
    if let Some((from, _)) = reading.mapped.iter().find(|(from, to)| !is_setting(to) && !mapped.contains(from)) {
        return Err(wrong(path, format!("the requests have no column {from:?} to map")).into());
    }
    reading.mapped.retain(|(_, column)| is_setting(column));
    reading.mapped_elsewhere = mapped;
    if let Some(path) = &args.campaign_file {
        notes.extend(add_campaigns(&mut recording, path, &reading)?);
    }
    if let Some(moved) = recording.moved_note() {
        output.note(format_args!("note: {moved}"));
    }
    notes.extend(recording.assumptions());
    Ok((recording, notes))
}

/// Refuses a sheet with any campaign that an import would refuse. Returns notes on the sheet.
fn add_campaigns(recording: &mut Recording, path: &Path, reading: &Reading) -> anyhow::Result<Vec<String>> {
    let mut sheet = Vec::new();
    let mut refusal = None;
    let mut stopped = None;
    let findings = file::each(path, SHEET_BYTES_MAX, reading, |given| {
        if let Some(why) = given.refusal {
            refusal.get_or_insert(format!("line {}, {}: {why}", given.line, given.spec.name));
        }
        if given.settled_micros > 0 || given.state.is_some_and(|state| state != CampaignState::Active) {
            stopped.get_or_insert_with(|| {
                format!(
                    "Campaigns that the sheet shows as paused, ended or partly spent, such as {} on line {}, run with their \
                     whole budgets. Remove those that should not.",
                    given.spec.name, given.line
                )
            });
        }
        // One campaign too many is enough for the error.
        sheet.extend((sheet.len() <= SHEET_CAMPAIGNS_MAX).then_some((given.line, given.spec)));
    })?;
    if let Some(why) = refusal {
        return Err(wrong(path, why).into());
    }
    let notes = recording.add_campaigns(sheet, time::command_ms()).map_err(|why| wrong(path, why))?;
    Ok([findings.notes(), Vec::from_iter(stopped), notes].concat())
}

/// Runs `play`, which plays the market this many times, and shows how far it is.
pub(super) async fn with_progress<T: Send + 'static>(
    options: Options,
    times: usize,
    output: Output,
    play: fn(&Options) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let total = times as u64 * options.recording.as_ref().map_or(options.requests, |recording| recording.requests());
    let played = options.played.clone();
    let bar = look::bar(output.is_json(), Some(total), "{bar:40} {pos}/{len} requests");
    let mut playing = tokio::task::spawn_blocking(move || play(&options));
    loop {
        if let Ok(result) = timeout(if bar.is_hidden() { LINE_EVERY } else { REDRAW }, &mut playing).await {
            bar.finish_and_clear();
            return result?;
        }
        bar.set_position(played.load(Ordering::Relaxed).min(total));
        if bar.is_hidden() {
            output.note(format_args!("{} of {total} requests are played", bar.position()));
        }
    }
}

/// Replays at several limits, prints a table and writes the page.
pub(super) async fn report(
    options: Options,
    notes: Vec<String>,
    path: &Path,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let unwritable = || format!("cannot write the --report file {}", path.display());
    if path.extension().is_none_or(|extension| extension != "html" && extension != "htm") {
        return Err(Failure::usage("the name of the --report file must end in .html").into());
    }
    // A mistake in the path must show before the replay, and must leave an earlier report as it is.
    File::options().create(true).append(true).open(path).with_context(unwritable)?;
    let times = Sweep::plays(&options);
    let mut sweep = with_progress(options, times, output, Sweep::play).await?;
    sweep.assumptions.extend(notes);
    fs::write(path, sweep.html()?).with_context(unwritable)?;
    output.result(&sweep, |sweep| {
        let mut table = look::table(Sweep::COLUMNS);
        table.add_rows(sweep.rows());
        table.column_iter_mut().for_each(|column| column.set_cell_alignment(CellAlignment::Right));
        let answer = sweep.answer.join("\n");
        format!("{answer}\n{table}\nassumed  {}\nreport   {}", sweep.assumptions.join("\n         "), path.display())
    })?;
    Ok(if sweep.is_overspent() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
