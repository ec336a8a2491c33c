//! Reads a Parquet file that is not a play log as a table of texts.

use std::{
    collections::HashMap,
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

    /// The names of the columns. A member of a struct has only its own name, unless another column has the same one.
    pub fn header(&self) -> Vec<String> {
        let columns = self.footer.file_metadata().schema_descr().columns();
        let mut uses: HashMap<String, usize> = HashMap::new();
        for column in columns {
            *uses.entry(name(column)).or_default() += 1;
        }
        let mut header = Vec::new();
        for column in columns {
            let own_name = name(column);
            header.push(if uses[&own_name] == 1 { own_name } else { column.path().string() });
        }
        header
    }

    /// Whether one of these columns has timestamps without a time zone.
    pub fn lacks_zone(&self, columns: &[usize]) -> bool {
        columns.iter().any(|column| {
            let column = self.footer.file_metadata().schema_descr().column(*column);
            matches!(column.logical_type_ref(), Some(LogicalType::Timestamp(time)) if !time.is_adjusted_to_u_t_c)
        })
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

/// The last part of a column's path. Writers add up to two parts for a list, which are left out.
fn name(column: &ColumnDescriptor) -> String {
    let is_of_list = |part: &str| matches!(part, "list" | "element" | "item" | "array" | "bag" | "array_element");
    let parts = column.path().parts();
    let trailing = parts.iter().skip(1).rev().take_while(|part| is_of_list(part)).count();
    // A third such part is a member of the list's entries.
    let left_out = if column.max_rep_level() == 0 || trailing == 3 { 0 } else { trailing };
    parts.iter().nth_back(left_out).cloned().unwrap_or_default()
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
