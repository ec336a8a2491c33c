//! Picks the mapped fields from a JSON object, and skips all others without copying them.

use std::{borrow::Cow, fmt};

use andante_files::json::with_quoted_words;
use serde::{
    Deserialize, Deserializer as _,
    de::{Error as _, IgnoredAny, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::{
    entry::{Cell, Cells, Entry, shown},
    mapping::{Field, Mapping, below},
};

/// What a row means that should be one JSON object.
pub(super) fn entry(mapping: &Mapping, text: &str) -> Entry {
    let read = |json: &str| cells(mapping, json).map(|cells| Entry::new(mapping, &cells, || text.to_owned()));
    match read(text).or_else(|_| read(&with_quoted_words(text))) {
        Ok(entry) => entry,
        Err(error) if text.trim_start().starts_with('{') => Entry::bad(why(&error), text),
        Err(_) => Entry::bad(format!("expected a JSON object {{…}}, got {}", shown(text)), text),
    }
}

/// Whether a text is a whole JSON object, so that its writer has finished it.
pub(super) fn is_whole(text: &str) -> bool {
    text.trim_start().starts_with('{') && serde_json::from_str::<IgnoredAny>(&with_quoted_words(text)).is_ok()
}

/// The cells of a row that is one JSON object.
fn cells<'a>(mapping: &Mapping, text: &'a str) -> serde_json::Result<Cells<'a>> {
    let mut cells = Cells::default();
    members(
        text,
        &mapping.fields,
        |field: &Field| &field.path,
        |field, cell| {
            let earlier = &mut cells[field.part as usize];
            if matches!(earlier, Cell::Absent | Cell::Null) {
                *earlier = cell;
                return true;
            }
            matches!(cell, Cell::Absent | Cell::Null) || cell == *earlier
        },
    )?;
    Ok(cells)
}

/// The value at a path in a cell. The cell holds an object, or a string with the JSON of one.
pub(super) fn descend<'a>(cell: Cell<'a>, path: &str) -> serde_json::Result<Cell<'a>> {
    fn find<'a>(text: &'a str, path: &str) -> serde_json::Result<Cell<'a>> {
        let mut found = Cell::Absent;
        if text.trim_start().starts_with('{') {
            members(
                text,
                &[path],
                |path| path,
                |_, cell| {
                    if matches!(found, Cell::Absent | Cell::Null) {
                        found = cell;
                    }
                    true
                },
            )?;
        }
        Ok(found)
    }
    match cell {
        cell if path.is_empty() => Ok(cell),
        Cell::Text(Cow::Borrowed(text)) | Cell::Nested(Cow::Borrowed(text)) => find(text, path),
        Cell::Text(text) | Cell::Nested(text) => find(&text, path).map(Cell::into_owned),
        _ => Ok(Cell::Absent),
    }
}

/// What is wrong, without the place in the row.
pub(super) fn why(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let cause = text.split(" at line ").next().unwrap_or_default();
    match error.classify() {
        serde_json::error::Category::Data => cause.to_owned(),
        serde_json::error::Category::Eof => "the JSON is cut off".to_owned(),
        _ => format!("this is not valid JSON: {cause} (column {})", error.column()),
    }
}

/// Calls `take` with the value of each wanted path. It returns `false` if the value contradicts an earlier one.
fn members<'a, W>(
    text: &'a str,
    wanted: &[W],
    path: fn(&W) -> &str,
    take: impl FnMut(&W, Cell<'a>) -> bool,
) -> serde_json::Result<()> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    deserializer.deserialize_map(Members { wanted, path, take })?;
    deserializer.end()
}

struct Members<'w, W, F> {
    wanted: &'w [W],
    path: fn(&W) -> &str,
    take: F,
}

#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a, W, F: FnMut(&W, Cell<'a>) -> bool> Visitor<'a> for Members<'_, W, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object {…}")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some(Key(key)) = map.next_key()? {
            let mut value: Option<&'a RawValue> = None;
            for wanted in self.wanted {
                let Some(inner) = below((self.path)(wanted), &key) else { continue };
                let raw = match value {
                    Some(raw) => raw,
                    None => *value.insert(map.next_value()?),
                };
                let cell = cell(raw.get()).and_then(|cell| descend(cell, inner));
                let cell = cell.map_err(|error| A::Error::custom(format_args!("{key}: {}", why(&error))))?;
                if !(self.take)(wanted, cell) {
                    return Err(A::Error::custom(format_args!("{key}: the field is given twice")));
                }
            }
            if value.is_none() {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

fn cell(raw: &str) -> serde_json::Result<Cell<'_>> {
    Ok(match raw.as_bytes().first() {
        Some(b'"') if raw.contains('\\') => Cell::Text(serde_json::from_str::<String>(raw)?.into()),
        Some(b'"') => Cell::Text(raw[1..raw.len() - 1].into()),
        Some(b'{' | b'[') => Cell::Nested(raw.into()),
        Some(b't' | b'f') => Cell::Flag(raw == "true"),
        Some(b'n') => Cell::Null,
        _ => Cell::Number(raw.into()),
    })
}
