//! Text with any line ends. It is UTF-8, or UTF-16 with a byte-order mark.
//!
//! No other encoding is guessed, because a wrong guess would turn one owner's name into another.

use std::{
    fs::File,
    io::{self, BufRead, Cursor, Read},
    path::{Path, PathBuf},
};

use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::compressed::Compression;
pub use crate::compressed::Input;

/// Longest line of a table or a trace, and longest row of a table: far above a campaign with the most tracks.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// The byte-order mark of UTF-8.
pub const MARK: &[u8] = "\u{feff}".as_bytes();
/// Workbooks of Excel and other programs are ZIP archives.
pub const ZIP: [u8; 4] = *b"PK\x03\x04";
/// Compressions that are not read, by the first bytes of their files.
const COMPRESSED: [(&[u8], &str); 4] =
    [(b"BZh", "bzip2"), (b"\xfd7zX", "xz"), (b"\x04\x22\x4d\x18", "LZ4"), (b"\xff\x06\0\0", "Snappy")];
/// The message for a line in another encoding.
pub const NOT_UTF8: &str = "the text is not UTF-8. Save the file as UTF-8, which Excel calls \"CSV UTF-8\"";
const ZERO_BYTE: &str = "the file contains binary data, or UTF-16 without a byte-order mark. Save the file as UTF-8";

/// Why a file gives no text.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It can't be opened or read. Check path and permissions.
    #[error("{path} can't be read: {cause}")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// It is larger than such files may be.
    #[error("{path} is larger than {bytes_max} bytes")]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// The limit.
        bytes_max: u64,
    },
    /// It is something else than text. Save it as text.
    #[error("{path}, {detail}")]
    NoText {
        /// The file.
        path: PathBuf,
        /// Where, and what to do.
        detail: String,
    },
}

/// The text of a file, or of standard input for `-`, decompressed if need be; line ends are `\n`.
/// `bytes_max` is the limit of the text as UTF-8.
///
/// # Errors
/// See [`FileError`].
pub fn read(path: &Path, bytes_max: u64) -> Result<String, FileError> {
    let unreadable = |cause| FileError::Unreadable { path: path.to_owned(), cause };
    let mut bytes = Vec::new();
    let (_, input) = open(path, bytes_max)?;
    utf8(input).map_err(unreadable)?.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > bytes_max {
        return Err(FileError::TooLarge { path: path.to_owned(), bytes_max });
    }
    checked(bytes, 1).map_err(|detail| FileError::NoText { path: path.to_owned(), detail })
}

/// Opens a file, or standard input for `-`, and returns its first bytes with all of it. A file that is too large by its
/// size is refused before it is read.
///
/// # Errors
/// See [`FileError`].
pub fn open(path: &Path, bytes_max: u64) -> Result<(Vec<u8>, Input<'static>), FileError> {
    let unreadable = |cause| FileError::Unreadable { path: path.to_owned(), cause };
    if path.as_os_str() == "-" {
        return peek(Box::new(io::stdin())).map_err(unreadable);
    }
    let file = File::open(path).map_err(unreadable)?;
    let size_bytes = file.metadata().map_err(unreadable)?.len();
    let (head, input) = peek(Box::new(file)).map_err(unreadable)?;
    // Text in UTF-16 takes up to twice as many bytes.
    let size_bytes_max = if is_utf16(&head) { bytes_max.saturating_mul(2) } else { bytes_max };
    if size_bytes > size_bytes_max {
        return Err(FileError::TooLarge { path: path.to_owned(), bytes_max });
    }
    Ok((head, input))
}

/// Like [`read`], for bytes in memory.
///
/// # Errors
/// They are no text. The message names the line, and says what to do.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let mut utf8_bytes = Vec::new();
    let mut input = utf8(Box::new(bytes)).map_err(|e| e.to_string())?;
    input.read_to_end(&mut utf8_bytes).map_err(|e| e.to_string())?;
    checked(utf8_bytes, 1)
}

/// The next line without its end; `None` after the last one.
///
/// # Errors
/// The input can't be read, or this line is longer than [`LINE_BYTES_MAX`] or no text.
pub fn next_line(input: &mut impl BufRead) -> io::Result<Option<String>> {
    let mut line = Vec::new();
    if input.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    if line.last() == Some(&b'\n') {
        line.pop();
    }
    if line.len() > LINE_BYTES_MAX {
        return Err(no_text(&format!("the line is longer than {LINE_BYTES_MAX} bytes")));
    }
    String::from_utf8(line).map(Some).map_err(|_| no_text(NOT_UTF8))
}

fn no_text(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// The input as UTF-8 with `\n` at the ends of its lines. What is no text at all may still pass.
///
/// # Errors
/// See [`decoded`].
pub fn utf8(input: Input<'_>) -> io::Result<Input<'_>> {
    let (head, mut input) = peek(decoded(input)?)?;
    if head.starts_with(MARK) {
        input.read_exact(&mut [0; MARK.len()])?;
    }
    Ok(Box::new(LineEnds { input, after_return: false }))
}

/// Whether a text file with these first bytes needs no decoding, so that a reader can begin anywhere in it.
pub fn is_plain(head: &[u8]) -> bool {
    Compression::of(head).is_none() && !is_utf16(head)
}

fn is_utf16(head: &[u8]) -> bool {
    matches!(head, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
}

/// The input as UTF-8, decompressed if it is gzip or Zstandard. Its line ends stay as they are. An input that
/// [is plain](is_plain) also keeps its byte-order mark, so that offsets in the text are offsets in the file.
///
/// # Errors
/// The input can't be read. If it is an archive or has another compression, the kind is `InvalidData`.
pub fn decoded(input: Input<'_>) -> io::Result<Input<'_>> {
    let (head, mut input) = peek(input)?;
    if head.starts_with(&ZIP) {
        return Err(no_text("it is a workbook or an archive, not a text file. Save the sheet as \"CSV UTF-8\""));
    }
    if let Some((_, name)) = COMPRESSED.iter().find(|(start, _)| head.starts_with(start)) {
        return Err(no_text(&format!("it is compressed with {name}. Decompress it, or use gzip or Zstandard")));
    }
    if is_plain(&head) {
        return Ok(input);
    }
    if let Some(compression) = Compression::of(&head) {
        input = compression.decode(input)?;
    }
    Ok(Box::new(DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input)))
}

/// The first four bytes of an input, and all of it.
///
/// # Errors
/// The input can't be read.
pub fn peek(mut input: Input<'_>) -> io::Result<(Vec<u8>, Input<'_>)> {
    let mut head = Vec::new();
    input.by_ref().take(ZIP.len() as u64).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(input))))
}

/// Checks that decoded bytes, which begin on this line of their file, are text.
///
/// # Errors
/// They are not. The message names the line, and says how to save the file.
pub fn checked(bytes: Vec<u8>, first_line: u64) -> Result<String, String> {
    let line = |before: &[u8]| first_line + before.iter().filter(|byte| **byte == b'\n').count() as u64;
    let text = String::from_utf8(bytes)
        .map_err(|error| format!("line {}: {NOT_UTF8}", line(&error.as_bytes()[..error.utf8_error().valid_up_to()])))?;
    if let Some(at) = text.find('\0') {
        return Err(format!("line {}: {ZERO_BYTE}", line(&text.as_bytes()[..at])));
    }
    // Marks stay in the middle when files are joined.
    Ok(if text.contains("\n\u{feff}") { text.replace("\n\u{feff}", "\n") } else { text })
}

/// Turns `\r\n` and `\r` into `\n`.
struct LineEnds<R> {
    input: R,
    /// Whether the last byte was a `\r`.
    after_return: bool,
}

impl<R: Read> Read for LineEnds<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.input.read(buffer)?;
            let mut kept = 0;
            for at in 0..read {
                let byte = buffer[at];
                let ends_already = byte == b'\n' && self.after_return;
                self.after_return = byte == b'\r';
                if !ends_already {
                    buffer[kept] = if byte == b'\r' { b'\n' } else { byte };
                    kept += 1;
                }
            }
            // Nothing would mean that the input has ended.
            if kept > 0 || read == 0 {
                return Ok(kept);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    fn gzipped(bytes: &[u8]) -> Vec<u8> {
        let mut gz = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gz.write_all(bytes).expect("writes");
        gz.finish().expect("writes")
    }

    #[test]
    fn text_is_the_same_in_every_encoding_and_with_every_line_end() {
        let text = "name;owner\na;Café 🎤\n\nb;x\n";
        let windows = text.replace('\n', "\r\n");
        let marked = format!("\u{feff}{text}");
        let variants = [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            windows.as_bytes().to_vec(),
            text.replace('\n', "\r").into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(&format!("\u{feff}{windows}"), u16::to_le_bytes),
            gzipped(text.as_bytes()),
            [gzipped(b"name;"), gzipped(&text.as_bytes()[5..])].concat(),
            zstd::encode_all(marked.as_bytes(), 1).expect("compresses"),
            gzipped(&utf16(&marked, u16::to_le_bytes)),
        ];
        for (i, bytes) in variants.into_iter().enumerate() {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "variant {i}");
            let mut file = tempfile::NamedTempFile::new().expect("a file");
            file.write_all(&bytes).expect("writes");
            assert_eq!(read(file.path(), 1_000).expect("reads"), text, "variant {i}");
            let mut stream = io::BufReader::new(utf8(Box::new(Cursor::new(bytes))).expect("is text"));
            let lines: Vec<String> = std::iter::from_fn(|| next_line(&mut stream).expect("is text")).collect();
            assert_eq!(lines, ["name;owner", "a;Café 🎤", "", "b;x"], "variant {i}");
        }
    }

    #[test]
    fn joined_and_empty_files_are_read() {
        assert_eq!(decode("\u{feff}a\n\u{feff}b".as_bytes()).as_deref(), Ok("a\nb"));
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode("\u{feff}".as_bytes()).as_deref(), Ok(""));
        assert_eq!(decode(b"a").as_deref(), Ok("a"));
    }

    #[test]
    fn what_is_no_text_is_refused_with_the_cause() {
        let cases: [(&[u8], &str); 8] = [
            (&utf16("name\n", u16::to_le_bytes), "without a byte-order mark. Save the file as UTF-8"),
            (&utf16("name\n", u16::to_be_bytes), "without a byte-order mark. Save the file as UTF-8"),
            (b"BZh91AY&SY", "compressed with bzip2"),
            (b"\x28\xb5\x2f\xfd\x04", "Zstandard data is cut off"),
            (b"name\nCaf\xe9 Records", "line 2: the text is not UTF-8. Save the file as UTF-8"),
            (b"PK\x03\x04\x14\x00", "Save the sheet as \"CSV UTF-8\""),
            (b"\x7fELF\x00\x00", "line 1: the file contains binary data"),
            (b"\x1f\x8b\x08\x00rubbish, not gzipped", "its gzip data is damaged"),
        ];
        for (bytes, cause) in cases {
            let error = decode(bytes).expect_err(cause);
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn limits_hold_and_the_file_is_named() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "12345").expect("writes");
        assert_eq!(read(file.path(), 5).expect("fits"), "12345");
        let error = read(file.path(), 4).expect_err("is larger").to_string();
        assert_eq!(error, format!("{} is larger than 4 bytes", file.path().display()));
        let error = read(Path::new("/no/such/file"), 4).expect_err("is missing").to_string();
        assert!(error.starts_with("/no/such/file can't be read: "), "{error}");
        let long = "x".repeat(LINE_BYTES_MAX + 1);
        assert!(next_line(&mut long.as_bytes()).expect_err("is too long").to_string().contains("longer than 1048576"));
        assert_eq!(next_line(&mut &long.as_bytes()[1..]).expect("fits").map(|line| line.len()), Some(LINE_BYTES_MAX));
    }
}
