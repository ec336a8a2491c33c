//! Which seeds are played.

use std::{fmt, str::FromStr};

/// The most seeds of one range in a list. Playing them would take weeks.
const LISTED_MAX: u64 = 100_000;

/// Seeds in a row: `A..B` without B, or `A..` as many as time allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Seeds {
    pub(super) first: u64,
    /// Not played itself; `None`: no end.
    pub(super) end: Option<u64>,
}

impl Seeds {
    /// Reads one item of a list of seeds, which is a single seed or a range with an end.
    pub(super) fn listed(text: &str) -> Result<Self, String> {
        let seeds = match text.parse::<u64>() {
            Ok(first) => Self { first, end: first.checked_add(1) },
            Err(_) => text.parse()?,
        };
        match seeds.count() {
            Some(..=LISTED_MAX) => Ok(seeds),
            _ => Err(format!("a range in a list needs an end, and may have at most {LISTED_MAX} seeds")),
        }
    }

    /// How many; `None`: no end.
    pub(super) fn count(self) -> Option<u64> {
        self.end.map(|end| end - self.first)
    }

    pub(super) fn iter(self) -> impl Iterator<Item = u64> {
        self.first..self.end.unwrap_or(u64::MAX)
    }
}

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (first, end) =
            text.split_once("..").ok_or("seeds are a range: 1..21 (without 21), or 1.. without an end")?;
        let number = |text: &str| text.parse::<u64>().map_err(|_| format!("\"{text}\" is no seed"));
        let end = if end.is_empty() { None } else { Some(number(end)?) };
        let seeds = Self { first: number(first)?, end };
        if seeds.end.is_some_and(|end| end <= seeds.first) { Err(format!("no seed in {text}")) } else { Ok(seeds) }
    }
}

impl fmt::Display for Seeds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..", self.first)?;
        self.end.map_or(Ok(()), |end| write!(f, "{end}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_rust_reads_them() {
        let table = [
            ("1..21", Ok(Seeds { first: 1, end: Some(21) })),
            ("7..8", Ok(Seeds { first: 7, end: Some(8) })),
            ("5..", Ok(Seeds { first: 5, end: None })),
            ("5..5", Err("no seed in 5..5".to_owned())),
            ("9..3", Err("no seed in 9..3".to_owned())),
            ("..3", Err("\"\" is no seed".to_owned())),
            ("a..3", Err("\"a\" is no seed".to_owned())),
            ("1..=3", Err("\"=3\" is no seed".to_owned())),
        ];
        for (text, expected) in table {
            assert_eq!(text.parse(), expected, "{text}");
        }
        assert!("12".parse::<Seeds>().is_err());
        assert_eq!("1..21".parse::<Seeds>().unwrap().count(), Some(20));
    }

    #[test]
    fn a_list_has_single_seeds_and_bounded_ranges() {
        assert_eq!(Seeds::listed("12"), Ok(Seeds { first: 12, end: Some(13) }));
        assert_eq!(Seeds::listed("1..100001"), Ok(Seeds { first: 1, end: Some(100_001) }));
        for wrong in ["5..", "1..100002", "soon", "", "18446744073709551615"] {
            assert!(Seeds::listed(wrong).is_err(), "{wrong}");
        }
    }
}
