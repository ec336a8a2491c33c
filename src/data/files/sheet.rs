//! Files as spreadsheets save them. These are Excel's workbooks, and all that [`text`](andante_formats::text) reads.
//!
//! A child process reads each workbook, so the program must call [`run_if_child`] when it starts. A test binary does
//! not do that, and gets an error for every workbook.

mod child;
mod traits;
mod workbook;

use std::{
    io::{BufRead as _, BufReader, Read as _},
    path::Path,
};

use andante_formats::text::{self, FileError, Input, LINE_BYTES_MAX, ZIP};
use serde::{Deserialize, Serialize};

use self::child::{ChildError, Limits};
pub use self::{
    child::run_if_child,
    traits::{Trait, Traits},
};

/// The largest workbook, and the largest size of its unpacked parts. That is enough for some 300,000 campaigns.
const PACKED_BYTES_MAX: u64 = 64 << 20;
const UNPACKED_BYTES_MAX: u64 = 256 << 20;
/// The first bytes of an `.xls` file, and of a workbook with a password.
const COMPOUND_FILE: [u8; 4] = [0xd0, 0xcf, 0x11, 0xe0];

/// The content of a file as text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sheet {
    /// The text, with `\n` at line ends. A workbook's sheet is a CSV table whose line numbers are its row numbers.
    pub text: String,
    /// What the reader decided about the file, as a sentence for the user.
    pub note: Option<String>,
    /// What the cells of a workbook show beside their values.
    pub traits: Traits,
}

impl From<String> for Sheet {
    fn from(text: String) -> Self {
        Self { text, note: None, traits: Traits::default() }
    }
}

/// Which sheet of a workbook to read. Without a name, it is the first visible sheet whose header has a key column and
/// one of the other columns. That skips cover sheets. If no sheet has such a header, it is the first one with content.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Choice {
    /// The name of the sheet, in any case.
    pub name: Option<String>,
    /// The names that the column with each row's key may have.
    pub key_columns: Vec<String>,
    /// The names of further columns.
    pub other_columns: Vec<String>,
}

/// Reads a file, or standard input for `-`. `bytes_max` is the limit of the text.
///
/// # Errors
/// See [`FileError`].
pub fn read(path: &Path, bytes_max: u64, choice: &Choice) -> Result<Sheet, FileError> {
    of_input(path, text::open(path, bytes_max)?, limits_of_command(bytes_max), choice, &|| false)
}

/// Like [`read`], for a long list. A workbook may fill all the million rows of its sheet.
///
/// # Errors
/// See [`FileError`].
pub fn read_long(path: &Path, bytes_max: u64, choice: &Choice) -> Result<Sheet, FileError> {
    let limits = Limits { unpacked_bytes: 8 * UNPACKED_BYTES_MAX, ..limits_of_command(bytes_max) };
    of_input(path, text::open(path, bytes_max)?, limits, choice, &|| false)
}

fn limits_of_command(text_bytes: u64) -> Limits {
    Limits { text_bytes, unpacked_bytes: UNPACKED_BYTES_MAX, memory_mib: 4_096, cpu_s: 900, wall_s: 3_600 }
}

/// Like [`read`], for an upload of a few megabytes to a node. `title` only names it in errors. A workbook has lower
/// limits here, and may unpack to at most eight times `bytes_max`. Reading it stops once `is_cancelled` returns true.
///
/// # Errors
/// See [`FileError`].
pub fn decode(
    title: &Path,
    bytes: &[u8],
    bytes_max: u64,
    choice: &Choice,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Sheet, FileError> {
    let head = bytes[..bytes.len().min(ZIP.len())].to_vec();
    let unpacked_bytes = bytes_max.saturating_mul(8);
    let limits = Limits { text_bytes: bytes_max, unpacked_bytes, memory_mib: 256, cpu_s: 30, wall_s: 90 };
    of_input(title, (head, Box::new(bytes)), limits, choice, is_cancelled)
}

fn of_input(
    path: &Path,
    (head, input): (Vec<u8>, Input<'_>),
    limits: Limits,
    choice: &Choice,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Sheet, FileError> {
    let no_text = |detail: String| FileError::NoText { path: path.to_owned(), detail };
    if head == ZIP {
        let mut bytes = Vec::new();
        let unreadable = |cause| FileError::Unreadable { path: path.to_owned(), cause };
        let packed_max = PACKED_BYTES_MAX.max(limits.unpacked_bytes / (UNPACKED_BYTES_MAX / PACKED_BYTES_MAX));
        input.take(packed_max + 1).read_to_end(&mut bytes).map_err(unreadable)?;
        if bytes.len() as u64 > packed_max {
            let why = format!("the workbook is larger than {packed_max} bytes. Save the sheet as \"CSV UTF-8\"");
            return Err(no_text(why));
        }
        return child::read(&bytes, choice, limits, is_cancelled).map_err(|error| match error {
            ChildError::Refused(why) => no_text(why),
            ChildError::Failed(cause) => unreadable(cause),
        });
    }
    if head == COMPOUND_FILE {
        let why = "this is an old Excel file or a workbook with a password. Save it as .xlsx without a password";
        return Err(no_text(why.into()));
    }
    if choice.name.is_some() {
        return Err(no_text("this is not a workbook, so it has no sheets to choose from".into()));
    }
    let bytes = lines(path, input, limits.text_bytes)?;
    text::checked(bytes, 1).map(Sheet::from).map_err(no_text)
}

/// Reads the input. A table with an overlong line is refused at that line. JSON may have all its content in one line.
fn lines(path: &Path, input: Input<'_>, bytes_max: u64) -> Result<Vec<u8>, FileError> {
    let unreadable = |cause| FileError::Unreadable { path: path.to_owned(), cause };
    let mut input = BufReader::new(text::utf8(input).map_err(unreadable)?);
    let mut bytes = Vec::new();
    let mut line = 1;
    let mut is_json = None;
    loop {
        let read = input.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut bytes).map_err(unreadable)?;
        let added = &bytes[bytes.len() - read..];
        is_json = is_json.or_else(|| added.trim_ascii_start().first().map(|first| b"{[".contains(first)));
        if bytes.len() as u64 > bytes_max {
            return Err(FileError::TooLarge { path: path.to_owned(), bytes_max });
        }
        // The caller refuses binary data.
        if read == 0 || added.contains(&0) {
            return Ok(bytes);
        }
        if added.ends_with(b"\n") {
            line += 1;
        } else if read > LINE_BYTES_MAX && is_json != Some(true) {
            let detail = format!("line {line}: the line is longer than {LINE_BYTES_MAX} bytes");
            return Err(FileError::NoText { path: path.to_owned(), detail });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_bytes(bytes: &[u8]) -> Result<Sheet, String> {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, bytes).expect("it can be written");
        read(file.path(), 4 << 20, &Choice::default()).map_err(|error| error.to_string())
    }

    #[test]
    fn no_encoding_is_guessed() {
        let name = "name,owner\nc,Wytwórnia Łąka\n";
        assert_eq!(read_bytes(name.as_bytes()), Ok(Sheet::from(name.to_owned())));
        for (encoding, bytes) in [
            ("Windows-1250", &b"name,owner\r\nc,Wytw\xf3rnia \xa3\xb9ka\r\n"[..]),
            ("Windows-1251", b"name\n\xcc\xe5\xeb\xee\xe4\xe8\xff\n"),
            ("Windows-1252", b"name,owner\r\nc,Sj\xf6bris \x80\r\n"),
            ("Shift JIS", b"name\n\x89\xb9\x8a\x79\x81\x40\n"),
            ("two joined files", b"Sj\xc3\xb6\nSj\xf6\n"),
        ] {
            let uploaded = decode(Path::new("the file"), bytes, 1_000, &Choice::default(), &|| false);
            for error in [read_bytes(bytes).expect_err(encoding), uploaded.expect_err(encoding).to_string()] {
                assert!(error.contains("line 2: the text is not UTF-8. Save the file as UTF-8"), "{error}");
            }
        }
    }

    #[test]
    fn oversized_files_and_lines_are_refused_by_their_size() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, "name,owner\n").expect("it can be written");
        file.as_file().set_len(2 << 30).expect("it can be extended");
        assert!(matches!(read(file.path(), 1 << 30, &Choice::default()), Err(FileError::TooLarge { .. })));
        let long = "x".repeat(2 * LINE_BYTES_MAX);
        let error = read_bytes(format!("name\n{long}").as_bytes()).expect_err("the line is too long");
        assert!(error.ends_with("line 2: the line is longer than 1048576 bytes"), "{error}");
        assert!(read_bytes(format!("\n[\"{long}\"]").as_bytes()).is_ok(), "JSON has no limit on lines");
    }

    #[test]
    fn an_old_excel_file_is_refused_with_the_cause() {
        let error = read_bytes(b"\xd0\xcf\x11\xe0\xa1\xb1").expect_err("it is an .xls file");
        assert!(error.contains("old Excel file"), "{error}");
    }
}
