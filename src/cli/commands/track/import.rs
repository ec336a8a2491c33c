//! `andante track import` and `andante track remove`.

use std::{path::PathBuf, process::ExitCode};

use andante_api::{
    MESSAGE_BYTES_MAX,
    v1::{PutTracksRequest, RemoveTracksRequest, RemoveTracksResponse, TrackUpdate},
};
use andante_client::Client;
use andante_frontend::{
    connect::Common,
    exit_code::{self, NOT_FOUND, PARTLY_DONE, REFUSED},
    failure::Failure,
    look::{bar, counted, first_of, in_line, shortened},
    output::Output,
    track_list::Reading,
    typed,
};
use andante_server::register;
use futures::{StreamExt as _, stream};
use prost::Message as _;
use serde::Serialize;

use super::rights::RightsChanges;

/// The tracks of one call, and the calls in flight. Concurrent calls share the syncs of the logs.
const BATCH_TRACKS: usize = 4_000;
const IN_FLIGHT: usize = 3;
/// What a request needs for each track beside the track itself, with room to spare.
const FRAME_BYTES: usize = 8;
/// The bad rows that the text names. The JSON has all of them.
const FAILURES_SHOWN: usize = 100;
const UNKNOWN_SHOWN: usize = 10;

#[derive(Debug, clap::Args)]
pub(super) struct Import {
    /// The CSV, Excel or JSON file, or `-` for standard input.
    file: PathBuf,
    #[command(flatten)]
    reading: Reading,
    /// Show what the import would do, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, clap::Args)]
pub(super) struct Remove {
    /// The ids of the tracks.
    #[arg(value_name = "ID", value_parser = typed::text, required_unless_present = "file")]
    ids: Vec<String>,
    /// Remove the tracks of this file, which has a column `track_id`.
    #[arg(long, value_name = "FILE", conflicts_with = "ids")]
    file: Option<PathBuf>,
    #[command(flatten)]
    reading: Reading,
    /// Do not ask before removing the tracks of a file.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Default, Serialize)]
struct Imported {
    created: u64,
    updated: u64,
    unchanged: u64,
    failed: u64,
    failures: Vec<BadRow>,
    #[serde(flatten)]
    rights: RightsChanges,
    notes: Vec<String>,
    dry_run: bool,
}

#[derive(Debug, Serialize)]
struct BadRow {
    line: u64,
    reason: String,
}

/// A valid row. It stays encoded, because a file may have millions of them.
struct Packed {
    id: Box<str>,
    line: u64,
    update: Box<[u8]>,
}

pub(super) async fn import(args: Import, client: &Client, output: Output) -> anyhow::Result<ExitCode> {
    let mut imported = Imported { dry_run: args.dry_run, ..Imported::default() };
    // A refusal should not wait until a long file has been read.
    client.put_tracks(PutTracksRequest { tracks: Vec::new(), dry_run: true }).await?;
    let rows = read(&args, output, &mut imported)?;
    imported.notes.iter().for_each(|note| output.note(format_args!("note: {}", in_line(&shortened(note)))));
    let sent = send(client, &rows, output, &mut imported).await;
    let changed = if args.dry_run { 0 } else { imported.created + imported.updated };
    sent.map_err(|error| match Failure::from(error) {
        failure if changed == 0 => failure,
        failure => {
            let stopped = format!("the import stopped after it had changed {}", counted(changed, "track"));
            Failure::new(PARTLY_DONE, format!("{stopped}, and it is safe to repeat: {failure}"))
        }
    })?;
    imported.failures.sort_by_key(|failure| failure.line);
    imported.failed = imported.failures.len() as u64;
    output.result(&imported, describe)?;
    Ok(if imported.failed == 0 { ExitCode::SUCCESS } else { exit_code::of_many(REFUSED, changed > 0).into() })
}

/// The valid rows in the order of their ids, so that the cluster writes each page of the register only once.
fn read(args: &Import, output: Output, imported: &mut Imported) -> anyhow::Result<Vec<Packed>> {
    let (mut rows, bar) = (Vec::new(), bar(output.is_json(), None, "{spinner} {pos} rows read"));
    let checked = |update: TrackUpdate| {
        let (id, encoded) = (update.track_id.as_str().into(), update.encode_to_vec().into());
        let wrong = register::change(update).err().map(|failure| format!("{}: {}", failure.field, failure.description));
        wrong.map_or(Ok((id, encoded)), Err)
    };
    let notes = args.reading.each(&args.file, |(line, row)| {
        bar.inc(1);
        match row.and_then(checked) {
            Ok((id, update)) => rows.push(Packed { id, line, update }),
            Err(reason) => imported.failures.push(BadRow { line, reason: shortened(&reason).into_owned() }),
        }
    });
    bar.finish_and_clear();
    imported.notes = notes?;
    rows.sort_by(|one, other| one.id.cmp(&other.id));
    rows.dedup_by(|later, first| {
        if later.update == first.update {
            imported.unchanged += 1;
        } else if later.id == first.id {
            let reason = format!("track_id: {:?} is already on line {} with other values", first.id, first.line);
            imported.failures.push(BadRow { line: later.line, reason });
        }
        later.id == first.id
    });
    Ok(rows)
}

async fn send(client: &Client, mut rows: &[Packed], output: Output, imported: &mut Imported) -> anyhow::Result<()> {
    let bar = bar(output.is_json(), Some(rows.len() as u64), "{bar:40} {pos}/{len} tracks {per_sec} {eta}");
    let mut calls = Vec::new();
    while !rows.is_empty() {
        let mut bytes = 0;
        let fits = |row: &&Packed| {
            bytes += row.update.len() + FRAME_BYTES;
            bytes <= MESSAGE_BYTES_MAX
        };
        let (batch, rest) = rows.split_at(rows.iter().take(BATCH_TRACKS).take_while(fits).count().max(1));
        let dry_run = imported.dry_run;
        calls.push(async move {
            let tracks: Vec<_> = batch.iter().map(|row| TrackUpdate::decode(&*row.update)).collect::<Result<_, _>>()?;
            let rights = RightsChanges::of(client, &tracks).await?;
            anyhow::Ok((batch, rights, client.put_tracks(PutTracksRequest { tracks, dry_run }).await?))
        });
        rows = rest;
    }
    let mut answers = stream::iter(calls).buffer_unordered(IN_FLIGHT);
    while let Some(answer) = answers.next().await {
        let (batch, rights, answer) = answer.inspect_err(|_| bar.finish_and_clear())?;
        bar.inc(batch.len() as u64);
        imported.rights.add(rights);
        imported.created += answer.created;
        imported.updated += answer.updated;
        imported.unchanged += answer.unchanged;
        for failure in answer.failures {
            let line = batch.get(failure.index as usize).map_or(0, |row| row.line);
            let field = if failure.field.is_empty() { String::new() } else { failure.field + ": " };
            imported.failures.push(BadRow { line, reason: field + &failure.description });
        }
    }
    bar.finish_and_clear();
    Ok(())
}

fn describe(Imported { created, updated, unchanged, failed, failures, rights, dry_run, .. }: &Imported) -> String {
    let counts = format!("{created} created, {updated} updated, {unchanged} unchanged, {failed} failed");
    let mut lines = vec![if *dry_run { format!("dry run: {counts}; nothing was changed") } else { counts }];
    lines.extend(rights.lines());
    let shown = failures.iter().take(FAILURES_SHOWN);
    lines.extend(shown.map(|BadRow { line, reason }| format!("  line {line}, {}", in_line(reason))));
    if let more @ 1.. = failures.len().saturating_sub(FAILURES_SHOWN) {
        lines.push(format!("  and {more} more, which --json lists"));
    }
    lines.join("\n")
}

pub(super) async fn remove(args: Remove, client: &Client, output: Output) -> anyhow::Result<ExitCode> {
    let Remove { mut ids, file, reading, yes, .. } = args;
    if let Some(file) = &file {
        let mut first_bad = None;
        reading.each(file, |(line, row)| match row {
            Ok(track) => ids.push(track.track_id),
            Err(why) => drop(first_bad.get_or_insert(format!("{}: line {line}, {why}", file.display()))),
        })?;
        first_bad.map_or(Ok(()), |why| Err(Failure::usage(shortened(&why))))?;
    }
    ids.sort_unstable();
    ids.dedup();
    if file.is_some() && !yes {
        let what = format!("{} from the register", counted(ids.len() as u64, "track"));
        match output.confirm(format!("Remove {what}?")).await? {
            Some(true) => {}
            Some(false) => return Err(Failure::new(REFUSED, "nothing was removed").into()),
            None => return Err(Failure::usage(format!("this would remove {what}. Confirm it with --yes")).into()),
        }
    }
    let mut all = RemoveTracksResponse::default();
    for ids in ids.chunks(BATCH_TRACKS) {
        let answer = client.remove_tracks(RemoveTracksRequest { track_ids: ids.to_vec() }).await.map_err(Failure::from);
        let answer = answer.map_err(|failure| match all.removed {
            0 => failure,
            removed => Failure::new(PARTLY_DONE, format!("only {removed} of the tracks were removed: {failure}")),
        })?;
        all.removed += answer.removed;
        all.unknown.extend(answer.unknown);
    }
    let unknown = format!("the register has no track with the id {}", in_line(&first_of(&all.unknown, UNKNOWN_SHOWN)));
    match (all.removed, all.unknown.len()) {
        (_, 0) => {}
        (0, _) => return Err(Failure::new(NOT_FOUND, unknown).into()),
        _ => output.note(format_args!("note: {unknown}")),
    }
    output.result(&all, |all| format!("removed {}", counted(all.removed, "track")))?;
    Ok(ExitCode::SUCCESS)
}
