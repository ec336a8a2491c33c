//! Copies the rows of small Parquet files into one file with large row groups. It does not interpret their columns.

use std::{mem::take, sync::Arc};

use bytes::Bytes;
use parquet::{
    basic::{Compression, Type},
    column::reader::get_typed_column_reader,
    data_type::{
        BoolType, ByteArrayType, DataType, DoubleType, FixedLenByteArrayType, FloatType, Int32Type, Int64Type,
        Int96Type,
    },
    errors::{ParquetError, Result},
    file::{
        metadata::KeyValue,
        properties::WriterProperties,
        reader::{FileReader as _, RowGroupReader, SerializedFileReader},
        writer::{SerializedColumnWriter, SerializedFileWriter},
    },
};

use crate::ExportError;

/// The entry in a merged file's metadata with the names of the files that it replaces, separated by spaces.
pub(crate) const SOURCES_KEY: &str = "andante.sources";
/// The rows of one column that are decoded at a time.
const ROWS_AT_ONCE: usize = 8_192;

/// When a row group or a file is complete. The sources of one row group and the merged file are in memory together.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) group: Size,
    pub(crate) file: Size,
}

impl Limits {
    pub(crate) const DEFAULT: Self = Self {
        // The decoded footer of a source takes about 20 KB.
        group: Size { sources: 1_024, rows: 1 << 20, bytes: 48 << 20 },
        // The names of the sources take about 1 MB of the footer.
        file: Size { sources: 16_384, rows: usize::MAX, bytes: 80 << 20 },
    };
}

/// How much a row group or a file holds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Size {
    pub(crate) sources: usize,
    pub(crate) rows: usize,
    pub(crate) bytes: usize,
}

impl Size {
    fn reaches(self, limit: Self) -> bool {
        self.sources >= limit.sources || self.rows >= limit.rows || self.bytes >= limit.bytes
    }
}

/// A merged file that is being built.
pub(crate) struct Merger {
    limits: Limits,
    folder: String,
    /// The first source decides the columns and the metadata.
    writer: Option<SerializedFileWriter<Vec<u8>>>,
    /// The sources of the next row group, each with its path.
    waiting: Vec<(String, SerializedFileReader<Bytes>)>,
    waiting_size: Size,
    names: Vec<String>,
    rows: usize,
}

impl Merger {
    /// Begins a file for sources from this folder.
    pub(crate) fn new(folder: &str, limits: Limits) -> Self {
        let (writer, waiting, waiting_size, names, rows) = Default::default();
        Self { limits, folder: folder.to_owned(), writer, waiting, waiting_size, names, rows }
    }

    /// Adds a source, unless its columns or its metadata differ from those of the first one. It then waits for another
    /// merged file, so that every row keeps its columns, its currency and its share of listeners.
    pub(crate) fn add(&mut self, name: String, file: Bytes) -> Result<(), ExportError> {
        let path = format!("{}/{name}", self.folder);
        let bytes = file.len();
        let source = SerializedFileReader::new(file).map_err(ExportError::damaged(&path))?;
        let footer = source.metadata().file_metadata();
        let writer = match &mut self.writer {
            Some(writer) => writer,
            empty => {
                let properties = WriterProperties::builder()
                    .set_compression(Compression::SNAPPY)
                    .set_key_value_metadata(footer.key_value_metadata().cloned());
                let schema = footer.schema_descr().root_schema_ptr();
                empty.insert(SerializedFileWriter::new(Vec::new(), schema, Arc::new(properties.build()))?)
            }
        };
        if writer.schema_descr().root_schema() != footer.schema()
            || writer.properties().key_value_metadata() != footer.key_value_metadata()
        {
            return Ok(());
        }
        self.waiting_size.sources += 1;
        self.waiting_size.rows += usize::try_from(footer.num_rows()).map_err(ExportError::damaged(&path))?;
        self.waiting_size.bytes += bytes;
        self.waiting.push((path, source));
        self.names.push(name);
        if self.waiting_size.reaches(self.limits.group) { self.write_group() } else { Ok(()) }
    }

    /// What has been added. Only the row groups that are complete count towards the bytes.
    pub(crate) fn size(&self) -> Size {
        let bytes = self.writer.as_ref().map_or(0, SerializedFileWriter::bytes_written);
        Size { sources: self.names.len(), rows: self.rows + self.waiting_size.rows, bytes }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.size().reaches(self.limits.file)
    }

    /// Returns the file. At least one source must have been added.
    pub(crate) fn finish(mut self) -> Result<Bytes, ExportError> {
        self.write_group()?;
        let mut writer = self.writer.expect("there is a source");
        writer.append_key_value_metadata(KeyValue::new(SOURCES_KEY.to_owned(), self.names.join(" ")));
        Ok(writer.into_inner()?.into())
    }

    fn write_group(&mut self) -> Result<(), ExportError> {
        let Some(writer) = self.writer.as_mut().filter(|_| !self.waiting.is_empty()) else { return Ok(()) };
        let sources = take(&mut self.waiting);
        let mut group = writer.next_row_group()?;
        let mut at = 0;
        while let Some(mut column) = group.next_column()? {
            for (path, source) in &sources {
                (0..source.num_row_groups())
                    .try_for_each(|part| copy_column(&*source.get_row_group(part)?, at, &mut column))
                    .map_err(ExportError::damaged(path))?;
            }
            column.close()?;
            at += 1;
        }
        group.close()?;
        self.rows += take(&mut self.waiting_size).rows;
        Ok(())
    }
}

fn copy_column(from: &dyn RowGroupReader, at: usize, to: &mut SerializedColumnWriter<'_>) -> Result<()> {
    match from.metadata().column(at).column_type() {
        Type::BOOLEAN => copy::<BoolType>(from, at, to),
        Type::INT32 => copy::<Int32Type>(from, at, to),
        Type::INT64 => copy::<Int64Type>(from, at, to),
        Type::INT96 => copy::<Int96Type>(from, at, to),
        Type::FLOAT => copy::<FloatType>(from, at, to),
        Type::DOUBLE => copy::<DoubleType>(from, at, to),
        Type::BYTE_ARRAY => copy::<ByteArrayType>(from, at, to),
        Type::FIXED_LEN_BYTE_ARRAY => copy::<FixedLenByteArrayType>(from, at, to),
    }
}

fn copy<T: DataType>(from: &dyn RowGroupReader, at: usize, to: &mut SerializedColumnWriter<'_>) -> Result<()> {
    let mut reader = get_typed_column_reader::<T>(from.get_column_reader(at)?);
    let mut copied = 0;
    loop {
        let mut values = Vec::new();
        let mut definitions = Vec::new();
        let mut repetitions = Vec::new();
        let (rows, ..) =
            reader.read_records(ROWS_AT_ONCE, Some(&mut definitions), Some(&mut repetitions), &mut values)?;
        if rows == 0 {
            break;
        }
        let [definitions, repetitions] =
            [&definitions, &repetitions].map(|levels| (!levels.is_empty()).then_some(&levels[..]));
        to.typed::<T>().write_batch(&values, definitions, repetitions)?;
        copied += rows as i64;
    }
    match from.metadata().num_rows() {
        rows if rows == copied => Ok(()),
        rows => Err(ParquetError::General(format!("a column has {copied} of {rows} rows"))),
    }
}
