//! Single values as people type them and programs save them. Errors are parts of a sentence and say what to write.

use unicode_normalization::{UnicodeNormalization as _, char::is_combining_mark};

pub use super::invisible::clean;
use super::{
    invisible::is_mark,
    number::{Misfit, Number},
};

/// Decimals of an amount: micros.
const MONEY_DECIMALS: i64 = 6;
const UNIT_MICROS: u64 = 1_000_000;

/// Money from here on is rather a number of micros with decimals, as databases write it.
const WITH_CENTS_MAX_MICROS: u64 = 1_000_000 * UNIT_MICROS;

/// Most digits that a spreadsheet shows of a number; it saves larger ones as `1.80386E+12`.
const SPREADSHEET_DIGITS: i64 = 11;

/// A whole number: `5000000`, `5000000.0`, `5e6`, `5,000,000`.
///
/// # Errors
/// It is none, or may be two.
pub fn whole(text: &str) -> Result<u64, String> {
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let number = Number::read(text).ok_or_else(|| format!("{text:?} is not a whole number like 5000000"))?;
    if number.point > SPREADSHEET_DIGITS && text.contains("E+") {
        return Err(format!("{text:?} has lost digits in a spreadsheet. Format its cell as a number without decimals"));
    }
    if number.doubt.is_some() {
        let (small, large) = number.readings();
        return Err(format!("{text:?} could mean {small} or {large}: write it without separators"));
    }
    fitting(text, &number, 0)
}

/// Whether a text is a long number that a spreadsheet has shortened, such as `1.80386E+12`.
pub fn has_lost_digits(text: &str) -> bool {
    let Some((mantissa, _)) = text.split_once("E+") else { return false };
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i64;
    Number::read(text).is_some_and(|number| number.point > SPREADSHEET_DIGITS.max(digits))
}

/// A whole number of micros. `5.00` is money and not 5 micros.
///
/// # Errors
/// It is none, or looks like money.
pub fn micros(text: &str) -> Result<u64, String> {
    let has_cents = text.trim().rsplit_once(['.', ',']).is_some_and(|(_, decimals)| decimals.len() == 2);
    match money(text) {
        Ok(micros) if has_cents && micros < WITH_CENTS_MAX_MICROS => {
            Err(format!("{text} looks like an amount of money. In micros it is {micros}"))
        }
        _ => whole(text),
    }
}

/// A whole number as programs write it in JSON, where a point is always a decimal one.
pub fn whole_literal(text: &str) -> Result<u64, String> {
    let number = Number::read(text).ok_or_else(|| format!("{text} is not a whole number like 5000000"))?;
    fitting(text, &number, 0)
}

/// A number with decimals: `0.5`, `0,5`, `1e-3`.
///
/// # Errors
/// It is none, or may be two: `1,234`. A point is a decimal one, unless there are several.
pub fn decimal(text: &str) -> Result<f64, String> {
    if let Ok(number) = text.trim().parse::<f64>()
        && number.is_finite()
    {
        return Ok(number);
    }
    let none = || format!("{text:?} is not a number like 0.5");
    let number = Number::read(text).ok_or_else(none)?;
    if number.doubt == Some(',') {
        let (small, large) = number.readings();
        return Err(format!("{text:?} could mean {small} or {large}: write {large} or {small}"));
    }
    number.to_f64().ok_or_else(none)
}

/// Money in micros: `5.00` and `5,00` are 5,000,000; `1,000.50` has thousands.
///
/// # Errors
/// It is no amount, has more than 6 decimals, or may be two amounts: `5,000` and `5.000`.
pub fn money(text: &str) -> Result<u64, String> {
    let number = Number::read(text)
        .ok_or_else(|| format!("{text:?} is not an amount. Write a number like 5.00, without its currency"))?;
    let micros = fitting(text, &number, MONEY_DECIMALS)?;
    if number.doubt.is_some() {
        let (small, large) = number.readings();
        return Err(format!("{text:?} could mean {small} or {large}: write {large} or {}", money_text(micros)));
    }
    Ok(micros)
}

/// The decimal mark that a number shows its writer to use. `12,500.00`, `0.02` and `1,250,000` all show a point.
pub fn decimal_mark(text: &str) -> Option<char> {
    let last = text.chars().rfind(|c| matches!(c, '.' | ','))?;
    Number::read(text).filter(|number| number.doubt.is_none())?;
    Some(match (last, text.matches(last).count()) {
        (mark, 1) => mark,
        ('.', _) => ',',
        _ => '.',
    })
}

/// The mark in a number such as `5,000`, which could be a decimal mark or a separator of thousands.
pub fn doubtful_mark(text: &str) -> Option<char> {
    Number::read(text)?.doubt
}

/// A text for comparisons in which case, accents and apostrophes do not matter. `Björk’s` becomes `bjorks`.
pub fn fold(text: &str) -> String {
    let mut folded = String::with_capacity(text.len());
    // Decomposing is slow, and most words of a text with an accent have none.
    for word in text.split_inclusive(' ') {
        if word.is_ascii() && !word.contains('\'') {
            folded += word;
        } else {
            fold_word(word, &mut folded);
        }
    }
    folded.make_ascii_lowercase();
    folded
}

fn fold_word(word: &str, folded: &mut String) {
    for c in word.nfkd().flat_map(char::to_lowercase) {
        match c {
            _ if is_combining_mark(c) && is_accent(c, folded.chars().next_back().unwrap_or(' ')) => {}
            '\'' | '’' => {}
            'ß' => folded.push_str("ss"),
            'æ' => folded.push_str("ae"),
            'œ' => folded.push_str("oe"),
            'ø' => folded.push('o'),
            'ł' => folded.push('l'),
            'đ' | 'ð' => folded.push('d'),
            'ı' => folded.push('i'),
            'ς' => folded.push('σ'),
            _ => folded.push(c),
        }
    }
}

/// Whether people leave this mark out when they type. In most other scripts, a mark is a vowel or changes a consonant.
fn is_accent(mark: char, letter: char) -> bool {
    let is_latin_or_greek = letter < '\u{400}';
    let is_hebrew_or_arabic = matches!(mark, '\u{591}'..='\u{6ff}');
    // The Cyrillic ё is usually typed without its dots.
    is_latin_or_greek
        || is_hebrew_or_arabic
        || !(letter.is_alphabetic() || is_combining_mark(letter))
        || (letter, mark) == ('\u{435}', '\u{308}')
}

/// The normal form of an ISRC, such as `SEABC2700001` for `isrc: se-abc-27-00001`. It is `None` for any other text.
pub fn isrc(text: &str) -> Option<String> {
    let is_separator = |c: char| c.is_whitespace() || is_mark(c) || matches!(c, '-' | '‐'..='—' | '.' | ':');
    let code: String = text.chars().filter(|c| !is_separator(*c)).map(|c| c.to_ascii_uppercase()).collect();
    // An Icelandic code can itself begin with these letters.
    let code = code.strip_prefix("ISRC").filter(|rest| rest.len() == 12).unwrap_or(&code);
    let fits = |(at, byte): (usize, u8)| byte.is_ascii_uppercase() && at < 5 || byte.is_ascii_digit() && at >= 2;
    (code.len() == 12 && code.bytes().enumerate().all(fits)).then(|| code.to_owned())
}

/// A name for programs that resembles a text, such as `ete-2027` for `Été 2027`. It has only lowercase ASCII letters,
/// digits and hyphens. The second result says whether letters or digits of the text are missing from it.
pub fn slug(text: &str) -> (String, bool) {
    let mut slug = String::new();
    let mut is_lossy = false;
    for c in fold(text).chars() {
        match c {
            'a'..='z' | '0'..='9' => slug.push(c),
            _ => {
                is_lossy |= c.is_alphanumeric();
                slug.extend((!slug.is_empty() && !slug.ends_with('-')).then_some('-'));
            }
        }
    }
    (slug.trim_end_matches('-').to_owned(), is_lossy)
}

/// Money as text: `5.00`. [`money`] reads the same amount from it.
pub fn money_text(micros: u64) -> String {
    money_in_column(micros, money_decimals(micros))
}

/// The decimals that show an amount exactly.
pub fn money_decimals(micros: u64) -> usize {
    match format!("{:06}", micros % UNIT_MICROS).trim_end_matches('0').len() {
        // 1.234 may be a thousand.
        3 if (1..1_000).contains(&(micros / UNIT_MICROS)) => 4,
        // Money has cents.
        decimals => decimals.max(2),
    }
}

/// An amount for a column in which all amounts have the same number of decimals. Further digits are dropped.
pub fn money_in_column(micros: u64, decimals: usize) -> String {
    let fraction = format!("{:06}", micros % UNIT_MICROS);
    format!("{}.{fraction:.decimals$}", micros / UNIT_MICROS)
}

/// An amount rounded to hundredths, for estimates and summaries.
pub fn rounded_micros(micros: u64) -> u64 {
    micros.saturating_add(5_000) / 10_000 * 10_000
}

/// A length of time in the largest unit that shows it exactly, such as `90 seconds`.
pub fn length_text(ms: u64) -> String {
    let units = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1_000, "second")];
    match units.into_iter().find(|(unit_ms, _)| ms.is_multiple_of(*unit_ms)) {
        _ if ms < 1_000 => format!("{ms} ms"),
        Some((unit_ms, unit)) => format!("{} {unit}{}", ms / unit_ms, if ms == unit_ms { "" } else { "s" }),
        None => format!("{} seconds", ms as f64 / 1_000.0),
    }
}

/// A share as a percentage: 0.125 is `12.5 %` with one decimal.
pub fn percent<const DECIMALS: usize>(share: f64) -> String {
    format!("{:.*} %", DECIMALS, 100.0 * share)
}

/// The entries of a list, separated by commas, semicolons or line ends; each as [`clean`] leaves it, none empty.
pub fn list(text: &str) -> Vec<String> {
    text.split([',', ';', '\n', '\r']).map(clean).filter(|entry| !entry.is_empty()).collect()
}

/// The number times ten to the power of `places`.
fn fitting(text: &str, number: &Number, places: i64) -> Result<u64, String> {
    number.shifted(places).map_err(|misfit| match misfit {
        Misfit::Negative => format!("{text} is below 0"),
        Misfit::Decimals if places == 0 => format!("{text} is not a whole number like 5000000"),
        Misfit::Decimals => format!("{text} has more than {places} decimals"),
        Misfit::TooLarge => format!("{text} is too large"),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn folding_drops_accents_but_no_vowel_or_consonant() {
        for (one, other) in
            [("Rosé", "rose"), ("Ἀλέξης", "αλεξης"), ("Ёлка", "елка"), ("İlhan", "ilhan"), ("ｺﾞｰｽﾄ", "ゴースト")]
        {
            assert_eq!(fold(one), fold(other));
        }
        for (one, other) in [("मीरा", "मोर"), ("राज", "राजू"), ("ゴースト", "コースト"), ("Мой", "Мои"), ("ไม้", "ไม่")]
        {
            assert_ne!(fold(one), fold(other));
        }
    }

    #[test]
    fn whole_numbers_are_read_as_programs_and_people_write_them() {
        let spellings = "5000000|+5000000| 5000000 |5000000.0|5000000,00|5e6|5E+06|5,000,000|5.000.000|5 000 000";
        for text in spellings.split('|') {
            assert_eq!(whole(text), Ok(5_000_000), "{text}");
        }
        for (text, cause) in [
            ("5,000", "could mean 5 or 5000"),
            ("5.000", "could mean 5 or 5000"),
            ("1.5", "not a whole number"),
            ("-5", "below 0"),
            ("1.80386E+12", "lost digits in a spreadsheet"),
            ("99999999999999999999", "too large"),
            ("", "not a whole number like"),
            ("2h", "not a whole number like"),
            ("NaN", "not a whole number like"),
        ] {
            let error = whole(text).expect_err(text);
            assert!(error.contains(cause), "{text}: {error}");
        }
        assert_eq!(whole_literal("5.000"), Ok(5));
        assert_eq!(whole_literal("1.8038592E12"), Ok(1_803_859_200_000));
    }

    #[test]
    fn an_isrc_is_read_in_every_usual_spelling() {
        for text in ["SEABC2700001", "se-abc-27-00001", " SE ABC 27 00001", "ISRC SE–ABC–27–00001", "isrc:seabc2700001"]
        {
            assert_eq!(isrc(text).as_deref(), Some("SEABC2700001"), "{text}");
        }
        assert_eq!(isrc("IS-RC1-27-00001").as_deref(), Some("ISRC12700001"));
        for text in ["", "SEABC270000", "SEABC27000012", "123456789012", "SEABCD700001", "SEÅB2700001"] {
            assert_eq!(isrc(text), None, "{text}");
        }
    }

    #[test]
    fn decimals_have_a_point_or_a_comma() {
        for (text, number) in [
            ("0.5", 0.5),
            ("0,5", 0.5),
            (" 0,002114", 0.002114),
            ("1.234", 1.234),
            ("1.234,5", 1234.5),
            ("1,234.5", 1234.5),
            ("1e-3", 0.001),
            ("1,5e-3", 0.0015),
            ("-0,5", -0.5),
            ("7", 7.0),
        ] {
            assert_eq!(decimal(text), Ok(number), "{text}");
        }
        assert_eq!(decimal("1,234"), Err("\"1,234\" could mean 1.234 or 1234: write 1234 or 1.234".into()));
        for text in ["", "high", "NaN", "inf", "1e999", "0.5 %"] {
            assert!(decimal(text).is_err(), "{text}");
        }
    }

    #[test]
    fn money_is_exact_and_never_a_thousand_times_another_amount() {
        for (text, micros) in [
            ("5", 5_000_000),
            ("5.00", 5_000_000),
            ("5,00", 5_000_000),
            ("0.02", 20_000),
            ("0,002", 2_000),
            ("1,000.50", 1_000_500_000),
            ("1.000,50", 1_000_500_000),
            ("1 000", 1_000_000_000),
            ("0.000001", 1),
            ("9007199254.740991", 9_007_199_254_740_991),
        ] {
            assert_eq!(money(text), Ok(micros), "{text}");
        }
        assert_eq!(money("5,000"), Err("\"5,000\" could mean 5 or 5000: write 5000 or 5.00".into()));
        assert_eq!(money("1.234"), Err("\"1.234\" could mean 1.234 or 1234: write 1234 or 1.2340".into()));
        for (text, cause) in [
            ("$5", "without its currency"),
            ("5 EUR", "without its currency"),
            ("-5.00", "below 0"),
            ("0.0000001", "more than 6 decimals"),
            ("99999999999999999", "too large"),
        ] {
            let error = money(text).expect_err(text);
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn money_is_no_number_of_micros() {
        for (text, number) in [("5000000", 5_000_000), ("5000000.0", 5_000_000), ("5000000.00", 5_000_000), ("5", 5)] {
            assert_eq!(micros(text), Ok(number), "{text}");
        }
        for text in ["5.00", "5,00", " 5.00"] {
            assert_eq!(micros(text), Err(format!("{text} looks like an amount of money. In micros it is 5000000")));
        }
        assert!(micros("0.02").expect_err("is money").ends_with("it is 20000"));
        assert!(micros("0.0215").expect_err("is not a whole number").contains("not a whole number"));
    }

    #[test]
    fn money_is_written_with_cents_and_reads_back_the_same() {
        for (micros, text) in [
            (0, "0.00"),
            (1, "0.000001"),
            (2_000, "0.002"),
            (1_500_000, "1.50"),
            (1_234_000, "1.2340"),
            (1_234_567_000, "1234.567"),
            (12_345_600, "12.3456"),
        ] {
            assert_eq!(money_text(micros), text);
        }
        let amounts = (0..20_000).map(|i: u64| i * i * 997).chain([u64::MAX]);
        amounts.for_each(|micros| assert_eq!(money(&money_text(micros)), Ok(micros)));
    }

    #[test]
    fn lists_split_at_what_separates_them_and_nothing_else_counts() {
        for text in ["a, b", "a;b", "a\nb\n", " a ,, b ,", "a\u{a0},\u{200b}b", "a\r\nb"] {
            assert_eq!(list(text), ["a", "b"], "{text:?}");
        }
        assert_eq!(list("spotify:track:x 1"), ["spotify:track:x 1"]);
        assert!(list(" , ;").is_empty());
    }

    #[test]
    fn text_that_looks_the_same_is_the_same() {
        for text in [
            "Café Records",
            "Cafe\u{301} Records",
            "\u{feff}Café\u{a0}Records ",
            "\u{200e}Café Re\u{200b}cords\u{202c}",
        ] {
            assert_eq!(clean(text), "Café Records", "{text:?}");
        }
        assert_eq!(clean("👩\u{200d}🎤"), "👩\u{200d}🎤");
        assert_eq!(clean("\t a  b \n"), "a  b");
    }

    proptest! {
        #[test]
        fn the_readers_of_numbers_agree_on_any_text(text in "([0-9]{1,3}|[0-9]{18}|[-+.,' eE_−é]){0,5}") {
            if let Ok(number) = whole(&text) {
                prop_assert_eq!(decimal(&text), Ok(number as f64));
                prop_assert_eq!(money(&text).ok(), number.checked_mul(UNIT_MICROS));
            }
            if let Ok(amount) = money(&text) {
                prop_assert_eq!(money(&money_text(amount)), Ok(amount));
            }
        }
    }
}
