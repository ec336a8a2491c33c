//! Times in cells.
//!
//! A spreadsheet turns what it knows as a date into one of its own, and saves it in the order of its country, in local
//! time and without seconds. With the zone behind it a time stays text, and comes back as it was.

use andante_base::calendar;

use crate::time;

/// Dates with the English name of the month, such as `5 Sep 2027`.
const MONTH_NAME_FORMATS: [&str; 5] = ["%d %b %Y", "%d %B %Y", "%d-%b-%Y", "%b %d, %Y", "%B %d, %Y"];

/// `2026-01-05 08:00 UTC`.
pub(super) fn write(ms: u64) -> String {
    let shown = time::show(ms);
    match shown.strip_suffix('Z') {
        Some(time) => format!("{} UTC", time.strip_suffix(":00").unwrap_or(time).replace('T', " ")),
        None => shown,
    }
}

/// A time from a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Read {
    pub(super) at_ms: u64,
    /// Whether the cell has only a day.
    pub(super) is_day: bool,
    /// Whether other cells had to show the order of day and month, as for `05/01/2027`.
    pub(super) is_order_inferred: bool,
}

/// Reads a time as it was written here, by people, or by a spreadsheet. `zone` applies if the cell names none, or
/// says how to give one. A day without a time begins at its start, or with `is_end` ends at its end. `is_day_first`
/// is called for a date that could have either order.
pub(super) fn read(
    cell: &str,
    zone: Result<&str, &str>,
    is_end: bool,
    now_ms: u64,
    is_day_first: impl FnOnce() -> Option<bool>,
) -> Result<Read, String> {
    let why_none = match time::parse_at(cell, now_ms) {
        Ok(at_ms) => return Ok(Read { at_ms, is_day: false, is_order_inferred: false }),
        Err(why) => why,
    };
    let utc = [" UTC", " GMT"].iter().find(|utc| cell.to_ascii_uppercase().ends_with(**utc));
    let (text, zone) = utc.map_or((cell, zone), |utc| (cell[..cell.len() - utc.len()].trim_end(), Ok("UTC")));
    let named = MONTH_NAME_FORMATS.iter().find_map(|format| jiff::civil::Date::strptime(format, text).ok());
    let named = named.filter(|date| date.year() >= 1_000).map(|date| date.to_string());
    let text = named.as_deref().unwrap_or(text);
    let (day, clock) = text.split_once([' ', 'T']).unwrap_or((text, ""));
    let Some(date) = date(day) else {
        return Err(if is_serial(cell) {
            format!("{cell} is a spreadsheet's day number, not a time. Format the column as a date, like 2026-01-05")
        } else {
            why_none
        });
    };
    let (day, is_order_inferred) = match date.map_err(|why| format!("{cell:?} {why}"))? {
        Date::Known { day, .. } => (day, false),
        Date::Either { day_first, month_first } => match is_day_first() {
            Some(is_day_first) => (if is_day_first { day_first } else { month_first }, true),
            None => {
                return Err(format!(
                    "{cell:?} could mean {day_first} or {month_first}. Write the year first, like 2026-01-05"
                ));
            }
        },
    };
    let is_day = clock.is_empty();
    let clock = if is_day { "00:00".to_owned() } else { hours(clock.trim()).ok_or(&*why_none)? };
    let zone = zone.map_err(|advice| format!("{cell:?} has no time zone. {advice}"))?;
    let at_ms = if is_day {
        let days = calendar::period(&day, 0).map_err(|_| format!("{cell:?} is not a date"))?;
        calendar::start_ms(&calendar::zone(zone)?, days.start() + u32::from(is_end))
    } else {
        time::parse_at(&format!("{day}T{clock}[{zone}]"), now_ms)?
    };
    Ok(Read { at_ms, is_day, is_order_inferred })
}

/// Whether a cell shows that its writer puts the day before the month. It is `None` if the cell does not show it.
pub(super) fn is_day_first(cell: &str) -> Option<bool> {
    match date(cell.split(' ').next()?)?.ok()? {
        Date::Known { is_day_first, .. } => is_day_first,
        Date::Either { .. } => None,
    }
}

/// The day of a date, written like `2026-01-05`.
enum Date {
    Known { day: String, is_day_first: Option<bool> },
    Either { day_first: String, month_first: String },
}

/// Reads a date in the order of any country. `None`: it is none.
fn date(text: &str) -> Option<Result<Date, &'static str>> {
    let separator = text.chars().find(|c| matches!(c, '-' | '/' | '.'))?;
    let parts: Vec<&str> = text.split(separator).collect();
    let [first, second, third] = parts[..] else { return None };
    let numbers: Vec<u16> = parts.iter().map_while(|part| part.parse().ok()).collect();
    let [one, other, _] = numbers[..] else { return None };
    let ordered = |year: &str, month: &str, day: &str| format!("{year}-{month:0>2}-{day:0>2}");
    let day_first = ordered(third, second, first);
    let month_first = ordered(third, first, second);
    Some(Ok(match (first.len(), third.len()) {
        (4, _) => Date::Known { day: ordered(first, second, third), is_day_first: None },
        // Where dots are used the day comes first.
        (_, 4) if separator == '.' || one == other => Date::Known { day: day_first, is_day_first: None },
        (_, 4) if one > 12 => Date::Known { day: day_first, is_day_first: Some(true) },
        (_, 4) if other > 12 => Date::Known { day: month_first, is_day_first: Some(false) },
        (_, 4) => Date::Either { day_first, month_first },
        _ => return Some(Err("has no four-digit year. Write a date like 2026-01-05")),
    }))
}

/// A time of day like `8:00`, `08:00:30` or `8:00 PM`, with an hour from 00 to 23. `None`: it is none.
fn hours(text: &str) -> Option<String> {
    let lower = text.to_ascii_lowercase();
    let half = [("am", 0), ("pm", 12)].into_iter().find_map(|(mark, from)| Some((lower.strip_suffix(mark)?, from)));
    let (hour, rest) = half.map_or(lower.as_str(), |(time, _)| time.trim_end()).split_once(':')?;
    let hour: u8 = hour.parse().ok()?;
    let hour = match half {
        Some((_, from)) if (1..=12).contains(&hour) => hour % 12 + from,
        Some(_) => return None,
        None => hour,
    };
    // What follows may be a zone, which must not get lost.
    rest.chars().all(|c| c.is_ascii_digit() || matches!(c, ':' | '.')).then(|| format!("{hour:02}:{rest}"))
}

/// Days since 1900, as a cell without a format for dates shows them: from 1954 to 2173.
fn is_serial(cell: &str) -> bool {
    cell.replace(',', ".").parse().is_ok_and(|days: f64| (20_000.0..100_000.0).contains(&days))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-01-05T08:00:00Z.
    const TIME_MS: u64 = 1_767_600_000_000;

    fn read(cell: &str, is_utc: bool, is_end: bool) -> Result<u64, String> {
        super::read(cell, if is_utc { Ok("UTC") } else { Err("Import the file with --time-zone") }, is_end, 0, || None)
            .map(|read| read.at_ms)
    }

    #[test]
    fn a_last_day_is_included_and_a_zone_applies_where_the_cell_has_none() {
        let in_stockholm = |cell, is_end| {
            super::read(cell, Ok("Europe/Stockholm"), is_end, 0, || Some(true)).map(|read| time::show(read.at_ms))
        };
        for (cell, is_end, expected) in [
            ("2027-03-28", false, "2027-03-27T23:00:00Z"),
            ("2027-03-28", true, "2027-03-28T22:00:00Z"),
            ("05/01/2027 08:00", true, "2027-01-05T07:00:00Z"),
            ("2027-01-05T08:00:00", true, "2027-01-05T07:00:00Z"),
            ("2027-01-31 UTC", true, "2027-02-01T00:00:00Z"),
            ("5 Jan 2027", false, "2027-01-04T23:00:00Z"),
            ("January 5, 2027", true, "2027-01-05T23:00:00Z"),
        ] {
            assert_eq!(in_stockholm(cell, is_end).as_deref(), Ok(expected), "{cell}");
        }
        assert!(in_stockholm("2027-03-28 02:30", false).is_err_and(|why| why.contains("clocks change")));
        assert!(in_stockholm("2027-02-30", false).is_err_and(|why| why.contains("is not a date")));
    }

    #[test]
    fn times_come_back_to_the_millisecond() {
        assert_eq!(write(TIME_MS), "2026-01-05 08:00 UTC");
        assert_eq!(write(TIME_MS + 30_250), "2026-01-05 08:00:30.25 UTC");
        for more in [0, 1, 999, 30_000, 16 * 3_600_000, 200_000_000_000_000] {
            let ms = TIME_MS + more;
            assert_eq!(read(&write(ms), false, true), Ok(ms), "{}", write(ms));
        }
    }

    #[test]
    fn times_are_read_as_people_and_spreadsheets_write_them() {
        for cell in [
            "2026-01-05 08:00 UTC",
            "2026-01-05 08:00 utc",
            "2026-01-05 08:00:00 GMT",
            "2026-01-05T08:00:00Z",
            "2026-01-05 09:00:00+01:00",
            "2026-01-05T09:00[Europe/Stockholm]",
            "05.01.2026 8:00 UTC",
            "2026/1/5 8:00 UTC",
            "2026-01-05 09:00 +0100",
            "1767600000000",
        ] {
            assert_eq!(read(cell, false, true), Ok(TIME_MS), "{cell}");
        }
        let quarter_past_ten_at_night = TIME_MS + (14 * 60 + 15) * 60_000 + 20 * 86_400_000;
        for cell in ["2026-01-25 22:15", "25/01/2026 22:15", "1/25/2026 10:15 PM", "25.1.2026 22:15:00"] {
            assert_eq!(read(cell, true, true), Ok(quarter_past_ten_at_night), "{cell}");
        }
        assert_eq!(read("2026-01-05", true, false), Ok(TIME_MS - 8 * 3_600_000));
        assert_eq!(read("1/1/2026 12:00 AM", true, false), read("2026-01-01 00:00 UTC", false, false));
    }

    #[test]
    fn what_may_be_two_times_is_refused() {
        for (cell, expected) in [
            ("05/01/2026 08:00", "could mean 2026-01-05 or 2026-05-01"),
            ("1/5/2026 8:00 AM", "could mean 2026-05-01 or 2026-01-05"),
            ("05-01-2026", "could mean 2026-01-05 or 2026-05-01"),
            ("25/01/26 08:00", "no four-digit year"),
            ("2026-01-05 08:00", "has no time zone. Import the file with --time-zone"),
            ("2026-01-31", "has no time zone"),
            ("46027.3333", "day number"),
            ("46027", "day number"),
            ("next week", "is not a time"),
            ("2026-01-05 08:00 CEST", "is not a time"),
            ("2026-13-05 08:00 UTC", "is not a time"),
            ("2026-01-05 13:00 PM UTC", "is not a time"),
            ("1767600000", "looks like seconds"),
        ] {
            let error = read(cell, false, true).unwrap_err();
            assert!(error.contains(expected), "{cell}: {error}");
        }
    }
}
