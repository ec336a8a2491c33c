//! Numbers as people write them, exactly: money never passes through a double.

use super::invisible::clean;

/// What people put between thousands.
const BETWEEN_THOUSANDS: [char; 6] = [',', '.', ' ', '\'', '’', '_'];

/// A number as it is written.
#[derive(Debug)]
pub(crate) struct Number {
    is_negative: bool,
    /// All its digits, without the decimal point.
    digits: String,
    /// How many of them stand before the point; with an exponent that may be more than there are, or less than none.
    pub(crate) point: i64,
    /// The sign in numbers like `5,000` and `5.000`: a decimal point, or what separates thousands.
    pub(crate) doubt: Option<char>,
}

/// Why a number is none of the wanted ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Misfit {
    /// It is below 0.
    Negative,
    /// It has more decimals.
    Decimals,
    /// It is larger than a `u64`.
    TooLarge,
}

impl Number {
    /// Reads a number; `None`: the text is none.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let text = clean(text);
        let (is_negative, unsigned) = match text.strip_prefix(['-', '−']) {
            Some(rest) => (true, rest),
            None => (false, text.strip_prefix('+').unwrap_or(&text)),
        };
        let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, exponent.parse::<i16>().ok()?),
            None => (unsigned, 0),
        };
        let signs: Vec<char> = mantissa.chars().filter(|c| !c.is_ascii_digit()).collect();
        let groups: Vec<&str> = mantissa.split(|c: char| !c.is_ascii_digit()).collect();
        // The last sign is the decimal point, unless the same one has separated thousands before.
        let has_point = match signs.split_last() {
            Some((last, before)) => ['.', ','].contains(last) && !before.contains(last),
            None => false,
        };
        let (whole, fraction) = groups.split_at(groups.len() - usize::from(has_point));
        let separators = &signs[..whole.len() - 1];
        let is_grouped = separators.iter().all(|sign| *sign == separators[0] && BETWEEN_THOUSANDS.contains(sign))
            && (separators.is_empty() || (1..=3).contains(&whole[0].len()))
            && whole[1..].iter().all(|group| group.len() == 3);
        let is_simple = exponent == 0 && separators.is_empty();
        let whole = whole.concat();
        let fraction = fraction.concat();
        if !is_grouped || whole.len() + fraction.len() == 0 {
            return None;
        }
        // Nobody writes thousands as `0,002`.
        let is_doubtful = is_simple && fraction.len() == 3 && (1..=3).contains(&whole.len()) && !whole.starts_with('0');
        Some(Number {
            is_negative,
            point: whole.len() as i64 + i64::from(exponent),
            digits: whole + &fraction,
            doubt: signs.last().copied().filter(|_| is_doubtful),
        })
    }

    /// The number times ten to the power of `places`, if that is a whole one.
    pub(crate) fn shifted(&self, places: i64) -> Result<u64, Misfit> {
        let significant = self.digits.trim_end_matches('0');
        if significant.is_empty() {
            return Ok(0);
        }
        match usize::try_from(self.point + places - significant.len() as i64) {
            _ if self.is_negative => Err(Misfit::Negative),
            Err(_) => Err(Misfit::Decimals),
            // More digits than any u64 has.
            Ok(20..) => Err(Misfit::TooLarge),
            Ok(zeros) => (significant.to_owned() + &"0".repeat(zeros)).parse().map_err(|_| Misfit::TooLarge),
        }
    }

    /// The nearest double.
    pub(crate) fn to_f64(&self) -> Option<f64> {
        let sign = if self.is_negative { "-" } else { "" };
        let exponent = self.point - self.digits.len() as i64;
        format!("{sign}{}e{exponent}", self.digits).parse().ok().filter(|number: &f64| number.is_finite())
    }

    /// Both readings of a doubtful number: of `5,000` they are `5` and `5000`.
    pub(crate) fn readings(&self) -> (String, &str) {
        let (whole, fraction) = self.digits.split_at(self.digits.len().saturating_sub(3));
        let small = format!("{whole}.{fraction}");
        (small.trim_end_matches('0').trim_end_matches('.').to_owned(), &self.digits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_and_decimals_are_told_apart() {
        let table = [
            ("5", 5_000, None),
            ("5.5", 5_500, None),
            ("5,5", 5_500, None),
            (".5", 500, None),
            ("5.", 5_000, None),
            ("1,234.5", 1_234_500, None),
            ("1.234,5", 1_234_500, None),
            ("1 234,5", 1_234_500, None),
            ("1'234.5", 1_234_500, None),
            ("1_234", 1_234_000, None),
            ("1,234,567", 1_234_567_000, None),
            ("1.234.567", 1_234_567_000, None),
            ("1\u{a0}234\u{a0}567", 1_234_567_000, None),
            ("1234,567", 1_234_567, None),
            ("0,002", 2, None),
            ("5,000", 5_000, Some(',')),
            ("12.250", 12_250, Some('.')),
            ("5e6", 5_000_000_000, None),
            ("5.0E+06", 5_000_000_000, None),
            ("2.5e-1", 250, None),
        ];
        for (text, thousandths, doubt) in table {
            let number = Number::read(text).unwrap_or_else(|| panic!("{text} is a number"));
            assert_eq!((number.shifted(3), number.doubt), (Ok(thousandths), doubt), "{text}");
        }
        let none = "|x|1,23,456|1,2345,678|12345,678.5|1.2.3|1e|1 2|5 EUR|1,234.567,8|.|--1";
        none.split('|').for_each(|text| assert!(Number::read(text).is_none(), "{text}"));
    }

    #[test]
    fn numbers_that_do_not_fit_say_why() {
        let shifted = |text: &str| Number::read(text).expect("a number").shifted(0);
        assert_eq!(shifted("-1"), Err(Misfit::Negative));
        assert_eq!(shifted("1.5"), Err(Misfit::Decimals));
        assert_eq!(shifted("1e-3"), Err(Misfit::Decimals));
        assert_eq!(shifted("1e30000"), Err(Misfit::TooLarge));
        assert_eq!(shifted("18446744073709551616"), Err(Misfit::TooLarge));
        assert_eq!(shifted("18446744073709551615"), Ok(u64::MAX));
        assert_eq!(shifted("-0.000"), Ok(0));
    }
}
