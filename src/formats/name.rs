//! Names of fields and columns, as people and programs write them.

/// Likeness from which on a name may be meant by another one, from 0 to 1.
const LIKENESS_MIN: f64 = 0.7;
/// A longer name is not a misspelling, and comparing it would be slow.
const MISSPELT_BYTES_MAX: usize = 200;

/// Whether two names mean the same: `budgetMicros`, `Budget micros` and `budget-micros` are `budget_micros`.
pub fn is_same(one: &str, other: &str) -> bool {
    // A reader of logs compares names for every row.
    if one.is_ascii() && other.is_ascii() {
        return ascii_letters(one).eq(ascii_letters(other));
    }
    letters(one).eq(letters(other))
}

fn ascii_letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(|byte| !matches!(byte, b'_' | b'-' | b' ')).map(|byte| byte.to_ascii_lowercase())
}

/// The letters by which names are compared. They are in lower case, and lack the characters between words.
pub fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|c| !matches!(c, '_' | '-' | ' ')).flat_map(char::to_lowercase)
}

/// The known name that an unknown one most likely stands for.
pub fn nearest<'a>(unknown: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if unknown.len() > MISSPELT_BYTES_MAX {
        return None;
    }
    let likely = known.map(|name| (strsim::jaro_winkler(unknown, name), name));
    let likely = likely.filter(|(likeness, _)| *likeness >= LIKENESS_MIN);
    likely.max_by(|(one, _), (other, _)| one.total_cmp(other)).map(|(_, name)| name)
}

/// Whether one name of a party, such as a label, may be a slip for the other. Names that differ only in their numbers
/// are not.
pub fn may_be_confused(one: &str, other: &str) -> bool {
    let one = crate::value::fold(one);
    let other = crate::value::fold(other);
    let kept = |name: &str, is_kept: fn(&char) -> bool| name.chars().filter(is_kept).collect::<String>();
    let [letters, other_letters] = [&one, &other].map(|name| kept(name, |c| c.is_alphabetic()));
    if kept(&one, char::is_ascii_digit) != kept(&other, char::is_ascii_digit) {
        return false;
    }
    let begins =
        |short: &str, long: &str| long.strip_prefix(short).is_some_and(|rest| rest.starts_with([' ', '-', '_']));
    // In a short name, one other letter makes another word.
    let slips = (letters.chars().count().min(other_letters.chars().count()) / 5).min(2);
    begins(&one, &other) || begins(&other, &one) || strsim::osa_distance(&letters, &other_letters) <= slips
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capitals_slips_and_added_words_may_confuse_names_but_numbers_do_not() {
        for typed in ["Lowtide", "low tide", "Löw-Tide", "lowtdie", "lowtides", "lowtide records"] {
            assert!(may_be_confused(typed, "lowtide") && may_be_confused("lowtide", typed), "{typed}");
        }
        for (one, other) in [("lowtide", "hightide"), ("label-1", "label-2"), ("emi", "ecm"), ("bmg", "umg")] {
            assert!(!may_be_confused(one, other), "{one}");
        }
    }

    #[test]
    fn the_spelling_of_a_name_does_not_count() {
        for name in ["budget_micros", "budgetMicros", "BudgetMicros", "budget-micros", "Budget micros"] {
            assert!(is_same(name, "budget_micros"), "{name}");
        }
        assert!(!is_same("budget", "budget_micros"));
    }

    #[test]
    fn the_nearest_name_is_found() {
        let known = ["name", "owner", "track_ids", "start_ms", "end_ms", "budget_micros", "price_micros"];
        for (unknown, meant) in [
            ("budget", Some("budget_micros")),
            ("buget_micros", Some("budget_micros")),
            ("tracks", Some("track_ids")),
            ("start", Some("start_ms")),
            ("nam", Some("name")),
            ("xyz", None),
            (&"budget_micros".repeat(20), None),
        ] {
            assert_eq!(nearest(unknown, known.into_iter()), meant, "{unknown}");
        }
    }
}
