//! Puts the rows of a file into the track register, for the command and for the console.

use andante_api::{
    MESSAGE_BYTES_MAX,
    v1::{PutTracksRequest, TrackUpdate},
};
use andante_client::Client;
use andante_rules::register;
use futures::{StreamExt as _, stream};
use indicatif::ProgressBar;
use prost::Message as _;
use serde::Serialize;

use super::{register::Read, rights::RightsChanges};
use crate::{
    exit_code::PARTLY_DONE,
    failure::Failure,
    look::{counted, shortened},
};

/// The tracks of one call.
pub const BATCH_TRACKS: usize = 4_000;
/// The calls in flight. Concurrent calls share the syncs of the logs.
const IN_FLIGHT: usize = 3;
/// What a request needs for each track beside the track itself, with room to spare.
const FRAME_BYTES: usize = 8;

/// What an import has done or would do.
#[derive(Debug, Default, Serialize)]
pub struct Imported {
    /// The tracks that the register lacked.
    pub created: u64,
    /// The tracks of which a value changes.
    pub updated: u64,
    /// The tracks that stay as they are, and the repeated rows.
    pub unchanged: u64,
    /// The number of failures.
    pub failed: u64,
    /// The rows that were not taken, in the order of their lines.
    pub failures: Vec<BadRow>,
    /// Whose rights and which eligibilities change.
    #[serde(flatten)]
    pub rights: RightsChanges,
    /// What was skipped or interpreted.
    pub notes: Vec<String>,
    /// Whether nothing was changed.
    pub dry_run: bool,
}

/// A row that was not taken.
#[derive(Debug, Clone, Serialize)]
pub struct BadRow {
    /// Its line in the file.
    pub line: u64,
    /// What is wrong with it.
    pub reason: String,
}

/// A valid row. It stays encoded, because a file may have millions of them.
struct Packed {
    id: Box<str>,
    line: u64,
    update: Box<[u8]>,
    is_takedown: bool,
}

/// The rows of a file.
#[derive(Default)]
pub struct Rows {
    valid: Vec<Packed>,
    failures: Vec<BadRow>,
    repeated: u64,
    /// What the reader has skipped or interpreted.
    pub notes: Vec<String>,
}

impl Rows {
    /// Checks the next row of the file.
    pub fn add(&mut self, (line, row): Read) {
        let checked = |update: TrackUpdate| {
            let id = update.track_id.as_str().into();
            let encoded = update.encode_to_vec().into();
            let change =
                register::change(update).map_err(|failure| format!("{}: {}", failure.field, failure.description))?;
            Ok(Packed { id, line, update: encoded, is_takedown: change.eligible == Some(false) })
        };
        match row.and_then(checked) {
            Ok(packed) => self.valid.push(packed),
            Err(reason) => self.failures.push(BadRow { line, reason: shortened(&reason).into_owned() }),
        }
    }

    /// Ends the reading. It sorts the rows by their ids, so that the cluster writes each page of the register only once.
    pub fn finish(&mut self, notes: Vec<String>) {
        self.notes = notes;
        self.valid.sort_by(|one, other| one.id.cmp(&other.id));
        self.valid.dedup_by(|later, first| {
            if later.update == first.update {
                self.repeated += 1;
            } else if later.id == first.id {
                let reason = format!("track_id: {:?} is already on line {} with other values", first.id, first.line);
                self.failures.push(BadRow { line: later.line, reason });
            }
            later.id == first.id
        });
        // A cluster that is short of memory accepts only these, and an import stops at the first refused call.
        self.valid.sort_by_key(|row| !row.is_takedown);
    }

    /// The number of valid rows.
    pub fn count(&self) -> u64 {
        self.valid.len() as u64
    }

    /// Sends the rows, and advances the bar by their number.
    pub async fn import(&self, client: &Client, dry_run: bool, bar: &ProgressBar) -> Result<Imported, Failure> {
        let failures = self.failures.clone();
        let notes = self.notes.clone();
        let mut imported = Imported { unchanged: self.repeated, failures, notes, dry_run, ..Imported::default() };
        let sent = send(client, &self.valid, bar, &mut imported).await;
        bar.finish_and_clear();
        sent.map_err(|error| match (Failure::from(error), imported.changed()) {
            (failure, 0) => failure,
            (failure, changed) => {
                let stopped = format!("the import stopped after it had changed {}", counted(changed, "track"));
                Failure::new(PARTLY_DONE, format!("{stopped}, and it is safe to repeat: {failure}"))
            }
        })?;
        imported.failures.sort_by_key(|failure| failure.line);
        imported.failed = imported.failures.len() as u64;
        Ok(imported)
    }
}

impl Imported {
    /// The tracks that were really changed.
    pub fn changed(&self) -> u64 {
        if self.dry_run { 0 } else { self.created + self.updated }
    }
}

async fn send(client: &Client, mut rows: &[Packed], bar: &ProgressBar, imported: &mut Imported) -> anyhow::Result<()> {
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
        let (batch, rights, answer) = answer?;
        bar.inc(batch.len() as u64);
        imported.rights.add(rights, &answer);
        imported.created += answer.created;
        imported.updated += answer.updated;
        imported.unchanged += answer.unchanged;
        for failure in answer.failures {
            let line = batch.get(failure.index as usize).map_or(0, |row| row.line);
            let field = if failure.field.is_empty() { String::new() } else { failure.field + ": " };
            imported.failures.push(BadRow { line, reason: field + &failure.description });
        }
    }
    Ok(())
}
