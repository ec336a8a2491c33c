//! Reads a Parquet file that is not a play log as a table of texts.

use std::{
    fs::File,
    os::unix::fs::FileExt as _,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

use andante_files::table::Field;
use parquet::{
    basic::{ConvertedType, LogicalType, TimeUnit, Type},
    file::metadata::{ParquetMetaData, ParquetMetaDataReader},
    schema::types::ColumnDescriptor,
};

use super::{
    PARQUET, Unfinished,
    content::Content,
    parquet::{Chunk, ROWS_AT_ONCE, Stored},
};

/// Takes the number of a row, counted from 1, and its cells.
type EachRow<'a> = &'a mut dyn FnMut(u64, Vec<Field>) -> Result<(), String>;

/// An open Parquet file.
pub struct ParquetTable {
    content: Content,
    footer: ParquetMetaData,
}

impl ParquetTable {
    /// Returns `None` if the path is not that of a Parquet file.
    ///
    /// # Errors
    /// The file is damaged.
    pub fn open(path: &Path) -> Result<Option<Self>, String> {
        let Some(content) = parquet(path) else { return Ok(None) };
        guarded(|| Ok(Some(Self { footer: ParquetMetaDataReader::new().parse_and_finish(&content)?, content })))
    }

    /// The names of the columns. A member of a struct has only its own name.
    pub fn header(&self) -> Vec<String> {
        let is_name =
            |part: &&String| !matches!(part.as_str(), "list" | "element" | "item" | "array" | "bag" | "array_element");
        let columns = self.footer.file_metadata().schema_descr().columns().iter();
        columns.map(|column| column.path().parts().iter().rfind(is_name).cloned().unwrap_or_default()).collect()
    }

    /// Reads these columns of all rows. A timestamp becomes a number of milliseconds.
    ///
    /// # Errors
    /// The file is damaged, or `each` has failed.
    pub fn read(&self, columns: &[usize], each: EachRow<'_>) -> Result<(), String> {
        let mut number = 0;
        guarded(|| {
            for group in self.footer.row_groups() {
                let rows = usize::try_from(group.num_rows()).unwrap_or(0);
                let mut chunks = Vec::new();
                for chunk in columns.iter().map(|column| group.column(*column)) {
                    chunks.push(Chunk::open(&self.content, chunk, rows, time_exponent(chunk.column_descr()))?);
                }
                for first in (0..rows).step_by(ROWS_AT_ONCE) {
                    let count = ROWS_AT_ONCE.min(rows - first);
                    let values = chunks.iter_mut().map(|chunk| chunk.next(count)).collect::<Result<Vec<_>, _>>()?;
                    for row in 0..count {
                        number += 1;
                        each(number, values.iter().map(|column| field(&column[row])).collect())
                            .map_err(Unfinished::Unreadable)?;
                    }
                }
            }
            Ok(())
        })
    }
}

/// The library panics on some kinds of damage.
fn guarded<T>(read: impl FnOnce() -> Result<T, Unfinished>) -> Result<T, String> {
    match catch_unwind(AssertUnwindSafe(read)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(Unfinished::Cut(why) | Unfinished::Unreadable(why))) => Err(why),
        Ok(Err(Unfinished::Stopped)) | Err(_) => Err("its Parquet data is damaged".to_owned()),
    }
}

fn time_exponent(column: &ColumnDescriptor) -> Option<i32> {
    match (column.logical_type_ref(), column.converted_type()) {
        (Some(LogicalType::Timestamp(time)), _) if time.unit == TimeUnit::NANOS => Some(-6),
        (_, ConvertedType::TIMESTAMP_MICROS) => Some(-3),
        _ => (column.physical_type() == Type::INT96).then_some(0),
    }
}

fn field(value: &Stored) -> Field {
    let text = |value: &Stored| value.cell().text().unwrap_or_default().into_owned();
    match value {
        Stored::List(entries) => Field::List(entries.iter().map(text).collect()),
        single => Field::One(text(single)),
    }
}

/// A named pipe must not be opened twice, so only a regular file is looked at.
pub(crate) fn parquet(path: &Path) -> Option<Content> {
    let size = path.metadata().ok().filter(|file| file.is_file() && path.as_os_str() != "-")?.len();
    let file = File::open(path).ok()?;
    let mut head = [0; PARQUET.len()];
    (file.read_exact_at(&mut head, 0).is_ok() && head == PARQUET).then(|| Content::of_file(file, path, size))
}
