//! The calendar days to which allowances belong.
//!
//! The core has no time zone data, because that data differs between builds. A proposer computes the day in the
//! campaign's time zone and puts it into the grant. A wrong clock can then pick the wrong day, but it cannot exceed any
//! day's cap.

use crate::{book::limits::TIME_MAX_MS, proto::Day};

/// The length of an hour.
pub const HOUR_MS: u64 = 3_600_000;
/// The length of a day in UTC.
pub const DAY_MS: u64 = 86_400_000;

impl Day {
    /// The day in UTC that contains this moment.
    pub fn in_utc(at_ms: u64) -> Self {
        let number = at_ms.min(TIME_MAX_MS) / DAY_MS;
        Self { number: number as u32, ends_ms: (number + 1) * DAY_MS }
    }

    /// Whether some time zone ends the day at this time. No zone is a whole day away from UTC.
    pub fn is_valid(self) -> bool {
        let ends_in_utc_ms = (u64::from(self.number) + 1) * DAY_MS;
        ends_in_utc_ms <= TIME_MAX_MS + 1 && self.ends_ms.abs_diff(ends_in_utc_ms) < DAY_MS
    }
}

/// The current day of a campaign that has a daily cap or a time zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Today {
    /// Its date and its end.
    pub day: Day,
    /// When it began.
    pub starts_ms: u64,
    /// The money that was billed for the tokens of this day. It is needed only if the campaign has a daily cap.
    pub settled_micros: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_must_end_near_its_date() {
        let day = Day::in_utc(20_000 * DAY_MS + 5);
        assert_eq!(day, Day { number: 20_000, ends_ms: 20_001 * DAY_MS });
        for (ends_ms, is_valid) in [
            (day.ends_ms - 14 * 3_600_000, true),
            (day.ends_ms + 12 * 3_600_000, true),
            (day.ends_ms + DAY_MS, false),
            (0, false),
        ] {
            assert_eq!(Day { ends_ms, ..day }.is_valid(), is_valid, "{ends_ms}");
        }
        assert!(Day::in_utc(u64::MAX).is_valid());
        assert!(!Day { number: u32::MAX, ends_ms: (1 << 32) * DAY_MS }.is_valid());
    }
}
