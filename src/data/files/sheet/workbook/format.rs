//! Number formats, and what they make of a number. ECMA-376 describes them in part 1, sections 18.8.30 and 18.8.31.

use calamine::{ExcelDateTime, ExcelDateTimeType};

use crate::sheet::Trait;

/// A spreadsheet keeps this many digits of a number. Further digits of a double are rounding noise.
const DIGITS: usize = 15;
/// A number without a fixed number of decimals is rounded to this many, which is the precision of money.
const DECIMALS: usize = 6;
/// The longest format that a spreadsheet allows.
const CODE_CHARS_MAX: usize = 255;
const DAY_S: f64 = 86_400.0;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum Format {
    #[default]
    General,
    Number {
        /// It is `None` if the format shows another number, such as a percentage, or does not fix the decimals.
        decimals: Option<usize>,
        /// The text around the digits.
        unit: String,
        /// The whole format, if it can make an id of a whole number, as `000-0000` does.
        mask: Vec<Piece>,
    },
    Date {
        has_clock: bool,
    },
    /// A time of day without a date.
    Clock,
    /// A length of time, such as `[h]:mm`.
    Length,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Piece {
    /// A character with a meaning, in lower case.
    Code(char),
    /// A character that is shown as it is.
    Literal(char),
}

impl Format {
    /// The format with a number that the file need not define. The numbers from 27 to 36 and from 50 on are those of
    /// East Asian and Thai versions. A currency in these formats is that of the viewer's computer, so it is unknown.
    pub(super) fn built_in(id: u32) -> Self {
        match id {
            1 | 3 | 5 | 6 | 37 | 38 | 41 | 42 => Self::new("#,##0"),
            2 | 4 | 7 | 8 | 39 | 40 | 43 | 44 => Self::new("0.00"),
            14..=17 | 27..=31 | 34..=36 | 50..=58 | 71..=74 | 81 => Self::Date { has_clock: false },
            22 | 77 => Self::Date { has_clock: true },
            18..=21 | 32 | 33 | 45 | 47 | 75 | 76 | 78 | 80 => Self::Clock,
            46 | 79 => Self::Length,
            _ => Self::General,
        }
    }

    /// Reads the part of a format that applies to positive numbers.
    pub(super) fn new(code: &str) -> Self {
        let code: String = code.chars().take(CODE_CHARS_MAX).collect();
        let mut pieces = Vec::new();
        let mut chars = code.chars();
        while let Some(c) = chars.next() {
            match c {
                ';' => break,
                '"' => pieces.extend(chars.by_ref().take_while(|c| *c != '"').map(Piece::Literal)),
                '\\' => pieces.extend(chars.next().map(Piece::Literal)),
                // The next character only sets the width of a gap.
                '_' | '*' => _ = chars.next(),
                '[' => {
                    let inner: String = chars.by_ref().take_while(|c| *c != ']').collect();
                    if let Some(currency) = inner.strip_prefix('$') {
                        // The hyphen begins the number of a locale.
                        pieces.extend(currency.chars().take_while(|c| *c != '-').map(Piece::Literal));
                    } else if !inner.is_empty() && inner.chars().all(|c| "hmsHMS".contains(c)) {
                        return Self::Length;
                    }
                }
                'G' | 'g' if chars.as_str().to_ascii_lowercase().starts_with("eneral") => {
                    chars.nth("eneral".len() - 1);
                    pieces.push(Piece::Code('@'));
                }
                'E' | 'e' if chars.as_str().starts_with(['+', '-']) => {
                    chars.next();
                    pieces.push(Piece::Code('e'));
                }
                c if "0#?.,%/@ymdhsYMDHS".contains(c) => pieces.push(Piece::Code(c.to_ascii_lowercase())),
                c => pieces.push(Piece::Literal(c)),
            }
        }
        Self::of_pieces(pieces)
    }

    fn of_pieces(pieces: Vec<Piece>) -> Self {
        let of = |piece: &Piece, wanted: bool| match *piece {
            Piece::Code(c) => wanted.then_some(c),
            Piece::Literal(c) => (!wanted).then_some(c),
        };
        let [codes, literals] =
            [true, false].map(|is_code| String::from_iter(pieces.iter().filter_map(|p| of(p, is_code))));
        let has_clock = codes.contains(['h', 's']);
        // `AM/PM` and minutes have an `m` too.
        if codes.contains(['y', 'd']) || (codes.contains('m') && !has_clock) {
            return Self::Date { has_clock };
        }
        if has_clock {
            return Self::Clock;
        }
        // A comma after the digits divides the number by 1,000.
        let is_plain = !codes.contains(['%', '/', 'e', '@']) && !codes.ends_with(',') && !codes.is_empty();
        let decimals = is_plain.then(|| codes.split_once('.').map_or(0, |(_, decimals)| decimals.len()));
        let is_mask = is_plain && codes.chars().all(|c| matches!(c, '0' | '#'));
        let unit = literals.trim_matches(|c: char| c.is_whitespace() || "()+-".contains(c)).to_owned();
        Self::Number { decimals, unit, mask: if is_mask { pieces } else { Vec::new() } }
    }

    /// A number in this format, written so that it can be read in only one way, and what else its cell shows.
    pub(super) fn show(&self, number: f64, is_1904: bool) -> (String, Vec<Trait>) {
        let (decimals, unit, mask) = match self {
            Self::General => (None, "", &[][..]),
            Self::Number { decimals, unit, mask } => (*decimals, unit.as_str(), &mask[..]),
            // A formula shows this date if the cell that it refers to is empty.
            Self::Date { .. } if number < 1.0 => return ("1900-01-00".to_owned(), vec![Trait::Time]),
            Self::Date { has_clock } => return (moment(number, *has_clock, is_1904), vec![Trait::Time]),
            Self::Clock if number >= 1.0 => return (moment(number, true, is_1904), vec![Trait::Time]),
            Self::Clock | Self::Length => return (format!("{:.0}", number * DAY_S * 1_000.0), vec![Trait::Time]),
        };
        let text = decimal(number);
        let scale = 10_f64.powi(decimals.unwrap_or(DECIMALS).min(DECIMALS) as i32);
        let has_fraction = text.contains('.') && !text.contains('E');
        let rounded = has_fraction.then(|| decimal(significant(number * scale).round() / scale));
        let shown = (!mask.is_empty() && text.bytes().all(|b| b.is_ascii_digit())).then(|| masked(&text, mask));
        let traits = [
            rounded.filter(|rounded| *rounded != text).map(Trait::Rounded),
            shown.filter(|shown| *shown != text).map(Trait::Shown),
            (!unit.is_empty()).then(|| Trait::Unit(unit.to_owned())),
        ];
        (text, traits.into_iter().flatten().collect())
    }
}

fn significant(number: f64) -> f64 {
    format!("{number:.*e}", DIGITS - 1).parse().unwrap_or(number)
}

fn decimal(number: f64) -> String {
    if number.abs() >= 10_f64.powi(DIGITS as i32) {
        // Readers know this form as a number whose last digits are lost.
        return format!("{number:E}").replace('E', "E+");
    }
    let text = significant(number).to_string();
    // With exactly three decimals, the point could be read as a separator of thousands.
    if text.split_once('.').is_some_and(|(_, decimals)| decimals.len() == 3) { text + "0" } else { text }
}

/// Fills a mask with digits from the right. Its first place takes all the digits that are left.
fn masked(digits: &str, mask: &[Piece]) -> String {
    let first = mask.iter().position(|piece| matches!(piece, Piece::Code(_)));
    let mut digits = digits.chars().rev();
    let mut reversed = Vec::new();
    for (at, piece) in mask.iter().enumerate().rev() {
        match *piece {
            Piece::Literal(c) => reversed.push(c),
            Piece::Code(c) => reversed.extend(digits.next().or((c == '0').then_some('0'))),
        }
        if Some(at) == first {
            reversed.extend(digits.by_ref());
        }
    }
    reversed.into_iter().rev().collect::<String>().trim().to_owned()
}

/// A date with its time, to the second. The time is left out if it is midnight and the cell does not show it, because
/// an end date includes its day and an end at 00:00 does not.
fn moment(days: f64, has_clock: bool, is_1904: bool) -> String {
    let seconds = (days * DAY_S).round();
    let days = seconds.div_euclid(DAY_S);
    let seconds = seconds.rem_euclid(DAY_S) as u32;
    let (year, month, day, ..) = ExcelDateTime::new(days, ExcelDateTimeType::DateTime, is_1904).to_ymd_hms_milli();
    let date = format!("{year}-{month:02}-{day:02}");
    if seconds == 0 && !has_clock {
        return date;
    }
    format!("{date} {:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_keeps_its_value_and_its_traits_say_what_the_format_shows() {
        let [rounded, shown, unit] =
            [Trait::Rounded, Trait::Shown, Trait::Unit].map(|make| move |text: &str| make(text.to_owned()));
        for (code, number, text, traits) in [
            ("General", 1_500.0, "1500", vec![]),
            ("General", 1_500.0 / 31.0, "48.3870967741936", vec![rounded("48.387097")]),
            ("General", 10_000.1 - 9_900.05, "100.050000000001", vec![rounded("100.05")]),
            ("#,##0.00", 1_500.0 / 31.0, "48.3870967741936", vec![rounded("48.39")]),
            ("0.00", 1.005, "1.0050", vec![rounded("1.01")]),
            ("0.000", 1.125, "1.1250", vec![]),
            ("0%", 0.125, "0.1250", vec![]),
            ("0.00E+00", 850.25, "850.25", vec![]),
            ("#,##0,\"k\"", 1_500.5, "1500.5", vec![unit("k")]),
            ("#,##0\\ [$SEK];[Red]\\-#,##0\\ [$SEK]", 1_500.0, "1500", vec![unit("SEK")]),
            ("[$¥-411]#,##0", 1_500.0, "1500", vec![unit("¥")]),
            ("_(\"$\"* #,##0.00_);_(\"$\"* \\(#,##0.00\\)", 5.0, "5", vec![unit("$")]),
            ("#,##0.00\\ \"kr.\"", 5.0, "5", vec![unit("kr.")]),
            ("General\\ \"days\"", 7.0, "7", vec![unit("days")]),
            ("[Blue]00000000", 12_345.0, "12345", vec![shown("00012345")]),
            ("\"nl\"-00-00", 12_345.0, "12345", vec![shown("nl-123-45"), unit("nl")]),
            ("#,##0", 12_345.0, "12345", vec![]),
        ] {
            assert_eq!(Format::new(code).show(number, false), (text.to_owned(), traits), "{code}");
        }
    }

    #[test]
    fn midnight_is_kept_if_the_cell_shows_it() {
        for (format, number, text) in [
            (Format::new("yyyy\\-mm\\-dd"), 46_478.0, "2027-04-01"),
            (Format::new("[$-F800]dddd\\,\\ mmmm\\ dd\\,\\ yyyy"), 46_478.0, "2027-04-01"),
            (Format::built_in(31), 46_478.0, "2027-04-01"),
            (Format::new("yyyy-mm-dd hh:mm"), 46_478.0, "2027-04-01 00:00:00"),
            (Format::new("m/d/yy h:mm AM/PM;@"), 46_478.75, "2027-04-01 18:00:00"),
            (Format::built_in(22), 46_477.999_999_999_9, "2027-04-01 00:00:00"),
            (Format::built_in(14), 46_477.999_999_999_9, "2027-04-01"),
            (Format::built_in(14), 0.0, "1900-01-00"),
            (Format::new("h:mm AM/PM"), 0.031_25, "2700000"),
            (Format::new("[h]:mm"), 2.0, "172800000"),
        ] {
            assert_eq!(format.show(number, false), (text.to_owned(), vec![Trait::Time]), "{format:?}");
        }
        assert_eq!(Format::built_in(14).show(45_016.0, true).0, "2027-04-01");
    }
}
