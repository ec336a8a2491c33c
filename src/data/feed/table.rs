//! Encodes rows as a Parquet file.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;
use parquet::{
    basic::Compression,
    data_type::{BoolType, ByteArray, ByteArrayType, DataType, DoubleType, Int32Type, Int64Type},
    errors::Result,
    file::{
        metadata::KeyValue,
        properties::WriterProperties,
        writer::{SerializedColumnWriter, SerializedFileWriter},
    },
    schema::parser::parse_message_type,
};

use crate::layout::SCHEMA_VERSION;

/// The name of a table, and its columns with their names.
pub(crate) struct Table<Row: 'static> {
    pub(crate) name: &'static str,
    pub(crate) columns: &'static [(&'static str, Column<Row>)],
}

/// The type of a column, and the function that returns a row's value. `None` is null.
pub(crate) enum Column<Row> {
    Boolean(fn(&Row) -> Option<bool>),
    Integer(fn(&Row) -> Option<i64>),
    Double(fn(&Row) -> Option<f64>),
    /// Takes micros, and shows them as units of the currency.
    Money(fn(&Row) -> Option<i64>),
    /// Takes UTC milliseconds.
    Timestamp(fn(&Row) -> Option<i64>),
    /// Takes days since 1970.
    Date(fn(&Row) -> Option<i32>),
    Text(fn(&Row) -> Option<Cow<'_, str>>),
    Json(fn(&Row) -> Option<Cow<'_, str>>),
}

impl<Row> Column<Row> {
    /// The column's line in a Parquet schema.
    fn declaration(&self, name: &str) -> String {
        let (physical, logical) = match self {
            Self::Boolean(_) => ("BOOLEAN", ""),
            Self::Integer(_) => ("INT64", ""),
            Self::Double(_) => ("DOUBLE", ""),
            Self::Money(_) => ("INT64", "(DECIMAL(18,6))"),
            Self::Timestamp(_) => ("INT64", "(TIMESTAMP(MILLIS,true))"),
            Self::Date(_) => ("INT32", "(DATE)"),
            Self::Text(_) => ("BYTE_ARRAY", "(STRING)"),
            Self::Json(_) => ("BYTE_ARRAY", "(JSON)"),
        };
        format!("OPTIONAL {physical} {name} {logical};")
    }

    fn write(&self, rows: &[Row], to: &mut SerializedColumnWriter<'_>) -> Result<()> {
        match self {
            Self::Boolean(value) => write::<BoolType>(rows.iter().map(value), to),
            Self::Integer(value) | Self::Money(value) | Self::Timestamp(value) => {
                write::<Int64Type>(rows.iter().map(value), to)
            }
            Self::Double(value) => write::<DoubleType>(rows.iter().map(value), to),
            Self::Date(value) => write::<Int32Type>(rows.iter().map(value), to),
            Self::Text(value) | Self::Json(value) => {
                write::<ByteArrayType>(rows.iter().map(|row| value(row).map(|text| ByteArray::from(&*text))), to)
            }
        }
    }
}

pub(crate) fn write<T: DataType>(
    cells: impl Iterator<Item = Option<T::T>>,
    to: &mut SerializedColumnWriter<'_>,
) -> Result<()> {
    let mut values = Vec::new();
    let mut levels = Vec::new();
    for cell in cells {
        levels.push(i16::from(cell.is_some()));
        values.extend(cell);
    }
    to.typed::<T>().write_batch(&values, Some(&levels), None).map(drop)
}

impl<Row> Table<Row> {
    /// Returns a file with one row group. `metadata` has further keys and values for its footer.
    pub(crate) fn encode(&self, rows: &[Row], metadata: &[(&str, String)]) -> Result<Bytes> {
        self.encode_with(metadata, |at, to| self.columns[at].1.write(rows, to))
    }

    /// Works like [`Table::encode`], but calls `fill` with the index of each column to write its values.
    pub(crate) fn encode_with(
        &self,
        metadata: &[(&str, String)],
        mut fill: impl FnMut(usize, &mut SerializedColumnWriter<'_>) -> Result<()>,
    ) -> Result<Bytes> {
        let columns: String = self.columns.iter().map(|(name, column)| column.declaration(name)).collect();
        let schema = parse_message_type(&format!("message {} {{ {columns} }}", self.name))?;
        let own = [("table", self.name.to_owned()), ("schema_version", SCHEMA_VERSION.to_string())];
        let metadata = own.iter().chain(metadata).filter(|(_, value)| !value.is_empty());
        let metadata = metadata.map(|(key, value)| KeyValue::new(format!("andante.{key}"), value.clone())).collect();
        let properties =
            WriterProperties::builder().set_compression(Compression::SNAPPY).set_key_value_metadata(Some(metadata));
        let mut file = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties.build()))?;
        let mut group = file.next_row_group()?;
        for at in 0..self.columns.len() {
            let mut writer = group.next_column()?.expect("the schema was made from these columns");
            fill(at, &mut writer)?;
            writer.close()?;
        }
        group.close()?;
        Ok(file.into_inner()?.into())
    }
}
