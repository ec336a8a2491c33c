//! The months and weeks for which a history has tracks and listeners. Days are counted from 1970.

use std::ops::RangeInclusive;

use crate::book::limits::{MONTH_KEPT_DAYS, WEEK_KEPT_DAYS};

/// The bits of a span's number that hold its month or its week.
const COUNT_BITS: u32 = 30;
/// 1970 began on a Thursday, which is this many days after a Monday.
const DAYS_AFTER_MONDAY: u64 = 3;

/// The time that one record covers. Spans sort like their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Span {
    AllTime,
    Month(u32),
    /// A week from Monday to Sunday.
    Week(u32),
}

impl Span {
    pub(crate) const LAST: Self = Self::Week(u32::MAX);

    /// The spans that contain a day.
    pub(crate) fn around(day: u32) -> [Self; 3] {
        [Self::AllTime, Self::Month(month_of(day)), Self::Week(week_of(day))]
    }

    /// Whether a campaign keeps it on this day.
    pub(crate) fn is_kept_on(self, today: u32) -> bool {
        match self {
            Self::AllTime => true,
            Self::Month(month) => month >= month_of(today.saturating_sub(MONTH_KEPT_DAYS)),
            Self::Week(week) => week >= week_of(today.saturating_sub(WEEK_KEPT_DAYS)),
        }
    }

    /// Its number in keys and backups.
    pub(crate) fn number(self) -> u32 {
        match self {
            Self::AllTime => 0,
            Self::Month(month) => 1 << COUNT_BITS | month,
            Self::Week(week) => 2 << COUNT_BITS | week,
        }
    }

    pub(crate) fn from_number(number: u32) -> Option<Self> {
        match (number >> COUNT_BITS, number & ((1 << COUNT_BITS) - 1)) {
            (0, 0) => Some(Self::AllTime),
            (1, month) => Some(Self::Month(month)),
            (2, week) => Some(Self::Week(week)),
            _ => None,
        }
    }
}

/// A period for which histories have tracks and listeners: all time, whole months, or whole weeks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spans {
    pub(crate) spans: RangeInclusive<Span>,
    pub(crate) days: RangeInclusive<u32>,
}

impl Spans {
    /// All time.
    pub const ALL_TIME: Self = Self { spans: Span::AllTime..=Span::AllTime, days: 0..=u32::MAX };

    /// These days, if they are whole months or whole weeks.
    pub fn of_days(days: RangeInclusive<u32>) -> Option<Self> {
        let first = *days.start();
        let last = *days.end();
        let is_whole = |of: fn(u32) -> u32| {
            first.checked_sub(1).is_none_or(|before| of(before) != of(first)) && of(last.saturating_add(1)) != of(last)
        };
        let spans = if is_whole(month_of) {
            Span::Month(month_of(first))..=Span::Month(month_of(last))
        } else if is_whole(week_of) {
            Span::Week(week_of(first))..=Span::Week(week_of(last))
        } else {
            return None;
        };
        Some(Self { spans, days })
    }

    /// Whether campaigns still keep its first month or week on this day.
    pub fn is_kept_on(&self, today: u32) -> bool {
        self.spans.start().is_kept_on(today)
    }

    /// Whether it consists of weeks, and begins before the last `count` weeks.
    pub fn has_week_before_last(&self, count: u32, today: u32) -> bool {
        matches!(*self.spans.start(), Span::Week(week) if week + count <= week_of(today))
    }
}

fn week_of(day: u32) -> u32 {
    ((u64::from(day) + DAYS_AFTER_MONDAY) / 7) as u32
}

fn month_of(day: u32) -> u32 {
    // 400 years have 4,800 months and 146,097 days, so this is at most one month off.
    let near = u64::from(day) * 4_800 / 146_097;
    let month = (0..=near + 1).rev().find(|month| first_day(*month) <= u64::from(day));
    month.unwrap_or(0) as u32
}

fn first_day(month: u64) -> u64 {
    const DAYS_BEFORE: [u64; 12] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
    let leap_days_through = |year: u64| year / 4 - year / 100 + year / 400;
    let years = month / 12;
    let within = month % 12;
    let last_february = 1969 + years + u64::from(within >= 2);
    years * 365 + DAYS_BEFORE[within as usize] + leap_days_through(last_february) - leap_days_through(1969)
}
