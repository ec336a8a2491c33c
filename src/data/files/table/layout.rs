//! What people put around the rows of a sheet: a title above the header, and totals.

use std::io::Cursor;

use super::{TITLE_LINES_MAX, Table};

/// A longer line is not the header. It could take long to compare its cells with the names of the columns.
const HEADER_BYTES_MAX: usize = 16 << 10;
/// The words of a row with sums, in the languages of the largest music markets.
const TOTAL_WORDS: [&str; 12] =
    ["total", "totals", "subtotal", "grand", "sum", "summa", "summe", "gesamt", "totale", "totaal", "totalt", "合計"];

/// Empties the lines above the header, so that the line numbers stay the same. The header is the line in which `known` counts
/// the most columns. An earlier line of the same width wins if it has over half as many, because it begins an earlier table.
///
/// The result is `None` if `known` counts none anywhere. Otherwise it has a note for the user if a title was skipped.
pub fn blank_title(text: &mut String, known: impl Fn(&[String]) -> usize) -> Option<Option<String>> {
    let lines: Vec<&str> = text.split_inclusive('\n').take(TITLE_LINES_MAX).collect();
    let is_filled = |line: &&str| line.contains(char::is_alphanumeric) && !line.to_lowercase().contains("sep=");
    let start = |at: usize| lines[..at].iter().map(|line| line.len()).sum::<usize>();
    let count = |at: usize| {
        // The header goes on in the next lines if a name has a line break.
        let rest = &text[start(at)..];
        let head = rest[..rest.floor_char_boundary(HEADER_BYTES_MAX)].to_owned();
        let table = Table::with_any_names(Box::new(Cursor::new(head))).ok()?;
        let named = table.header().iter().filter(|name| !name.is_empty()).count();
        Some((at, known(table.header()), named)).filter(|(_, count, _)| *count > 0)
    };
    let counts: Vec<_> = (0..lines.len()).filter(|at| is_filled(&lines[*at])).filter_map(count).collect();
    let &(_, most, width) = counts.iter().rev().max_by_key(|(_, count, _)| *count)?;
    let &(header, ..) = counts.iter().find(|(_, count, named)| *named == width && 2 * count > most)?;
    let has_title = lines[..header].iter().any(is_filled);
    let title_bytes = start(header);
    if has_title {
        text.replace_range(..title_bytes, &"\n".repeat(header));
    }
    Some(has_title.then(|| format!("the header is on line {}, so the lines above it were skipped", header + 1)))
}

/// For each word of a cell, whether it announces a sum.
pub fn is_total_word(cell: &str) -> impl Iterator<Item = bool> {
    cell.split([' ', ':']).filter(|word| !word.is_empty()).map(|word| TOTAL_WORDS.contains(&&*word.to_lowercase()))
}

/// Whether a row holds sums. `key` is the column that identifies any other row, so a song or an artist may be called Total.
pub fn is_total(fields: &[String], key: usize) -> bool {
    let Some(first) = fields.iter().position(|field| !field.is_empty()) else { return false };
    let has_text_after = |at: usize| fields[at + 1..].iter().any(|field| field.contains(char::is_alphabetic));
    let says_total = |at: usize| is_total_word(&fields[at]).reduce(|all, word| all && word) == Some(true);
    // A subtotal may follow the name of its group.
    if first < key && !has_text_after(key) && says_total(key) {
        return true;
    }
    says_total(first) && (first == key || fields[key].is_empty() || !has_text_after(first))
}
