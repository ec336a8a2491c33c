//! Rows of a table that are not campaigns.

use andante_files::{
    sheet::{Trait, Traits},
    table::{self, Row, column_name, is_total_word},
};
use andante_formats::value;

use super::column::Column;

/// What people write into a cell to say that it has no value.
pub(super) const DASHES: [&str; 4] = ["-", "–", "—", "n/a"];
/// What a footnote begins with.
const FOOTNOTE_MARKS: [char; 7] = ['*', '†', '‡', '¹', '²', '³', '※'];
/// A cell with this many words is a sentence and not a title.
const SENTENCE_WORDS: usize = 5;

/// Why a row is skipped.
#[derive(Debug, Clone, Copy)]
pub(super) enum Filler {
    /// All its cells are merged with those above, as in the second row of a tall header.
    Merged,
    /// The header comes again, as in two files that were joined.
    Header,
    Total,
    /// Formulas were filled down below the data.
    Formulas,
    /// A footnote or a heading.
    Remark,
}

impl Filler {
    /// `is_set_apart` says whether the line above is not a campaign, although an earlier one is.
    pub(super) fn of(
        row: &Row,
        columns: &[Column],
        header: &[String],
        traits: &Traits,
        is_set_apart: bool,
    ) -> Option<Self> {
        let has = |at: usize, wanted: Trait| traits.has(row.line, at, &wanted);
        let own = || (0..columns.len()).filter(|at| !row.fields[*at].is_empty() && !has(*at, Trait::MergedUp));
        let read = || own().filter(|at| columns[*at] != Column::Skipped);
        // A formula that refers to an empty cell gives 0.
        let is_nameless = || {
            let name = columns.iter().position(|column| column.holds("name"));
            name.is_none_or(|at| matches!(row.fields[at].as_str(), "" | "0" | "#N/A"))
        };
        let is_remark = |at: usize| {
            let has_settings = columns.iter().filter_map(|column| column.setting()).nth(1).is_some();
            has_settings && (has(at + 1, Trait::MergedLeft) || is_prose(&row.fields[at], is_set_apart))
        };
        let filled = row.fields.iter().filter(|cell| !cell.is_empty()).count();
        match read().next() {
            _ if own().next().is_none() => Some(Self::Merged),
            _ if filled > 1 && own().all(|at| column_name(&row.fields[at]) == header[at]) => Some(Self::Header),
            _ if is_total(row, columns) => Some(Self::Total),
            None => Some(Self::Remark),
            Some(_) if read().all(|at| has(at, Trait::Formula)) && is_nameless() => Some(Self::Formulas),
            Some(at) => (filled == 1 && is_remark(at)).then_some(Self::Remark),
        }
    }

    /// What the user is told, if anything is left out.
    pub(super) fn note(self) -> Option<&'static str> {
        match self {
            Self::Merged => None,
            Self::Header => Some("the row repeats the header, so it was skipped"),
            Self::Total => Some("the row with totals was skipped"),
            Self::Formulas => Some("the row has only formulas and no name, so it was skipped"),
            Self::Remark => Some("the row has only a remark, so it was skipped"),
        }
    }
}

/// Whether a row's only cell is a remark. Two words are enough if the row is set apart.
fn is_prose(cell: &str, is_set_apart: bool) -> bool {
    let is_word = |word: &&str| word.contains(char::is_alphabetic) && !word.contains(|c: char| c.is_ascii_digit());
    let words = cell.split_whitespace().filter(is_word).count();
    let is_punctuated = cell.ends_with('.') || cell.contains(": ");
    (cell.starts_with(FOOTNOTE_MARKS) && words > 0)
        || words >= SENTENCE_WORDS
        || (words > 1 && (is_set_apart || is_punctuated))
}

/// Whether a row holds sums. It begins with a word such as `Total`, and has nothing that only a campaign has. In a
/// table without tracks, `Total Recall` could be a campaign, so the cell must have no other words.
pub(super) fn is_total(row: &Row, columns: &[Column]) -> bool {
    let mut cells =
        row.fields.iter().zip(columns).filter(|(cell, _)| !cell.is_empty() && !DASHES.contains(&cell.as_str()));
    let first = cells.next().map(|(cell, _)| cell.as_str()).unwrap_or_default();
    let is_of_campaign = |column: Column| column.is_time() || column.holds("track_ids") || column == Column::Version;
    let has_isrc = |cell: &str| value::list(cell).iter().any(|entry| value::isrc(entry).is_some());
    let shows_campaign =
        |cell: &str, column: Column| is_of_campaign(column) || column == Column::Isrcs && has_isrc(cell);
    let key = columns.iter().position(|column| column.holds("track_ids"));
    // As in any list of tracks, the column of ids may hold a count or the word itself.
    if let Some(key) = key.filter(|key| table::is_total(&row.fields, *key)) {
        let is_filled = |at: usize| !row.fields[at].is_empty() && !DASHES.contains(&row.fields[at].as_str());
        if !(0..columns.len()).any(|at| at != key && is_filled(at) && shows_campaign(&row.fields[at], columns[at])) {
            return true;
        }
    }
    let mut words = is_total_word(first);
    words.next() == Some(true)
        && (key.is_some() || words.all(|is_total| is_total))
        && !cells.any(|(cell, column)| shows_campaign(cell, *column))
}
