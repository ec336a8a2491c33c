//! Removes the characters that a person cannot see from typed or pasted text.

use unicode_normalization::UnicodeNormalization as _;

/// Text without what can't be seen: spaces and marks around it. Inside, no-break spaces become plain ones, and letters
/// with accents one character (NFC), whatever keyboard or file system they come from.
pub fn clean(text: &str) -> String {
    let text = text.trim_matches(|c: char| c.is_whitespace() || is_mark(c));
    if text.is_ascii() {
        return text.to_owned();
    }
    // Joiners inside belong to emoji and some scripts.
    let seen = text.nfc().filter(|c| !matches!(c, '\u{200b}' | '\u{2060}' | '\u{feff}'));
    seen.map(|c| if matches!(c, '\u{a0}' | '\u{2007}' | '\u{2009}' | '\u{202f}') { ' ' } else { c }).collect()
}

/// Marks without a width: joiners, directions of writing, byte-order marks.
pub(crate) fn is_mark(c: char) -> bool {
    matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}')
}
