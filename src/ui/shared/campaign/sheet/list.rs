//! Lists in cells.

use std::collections::{BTreeMap, HashSet};

use andante_formats::value;

use crate::typed;

/// Words that people write for every market or surface. `all` is the word of an export.
const EVERYWHERE: [&str; 5] = ["any", "*", "worldwide", "global", "everywhere"];

/// A list in a cell. No spreadsheet takes text with semicolons for a number. Entries that would be split or interpreted
/// are written as JSON.
pub(super) fn joined(entries: &[String]) -> String {
    let is_unclear = |entry: &String| {
        entry.contains([',', ';', '|', '/'])
            || entry.contains(char::is_whitespace)
            || entry.starts_with(['[', '{'])
            || means_all(entry)
    };
    if entries.iter().any(is_unclear) { serde_json::Value::from(entries).to_string() } else { entries.join("; ") }
}

/// Whether a cell says "all" in another word.
pub(super) fn means_all(cell: &str) -> bool {
    EVERYWHERE.iter().any(|word| cell.eq_ignore_ascii_case(word))
}

/// The entries of a cell, each once.
pub(super) fn entries(cell: &str) -> Result<Vec<String>, String> {
    let not_a_list = |_| format!("{cell} is not a list. Separate the entries with semicolons, like a; b");
    Ok(once(if cell.starts_with('[') { serde_json::from_str(cell).map_err(not_a_list)? } else { value::list(cell) }))
}

fn once(mut entries: Vec<String>) -> Vec<String> {
    let mut seen = HashSet::new();
    entries.retain(|entry| seen.insert(entry.clone()));
    entries
}

/// The tracks of a cell. The second result says whether the cell was split at something other than commas, semicolons
/// and line breaks.
pub(super) fn tracks(cell: &str) -> Result<(Vec<String>, bool), String> {
    if cell.starts_with('[') {
        return Ok((entries(cell)?, false));
    }
    // PostgreSQL writes an array in braces.
    let inner = cell.strip_prefix('{').and_then(|inner| inner.strip_suffix('}'));
    let listed = value::list(&inner.map_or(cell.to_owned(), |inner| inner.replace('"', "")).replace('|', ";"));
    let mut tracks = Vec::new();
    for entry in &listed {
        let words: Vec<&str> = entry.split_whitespace().collect();
        // Ids have a digit or a colon. Other words are more likely a title.
        let is_id = |word: &&str| word.len() > 1 && word.contains(|c: char| c.is_ascii_digit() || c == ':');
        let is_one = words.len() > 1 && (!words.iter().all(is_id) || words[0].eq_ignore_ascii_case("isrc:"));
        if let Some(isrc) = value::isrc(entry).filter(|_| is_one) {
            tracks.push(isrc);
            continue;
        }
        if words.len() > 1 && !words.iter().all(is_id) {
            return Err(format!(
                "{entry:?} has spaces, so it may be a title or several tracks. Separate track ids with semicolons. If it \
                 is one id, write [{entry:?}]"
            ));
        }
        if entry.contains('/') && !entry.contains("://") && entry.split('/').all(|part| is_id(&part)) {
            return Err(format!(
                "{entry:?} may be several tracks. Separate track ids with semicolons. If it is one id, write [{entry:?}]"
            ));
        }
        tracks.extend(words.into_iter().map(str::to_owned));
    }
    let was_split = inner.is_some() || cell.contains('|') || tracks.len() > listed.len();
    Ok((once(tracks), was_split))
}

pub(super) fn labels(cell: &str) -> Result<BTreeMap<String, String>, String> {
    if cell.eq_ignore_ascii_case("none") {
        return Ok(BTreeMap::new());
    }
    if cell.starts_with('{') {
        let wrong = |_| format!("{cell} is not a list of labels. Write labels like genre=folk; lang=sv");
        return serde_json::from_str(cell).map_err(wrong);
    }
    typed::pairs(&entries(cell)?)
}
