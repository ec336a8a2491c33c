//! Times in cells.
//!
//! A spreadsheet turns what it knows as a date into one of its own, and saves it in the order of its country, in local
//! time and without seconds. With the zone behind it a time stays text, and comes back as it was.

use crate::time;

/// `2026-01-05 08:00 UTC`.
pub(super) fn write(ms: u64) -> String {
    let shown = time::show(ms);
    match shown.strip_suffix('Z') {
        Some(time) => format!("{} UTC", time.strip_suffix(":00").unwrap_or(time).replace('T', " ")),
        None => shown,
    }
}

/// Reads a time as it was written here, by people, or by a spreadsheet. `is_utc`: the column says so. `is_end`: a day
/// alone could be the last one or the first one after it.
pub(super) fn read(cell: &str, is_utc: bool, is_end: bool) -> Result<u64, String> {
    let why_none = match time::parse(cell) {
        Ok(ms) => return Ok(ms),
        Err(why) => why,
    };
    let zone = [" UTC", " GMT"].iter().find(|zone| cell.to_ascii_uppercase().ends_with(**zone));
    let text = zone.map_or(cell, |zone| cell[..cell.len() - zone.len()].trim_end());
    let (day, clock) = text.split_once(' ').unwrap_or((text, ""));
    let Some(day) = date(day) else {
        return Err(if is_serial(cell) {
            format!(
                "{cell} is a spreadsheet's day number, not a time. Format the column as text and write a time like \
                 2026-01-05 08:00 UTC"
            )
        } else {
            why_none
        });
    };
    let day = day.map_err(|why| format!("{cell:?} {why}"))?;
    let clock = match clock {
        "" if is_end => {
            let Ok(next) = day.parse().and_then(jiff::civil::Date::tomorrow) else { return Err(why_none) };
            return Err(format!(
                "{cell:?} has no time of day. To make it the campaign's last day, write {next} 00:00 UTC. To stop \
                 before that day, write {day} 00:00 UTC"
            ));
        }
        "" => "00:00".to_owned(),
        clock => hours(clock.trim()).ok_or(why_none)?,
    };
    if zone.is_none() && !is_utc {
        return Err(format!(
            "{cell:?} has no time zone: write {day} {clock} UTC, or add _utc to the name of the column"
        ));
    }
    time::parse(&format!("{day}T{clock}Z"))
}

/// A date in the order of any country as `2026-01-05`. `None`: it is none.
fn date(text: &str) -> Option<Result<String, String>> {
    let separator = text.chars().find(|c| matches!(c, '-' | '/' | '.'))?;
    let parts: Vec<&str> = text.split(separator).collect();
    let [first, second, third] = parts[..] else { return None };
    let numbers: Vec<u16> = parts.iter().map_while(|part| part.parse().ok()).collect();
    let [one, other, _] = numbers[..] else { return None };
    let ordered = |year: &str, month: &str, day: &str| format!("{year}-{month:0>2}-{day:0>2}");
    let (day_first, month_first) = (ordered(third, second, first), ordered(third, first, second));
    Some(match (first.len(), third.len()) {
        (4, _) => Ok(ordered(first, second, third)),
        // Where dots are used the day comes first.
        (_, 4) if separator == '.' || one > 12 || one == other => Ok(day_first),
        (_, 4) if other > 12 => Ok(month_first),
        (_, 4) => {
            Err(format!("could mean {day_first} or {month_first}. Write the year first, like 2026-01-05 08:00 UTC"))
        }
        _ => Err("has no four-digit year. Write a time like 2026-01-05 08:00 UTC".to_owned()),
    })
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
            ("2026-01-05 08:00", "write 2026-01-05 08:00 UTC, or add _utc"),
            ("2026-01-31 UTC", "last day, write 2026-02-01 00:00 UTC"),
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
