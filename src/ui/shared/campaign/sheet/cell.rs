//! Text in cells, so that it comes back from a spreadsheet as it was.
//!
//! Spreadsheets run text that begins like a formula, and turn what looks like a number or a date into one: `007` into
//! 7, `may-5` into a day. An apostrophe before such text prevents both, and is taken off when the cell is read.
//!
//! A spreadsheet may also split a row at another separator than the file's. A formula after a comma or a semicolon
//! within a cell therefore gets an apostrophe too.

use std::borrow::Cow;

/// Makes Excel read UTF-8.
pub const MARK: char = '\u{feff}';

/// What separates cells, and whole numbers from decimals: spreadsheets expect both as their country writes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dialect {
    pub(crate) separator: char,
    pub(crate) decimal: char,
}

impl Dialect {
    /// The dialect of spreadsheets with a decimal point.
    pub const COMMAS: Self = Self { separator: ',', decimal: '.' };
    /// The dialect of spreadsheets with a decimal comma.
    pub const SEMICOLONS: Self = Self { separator: ';', decimal: ',' };
}

/// What formulas begin with, in Latin and in full width.
const FORMULAS: [char; 10] = ['=', '+', '-', '@', '\t', '\r', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
/// What spreadsheets show for a formula that fails.
const ERRORS: [&str; 16] = [
    "#BLOCKED!",
    "#BUSY!",
    "#CALC!",
    "#CONNECT!",
    "#DIV/0!",
    "#ERROR!",
    "#FIELD!",
    "#GETTING_DATA",
    "#N/A",
    "#NAME?",
    "#NULL!",
    "#NUM!",
    "#REF!",
    "#SPILL!",
    "#UNKNOWN!",
    "#VALUE!",
];

/// The text as a cell that spreadsheets leave as it is.
pub fn write(text: &str) -> String {
    let guarded = with_inner_formulas(text, |formula| format!("'{formula}"));
    if is_changed(text) { format!("'{guarded}") } else { guarded.into_owned() }
}

/// The text as a cell for a program that joins on it. Only a formula gets an apostrophe.
pub fn write_for_programs(text: &str) -> String {
    let guarded = with_inner_formulas(text, |formula| format!("'{formula}"));
    let is_formula = text.trim_start_matches([' ', '\'']).starts_with(FORMULAS);
    if is_formula { format!("'{guarded}") } else { guarded.into_owned() }
}

/// A row of cells that [`write`] has made or that hold no user's text.
pub fn line(cells: Vec<String>, Dialect { separator, .. }: Dialect) -> String {
    let quoted = |cell: String| match cell.contains([separator, '"', '\n', '\r']) {
        true => format!("\"{}\"", cell.replace('"', "\"\"")),
        false => cell,
    };
    cells.into_iter().map(quoted).collect::<Vec<_>>().join(&separator.to_string())
}

/// Rewrites each part after a separator that begins with a formula, with or without apostrophes before it.
fn with_inner_formulas(text: &str, rewrite: impl Fn(&str) -> String) -> Cow<'_, str> {
    if !text.contains([',', ';']) {
        return text.into();
    }
    let mut parts = text.split_inclusive([',', ';']);
    let first = parts.next().unwrap_or_default().to_owned();
    let rewritten = parts.fold(first, |text, part| {
        let start = part.trim_start_matches([' ', '"']);
        let is_formula = start.trim_start_matches('\'').starts_with(FORMULAS);
        if is_formula { text + &part[..part.len() - start.len()] + &rewrite(start) } else { text + part }
    });
    rewritten.into()
}

/// The text that a cell stands for.
///
/// # Errors
/// The spreadsheet has lost it; the message says what to do there.
pub fn read(cell: &str) -> Result<Cow<'_, str>, String> {
    Ok(with_inner_formulas(unguarded(cell)?, |formula| formula.strip_prefix('\'').unwrap_or(formula).to_owned()))
}

fn unguarded(cell: &str) -> Result<&str, String> {
    if let Some(text) = cell.strip_prefix('\'').filter(|text| is_changed(text)) {
        return Ok(text);
    }
    // Other programs keep spreadsheets from changing a text by a formula: `="007"`.
    if let Some(text) = cell.strip_prefix("=\"").and_then(|text| text.strip_suffix('"')) {
        return Ok(text);
    }
    if is_error(cell) {
        return Err(format!(
            "{cell:?} is a spreadsheet error, not a value. Open the sheet, correct the formula or widen the column, \
             and save it again"
        ));
    }
    if is_shortened(cell) {
        return Err(format!(
            "a spreadsheet has shortened a number to {cell}, so digits are lost. Format the column as text and enter \
             the value again"
        ));
    }
    Ok(cell)
}

/// Whether a cell shows that a formula has failed, or that its column is too narrow.
fn is_error(cell: &str) -> bool {
    ERRORS.contains(&cell) || (cell.len() > 1 && cell.bytes().all(|b| b == b'#'))
}

/// Whether a spreadsheet would run this text, or turn it into a number, a date, a truth value or an error.
fn is_changed(text: &str) -> bool {
    // Apostrophes in front do not count, so that one of the text itself can be told from one that was added.
    let text = text.trim_start_matches('\'');
    let lower = text.to_lowercase();
    let mut words = lower.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty());
    let of_number = |word: &str| {
        matches!(word, "e" | "am" | "pm") || (word.len() > 2 && MONTHS.iter().any(|month| month.starts_with(word)))
    };
    text.starts_with(FORMULAS)
        || matches!(lower.as_str(), "true" | "false")
        || is_error(text)
        || (text.contains(|c: char| c.is_ascii_digit()) && !text.contains('\'') && words.all(of_number))
}

/// `1.23E+11`: how spreadsheets show long numbers.
fn is_shortened(cell: &str) -> bool {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    cell.split_once('E').is_some_and(|(number, exponent)| {
        is_digits(&number.replace(['.', ','], "")) && exponent.strip_prefix(['+', '-']).is_some_and(is_digits)
    })
}

/// Whether a number with an exponent still has its hundredths, as `8.5025E+02` has.
pub(super) fn is_exact(cell: &str) -> bool {
    let parts = cell.split_once("E+").and_then(|(number, exponent)| Some((number.split_once(['.', ','])?.1, exponent)));
    parts.is_some_and(|(decimals, exponent)| {
        exponent.parse().is_ok_and(|places: u8| decimals.len() >= usize::from(places) + 2)
    })
}

#[cfg(test)]
mod tests {
    use super::{unguarded as read, *};

    #[test]
    fn a_program_gets_numbers_and_dates_as_they_are_but_no_formula() {
        let written = ["3135556", "007", "may-5", "=1+1", "a;@b"].map(write_for_programs);
        assert_eq!(written, ["3135556", "007", "may-5", "'=1+1", "a;'@b"]);
    }

    #[test]
    fn any_text_survives_a_cell() {
        let plain = ["spring-ep", "Caf\u{e9} Records", "'t Hooft", "a; b", "genre=folk", "summer-2026", "4ever", ""];
        let changed = [
            "007",
            "1e5",
            "2026-01",
            "1/2",
            "12:30",
            "3.5",
            "may-5",
            "5 march",
            "sep-12",
            "TRUE",
            "=1+1",
            "=\"a\"",
            "+46",
            "-x",
            "@label",
            "'007",
            "''=x",
            "#N/A",
            "###",
            "\u{ff1d}1",
        ];
        for text in plain {
            assert_eq!(write(text), text);
        }
        for text in changed {
            assert_eq!(write(text), format!("'{text}"), "{text}");
        }
        for text in plain.iter().chain(&changed) {
            assert_eq!(read(&write(text)), Ok(*text), "{text}");
        }
    }

    #[test]
    fn what_other_programs_write_is_understood() {
        assert_eq!(read("=\"007\""), Ok("007"));
        // Some spreadsheets take the apostrophe off themselves.
        assert_eq!(read("007"), Ok("007"));
    }

    #[test]
    fn what_a_spreadsheet_has_lost_is_refused() {
        for (cell, expected) in [
            ("1.23E+11", "digits are lost"),
            ("1,23457E+15", "digits are lost"),
            ("########", "widen the column"),
            ("#REF!", "correct the formula"),
        ] {
            assert!(read(cell).unwrap_err().contains(expected), "{cell}");
        }
        assert_eq!(read("'1.23E+11"), Ok("1.23E+11"), "somebody means it");
        assert_eq!(read("#1 Records"), Ok("#1 Records"));
    }
}
