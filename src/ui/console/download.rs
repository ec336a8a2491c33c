//! The names of the files that a visitor downloads.

/// The value of `Content-Disposition` for a CSV file. Its name has the words of these parts, in any script, with
/// hyphens between them.
pub(super) fn csv_attachment(parts: &[&str]) -> String {
    // The last two ranges change the direction of writing, which could disguise the name's ending.
    let is_gap = |letter: char| {
        letter.is_ascii() && !letter.is_ascii_alphanumeric()
            || letter.is_whitespace()
            || letter.is_control()
            || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let words: Vec<&str> = parts.iter().flat_map(|part| part.split(is_gap)).filter(|word| !word.is_empty()).collect();
    let name = words.join("-") + ".csv";
    if name.is_ascii() {
        return format!("attachment; filename=\"{name}\"");
    }
    // A program that does not know the second form of RFC 6266 still gets a different name for each owner.
    let encoded: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
    format!("attachment; filename=\"{encoded}\"; filename*=UTF-8''{encoded}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_keeps_its_letters_and_is_safe_in_a_header_and_on_a_disk() {
        assert_eq!(
            csv_attachment(&["statement", "../Nord \"A\";\r\n\u{202e}.exe", "2027-03-01"]),
            "attachment; filename=\"statement-Nord-A-exe-2027-03-01.csv\""
        );
        assert_eq!(
            csv_attachment(&["音\u{3000}ö"]),
            "attachment; filename=\"%E9%9F%B3-%C3%B6.csv\"; filename*=UTF-8''%E9%9F%B3-%C3%B6.csv"
        );
    }
}
