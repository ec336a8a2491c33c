//! Turns the cells of one row into a report, a reversal, or the reason why the row is neither.

use std::{borrow::Cow, str::FromStr};

use andante_api::{
    json::{token_from_text, token_to_text},
    placement_id,
    v1::{OutcomeEvent, OutcomeKind},
};
use andante_formats::{name::is_same, value};

use crate::mapping::{Action, Mapping, PARTS, Part};

/// Every token is longer than this. The limit rejects ordinary words, many of which are valid base64.
const TOKEN_BYTES_MIN: usize = 32;
/// Every token is far shorter than this. A full batch of such tokens still fits into one request.
const TOKEN_BYTES_MAX: usize = 512;
/// A token in hexadecimal digits is longer than this, and one in base64 is shorter.
const HEX_DIGITS_MIN: usize = 100;
/// What programs write into a table in place of a missing value.
const NOTHING: [&str; 8] = ["", "null", "none", "nan", "na", "n/a", "\\n", "-"];
/// A message shows this many characters of a value.
const SHOWN_CHARS: usize = 140;
/// A bad row keeps this much of its text.
const TEXT_BYTES_MAX: usize = 64 << 10;
const KINDS: &str = "Write one of IMPRESSION, STREAM, SKIP, SAVE, NOT_USED";

/// The value of one field.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) enum Cell<'a> {
    /// The row does not have the field.
    #[default]
    Absent,
    Null,
    Text(Cow<'a, str>),
    /// A number as programs write it, in which a point is always a decimal point.
    Number(Cow<'a, str>),
    Flag(bool),
    Bytes(&'a [u8]),
    /// A list or an object, as JSON.
    Nested(Cow<'a, str>),
}

pub(crate) type Cells<'a> = [Cell<'a>; PARTS];

impl Cell<'_> {
    pub(crate) fn into_owned(self) -> Cell<'static> {
        match self {
            Self::Absent => Cell::Absent,
            Self::Null => Cell::Null,
            Self::Text(text) => Cell::Text(text.into_owned().into()),
            Self::Number(text) => Cell::Number(text.into_owned().into()),
            Self::Flag(flag) => Cell::Flag(flag),
            Self::Bytes(bytes) => Cell::Text(token_to_text(bytes).into()),
            Self::Nested(text) => Cell::Nested(text.into_owned().into()),
        }
    }

    /// The value as clean text, or `None` if it is missing.
    pub(crate) fn text(&self) -> Option<Cow<'_, str>> {
        let text = match self {
            Self::Absent | Self::Null => return None,
            Self::Text(text) if text.is_ascii() => text.trim().into(),
            Self::Text(text) => value::clean(text).into(),
            Self::Number(text) | Self::Nested(text) => Cow::Borrowed(&**text),
            Self::Flag(flag) => Cow::Borrowed(if *flag { "true" } else { "false" }),
            Self::Bytes(bytes) => token_to_text(bytes).into(),
        };
        Some(text).filter(|text| !NOTHING.iter().any(|nothing| nothing.eq_ignore_ascii_case(text)))
    }
}

/// What a row means.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Entry {
    Outcome(OutcomeEvent),
    Reversal(Play),
    /// The play was not promoted, or the mapping names the wrong field.
    NoToken {
        has_field: bool,
    },
    /// The mapping ignores the row's kind.
    Ignored,
    Bad(Box<Bad>),
}

/// A row that cannot be reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Bad {
    /// The field that is wrong, unless the row as a whole is.
    pub(crate) field: Option<String>,
    pub(crate) why: String,
    /// The row as the log has it.
    pub(crate) text: String,
}

impl Entry {
    pub(crate) fn bad(why: impl Into<String>, text: &str) -> Self {
        Self::Bad(Box::new(Bad { field: None, why: why.into(), text: kept(text) }))
    }

    /// `text` gives the whole row, and is called only if the row is bad.
    pub(crate) fn new(mapping: &Mapping, cells: &Cells<'_>, text: impl FnOnce() -> String) -> Self {
        read(mapping, cells).unwrap_or_else(|(part, why)| {
            let field = part.map(|part| mapping.name(part).to_owned());
            Self::Bad(Box::new(Bad { field, why, text: kept(&text()) }))
        })
    }

    /// The entry of a row that is only a token.
    pub(crate) fn of_token(mapping: &Mapping, token: &str) -> Self {
        let mut cells = Cells::default();
        cells[Part::Token as usize] = Cell::Text(token.into());
        Self::new(mapping, &cells, || token.to_owned())
    }
}

fn kept(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].trim_end_matches('\n').to_owned()
}

pub(crate) fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}

type Fault = (Option<Part>, String);

fn read(mapping: &Mapping, cells: &Cells<'_>) -> Result<Entry, Fault> {
    let partition = |part: Part| Some(Cell::Text(mapping.partitions[part as usize].as_deref()?.into()));
    let cell = |part: Part| match &cells[part as usize] {
        Cell::Absent if let Some(cell) = partition(part) => Cow::Owned(cell),
        cell => Cow::Borrowed(cell),
    };
    let of = |part: Part| move |why: String| (Some(part), why);
    let action = || mapping.every_row.map_or_else(|| action(mapping, &cell(Part::Kind)), Ok);
    let reversal = |text: &str| text.parse().map(Entry::Reversal).map_err(|why| (None, why));
    let Some(token_text) = cells[Part::Token as usize].text() else {
        return match cells[Part::Id as usize].text() {
            Some(id) if action() == Ok(Action::Reverse) => reversal(&id),
            _ => Ok(Entry::NoToken { has_field: cells[Part::Token as usize] != Cell::Absent }),
        };
    };
    let (kind, is_always_last) = match action().map_err(of(Part::Kind))? {
        Action::Ignore => return Ok(Entry::Ignored),
        Action::Reverse if mapping.reason.is_none() => {
            return Err((Some(Part::Kind), "a reversal needs `andante ingest` with --reason".to_owned()));
        }
        Action::Reverse => return reversal(&token_text),
        Action::Report(kind, is_always_last) => (kind, is_always_last),
    };
    if is_id(&token_text) {
        return Err((None, format!("{} is a placement id, but a report needs the token", shown(&token_text))));
    }
    let token = token(&token_text).ok_or_else(|| (None, no_token(&token_text)))?;
    let new_listener = flag(&cell(Part::NewListener)).map_err(of(Part::NewListener))?;
    let last = is_always_last || flag(&cell(Part::Last)).map_err(of(Part::Last))?;
    let stream_ms = match length_ms(&cell(Part::Length), mapping.unit_ms) {
        // Many logs have a length such as -1 in the rows that need none.
        length if !needs_length(kind, last) => length.ok().flatten().unwrap_or(0),
        Ok(Some(length_ms)) => length_ms,
        Ok(None) => {
            let example = 187_000 / mapping.unit_ms.unwrap_or(1);
            return Err(of(Part::Length)(format!("the value is missing. Write the stream's length, like {example}")));
        }
        Err(why) => return Err(of(Part::Length)(why)),
    };
    Ok(Entry::Outcome(OutcomeEvent { token, kind: kind.into(), stream_ms, last, new_listener }))
}

/// Whether an event is judged by its length. Without one it would count as a short play, which does not bill a stream.
pub fn needs_length(kind: OutcomeKind, last: bool) -> bool {
    kind == OutcomeKind::Stream || (last && kind != OutcomeKind::NotUsed)
}

fn action(mapping: &Mapping, cell: &Cell<'_>) -> Result<Action, String> {
    let missing = || format!("the value is missing. {KINDS}");
    let word = cell.text().ok_or_else(missing)?;
    mapping.action(&word).ok_or_else(|| match &*word {
        word if ["unspecified", "outcome-kind-unspecified", "0"].iter().any(|unset| is_same(unset, word)) => missing(),
        word if mapping.is_whole_file => format!("{} is unknown. {KINDS}", shown(word)),
        word => format!("{} is unknown. {KINDS}, or give the word a meaning with --kind", shown(word)),
    })
}

/// Reads base64 in either alphabet, also escaped as in a URL, or hexadecimal digits.
fn token(text: &str) -> Option<Vec<u8>> {
    let digits = ["0x", "\\x"].iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text);
    let bytes = if digits.len() >= HEX_DIGITS_MIN && digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
    } else {
        let unescaped = || percent_encoding::percent_decode_str(text).decode_utf8_lossy();
        token_from_text(text).or_else(|_| token_from_text(&unescaped())).ok()
    };
    bytes.filter(|bytes| bytes.len() <= TOKEN_BYTES_MAX)
}

fn no_token(text: &str) -> String {
    format!("{} is not a token. Copy the whole token from the placement", shown(text))
}

/// Whether a text begins as a placement id does. No token does.
fn is_id(text: &str) -> bool {
    let digits = text.strip_prefix(['p', 'P']);
    digits.is_some_and(|digits| digits.len() > 8 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// What names a play that is to be reversed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Play {
    /// The placement's token.
    Token(Vec<u8>),
    /// The placement's id.
    Id(String),
}

impl FromStr for Play {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if is_id(text) {
            let id = placement_id::parse(text).map(|_| Self::Id(text.to_owned()));
            return id.ok_or_else(|| format!("{} is not a placement id. Copy the whole id", shown(text)));
        }
        token(text).filter(|token| token.len() >= TOKEN_BYTES_MIN).map(Self::Token).ok_or_else(|| no_token(text))
    }
}

fn flag(cell: &Cell<'_>) -> Result<bool, String> {
    let Some(text) = cell.text() else { return Ok(false) };
    let is_one_of = |words: [&str; 6]| words.iter().any(|word| word.eq_ignore_ascii_case(&text));
    match (is_one_of(["true", "t", "yes", "y", "1", "1.0"]), is_one_of(["false", "f", "no", "n", "0", "0.0"])) {
        (false, false) => Err(format!("{} has the wrong type. Write true or false", shown(&text))),
        (is_true, _) => Ok(is_true),
    }
}

/// Without a named unit, a fraction is refused, because it suggests seconds.
fn length_ms(cell: &Cell<'_>, unit_ms: Option<u64>) -> Result<Option<u64>, String> {
    let Some(text) = cell.text() else { return Ok(None) };
    if let Ok(length) = text.parse::<u64>() {
        return Ok(Some(length.saturating_mul(unit_ms.unwrap_or(1))));
    }
    let text = &text[..text.floor_char_boundary(SHOWN_CHARS)];
    let is_literal = matches!(cell, Cell::Number(_));
    // In milliseconds, a spreadsheet's 187.000 may have a separator of thousands.
    if !is_literal && (unit_ms.is_none() || (unit_ms == Some(1) && value::doubtful_mark(text).is_some())) {
        return value::whole(text).map(Some);
    }
    let length = value::decimal(text)?;
    if length < 0.0 {
        return Err(format!("{text} is below 0"));
    }
    if unit_ms.is_none() && length.fract() != 0.0 {
        return Err(format!("{text} is not a whole number like 187000"));
    }
    // Rounding up could bill a play that was just too short. The small addition only undoes the error of a double.
    Ok(Some((length * unit_ms.unwrap_or(1) as f64 + 1e-6) as u64))
}
