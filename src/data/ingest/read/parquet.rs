//! Reads the mapped columns of a Parquet file, a few rows at a time.

use std::panic::{AssertUnwindSafe, catch_unwind};

use jiff::Timestamp;
use parquet::{
    basic::{Compression, ConvertedType, LogicalType, TimeUnit},
    column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader},
    data_type::{ByteArray, DataType},
    errors::{ParquetError, Result},
    file::metadata::{ColumnChunkMetaData, FileMetaData, ParquetMetaDataReader, RowGroupMetaData},
    schema::types::{ColumnDescPtr, ColumnDescriptor},
};
use serde_json::{Map, Value};

use super::{Position, Sink, Unfinished, arrow, content::Content, object, pages, table::no_column};
use crate::{
    entry::{Cell, Cells, Entry},
    mapping::{Column, Mapping, Part},
};

const DAY_MS: u64 = 86_400_000;
pub(super) const ROWS_AT_ONCE: usize = 1_024;

/// Reads the rows after the first `skipped` ones.
pub(super) fn read(content: &Content, skipped: u64, mapping: &Mapping, sink: &mut dyn Sink) -> Result<(), Unfinished> {
    // The library panics on some kinds of damage, and one file must not stop the others.
    let read = catch_unwind(AssertUnwindSafe(|| read_groups(content, skipped, mapping, sink)));
    read.unwrap_or_else(|_| Err(Unfinished::Unreadable("its Parquet data is damaged".to_owned())))
}

fn read_groups(content: &Content, skipped: u64, mapping: &Mapping, sink: &mut dyn Sink) -> Result<(), Unfinished> {
    let footer = ParquetMetaDataReader::new().parse_and_finish(content);
    let footer =
        footer.map_err(|error| Unfinished::Cut(format!("its Parquet footer is missing or damaged ({error})")))?;
    let schema = footer.file_metadata().schema_descr();
    let names: Vec<String> = schema.columns().iter().map(|column| column.path().string()).collect();
    let columns = mapping.columns(&names).map_err(|field| Unfinished::Unreadable(no_column(field, &names)))?;
    if let Some(column) = columns.iter().find(|column| schema.column(column.index).max_rep_level() > 0) {
        return Err(Unfinished::Unreadable(format!("the column `{}` is in a list or a map", names[column.index])));
    }
    let length = columns.iter().find(|column| column.part == Part::Length);
    let exponent = length.and_then(|length| unit_exponent(footer.file_metadata(), &schema.column(length.index)));
    let mut mapping = mapping.clone();
    mapping.unit_ms = exponent.map(|_| 1).or(mapping.unit_ms);
    let mut reader = Reader { content, mapping: &mapping, columns, names, exponent, passed: 0, skipped };
    footer.row_groups().iter().try_for_each(|group| reader.group(group, sink))
}

/// If the file knows the unit of a column, returns the power of ten that turns its numbers into milliseconds.
fn unit_exponent(file: &FileMetaData, column: &ColumnDescriptor) -> Option<i32> {
    match (column.logical_type_ref(), column.converted_type()) {
        (Some(LogicalType::Time(time)), _) if time.unit == TimeUnit::NANOS => Some(-6),
        (_, ConvertedType::TIME_MICROS) => Some(-3),
        (_, ConvertedType::TIME_MILLIS | ConvertedType::INTERVAL) => Some(0),
        _ => {
            let schema = file.key_value_metadata()?.iter().find(|entry| entry.key == arrow::KEY)?;
            arrow::duration_exponent(schema.value.as_deref()?, column.path().parts())
        }
    }
}

impl From<ParquetError> for Unfinished {
    fn from(error: ParquetError) -> Self {
        Self::Unreadable(format!("its Parquet data cannot be read ({error})"))
    }
}

struct Reader<'a> {
    content: &'a Content,
    mapping: &'a Mapping,
    columns: Vec<Column<'a>>,
    names: Vec<String>,
    /// See [`unit_exponent`]. It applies to the length.
    exponent: Option<i32>,
    /// The rows of the file before the next one.
    passed: u64,
    skipped: u64,
}

impl Reader<'_> {
    fn group(&mut self, group: &RowGroupMetaData, sink: &mut dyn Sink) -> Result<(), Unfinished> {
        let rows = usize::try_from(group.num_rows()).map_err(ParquetError::from)?;
        let end = self.passed + rows as u64;
        if end <= self.skipped {
            self.passed = end;
            return Ok(());
        }
        let mut chunks = Vec::new();
        for (part, chunk) in self.columns.iter().map(|column| (column.part, group.column(column.index))) {
            chunks.push(Chunk::open(self.content, chunk, rows, self.exponent.filter(|_| part == Part::Length))?);
        }
        while self.passed < end {
            let count = ROWS_AT_ONCE.min((end - self.passed) as usize);
            let values = chunks.iter_mut().map(|chunk| chunk.next(count)).collect::<Result<Vec<_>>>()?;
            for row in 0..count {
                self.passed += 1;
                if self.passed > self.skipped {
                    sink.row(self.passed, self.entry(&values, row));
                }
            }
            if !sink.pause(Position { lines: self.passed.max(self.skipped), ..Position::default() }, None) {
                return Err(Unfinished::Stopped);
            }
        }
        Ok(())
    }

    fn entry(&self, values: &[Vec<Stored>], row: usize) -> Entry {
        let text = || {
            let member = |(column, values): (&Column<'_>, &Vec<Stored>)| {
                (self.names[column.index].clone(), values[row].cell().text().map_or(Value::Null, Value::from))
            };
            Value::Object(self.columns.iter().zip(values).map(member).collect::<Map<_, _>>()).to_string()
        };
        let mut cells = Cells::default();
        for (column, values) in self.columns.iter().zip(values) {
            match object::descend(values[row].cell(), column.inner) {
                Ok(cell) => cells[column.part as usize] = cell,
                Err(error) => return Entry::bad(object::why(&error), &text()),
            }
        }
        Entry::new(self.mapping, &cells, text)
    }
}

/// A value of a column.
pub(super) enum Stored {
    Null,
    Flag(bool),
    Number(String),
    Bytes(ByteArray),
    List(Vec<Stored>),
}

impl Stored {
    pub(super) fn cell(&self) -> Cell<'_> {
        match self {
            Self::Null | Self::List(_) => Cell::Null,
            Self::Flag(flag) => Cell::Flag(*flag),
            Self::Number(number) => Cell::Number(number.into()),
            // Some writers do not mark their strings. A raw token begins with a control character.
            Self::Bytes(bytes) => match str::from_utf8(bytes.data()) {
                Ok(text) if !text.starts_with(|first: char| first < '\t') => Cell::Text(text.into()),
                _ => Cell::Bytes(bytes.data()),
            },
        }
    }
}

/// One column of one row group.
pub(super) struct Chunk {
    column: ColumnDescPtr,
    exponent: Option<i32>,
    reader: ColumnReader,
}

impl Chunk {
    /// The column's numbers are multiplied by ten to the power of `exponent`.
    pub(super) fn open(
        content: &Content,
        chunk: &ColumnChunkMetaData,
        rows: usize,
        exponent: Option<i32>,
    ) -> Result<Self, Unfinished> {
        use Compression::{GZIP, SNAPPY, UNCOMPRESSED, ZSTD};
        if !matches!(chunk.compression(), UNCOMPRESSED | SNAPPY | GZIP(_) | ZSTD(_)) {
            let name = format!("{:?}", chunk.compression_codec());
            let why = format!("its columns are compressed with {name}. Write it with Snappy, gzip or Zstandard");
            return Err(Unfinished::Unreadable(why));
        }
        // Its bytes could pass for a text.
        if chunk.column_descr().logical_type_ref() == Some(&LogicalType::Float16) {
            let why = format!("the column {} has floats of 16 bits. Write them with 32 bits", chunk.column_path());
            return Err(Unfinished::Unreadable(why));
        }
        let reader = get_column_reader(chunk.column_descr_ptr(), pages::open(content, chunk, rows)?);
        Ok(Self { column: chunk.column_descr_ptr(), exponent, reader })
    }

    pub(super) fn next(&mut self, count: usize) -> Result<Vec<Stored>> {
        let scale = (self.column.converted_type() == ConvertedType::DECIMAL).then(|| self.column.type_scale());
        let whole = |number: i128| match self.exponent.or(scale.map(i32::wrapping_neg)) {
            None | Some(0) => Stored::Number(number.to_string()),
            Some(exponent) => Stored::Number(format!("{number}e{exponent}")),
        };
        let is_interval = self.column.converted_type() == ConvertedType::INTERVAL;
        let is_date = self.column.converted_type() == ConvertedType::DATE;
        // Parquet stores an unsigned number in the bits of a signed one.
        let is_unsigned = matches!(self.column.converted_type(), ConvertedType::UINT_32 | ConvertedType::UINT_64);
        let is_uuid = matches!(self.column.logical_type_ref(), Some(LogicalType::Uuid));
        let bytes = |bytes: ByteArray| match bytes.data() {
            uuid if is_uuid => Stored::Bytes(uuid_text(uuid).as_str().into()),
            // An interval has months, days and milliseconds.
            &[0, 0, 0, 0, a, b, c, d, e, f, g, h] if is_interval => {
                let [days, ms] = [[a, b, c, d], [e, f, g, h]].map(|part| u64::from(u32::from_le_bytes(part)));
                whole((days * DAY_MS + ms).into())
            }
            // A decimal is a big-endian number in two's complement.
            [first, rest @ ..] if scale.is_some() => {
                whole(rest.iter().fold(i128::from(first.cast_signed()), |high, low| high << 8 | i128::from(*low)))
            }
            _ => Stored::Bytes(bytes),
        };
        let present = self.column.max_def_level();
        match &mut self.reader {
            ColumnReader::BoolColumnReader(reader) => values(reader, count, present, Stored::Flag),
            ColumnReader::Int32ColumnReader(reader) if is_date => values(reader, count, present, date),
            ColumnReader::Int32ColumnReader(reader) if is_unsigned => {
                values(reader, count, present, |number| whole(number.cast_unsigned().into()))
            }
            ColumnReader::Int64ColumnReader(reader) if is_unsigned => {
                values(reader, count, present, |number| whole(number.cast_unsigned().into()))
            }
            ColumnReader::Int32ColumnReader(reader) => values(reader, count, present, |number| whole(number.into())),
            ColumnReader::Int64ColumnReader(reader) => values(reader, count, present, |number| whole(number.into())),
            ColumnReader::FloatColumnReader(reader) => {
                values(reader, count, present, |x| Stored::Number(x.to_string()))
            }
            ColumnReader::DoubleColumnReader(reader) => {
                values(reader, count, present, |x| Stored::Number(x.to_string()))
            }
            ColumnReader::ByteArrayColumnReader(reader) => values(reader, count, present, bytes),
            ColumnReader::FixedLenByteArrayColumnReader(reader) => values(reader, count, present, |x| bytes(x.into())),
            ColumnReader::Int96ColumnReader(reader) if self.exponent.is_some() => {
                values(reader, count, present, |time| whole(time.to_millis().into()))
            }
            ColumnReader::Int96ColumnReader(_) => {
                Err(ParquetError::General(format!("the column {} holds timestamps", self.column.path())))
            }
        }
    }
}

/// Converts days since 1970 into text such as `2027-01-04`, so that no caller mistakes the number for milliseconds.
/// A date outside the calendar's range counts as a missing value.
fn date(days: i32) -> Stored {
    match Timestamp::from_millisecond(i64::from(days) * DAY_MS.cast_signed()) {
        Ok(start) => Stored::Bytes(start.strftime("%F").to_string().as_str().into()),
        Err(_) => Stored::Null,
    }
}

/// A UUID in its usual form, with hyphens.
fn uuid_text(bytes: &[u8]) -> String {
    let part = |(at, byte): (usize, &u8)| format!("{}{byte:02x}", if matches!(at, 4 | 6 | 8 | 10) { "-" } else { "" });
    bytes.iter().enumerate().map(part).collect()
}

/// Reads exactly `count` rows. A row has a value if its definition level is `present`.
fn values<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    count: usize,
    present: i16,
    convert: impl Fn(T::T) -> Stored,
) -> Result<Vec<Stored>> {
    let mut levels = Vec::new();
    let mut repetitions = Vec::new();
    let mut values = Vec::new();
    if reader.read_records(count, Some(&mut levels), Some(&mut repetitions), &mut values)?.0 != count {
        return Err(ParquetError::EOF("a column has fewer rows than its group".to_owned()));
    }
    let mut values = values.into_iter().map(convert);
    let value = |row: usize| if present == 0 || levels[row] == present { values.next() } else { None };
    let mut entries = (0..).map(value).map(|value| value.unwrap_or(Stored::Null));
    if repetitions.is_empty() {
        return Ok(entries.take(count).collect());
    }
    // A repetition level of 0 begins the list of the next row.
    let lists = repetitions.chunk_by(|_, next| *next > 0);
    Ok(lists.map(|list| Stored::List(entries.by_ref().take(list.len()).collect())).collect())
}
