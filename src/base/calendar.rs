//! The days of campaigns in their time zones, and the periods of reports.
//!
//! Every node uses the time zone data that is built into the program, so nodes of one version agree whatever their
//! systems have installed.

use std::{ops::RangeInclusive, sync::LazyLock};

use andante_campaign::{
    book::{Book, CampaignState},
    day::Today,
    proto::Day,
};
use jiff::{
    Span, Timestamp,
    civil::{Date, ISOWeekDate, Weekday},
    tz::{TimeZone, TimeZoneDatabase},
};

static ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

const EPOCH: Date = jiff::civil::date(1970, 1, 1);
/// The last date that has a day after it in every time zone, as days since 1970.
const DAY_MAX: u32 = 2_932_890;

/// The only time zone database that the program uses. The library's default is that of the machine, whose rules may
/// be older.
pub fn zones() -> &'static TimeZoneDatabase {
    &ZONES
}

/// The time zone with this IANA name, in any case. An empty name means UTC.
///
/// # Errors
/// There is no such zone. The message is the rest of a sentence about the field.
pub fn zone(name: &str) -> Result<TimeZone, String> {
    if name.is_empty() {
        return Ok(TimeZone::UTC);
    }
    ZONES.get(name).ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        let shown: String = name.chars().take(80).collect();
        format!("{shown:?} is not a known time zone. Write a name like Europe/Stockholm or America/New_York")
    })
}

/// The time zone of a stored campaign. If a later version has stored a zone that this one lacks, UTC stands in.
pub fn stored_zone(name: &str) -> TimeZone {
    zone(name).unwrap_or(TimeZone::UTC)
}

/// The date of a moment in a zone, as days since 1970.
pub fn day_at(zone: &TimeZone, at_ms: u64) -> u32 {
    let at = i64::try_from(at_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX);
    number(zone.to_datetime(at).date())
}

/// When a day begins in a zone. If the clocks skip midnight, that is the first moment after the gap.
pub fn start_ms(zone: &TimeZone, day: u32) -> u64 {
    let start = zone.to_timestamp(date(day).into()).unwrap_or(Timestamp::MAX);
    u64::try_from(start.as_millisecond()).unwrap_or(0)
}

/// The date of a day since 1970.
pub fn date(day: u32) -> Date {
    EPOCH.saturating_add(Span::new().days(day.min(DAY_MAX + 1)))
}

fn number(date: Date) -> u32 {
    u32::try_from(date.duration_since(EPOCH).as_hours() / 24).unwrap_or(0).min(DAY_MAX)
}

/// The day for which a campaign gets allowances at this time. Before the flight, that is its first day. It is `None`
/// for a campaign that has neither a daily cap nor a time zone, because the book then finds the day itself.
pub fn today(book: &Book, campaign: &CampaignState, now_ms: u64) -> Option<Today> {
    let spec = &campaign.spec;
    let at_ms = now_ms.max(book.shard_time_ms());
    let in_utc = Day::in_utc(at_ms).number;
    if spec.daily_cap_micros == 0 && spec.time_zone.is_empty() && campaign.day_for(in_utc) == in_utc {
        return None;
    }
    let zone = stored_zone(&spec.time_zone);
    let date = day_at(&zone, at_ms.max(spec.start_ms));
    let number = campaign.day_for(date);
    let settled_micros = if spec.daily_cap_micros > 0 { book.settled_on(campaign, number) } else { 0 };
    let day = Day { number, ends_ms: start_ms(&zone, number + 1) };
    Some(Today { day, starts_ms: start_ms(&zone, date), settled_micros })
}

/// The days of the month that contains a day.
pub fn month(day: u32) -> RangeInclusive<u32> {
    number(date(day).first_of_month())..=number(date(day).last_of_month())
}

/// Reads the period of a report as days since 1970. `today` gives words such as `yesterday` their meaning.
///
/// # Errors
/// It is not a period. The message is the rest of a sentence about the field.
pub fn period(text: &str, today: u32) -> Result<RangeInclusive<u32>, String> {
    let shown: String = text.chars().take(80).collect();
    let lower = text.to_lowercase();
    let (from, until) = lower.split_once("..").unwrap_or((&lower, &lower));
    let Some(((first, _), (_, last))) = dates(from, date(today)).zip(dates(until, date(today))) else {
        return Err(format!(
            "{shown:?} is not a period. Write today, yesterday, this-week, last-week, this-month, last-month, a day like \
             2027-03-14, a week like 2027-W11, a month like 2027-03, a year, or a range like 2027-03-01..2027-03-15"
        ));
    };
    if first > last {
        return Err(format!("{shown:?} ends before it begins"));
    }
    Ok(number(first)..=number(last))
}

/// The first and the last date of a word, a day, an ISO week, a month or a year.
fn dates(text: &str, today: Date) -> Option<(Date, Date)> {
    let month = |date: Date| (date.first_of_month(), date.last_of_month());
    let week = |date: Date| {
        let monday = date.checked_sub(Span::new().days(date.weekday().to_monday_zero_offset())).ok()?;
        Some((monday, monday.checked_add(Span::new().days(6)).ok()?))
    };
    let dates = match text.trim().replace([' ', '_'], "-").as_str() {
        "today" => (today, today),
        "yesterday" => today.yesterday().map(|date| (date, date)).ok()?,
        "this-week" => week(today)?,
        "last-week" => week(today.checked_sub(Span::new().weeks(1)).ok()?)?,
        "this-month" => month(today),
        "last-month" => month(today.first_of_month().yesterday().ok()?),
        text if text.contains('w') => {
            let (year, number) = text.split_once("-w").or_else(|| text.split_once('w'))?;
            week(ISOWeekDate::new(year.parse().ok()?, number.parse().ok()?, Weekday::Monday).ok()?.date())?
        }
        text => match text.split('-').map(str::parse).collect::<Result<Vec<i16>, _>>().ok()?[..] {
            [year] => Date::new(year, 1, 1).map(|date| (date, date.last_of_year())).ok()?,
            [year, number] => month(Date::new(year, number.try_into().ok()?, 1).ok()?),
            [year, month, day] => {
                Date::new(year, month.try_into().ok()?, day.try_into().ok()?).map(|date| (date, date)).ok()?
            }
            _ => return None,
        },
    };
    (dates.0 >= EPOCH).then_some(dates)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn day(text: &str) -> u32 {
        number(text.parse().expect("a date"))
    }

    #[test]
    fn days_have_23_or_25_hours_when_the_clocks_change() {
        for (name, date, hours) in [
            ("Europe/Stockholm", "2024-03-31", 23),
            ("Europe/Stockholm", "2024-10-27", 25),
            ("Europe/Stockholm", "2024-10-28", 24),
            // Here the change skips midnight itself.
            ("America/Havana", "2024-03-10", 23),
            ("Pacific/Kiritimati", "2027-03-14", 24),
            ("", "2027-03-28", 24),
        ] {
            let zone = zone(name).expect("a zone");
            let number = day(date);
            let starts_ms = start_ms(&zone, number);
            let ends_ms = start_ms(&zone, number + 1);
            assert_eq!(ends_ms - starts_ms, hours * HOUR_MS, "{name} {date}");
            let days = [starts_ms - 1, starts_ms, ends_ms - 1, ends_ms].map(|at_ms| day_at(&zone, at_ms));
            assert_eq!(days, [number - 1, number, number, number + 1], "{name} {date}");
            assert!(Day { number, ends_ms }.is_valid());
        }
    }

    #[test]
    fn a_zone_is_known_in_any_case_and_an_unknown_one_is_refused() {
        assert_eq!(zone("europe/stockholm").expect("is known").iana_name(), Some("Europe/Stockholm"));
        for name in ["Stockholm", "+01:00", "Etc/Unknown", "../etc/passwd"] {
            assert!(zone(name).is_err(), "{name}");
        }
    }

    #[test]
    fn the_book_has_the_same_months_and_weeks() {
        let is_whole = |first: u32, last: u32| andante_campaign::history::Spans::of_days(first..=last).is_some();
        for today in (7..day("2402-01-01")).step_by(27) {
            for text in ["this-month", "this-week"] {
                let (first, last) = period(text, today).expect("a period").into_inner();
                // A February of 29 days may be four whole weeks and a day.
                let is_tight = last - first == 28 || !is_whole(first + 1, last) && !is_whole(first, last - 1);
                assert!(is_whole(first, last) && is_tight, "{today}");
            }
        }
    }

    #[test]
    fn periods_are_read_as_dates() {
        for (text, first, last) in [
            ("today", "2028-03-01", "2028-03-01"),
            ("Yesterday", "2028-02-29", "2028-02-29"),
            ("this-month", "2028-03-01", "2028-03-31"),
            ("last month", "2028-02-01", "2028-02-29"),
            ("2027-03", "2027-03-01", "2027-03-31"),
            ("this-week", "2028-02-28", "2028-03-05"),
            ("Last week", "2028-02-21", "2028-02-27"),
            ("2027-W11", "2027-03-15", "2027-03-21"),
            ("2026w53..2027-W01", "2026-12-28", "2027-01-10"),
            ("2027-3-4", "2027-03-04", "2027-03-04"),
            ("2027", "2027-01-01", "2027-12-31"),
            ("2027-11..yesterday", "2027-11-01", "2028-02-29"),
        ] {
            assert_eq!(period(text, day("2028-03-01")), Ok(day(first)..=day(last)), "{text}");
        }
        for text in ["march", "03-2027", "2027-13", "2027-02-30", "27", "2027-03..", "2027-04..2027-03", "1-2-3-4"] {
            assert!(period(text, day("2028-03-01")).is_err(), "{text}");
        }
        for text in ["w11", "2027-W53", "2027-W0", "2027-W11-3", "next-week", "9999-W52"] {
            assert!(period(text, day("2028-03-01")).is_err(), "{text}");
        }
        assert!(start_ms(&TimeZone::UTC, *period("9999", 0).expect("a year").end() + 1) > 0);
    }
}
