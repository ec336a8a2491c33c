//! Text, whatever its encoding and line ends.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Cursor, Read},
    path::{Path, PathBuf},
};

use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::compressed::Compression;

/// Longest line of a table or a trace, and longest row of a table: far above a campaign with the most tracks.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// Workbooks of Excel and other programs are ZIP archives.
pub(crate) const ZIP: [u8; 4] = *b"PK\x03\x04";
/// Compressions that are not read, by the first bytes of their files.
const COMPRESSED: [(&[u8], &str); 4] =
    [(b"BZh", "bzip2"), (b"\xfd7zX", "xz"), (b"\x04\x22\x4d\x18", "LZ4"), (b"\xff\x06\0\0", "Snappy")];
const NO_TEXT: &str = "the text is neither UTF-8 nor UTF-16. Save the file as \"UTF-8\"";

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

/// The text of a file, or of standard input for `-`, whatever its encoding, decompressed if need be; line ends are `\n`.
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
    text(bytes).map_err(|detail| FileError::NoText { path: path.to_owned(), detail })
}

/// Opens a file, or standard input for `-`, and returns its first bytes with all of it. A file that is too large by its
/// size is refused before it is read.
pub(crate) fn open(path: &Path, bytes_max: u64) -> Result<(Vec<u8>, Input<'static>), FileError> {
    let unreadable = |cause| FileError::Unreadable { path: path.to_owned(), cause };
    if path.as_os_str() == "-" {
        return peek(Box::new(io::stdin())).map_err(unreadable);
    }
    let file = File::open(path).map_err(unreadable)?;
    let size_bytes = file.metadata().map_err(unreadable)?.len();
    let (head, input) = peek(Box::new(file)).map_err(unreadable)?;
    // Text in UTF-16 takes up to twice as many bytes.
    let is_wide = head.starts_with(&[0xff, 0xfe]) || head.starts_with(&[0xfe, 0xff]) || head.contains(&0);
    if size_bytes > bytes_max.saturating_mul(if is_wide { 2 } else { 1 }) {
        return Err(FileError::TooLarge { path: path.to_owned(), bytes_max });
    }
    Ok((head, input))
}

/// Text from bytes: UTF-8 and UTF-16, with or without a byte-order mark; line ends are `\n`.
///
/// # Errors
/// It is neither: the line, and what to do.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let mut utf8_bytes = Vec::new();
    let mut input = utf8(Box::new(bytes)).map_err(|e| e.to_string())?;
    input.read_to_end(&mut utf8_bytes).map_err(|e| e.to_string())?;
    text(utf8_bytes)
}

/// The same for a stream: its lines as UTF-8 with `\n`, decompressed if need be. [`next_line`] reads them.
///
/// # Errors
/// The input can't be read, or is something else than text.
pub fn reader(input: impl Read + Send + 'static) -> io::Result<Box<dyn BufRead + Send>> {
    Ok(Box::new(BufReader::new(utf8(Box::new(input))?)))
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
    String::from_utf8(line).map(Some).map_err(|_| no_text(NO_TEXT))
}

/// A stream of bytes.
pub type Input<'a> = Box<dyn Read + Send + 'a>;

fn no_text(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// The input as UTF-8 with `\n` at the ends of its lines. What is no text at all may still pass.
pub(crate) fn utf8(input: Input<'_>) -> io::Result<Input<'_>> {
    Ok(Box::new(LineEnds { input: decoded(input)?, after_return: false }))
}

/// Whether a file with these first bytes needs no decoding, so that a reader can begin anywhere in it.
pub fn is_plain(head: &[u8]) -> bool {
    let packed = [&ZIP[..]].into_iter().chain(COMPRESSED.map(|(start, _)| start));
    let mut other = packed.chain([&[0xff, 0xfe][..], &[0xfe, 0xff]]);
    !other.any(|start| head.starts_with(start)) && Compression::of(head).is_none() && missing_mark(head).is_empty()
}

/// Some programs leave the mark of UTF-16 out. Data begins with an ASCII character: its zero shows the bytes' order.
fn missing_mark(head: &[u8]) -> &'static [u8] {
    match *head {
        [0, low, ..] if low != 0 => &[0xfe, 0xff],
        [low, 0, ..] if low != 0 => &[0xff, 0xfe],
        _ => &[],
    }
}

/// The input as UTF-8, decompressed if it is gzip or Zstandard. Its line ends stay as they are.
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
    if let Some(compression) = Compression::of(&head) {
        input = compression.decode(input);
    }
    let (head, input) = peek(input)?;
    let marked = missing_mark(&head).chain(input);
    Ok(Box::new(DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(marked)))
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

pub(crate) fn text(bytes: Vec<u8>) -> Result<String, String> {
    let line = |before: &[u8]| 1 + before.iter().filter(|byte| **byte == b'\n').count();
    let text = String::from_utf8(bytes)
        .map_err(|error| format!("line {}: {NO_TEXT}", line(&error.as_bytes()[..error.utf8_error().valid_up_to()])))?;
    if let Some(at) = text.find('\0') {
        return Err(format!("line {}: the file contains binary data, not text", line(&text.as_bytes()[..at])));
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
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(&format!("\u{feff}{windows}"), u16::to_le_bytes),
            gzipped(text.as_bytes()),
            gzipped(&utf16(&marked, u16::to_le_bytes)),
        ];
        for (i, bytes) in variants.into_iter().enumerate() {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "variant {i}");
            let mut file = tempfile::NamedTempFile::new().expect("a file");
            file.write_all(&bytes).expect("writes");
            assert_eq!(read(file.path(), 1_000).expect("reads"), text, "variant {i}");
            let mut stream = reader(Cursor::new(bytes)).expect("is text");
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
        let cases: [(&[u8], &str); 6] = [
            (b"BZh91AY&SY", "compressed with bzip2"),
            (b"\x28\xb5\x2f\xfd\x04", "Zstandard data is cut off"),
            (b"name\nCaf\xe9 Records", "line 2: the text is neither UTF-8 nor UTF-16"),
            (b"PK\x03\x04\x14\x00", "Save the sheet as \"CSV UTF-8\""),
            (b"\x7fELF\x00\x00", "binary data, not text"),
            (b"\x1f\x8b\x08\x00rubbish, not gzipped", ""),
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
