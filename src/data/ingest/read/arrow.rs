//! Finds the unit of a duration. Parquet has no such type, so writers note it in an Arrow schema beside the data.
//!
//! That schema is a FlatBuffer, which Arrow's `Message.fbs` and `Schema.fbs` describe. The Arrow crates would add minutes to
//! every build for these few fields.

use base64::{Engine as _, engine::general_purpose::STANDARD};

/// The key of the schema among the file's metadata.
pub(super) const KEY: &str = "ARROW:schema";
const CONTINUATION: [u8; 4] = [0xff; 4];
/// The numbers of the members that are read, and that of the type.
const MESSAGE_HEADER: usize = 2;
const SCHEMA_FIELDS: usize = 1;
const FIELD_NAME: usize = 0;
const FIELD_TYPE_NUMBER: usize = 2;
const FIELD_TYPE: usize = 3;
const FIELD_CHILDREN: usize = 5;
const DURATION_UNIT: usize = 0;
const DURATION: u8 = 18;

/// If the column with this path is a duration, returns the power of ten that turns its numbers into milliseconds.
pub(super) fn duration_exponent(encoded: &str, path: &[String]) -> Option<i32> {
    let bytes = STANDARD.decode(encoded).ok()?;
    // The message follows its length.
    let buffer = Buffer(bytes.strip_prefix(&CONTINUATION).unwrap_or(&bytes).get(4..)?);
    let mut table = buffer.pointee(buffer.follow(0)?, MESSAGE_HEADER)?;
    let mut list = SCHEMA_FIELDS;
    for name in path {
        let fields = buffer.pointee(table, list)?;
        let mut fields = (1..=buffer.number(fields)?).map_while(|place| buffer.follow(fields + 4 * place));
        (table, list) =
            (fields.find(|field| buffer.text(*field, FIELD_NAME) == Some(name.as_bytes()))?, FIELD_CHILDREN);
    }
    if buffer.bytes(buffer.member(table, FIELD_TYPE_NUMBER)?)? != [DURATION] {
        return None;
    }
    // The units are seconds, milliseconds, microseconds and nanoseconds. The default is the second one.
    let unit = buffer.member(buffer.pointee(table, FIELD_TYPE)?, DURATION_UNIT);
    let [unit] = unit.map_or(Some([1]), |at| buffer.bytes(at))?;
    Some(3 - 3 * i32::from(unit))
}

struct Buffer<'a>(&'a [u8]);

impl Buffer<'_> {
    fn bytes<const COUNT: usize>(&self, at: usize) -> Option<[u8; COUNT]> {
        self.0.get(at..)?.first_chunk().copied()
    }

    fn number(&self, at: usize) -> Option<usize> {
        usize::try_from(u32::from_le_bytes(self.bytes(at)?)).ok()
    }

    fn follow(&self, at: usize) -> Option<usize> {
        at.checked_add(self.number(at)?)
    }

    /// Where a table has its member with this number, unless that has its default value.
    fn member(&self, table: usize, number: usize) -> Option<usize> {
        let layout = table.checked_add_signed(-(i32::from_le_bytes(self.bytes(table)?) as isize))?;
        let short = |at: usize| Some(usize::from(u16::from_le_bytes(self.bytes(layout + at)?)));
        let place = Some(4 + 2 * number).filter(|place| short(0).is_some_and(|size| *place < size))?;
        short(place).filter(|offset| *offset > 0).map(|offset| table + offset)
    }

    fn pointee(&self, table: usize, number: usize) -> Option<usize> {
        self.follow(self.member(table, number)?)
    }

    fn text(&self, table: usize, number: usize) -> Option<&[u8]> {
        let at = self.pointee(table, number)?;
        self.0.get(at + 4..)?.get(..self.number(at)?)
    }
}
