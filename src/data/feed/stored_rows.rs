//! Reads rows of the feed back from a file, and writes them again. It works with whatever columns the table has.

use std::ops::Range;

use bytes::Bytes;
use parquet::{
    data_type::{BoolType, ByteArrayType, DataType, DoubleType, Int32Type, Int64Type},
    errors::{ParquetError, Result},
    file::reader::{FileReader as _, RowGroupReader, SerializedFileReader},
};

use crate::{
    schema::FEED,
    table::{Column, write},
};

/// A value as Parquet stores it.
#[derive(Debug, Clone)]
enum Cell {
    Boolean(bool),
    Integer(i64),
    Double(f64),
    Date(i32),
    Text(Vec<u8>),
}

/// A row with a place for each column of [`FEED`]. The columns that its file lacks are null.
#[derive(Debug, Clone)]
pub(crate) struct StoredRow(Vec<Option<Cell>>);

fn index_of(column: &str) -> usize {
    FEED.columns.iter().position(|(name, _)| *name == column).expect("the feed has this column")
}

impl StoredRow {
    pub(crate) fn integer(&self, column: &str) -> Option<i64> {
        if let Some(Cell::Integer(value)) = self.0[index_of(column)] { Some(value) } else { None }
    }

    pub(crate) fn position(&self) -> u64 {
        self.integer("position").expect("rows are selected by their positions").cast_unsigned()
    }

    /// The lost positions, if this is a gap row.
    pub(crate) fn gap(&self) -> Option<Range<u64>> {
        Some(self.position()..self.integer("until_position")?.cast_unsigned())
    }

    /// Changes a number, unless it is null.
    pub(crate) fn change(&mut self, column: &str, change: impl FnOnce(i64) -> i64) {
        self.0[index_of(column)] = self.integer(column).map(change).map(Cell::Integer);
    }

    pub(crate) fn set_text(&mut self, column: &str, text: &str) {
        self.0[index_of(column)] = Some(Cell::Text(text.into()));
    }
}

/// The rows of a file that have this shard and these positions.
pub(crate) fn decode(file: Bytes, shard: u32, positions: &Range<u64>) -> Result<Vec<StoredRow>> {
    let file = SerializedFileReader::new(file)?;
    let mut all = Vec::new();
    for group in 0..file.num_row_groups() {
        let group = &*file.get_row_group(group)?;
        let places = read::<Int64Type>(group, "shard")?.into_iter().zip(read::<Int64Type>(group, "position")?);
        let is_wanted = |(of, position): (Option<i64>, Option<i64>)| {
            of == Some(shard.into()) && position.is_some_and(|position| positions.contains(&position.cast_unsigned()))
        };
        let wanted: Vec<usize> = places.enumerate().filter(|(_, place)| is_wanted(*place)).map(|(at, _)| at).collect();
        if wanted.is_empty() {
            continue;
        }
        let mut rows = vec![StoredRow(Vec::new()); wanted.len()];
        for (name, column) in FEED.columns {
            let cells = match column {
                Column::Boolean(_) => select::<BoolType>(group, name, &wanted, |value| Cell::Boolean(*value)),
                Column::Integer(_) | Column::Money(_) | Column::Timestamp(_) => {
                    select::<Int64Type>(group, name, &wanted, |value| Cell::Integer(*value))
                }
                Column::Double(_) => select::<DoubleType>(group, name, &wanted, |value| Cell::Double(*value)),
                Column::Date(_) => select::<Int32Type>(group, name, &wanted, |value| Cell::Date(*value)),
                Column::Text(_) | Column::Json(_) => {
                    select::<ByteArrayType>(group, name, &wanted, |value| Cell::Text(value.data().to_vec()))
                }
            };
            rows.iter_mut().zip(cells?).for_each(|(row, cell)| row.0.push(cell));
        }
        all.extend(rows);
    }
    Ok(all)
}

fn select<T: DataType>(
    group: &dyn RowGroupReader,
    column: &str,
    rows: &[usize],
    cell: impl Fn(&T::T) -> Cell,
) -> Result<Vec<Option<Cell>>> {
    let values = read::<T>(group, column)?;
    Ok(rows.iter().map(|row| values.get(*row)?.as_ref().map(&cell)).collect())
}

/// The values of a column in one row group. There are none if the file lacks the column.
fn read<T: DataType>(group: &dyn RowGroupReader, column: &str) -> Result<Vec<Option<T::T>>> {
    let found = group.metadata().columns().iter().position(|chunk| chunk.column_descr().name() == column);
    let Some(at) = found else { return Ok(Vec::new()) };
    let reader = T::get_column_reader(group.get_column_reader(at)?);
    let mut reader = reader.ok_or_else(|| ParquetError::General(format!("the column {column} has another type")))?;
    let mut values = Vec::new();
    let mut levels = Vec::new();
    let (rows, ..) = reader.read_records(group.metadata().num_rows() as usize, Some(&mut levels), None, &mut values)?;
    // A column that cannot be null has no levels.
    levels.resize(rows, 1);
    let mut values = values.into_iter();
    Ok(levels.into_iter().map(|level| if level == 0 { None } else { values.next() }).collect())
}

/// Returns a file of the feed with these rows.
pub(crate) fn encode(rows: &[StoredRow], metadata: &[(&str, String)]) -> Result<Bytes> {
    FEED.encode_with(metadata, |at, to| {
        macro_rules! write_as {
            ($type:ty, $cell:pat => $value:expr) => {
                write::<$type>(
                    rows.iter().map(|row| if let Some($cell) = &row.0[at] { Some($value) } else { None }),
                    to,
                )
            };
        }
        match FEED.columns[at].1 {
            Column::Boolean(_) => write_as!(BoolType, Cell::Boolean(value) => *value),
            Column::Integer(_) | Column::Money(_) | Column::Timestamp(_) => {
                write_as!(Int64Type, Cell::Integer(value) => *value)
            }
            Column::Double(_) => write_as!(DoubleType, Cell::Double(value) => *value),
            Column::Date(_) => write_as!(Int32Type, Cell::Date(value) => *value),
            Column::Text(_) | Column::Json(_) => write_as!(ByteArrayType, Cell::Text(value) => value.clone().into()),
        }
    })
}
