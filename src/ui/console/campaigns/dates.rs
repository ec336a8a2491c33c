//! Days as people say them. A flight that ends at midnight has the day before as its last day.

use andante_api::v1::{CampaignSpec, ReportSummary};
use andante_base::calendar;
use jiff::{civil::Date, tz::TimeZone};

use crate::text;

fn written(date: Date) -> String {
    date.strftime("%-d %b %Y").to_string().replace(' ', "\u{a0}")
}

fn zone(name: &str) -> TimeZone {
    calendar::zone(name).unwrap_or(TimeZone::UTC)
}

/// The day of a moment, such as `30 Nov 2026`.
pub(crate) fn day(ms: u64, time_zone: &str) -> String {
    written(calendar::date(calendar::day_at(&zone(time_zone), ms)))
}

/// A month such as `2026-11` in words.
pub(crate) fn month(month: &str) -> String {
    format!("{month}-01").parse::<Date>().map_or_else(|_| month.to_owned(), |date| date.strftime("%B %Y").to_string())
}

/// The last day of a flight that ends at this moment.
pub(super) fn last_day(end_ms: u64, time_zone: &str) -> String {
    day(end_ms.saturating_sub(1), time_zone)
}

/// The first day of a flight, with the time unless that is midnight.
pub(super) fn start(ms: u64, time_zone: &str) -> String {
    day(ms, time_zone) + &time_of_day(ms, time_zone)
}

/// The last day of a flight, with the time unless that is midnight.
pub(super) fn end(ms: u64, time_zone: &str) -> String {
    last_day(ms, time_zone) + &time_of_day(ms, time_zone)
}

/// A text such as `, 09:30 CET`. It is empty at the start of a day.
fn time_of_day(ms: u64, time_zone: &str) -> String {
    let zone = zone(time_zone);
    if calendar::start_ms(&zone, calendar::day_at(&zone, ms)) == ms {
        return String::new();
    }
    let moment = text::time(ms, time_zone);
    format!(", {}", moment.split_once(' ').unwrap_or_default().1.replace(' ', "\u{a0}"))
}

/// The first and the last day of a campaign. Only an opt-in has no end.
pub(super) fn flight(spec: &CampaignSpec) -> String {
    let start = start(spec.start_ms, &spec.time_zone);
    if spec.end_ms == 0 { format!("From {start}") } else { format!("{start} to {}", end(spec.end_ms, &spec.time_zone)) }
}

/// The days of a report, such as `from 1 Nov 2026 to 30 Nov 2026`.
pub(super) fn of_report(summary: &ReportSummary) -> String {
    let [first, last] =
        [&summary.first_day, &summary.last_day].map(|day| day.parse::<Date>().map_or_else(|_| day.clone(), written));
    if first == last { format!("on {first}") } else { format!("from {first} to {last}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flight_is_told_by_its_first_and_its_last_day() {
        let ms = |time: &str| time.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64;
        for (time_zone, expected) in [
            ("Europe/Stockholm", "1 Nov 2026 to 30 Nov 2026"),
            ("", "31 Oct 2026, 23:00 UTC to 30 Nov 2026, 23:00 UTC"),
            ("Asia/Tokyo", "1 Nov 2026, 08:00 JST to 1 Dec 2026, 08:00 JST"),
        ] {
            let start_ms = ms("2026-10-31T23:00:00Z");
            let end_ms = ms("2026-11-30T23:00:00Z");
            let spec = CampaignSpec { start_ms, end_ms, time_zone: time_zone.into(), ..Default::default() };
            assert_eq!(flight(&spec).replace('\u{a0}', " "), expected);
        }
    }
}
