//! Tables, progress bars, amounts and foreign text, the same everywhere.

use std::{
    borrow::Cow,
    fmt::Write as _,
    io::{IsTerminal as _, stderr},
    sync::atomic::{AtomicBool, Ordering},
};

pub use andante_base::words::counted;
use andante_campaign::explain::Pace;
use andante_formats::value::money_decimals;
use comfy_table::{CellAlignment, ContentArrangement, Row, Table, presets};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

pub use andante_formats::value::{money_in_column, money_text as money, percent};

/// In a narrower terminal whole lines are easier to read than columns of single letters.
const WIDTH_MIN: u16 = 20;
/// The bytes that are kept at each end of a message that is too long.
const KEPT_BYTES: usize = 350;

static FITS_TERMINAL: AtomicBool = AtomicBool::new(false);

/// Lets tables adapt to the terminal's width. The program calls it, and tests that compare text do not.
pub fn fit_tables_to_terminal() {
    FITS_TERMINAL.store(true, Ordering::Relaxed);
}

/// A table without rows. On a terminal it is as wide as the terminal at most.
pub fn table(header: impl Into<Row>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_BORDERS_ONLY);
    if !FITS_TERMINAL.load(Ordering::Relaxed) {
        table.force_no_tty();
    }
    table.set_content_arrangement(arrangement(table.width()));
    table.set_header(header);
    table
}

/// Fits a table to a terminal. Some terminals have a width of 0 at first, such as those of containers.
fn arrangement(width: Option<u16>) -> ContentArrangement {
    match width {
        Some(..WIDTH_MIN) => ContentArrangement::Disabled,
        _ => ContentArrangement::Dynamic,
    }
}

/// The decimals with which all of these amounts can be shown exactly.
pub fn decimals(amounts_micros: impl IntoIterator<Item = u64>) -> usize {
    amounts_micros.into_iter().map(money_decimals).max().unwrap_or(2)
}

/// A count with thousands separators, such as `12,345`.
pub fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let separator = |at: usize| if at > 0 && (digits.len() - at).is_multiple_of(3) { "," } else { "" };
    digits.chars().enumerate().map(|(at, digit)| format!("{}{digit}", separator(at))).collect()
}

/// The first entries of a list, and the number of the others: `a, b and 7 more`.
pub fn first_of(entries: &[String], shown_max: usize) -> String {
    match entries.split_at(entries.len().min(shown_max)) {
        (shown, []) => shown.join(", "),
        (shown, rest) => format!("{} and {} more", shown.join(", "), rest.len()),
    }
}

/// A message without the middle of any overlong value that it quotes.
pub fn shortened(message: &str) -> Cow<'_, str> {
    if message.len() <= 2 * KEPT_BYTES {
        return message.into();
    }
    let head = message.floor_char_boundary(KEPT_BYTES);
    let tail = message.ceil_char_boundary(message.len() - KEPT_BYTES);
    format!("{} … {}", &message[..head], &message[tail..]).into()
}

/// Aligns these columns of a table to the right, as numbers are.
pub fn align_right(table: &mut Table, columns: impl IntoIterator<Item = usize>) {
    for position in columns {
        if let Some(column) = table.column_mut(position) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
}

/// How much of a plan has been delivered, such as `97 %`. It is empty while nothing is planned.
pub fn of_plan(delivered: u64, planned: u64) -> String {
    if planned == 0 { String::new() } else { percent::<0>(delivered as f64 / planned as f64) }
}

/// Like [`of_plan`], with the word "ahead" if that is the pace.
pub fn against_plan(delivered: u64, planned: u64, pace: Option<Pace>) -> String {
    match (pace, of_plan(delivered, planned)) {
        (Some(Pace::Ahead), share) if share.is_empty() => "ahead".to_owned(),
        (Some(Pace::Ahead), share) => format!("ahead, {share}"),
        (_, share) => share,
    }
}

/// Bytes in megabytes.
pub fn mb(bytes: u64) -> String {
    format!("{:.1}", bytes as f64 / 1e6)
}

/// Text for a terminal: what would control it is written as `\u001b`, which JSON means by the same. Line ends and tabs
/// stay.
pub fn printable(text: &str) -> Cow<'_, str> {
    escape(text, |c| !matches!(c, '\n' | '\t'))
}

/// Text that may be anybody's, for a place in a line.
pub fn in_line(text: &str) -> Cow<'_, str> {
    escape(text, |_| true)
}

fn escape(text: &str, is_meant: fn(char) -> bool) -> Cow<'_, str> {
    // Marks that turn the direction of what follows make a text look like another one.
    let turns = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let controls = |c: char| (c.is_control() || turns(c)) && is_meant(c);
    if !text.contains(controls) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if controls(c) {
            write!(escaped, "\\u{:04x}", u32::from(c)).expect("writing to a string failed");
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

/// A bar on a terminal, nothing elsewhere. `total`: its length, if it is known.
pub fn bar(json: bool, total: Option<u64>, template: &str) -> ProgressBar {
    let hidden = json || !stderr().is_terminal();
    let target = if hidden { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr() };
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(total, target).with_style(style)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_in_a_column_have_the_same_decimals() {
        let amounts = [100_000, 118_000, 500_000_000];
        assert_eq!(amounts.map(|micros| money_in_column(micros, decimals(amounts))), ["0.100", "0.118", "500.000"]);
        assert_eq!((decimals([5_000_000]), money_in_column(44_449, 4)), (2, "0.0444".to_owned()));
        assert_eq!([0, 1, 2].map(|count| counted(count, "skip")), ["0 skips", "1 skip", "2 skips"]);
    }

    #[test]
    fn a_terminal_without_a_width_gets_whole_lines() {
        for (width, is_fitted) in [(None, true), (Some(0), false), (Some(19), false), (Some(20), true)] {
            assert_eq!(matches!(arrangement(width), ContentArrangement::Dynamic), is_fitted, "{width:?}");
        }
    }

    #[test]
    fn text_of_others_never_controls_the_terminal() {
        let table = [
            ("Caf\u{e9} \u{1f3b5}", "Caf\u{e9} \u{1f3b5}", "Caf\u{e9} \u{1f3b5}"),
            ("\u{1b}[2Jgone", "\\u001b[2Jgone", "\\u001b[2Jgone"),
            ("\u{9b}31m", "\\u009b31m", "\\u009b31m"),
            ("a\rb", "a\\u000db", "a\\u000db"),
            ("a\nb\tc", "a\nb\tc", "a\\u000ab\\u0009c"),
            ("\u{202e}lebal", "\\u202elebal", "\\u202elebal"),
        ];
        for (text, printed, line) in table {
            assert_eq!((&*printable(text), &*in_line(text)), (printed, line), "{text:?}");
        }
    }
}
