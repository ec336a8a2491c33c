//! Reads the files that commands are given.

use std::path::Path;

use andante_formats::{FileError, text};
use andante_ingest::WholeFileError;

use super::failure::Failure;

/// The text of a file, or of standard input for `-`, up to a limit.
pub fn read_bounded(path: &Path, bytes_max: u64) -> anyhow::Result<String> {
    text::read(path, bytes_max).map_err(unread)
}

/// The failure of a command whose file gives no text.
pub fn unread(error: FileError) -> anyhow::Error {
    match error {
        FileError::Unreadable { .. } => error.into(),
        // It is there, but not what it should be.
        _ => Failure::usage(error.to_string()).into(),
    }
}

/// The failure of a command whose file of outcomes or reversals is refused.
pub fn refused(error: WholeFileError) -> anyhow::Error {
    match error {
        WholeFileError::File(error) => unread(error),
        WholeFileError::Content(why) => Failure::usage(why).into(),
    }
}
