//! Times as people write them.

use std::sync::LazyLock;

use andante_base::calendar;
use andante_cluster::env::{Clock as _, SystemClock};
use jiff::{Span, SpanRelativeTo, Timestamp, fmt::temporal::DateTimeParser, tz::Disambiguation};

pub use andante_formats::value::length_text as length;

/// Times in RFC 3339 and RFC 9557. A local time that comes twice or never is refused, not guessed.
static TIMES: DateTimeParser = DateTimeParser::new().disambiguation(Disambiguation::Reject);

/// The end of the year 9999.
const LATEST_MS: u64 = 253_402_300_799_999;
/// Numbers below it are seconds, not milliseconds: as those they would lie in 1973 at the latest.
const SECONDS_BELOW: u64 = 100_000_000_000;

/// Reads the time in an option of a command. See [`parse_at`].
pub fn parse(text: &str) -> Result<u64, String> {
    parse_at(text, command_ms())
}

/// The "now" of all times in a command, so that `+30d` is the same in each option and each row of a file. The console
/// must pass the time of its request instead, because a node runs for months.
pub fn command_ms() -> u64 {
    static BEGUN_MS: LazyLock<u64> = LazyLock::new(now_ms);
    *BEGUN_MS
}

/// This machine's time.
pub fn now_ms() -> u64 {
    SystemClock::default().now_ms()
}

/// Reads a time: UTC milliseconds, RFC 3339, a local time with its zone, `now`, or an offset from now like `+2h`,
/// `+1d 30m` or `-1h`.
pub fn parse_at(text: &str, now_ms: u64) -> Result<u64, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("now") {
        return Ok(now_ms);
    }
    let no_offset = |why| format!("{text:?} is not an offset like +2h or -90m: {why}");
    let offset = |length: &str| duration(length).map_err(no_offset);
    if let Some(length) = text.strip_prefix('+') {
        return now_ms.checked_add(offset(length)?).ok_or_else(|| format!("{text:?} is too far in the future"));
    }
    // Word processors make a minus of a hyphen.
    if let Some(length) = text.strip_prefix(['-', '\u{2212}']) {
        return now_ms.checked_sub(offset(length)?).ok_or_else(|| format!("{text:?} is before 1970"));
    }
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        return milliseconds(text);
    }
    let joined = with_zone(text);
    let moment = match moment(joined.as_deref().unwrap_or(text)) {
        Err(_) if duration(text).is_ok() => {
            return Err(format!("{text:?} is a duration, not a time. To count from now, write +{text}"));
        }
        moment => moment?,
    };
    u64::try_from(moment.as_millisecond()).map_err(|_| format!("{text:?} is before 1970"))
}

/// Milliseconds since 1970. Other units are told from them by their size.
fn milliseconds(text: &str) -> Result<u64, String> {
    let number: u64 = text.parse().map_err(|_| format!("{text:?} is too large"))?;
    let seconds = SECONDS_BELOW / 1_000..SECONDS_BELOW;
    match number {
        0 | SECONDS_BELOW..=LATEST_MS => Ok(number),
        _ if seconds.contains(&number) => Err(format!("{text:?} looks like seconds. In milliseconds it is {text}000")),
        1..SECONDS_BELOW => Err(format!(
            "{text:?} would be read as milliseconds since 1970, which is a time in January 1970. Write a time like \
             2026-05-01T08:00:00Z"
        )),
        _ => Err(format!("{text:?} looks like microseconds or nanoseconds. Write milliseconds, which have 13 digits")),
    }
}

/// RFC 3339 and RFC 9557 for a local time with its zone as a word behind it: `2026-01-05 08:00 UTC`, as exports have
/// it, `… +0100` or `… Europe/Stockholm`.
fn with_zone(text: &str) -> Option<String> {
    let (local, zone) = text.rsplit_once(' ')?;
    let local = local.trim_end();
    let is_local = TIMES.parse_pieces(local).is_ok_and(|parts| parts.time().is_some() && parts.offset().is_none());
    match zone {
        _ if !is_local => None,
        _ if ["UTC", "GMT"].iter().any(|utc| zone.eq_ignore_ascii_case(utc)) => Some(format!("{local}Z")),
        _ if zone.starts_with(['+', '-']) => Some(format!("{local}{zone}")),
        _ if zone.contains('/') => Some(format!("{local}[{zone}]")),
        _ => None,
    }
}

fn moment(text: &str) -> Result<Timestamp, String> {
    let wrong = |why: &str| format!("{text:?} {why}");
    let no_time = |_| wrong("is not a time like 2026-05-01T08:00:00Z, +2h or now");
    let parts = TIMES.parse_pieces(text).map_err(no_time)?;
    if parts.time().is_none() {
        let day = parts.date();
        let next = parts.date().tomorrow().unwrap_or(parts.date());
        return Err(wrong(&format!(
            "has no time of day. Write {day}T00:00:00Z for the start of that day in UTC, or {next}T00:00:00Z for its \
             end"
        )));
    }
    match parts.to_time_zone_with(calendar::zones()) {
        Err(_) => Err(wrong("names an unknown time zone. Write a zone like Europe/Stockholm")),
        Ok(Some(_)) => {
            TIMES.parse_zoned_datetime_with(calendar::zones(), text).map(|time| time.timestamp()).map_err(|_| {
                wrong(match parts.offset() {
                    Some(_) => "has an offset that does not match its time zone on that date",
                    None => {
                        "occurs twice or not at all, because the clocks change then. Add the offset, like -05:00, \
                         before the zone"
                    }
                })
            })
        }
        Ok(None) if parts.offset().is_none() => {
            Err(wrong(&format!("has no time zone: write {text}Z for UTC, or {text}[Europe/Stockholm]")))
        }
        Ok(None) => TIMES.parse_timestamp(text).map_err(no_time),
    }
}

/// Reads a length of time in milliseconds, like `90s`, `1h 30m` or `2w`; a day has 24 hours.
pub fn duration(text: &str) -> Result<u64, String> {
    let length: Span = text.trim().parse().map_err(|_| "not a duration like 90s or 1h 30m".to_owned())?;
    let length = length
        .to_duration(SpanRelativeTo::days_are_24_hours())
        .map_err(|_| "months and years vary in length, so write days, like 30d".to_owned())?;
    u64::try_from(length.as_millis()).map_err(|_| "the duration is negative".to_owned())
}

/// The same, longer than zero: to a server zero means its default, such as a token that never expires.
pub fn life(text: &str) -> Result<u64, String> {
    match duration(text)? {
        0 => Err("the duration must be longer than 0".to_owned()),
        length_ms => Ok(length_ms),
    }
}

/// A length of time for people, rounded down to seconds, minutes or hours.
pub fn roughly(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

/// A late window for people. [`late_window`](super::typed::late_window) reads it back.
pub(crate) fn window(ms: u64) -> String {
    if ms == 0 { "none".to_owned() } else { length(ms) }
}

/// A time for people.
pub fn show(ms: u64) -> String {
    match i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()) {
        Some(time) => time.to_string(),
        None => ms.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-15T08:00:00Z.
    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn times_are_read_as_people_write_them() {
        let table = [
            ("0", 0),
            ("1767225600000", 1_767_225_600_000),
            ("2026-01-01T00:00:00Z", 1_767_225_600_000),
            (" 2026-01-01 00:00Z ", 1_767_225_600_000),
            ("2026-01-01 00:00 UTC", 1_767_225_600_000),
            ("2026-01-01T00:00:00 gmt", 1_767_225_600_000),
            ("2026-01-01 01:00 +0100", 1_767_225_600_000),
            ("2026-01-01 01:00 Europe/Stockholm", 1_767_225_600_000),
            ("2026-01-01T01:00:00+01:00", 1_767_225_600_000),
            ("2026-01-01T01:00:00+01:00[Europe/Stockholm]", 1_767_225_600_000),
            ("2026-01-01T01:00[Europe/Stockholm]", 1_767_225_600_000),
            ("2025-12-31T19:00:00[America/New_York]", 1_767_225_600_000),
            ("2027-11-07T00:00:00[America/New_York]", 1_825_560_000_000),
            ("now", NOW_MS),
            ("Now", NOW_MS),
            ("+2h", NOW_MS + 7_200_000),
            ("+90m", NOW_MS + 5_400_000),
            ("+1d", NOW_MS + 86_400_000),
            ("+1d 2h", NOW_MS + 93_600_000),
            ("+1d2h", NOW_MS + 93_600_000),
            ("+2w", NOW_MS + 1_209_600_000),
            ("+3 days", NOW_MS + 259_200_000),
            ("+1500ms", NOW_MS + 1_500),
            ("-1h", NOW_MS - 3_600_000),
            ("\u{2212}1h", NOW_MS - 3_600_000),
        ];
        for (text, expected) in table {
            assert_eq!(parse_at(text, NOW_MS), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_wrong_time_is_refused_with_the_cause() {
        let table = [
            ("", "is not a time like"),
            ("tomorrow", "is not a time like"),
            ("2h", "To count from now, write +2h"),
            ("30 days", "To count from now, write +30 days"),
            ("+", "is not an offset"),
            ("+x", "is not an offset"),
            ("+-2h", "the duration is negative"),
            ("+1mo", "write days"),
            ("+999999999999999999d", "is not an offset"),
            ("-60000d", "before 1970"),
            ("1969-01-01T00:00:00Z", "before 1970"),
            ("99999999999999999999", "too large"),
            ("1803859200", "looks like seconds. In milliseconds it is 1803859200000"),
            ("1803859200000000", "looks like microseconds"),
            ("2026", "January 1970"),
            ("20260501", "January 1970"),
            ("2026-05-01", "Write 2026-05-01T00:00:00Z for the start of that day in UTC, or 2026-05-02T00:00:00Z"),
            ("2026-05-01 08:00 CEST", "is not a time like"),
            ("2027-11-07 01:30 America/New_York", "occurs twice or not at all"),
            ("2026-05-01 08:00", "has no time zone: write 2026-05-01 08:00Z"),
            ("2026-01-01T00:00:00+01:00[America/New_York]", "does not match its time zone"),
            ("2026-01-01T00:00:00[America/New_Amsterdam]", "unknown time zone"),
            ("2027-11-07T01:30:00[America/New_York]", "occurs twice or not at all"),
            ("2027-03-14T02:30:00[America/New_York]", "occurs twice or not at all"),
        ];
        for (text, expected) in table {
            let error = parse_at(text, NOW_MS).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn offsets_of_one_command_begin_at_one_moment() {
        let first = parse("+30d");
        let at_ms = now_ms();
        while now_ms() == at_ms {
            std::hint::spin_loop();
        }
        assert_eq!(parse("+30d"), first);
    }

    #[test]
    fn no_life_is_not_for_ever() {
        assert_eq!(life("90d"), Ok(7_776_000_000));
        for text in ["0d", "0s", "0h 0m", "1ns"] {
            assert_eq!(life(text), Err("the duration must be longer than 0".to_owned()), "{text}");
        }
    }

    #[test]
    fn lengths_are_shown_exactly_and_can_be_typed_again() {
        for (ms, text) in [(0, "0 ms"), (30_500, "30.5 seconds"), (2_700_000, "45 minutes"), (86_400_000, "1 day")] {
            assert_eq!((length(ms).as_str(), duration(text)), (text, Ok(ms)));
        }
    }

    #[test]
    fn times_are_shown_in_utc() {
        assert_eq!(show(1_767_225_600_000), "2026-01-01T00:00:00Z");
        assert_eq!(show(u64::MAX), u64::MAX.to_string());
    }
}
