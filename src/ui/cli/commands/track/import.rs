//! `andante track import` and `andante track remove`.

use std::{path::PathBuf, process::ExitCode};

use andante_api::v1::{PutTracksRequest, RemoveTracksRequest, RemoveTracksResponse};
use andante_client::Client;
use andante_ui_shared::{
    connect::Common,
    exit_code::{self, NOT_FOUND, PARTLY_DONE, REFUSED},
    failure::Failure,
    look::{bar, counted, first_of, in_line, shortened},
    output::Output,
    track_list::{
        Reading,
        import::{BATCH_TRACKS, BadRow, Imported, Rows},
    },
    typed,
};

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

pub(super) async fn import(args: Import, client: &Client, output: Output) -> anyhow::Result<ExitCode> {
    // A refusal should not wait until a long file has been read.
    client.put_tracks(PutTracksRequest { tracks: Vec::new(), dry_run: true }).await?;
    let mut rows = Rows::default();
    let reading = bar(output.is_json(), None, "{spinner} {pos} rows read");
    let notes = args.reading.each(&args.file, |row| {
        reading.inc(1);
        rows.add(row);
    });
    reading.finish_and_clear();
    rows.finish(notes?);
    rows.notes.iter().for_each(|note| output.note(format_args!("note: {}", in_line(&shortened(note)))));
    let sending = bar(output.is_json(), Some(rows.count()), "{bar:40} {pos}/{len} tracks {per_sec} {eta}");
    let imported = rows.import(client, args.dry_run, &sending).await?;
    output.result(&imported, describe)?;
    Ok(if imported.failed == 0 {
        ExitCode::SUCCESS
    } else {
        exit_code::of_many(REFUSED, imported.changed() > 0).into()
    })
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
