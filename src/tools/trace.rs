//! Reads recorded traces of promotion opportunities, row by row. A trace is UTF-8 or UTF-16, plain or gzipped.
//!
//! Two formats:
//! - [`Format::Ipinyou`]: no header, fields separated by tabs or spaces: click (0 or 1), market price (1/1000 fen),
//!   predicted click probability, and optionally the hour. Further fields are ignored.
//! - [`Format::Csv`]: a table whose header names the columns, in any order. `price_micros` (whole number) and `pctr`
//!   (value or relevance, at least 0) are required; `click` (0 or 1), `hour` (0 to 23) and `index` (seconds, strictly
//!   growing) are optional; other columns are ignored.
//!
//! Empty rows are skipped. The first invalid row ends the reading with an error that names line and column.

use std::{
    fs::File,
    io::{self, BufRead},
    path::{Path, PathBuf},
};

use andante_files::{
    TableError,
    table::{Row as Cells, Table},
    text, value,
};

/// Micros of a currency unit in 1/1000 fen, the unit of iPinYou's market prices (100 fen are one unit).
const MICROS_PER_MILLIFEN: u64 = 10;

/// Highest price of a row: the cluster's limit of all money.
const MAX_PRICE_MICROS: u64 = (1 << 53) - 1;

/// The column of a table with the prices.
const PRICE_MICROS: &str = "price_micros";

/// As seconds, an index this large would lie beyond the year 5000, so it must be in milliseconds.
const MAX_INDEX: u64 = 100_000_000_000;

/// The format of a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, clap::ValueEnum)]
pub enum Format {
    /// An iPinYou auction log without a header. Its fields are click, market price, predicted click probability and
    /// hour.
    Ipinyou,
    /// A table with a header and the columns price_micros and pctr. The columns click, hour and index are optional.
    Csv,
}

/// One opportunity to promote.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Row {
    /// Position in time, from 0: the row's number, or the seconds since the first row by the column `index`.
    pub index: u64,
    /// Whether the listener clicked.
    pub click: bool,
    /// The opportunity's price.
    pub price_micros: u64,
    /// Predicted click probability, or any other relevance from 0.
    pub pctr: f64,
    /// Hour of the day; `None`: the trace has none.
    pub hour: Option<u8>,
}

/// Why a trace is unreadable.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    /// The file can't be opened or read. Check path and permissions.
    #[error("cannot read {path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The header or a row as a whole does not match the format. Correct the file, or choose the other format.
    #[error("{path}, {detail}")]
    Line {
        /// The file.
        path: PathBuf,
        /// The line and the problem.
        detail: String,
    },
    /// A field of a row does not match the format. Correct the file, or choose the other format.
    #[error("{path}, line {line}, column {column}: {detail}")]
    Row {
        /// The file.
        path: PathBuf,
        /// Line, from 1.
        line: u64,
        /// Column's name.
        column: String,
        /// The problem.
        detail: String,
    },
}

/// Streams the rows of a trace. Holds one of them in memory.
pub struct Reader {
    path: PathBuf,
    lines: Lines,
    columns: Columns,
    /// The first row's `index`, and the lowest that the next row may have.
    indices: Option<(u64, u64)>,
    rows: u64,
    failed: bool,
}

impl Reader {
    /// Opens a trace and reads the header of a table. Gzip is recognised by the content, not by the name.
    ///
    /// # Errors
    /// See [`TraceError`].
    pub fn open(path: &Path, format: Format) -> Result<Self, TraceError> {
        let io = |source| TraceError::Io { path: path.to_owned(), source };
        Self::read(path, text::reader(File::open(path).map_err(io)?).map_err(io)?, format)
    }

    /// Reads from `input`; `name` is for error messages.
    ///
    /// # Errors
    /// See [`TraceError`].
    pub fn new(name: &Path, input: Box<dyn BufRead + Send>, format: Format) -> Result<Self, TraceError> {
        let input = text::reader(input).map_err(|source| TraceError::Io { path: name.to_owned(), source })?;
        Self::read(name, input, format)
    }

    fn read(path: &Path, input: Box<dyn BufRead + Send>, format: Format) -> Result<Self, TraceError> {
        let (lines, columns) = match format {
            Format::Ipinyou => (Lines::Fields { input, line: 0, count: None }, Columns::IPINYOU),
            Format::Csv => {
                let bad = |detail| TraceError::Line { path: path.to_owned(), detail };
                let table = Table::new(input).map_err(|error| bad(error.to_string()))?;
                let columns = Columns::of(&table).map_err(bad)?;
                (Lines::Table(table), columns)
            }
        };
        Ok(Reader { path: path.to_owned(), lines, columns, indices: None, rows: 0, failed: false })
    }

    fn next_row(&mut self) -> Result<Option<Row>, TraceError> {
        let cells = match self.lines.next() {
            None => return Ok(None),
            Some(Ok(cells)) => cells,
            Some(Err(error)) => return Err(TraceError::Line { path: self.path.clone(), detail: error.to_string() }),
        };
        let parsed = self.columns.parse(&cells.fields);
        let row = parsed.and_then(|(row, index)| Ok(Row { index: self.position(index)?, ..row }));
        let row = row.map_err(|(column, detail)| {
            let path = self.path.clone();
            let column = column.to_owned();
            let has_header = self.rows == 0 && cells.fields[0].contains(char::is_alphabetic);
            let hint = match self.lines {
                Lines::Fields { .. } if has_header => "; if the file is a table with a header, use --format csv",
                _ => "",
            };
            TraceError::Row { path, line: cells.line, column, detail: detail + hint }
        })?;
        self.rows += 1;
        Ok(Some(row))
    }

    /// The position of the next row. Indices count from any moment, often from 1970.
    fn position(&mut self, index: Option<u64>) -> Result<u64, Bad> {
        let Some(index) = index else { return Ok(self.rows) };
        let (first, lowest) = self.indices.unwrap_or((index, index));
        if index < lowest {
            return Err(("index", format!("{index} is below {lowest}: the index must increase from row to row")));
        }
        self.indices = Some((first, index + 1));
        Ok(index - first)
    }
}

impl Iterator for Reader {
    type Item = Result<Row, TraceError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let row = self.next_row().transpose();
        self.failed = matches!(row, Some(Err(_)));
        row
    }
}

/// Reads a whole trace into memory (40 bytes a row).
///
/// # Errors
/// See [`TraceError`].
pub fn read_all(path: &Path, format: Format) -> Result<Vec<Row>, TraceError> {
    Reader::open(path, format)?.collect()
}

/// The rows of a file, split into their fields.
enum Lines {
    Table(Table),
    /// Without a header.
    Fields {
        input: Box<dyn BufRead + Send>,
        /// Lines read so far.
        line: u64,
        /// Fields of the first row.
        count: Option<usize>,
    },
}

impl Lines {
    fn next(&mut self) -> Option<Result<Cells, TableError>> {
        let (input, line, count) = match self {
            Lines::Table(table) => return table.next(),
            Lines::Fields { input, line, count } => (input, line, count),
        };
        let fields = loop {
            *line += 1;
            let text = match text::next_line(input) {
                Ok(text) => text?,
                Err(source) => return Some(Err(TableError::Io { line: *line, source })),
            };
            let fields = split(&text);
            if fields.iter().any(|field| !field.is_empty()) {
                break fields;
            }
        };
        // If a field were missing, the later fields would shift into its place. Fields after the hour are ignored.
        let found = fields.len().min(Columns::IPINYOU_FIELDS);
        let expected = *count.get_or_insert(found);
        if found != expected {
            let detail = format!("expected {expected} fields as in the first row, got {found}");
            return Some(Err(TableError::Row { line: *line, detail }));
        }
        Some(Ok(Cells { line: *line, fields }))
    }
}

/// Splits a line at tabs and spaces. Two tabs in a row enclose an empty field, but two spaces do not.
fn split(line: &str) -> Vec<String> {
    let mut fields = Vec::new();
    for part in line.split('\t') {
        let before = fields.len();
        fields.extend(part.split_whitespace().map(str::to_owned));
        if fields.len() == before {
            fields.push(String::new());
        }
    }
    fields
}

/// Positions of the fields.
#[derive(Clone, Copy)]
struct Columns {
    price_name: &'static str,
    price_unit_micros: u64,
    /// Whether a comma is certainly a decimal separator, so that `1,234` means 1.234.
    has_decimal_commas: bool,
    click: Option<usize>,
    price: usize,
    pctr: usize,
    hour: Option<usize>,
    index: Option<usize>,
}

/// A column and its problem.
type Bad = (&'static str, String);

impl Columns {
    const IPINYOU_FIELDS: usize = 4;
    const IPINYOU: Columns = Columns {
        price_name: "price",
        price_unit_micros: MICROS_PER_MILLIFEN,
        has_decimal_commas: false,
        click: Some(0),
        price: 1,
        pctr: 2,
        hour: Some(3),
        index: None,
    };

    fn of(table: &Table) -> Result<Self, String> {
        let header = table.header();
        if header.iter().all(|name| name.starts_with(|c: char| c.is_ascii_digit())) {
            let shown = header.join(" ").replace('_', " ");
            return Err(format!("line 1 is not a header: `{shown}`. For an iPinYou log, use --format ipinyou"));
        }
        let need = |name: &str| {
            let lacks = || format!("the header lacks the column `{name}`. Its columns are {}", header.join(", "));
            table.column(name).ok_or_else(lacks)
        };
        Ok(Columns {
            price_name: PRICE_MICROS,
            price_unit_micros: 1,
            has_decimal_commas: table.separator() == ';',
            click: table.column("click"),
            price: need(PRICE_MICROS)?,
            pctr: need("pctr")?,
            hour: table.column("hour"),
            index: table.column("index"),
        })
    }

    /// The row with the value of its `index`.
    fn parse(&self, fields: &[String]) -> Result<(Row, Option<u64>), Bad> {
        let field = |at: usize, name: &'static str| {
            let field = fields.get(at).map(String::as_str).filter(|field| !field.is_empty());
            field.ok_or_else(|| (name, "missing".to_owned()))
        };
        let click = match self.click.map(|at| field(at, "click")).transpose()? {
            None => false,
            Some(text) => click(text).ok_or_else(|| ("click", format!("`{text}` is neither 0 nor 1")))?,
        };
        let text = field(self.price, self.price_name)?;
        let price = value::whole(text).map_err(|why| match value::money(text) {
            Ok(micros) if self.price_name == PRICE_MICROS => {
                (PRICE_MICROS, format!("{why}; if it is an amount of money, write {micros}"))
            }
            _ => (self.price_name, why),
        })?;
        let price_micros = price.checked_mul(self.price_unit_micros).filter(|micros| *micros <= MAX_PRICE_MICROS);
        let price_micros = price_micros.ok_or_else(|| (self.price_name, format!("{price} is too large")))?;
        let text = field(self.pctr, "pctr")?;
        let is_decimal = self.has_decimal_commas && !text.contains('.') && text.matches(',').count() == 1;
        let pctr = if is_decimal { value::decimal(&text.replace(',', ".")) } else { value::decimal(text) };
        let pctr = pctr.map_err(|why| ("pctr", why))?;
        if pctr < 0.0 {
            return Err(("pctr", format!("{pctr} is below 0")));
        }
        // The iPinYou files come with and without the hour.
        let hour = match self.hour.and_then(|at| field(at, "hour").ok()) {
            None => None,
            Some(text) => {
                let hour = value::whole(text).ok().and_then(|hour| u8::try_from(hour).ok()).filter(|hour| *hour < 24);
                Some(hour.ok_or_else(|| ("hour", format!("`{text}` is not a whole number from 0 to 23")))?)
            }
        };
        let index = match self.index.map(|at| field(at, "index")).transpose()? {
            None => None,
            Some(text) => {
                let index = value::whole(text).map_err(|why| ("index", why))?;
                if index >= MAX_INDEX {
                    return Err(("index", format!("{text} looks like milliseconds, but the index counts seconds")));
                }
                Some(index)
            }
        };
        Ok((Row { index: 0, click, price_micros, pctr, hour }, index))
    }
}

fn click(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "true" => Some(true),
        "false" => Some(false),
        text => match value::whole(text) {
            Ok(0) => Some(false),
            Ok(1) => Some(true),
            _ => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write};

    use super::*;

    fn read(text: &str, format: Format) -> Result<Vec<Row>, String> {
        let input = Box::new(Cursor::new(text.as_bytes().to_vec()));
        Reader::new(Path::new("t"), input, format)
            .and_then(|reader| reader.collect::<Result<Vec<Row>, _>>())
            .map_err(|e| e.to_string())
    }

    #[test]
    fn ipinyou_rows_are_read_with_spaces_or_tabs_and_with_or_without_the_hour() {
        let row = |index, click, price_micros, pctr, hour| Row { index, click, price_micros, pctr, hour };
        assert_eq!(
            read("0 70 0.0021\n\n1\t6\t0.5\r\n", Format::Ipinyou),
            Ok(vec![row(0, false, 700, 0.0021, None), row(1, true, 60, 0.5, None)])
        );
        assert_eq!(read("0\t70\t0.0021\t14 x", Format::Ipinyou), Ok(vec![row(0, false, 700, 0.0021, Some(14))]));
    }

    #[test]
    fn csv_columns_are_found_by_name_and_others_ignored() {
        let rows = read("pctr,note,price_micros,index\n0.5,x,12,3\n0.25,,7,9\n", Format::Csv).unwrap();
        assert_eq!(rows[0], Row { index: 0, click: false, price_micros: 12, pctr: 0.5, hour: None });
        assert_eq!(rows[1], Row { index: 6, click: false, price_micros: 7, pctr: 0.25, hour: None });
    }

    #[test]
    fn a_table_with_semicolons_has_decimal_commas() {
        let pctr = |text: &str| read(text, Format::Csv).map(|rows| rows[0].pctr);
        assert_eq!(pctr("price_micros;pctr\n12;1,234\n"), Ok(1.234));
        assert_eq!(pctr("price_micros;pctr\n12;1.234,5\n"), Ok(1_234.5));
        assert_eq!(pctr("price_micros;pctr\n12;0.5\n"), Ok(0.5));
        assert!(pctr("price_micros\tpctr\n12\t1,234\n").is_err(), "may be a thousand");
    }

    #[test]
    fn errors_name_line_and_column() {
        let cases = [
            (Format::Ipinyou, "0 1 0.1\n2 1 0.1\n", "t, line 2, column click: `2` is neither 0 nor 1"),
            (Format::Ipinyou, "0 1 0.1\n\n0 -1 0.1\n", "t, line 3, column price: -1 is below 0"),
            (Format::Ipinyou, "0 1\n", "t, line 1, column pctr: missing"),
            (Format::Ipinyou, "0\t1\t\t14\n", "t, line 1, column pctr: missing"),
            (Format::Ipinyou, "0 1 NaN\n", "t, line 1, column pctr: \"NaN\" is not a number"),
            (Format::Ipinyou, "0 1 -0.5\n", "t, line 1, column pctr: -0.5 is below 0"),
            (Format::Ipinyou, "0 1 0.5 24\n", "t, line 1, column hour: `24`"),
            (Format::Ipinyou, "0 99999999999999999 0.5\n", "t, line 1, column price"),
            (Format::Csv, "", "t, line 1: the table is empty"),
            (
                Format::Csv,
                "price_micros,click\n",
                "t, the header lacks the column `pctr`. Its columns are price_micros, click",
            ),
            (Format::Csv, "pctr,pctr,price_micros\n", "t, line 1: the header names `pctr` twice"),
            (Format::Csv, "pctr,price_micros,index\n1,1,5\n1,1,5\n", "t, line 3, column index: 5 is below 6"),
            (Format::Csv, "pctr,price_micros\n1,\n", "t, line 2, column price_micros: missing"),
            (Format::Csv, "{\"pctr\":1,\"price_micros\":5}\n", "t, line 1: this is JSON"),
        ];
        for (format, text, expected) in cases {
            let error = read(text, format).unwrap_err();
            assert!(error.starts_with(expected), "{text:?}: {error}");
        }
        let error = read("pctr,price_micros\n1,0.004151\n", Format::Csv).unwrap_err();
        assert!(error.ends_with("if it is an amount of money, write 4151"), "{error}");
    }

    #[test]
    fn a_bad_row_ends_the_reading() {
        let input = Box::new(Cursor::new(b"x\n0 1 1\n".to_vec()));
        let mut reader = Reader::new(Path::new("t"), input, Format::Ipinyou).unwrap();
        assert!(reader.next().unwrap().is_err());
        assert!(reader.next().is_none());
    }

    #[test]
    fn gzip_is_recognised_by_content() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut gz = flate2::write::GzEncoder::new(&mut file, flate2::Compression::fast());
        gz.write_all(b"0 1 0.5\n1 2 0.25\n").unwrap();
        gz.finish().unwrap();
        let rows = read_all(file.path(), Format::Ipinyou).unwrap();
        assert_eq!(rows.len(), 2);
        assert_eq!(rows[1].price_micros, 20);
    }

    #[test]
    fn a_missing_file_is_named() {
        let error = read_all(Path::new("/nowhere/at/all"), Format::Csv).unwrap_err().to_string();
        assert!(error.contains("/nowhere/at/all"), "{error}");
    }
}
