//! Reads a file that is accepted or refused as a whole, for `andante outcome --file` and `andante reverse --file`.

use std::path::Path;

use andante_api::v1::OutcomeEvent;
use andante_formats::{FileError, text};

use crate::{
    entry::{Bad, Entry, Play},
    mapping::{Mapping, MappingOptions},
    read::{self, Position, Sink, Start, Unfinished, parquet_table::parquet},
};

/// The most text of a file. It holds some 700,000 tokens.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// The most rows of a file. Only Parquet or invalid tokens can reach this limit before the other one.
const ROWS_MAX: usize = 1_000_000;
/// An error names this many mistakes.
const MISTAKES_MAX: usize = 10;
const LARGER: &str = "`andante ingest` reads files of any size";

/// Why nothing of a file can be sent.
#[derive(Debug, thiserror::Error)]
pub enum WholeFileError {
    /// The file gives no text.
    #[error(transparent)]
    File(FileError),
    /// The content is wrong. The message names the file, and the lines of the first mistakes.
    #[error("{0}")]
    Content(String),
}

/// Reads the outcomes in a file, or in standard input for `-`.
///
/// # Errors
/// See [`WholeFileError`].
pub fn read_outcomes(path: &Path) -> Result<Vec<OutcomeEvent>, WholeFileError> {
    let outcome = |(_, entry)| if let Entry::Outcome(event) = entry { Some(event) } else { None };
    Ok(read(path, &MappingOptions::default())?.into_iter().filter_map(outcome).collect())
}

/// Reads the plays to reverse, each with its line.
///
/// # Errors
/// See [`WholeFileError`].
pub fn read_reversals(path: &Path, reason: &str) -> Result<Vec<(u64, Play)>, WholeFileError> {
    let every_row = Some("reversal".to_owned());
    let reason = Some(reason.to_owned());
    let reversal = |(line, entry)| if let Entry::Reversal(play) = entry { Some((line, play)) } else { None };
    let rows = read(path, &MappingOptions { every_row, reason, ..MappingOptions::default() })?;
    Ok(rows.into_iter().filter_map(reversal).collect())
}

fn read(path: &Path, options: &MappingOptions) -> Result<Vec<(u64, Entry)>, WholeFileError> {
    let mut mapping = Mapping::new(options).map_err(WholeFileError::Content)?;
    mapping.is_whole_file = true;
    let mut all = All::default();
    let ended = match parquet(path) {
        Some(content) => read::file(&content, Start::default(), &mapping, &mut all),
        None => match text::read(path, FILE_BYTES_MAX) {
            Ok(text) => read::stream(Box::new(text.as_bytes()), &mapping, &mut all),
            Err(error @ FileError::TooLarge { .. }) => {
                return Err(WholeFileError::Content(format!("{error}. {LARGER}")));
            }
            Err(error) => return Err(WholeFileError::File(error)),
        },
    };
    match ended {
        Err(Unfinished::Cut(why) | Unfinished::Unreadable(why)) => all.mistakes.push(why),
        _ if all.mistakes.len() == MISTAKES_MAX => {
            all.mistakes.push(format!("checking stopped after {MISTAKES_MAX} errors"));
        }
        _ if all.rows.len() > ROWS_MAX => all.mistakes.push(format!("it has more than {ROWS_MAX} rows. {LARGER}")),
        _ => {}
    }
    if all.mistakes.is_empty() {
        return Ok(all.rows);
    }
    Err(WholeFileError::Content(format!("{}: {}", path.display(), all.mistakes.join("\n  "))))
}

#[derive(Default)]
struct All {
    rows: Vec<(u64, Entry)>,
    mistakes: Vec<String>,
}

impl Sink for All {
    fn row(&mut self, line: u64, entry: Entry) {
        let mistake = match entry {
            Entry::NoToken { .. } => format!("line {line}, token: the value is missing"),
            Entry::Bad(bad) => match *bad {
                Bad { field: Some(field), why, .. } => format!("line {line}, {field}: {why}"),
                Bad { why, .. } => format!("line {line}: {why}"),
            },
            entry => return self.rows.push((line, entry)),
        };
        if self.mistakes.len() < MISTAKES_MAX {
            self.mistakes.push(mistake);
        }
    }

    fn pause(&mut self, _: Position, _: Option<&str>) -> bool {
        self.mistakes.len() < MISTAKES_MAX && self.rows.len() <= ROWS_MAX
    }
}
