//! Reads the values in one row of requests.

use andante_campaign::limits::{RELEVANCE_MAX, TRACK_BYTES_MAX};
use andante_files::table::Field;
use andante_formats::value;

use super::{AT_MAX_MS, NO_MARKET, columns::Column};

/// What programs write for a missing number, apart from NaN.
const NO_NUMBER: [&str; 8] = ["", "null", "none", "na", "n/a", "#n/a", "<na>", "\\n"];
const LOCAL_DATE_REMEDY: &str = "In a spreadsheet, give that column the format YYYY-MM-DD hh:mm:ss";

/// Reads a time with its zone, as UTC milliseconds.
pub(super) type ReadTime = fn(&str) -> Result<u64, String>;

/// The digits of an id that was stored as a floating-point or decimal number, such as `1019.0` or `1019000e-3`. pandas does
/// that to a column of integers once it has had a missing value.
pub(super) fn without_decimals(id: &str) -> &str {
    let (whole, decimals) = match id.split_once("e-") {
        Some((digits, scale)) => {
            let point = scale.parse().ok().and_then(|scale| digits.len().checked_sub(scale));
            point.and_then(|point| digits.split_at_checked(point)).unwrap_or_default()
        }
        None => id.split_once('.').unwrap_or_default(),
    };
    let is_whole = !whole.is_empty() && whole.bytes().all(|byte| byte.is_ascii_digit());
    let is_zero = !decimals.is_empty() && decimals.bytes().all(|byte| byte == b'0');
    if is_whole && is_zero { whole } else { id }
}

/// The value of one column. A column that the file lacks has no name and no text.
#[derive(Default)]
pub(super) struct Cell<'a> {
    pub(super) header: &'a str,
    pub(super) name: &'static str,
    pub(super) texts: Vec<String>,
    pub(super) is_list: bool,
}

impl<'a> Cell<'a> {
    pub(super) fn new(column: &'a Column, field: Field) -> Self {
        let (texts, is_list) = match field {
            Field::One(text) => (vec![text], false),
            Field::List(texts) => (texts, true),
        };
        Self { header: &column.header, name: column.name, texts, is_list }
    }

    /// Splits a list that is written as one text, such as `["a", "b"]` or `a;b`.
    pub(super) fn split(&mut self) {
        if self.is_list || self.name.is_empty() {
            return;
        }
        let text = self.text().trim_matches(['[', ']', '{', '}']).trim_end_matches([';', '|', ',']);
        let unquoted = |entry: &str| entry.trim().trim_matches(['"', '\'']).to_owned();
        self.texts = match [';', '|', ','].into_iter().find(|separator| text.contains(*separator)) {
            Some(separator) => text.split(separator).map(unquoted).collect(),
            None => text.split_whitespace().map(unquoted).collect(),
        };
        self.is_list = true;
    }

    pub(super) fn text(&self) -> &str {
        self.texts.first().map_or("", String::as_str)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.texts.iter().all(String::is_empty)
    }

    /// Fails if the cell has a list, or a number that has lost digits.
    pub(super) fn single(&self) -> Result<&str, String> {
        if self.is_list {
            return Err(format!("{}: expected one value, got a list", self.header));
        }
        self.undamaged(0)
    }

    /// Like [`Cell::single`], for an id.
    pub(super) fn id(&self) -> Result<&str, String> {
        self.single().map(without_decimals)
    }

    fn undamaged(&self, at: usize) -> Result<&str, String> {
        let text = self.texts.get(at).map_or("", String::as_str);
        if value::has_lost_digits(text) {
            let remedy = "Export the requests again, and do not save them with a spreadsheet";
            return Err(format!("{}: {text:?} has lost digits in a spreadsheet. {remedy}", self.header));
        }
        Ok(text)
    }

    pub(super) fn track_id(&self, at: usize) -> Result<&str, String> {
        let id = Some(without_decimals(self.undamaged(at)?)).filter(|id| (1..=TRACK_BYTES_MAX).contains(&id.len()));
        id.ok_or_else(|| self.unexpected(at, &format!("an id of 1 to {TRACK_BYTES_MAX} bytes")))
    }

    pub(super) fn market(&self) -> Result<[u8; 2], String> {
        match *self.single()?.to_ascii_uppercase().as_bytes() {
            [] => Ok(NO_MARKET),
            [first @ b'A'..=b'Z', second @ b'A'..=b'Z'] => Ok([first, second]),
            _ => Err(self.unexpected(0, "two letters like SE")),
        }
    }

    /// Returns the time, and whether it had no zone.
    pub(super) fn time_ms(&self, read_time: ReadTime) -> Result<(u64, bool), String> {
        let text = self.single()?;
        let mut lacks_zone = false;
        let read = match text.parse::<f64>() {
            Ok(ms) if self.name == "at_ms" && ms >= 0.0 => Ok(ms as u64),
            Ok(ms) if ms.is_nan() || ms < 0.0 => Ok(AT_MAX_MS),
            // Only a name with a unit may count from 0, because seconds would look like that.
            Ok(ms) => read_time(&format!("{:.0}", ms.trunc())),
            Err(_) => read_time(text).or_else(|why| {
                lacks_zone = true;
                read_time(&format!("{text}Z")).map_err(|_| why)
            }),
        };
        let is_local_date = text.split_whitespace().next().is_some_and(|day| day.matches(['.', '/']).count() == 2);
        let ms = read.map_err(|why| match is_local_date {
            true => format!("{}. {LOCAL_DATE_REMEDY}", self.unexpected(0, "a time like 2027-03-14T08:00:00Z")),
            false => format!("{}: {why}", self.header),
        })?;
        if ms >= AT_MAX_MS {
            return Err(self.unexpected(0, "a time in milliseconds like 1805011200000"));
        }
        Ok((ms, lacks_zone))
    }

    /// A relevance that is missing or negative becomes NaN, and one above the range becomes infinite.
    pub(super) fn relevance(&self, at: usize, has_decimal_commas: bool) -> Result<f64, String> {
        match self.number(at, has_decimal_commas) {
            Some(relevance) if relevance > RELEVANCE_MAX => Ok(f64::INFINITY),
            // The addition turns -0 into 0.
            Some(relevance) if relevance >= 0.0 => Ok(relevance + 0.0),
            Some(_) => Ok(f64::NAN),
            None if NO_NUMBER.iter().any(|word| word.eq_ignore_ascii_case(&self.texts[at])) => Ok(f64::NAN),
            None => Err(self.unexpected(at, "a number")),
        }
    }

    pub(super) fn chance(&self, at: usize, has_decimal_commas: bool) -> Result<f64, String> {
        let chance = self.number(at, has_decimal_commas).filter(|chance| (0.0..=1.0).contains(chance));
        chance.ok_or_else(|| self.unexpected(at, "a number from 0 to 1"))
    }

    fn number(&self, at: usize, has_decimal_commas: bool) -> Option<f64> {
        let text = &self.texts[at];
        let plain = if has_decimal_commas { text.replace(',', ".").parse() } else { text.parse() };
        plain.or_else(|_| value::decimal(text)).ok()
    }

    pub(super) fn unexpected(&self, at: usize, expected: &str) -> String {
        let entry = if self.is_list { format!("[{at}]") } else { String::new() };
        let text = self.texts.get(at).map_or("", String::as_str);
        format!("{}{entry}: expected {expected}, got \"{text:.60}\"", self.header)
    }
}
