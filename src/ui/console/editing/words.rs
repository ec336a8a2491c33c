//! How the form of a campaign and its review name and show the settings. A flight is given by its first and its last
//! day, and has times of day only if it does not begin or end at midnight.

use andante_api::{
    settings::{Kind, SETTINGS, Setting},
    v1::CampaignSpec,
};
use andante_base::calendar;
use andante_ui_shared::{look::first_of, wording::Wording};
use jiff::{civil::Date, tz::TimeZone};

use super::places;
use crate::{settings, text};

/// The markets that a review names.
const MARKETS_SHOWN: usize = 30;

/// The field, the label and the hint of the settings whose inputs are more than a line of text, or whose usual words
/// need the manual.
const WORDS: [(&str, &str, &str); 11] = [
    ("display_name", "Name", "Such as Spring Single. Listeners never see it."),
    ("name", "Id", "It appears in statements and cannot be changed. If it is empty, it is made from the name."),
    ("track_ids", "Tracks", "The ids or ISRCs of up to 500 tracks, one on each line."),
    ("start_ms", "First day", "Empty means at once."),
    ("end_ms", "Last day", "The campaign also runs on this day."),
    ("time_zone", "Time zone", "Days begin and end at midnight there."),
    ("price_micros", "Price per play", "What you pay for one promoted play, such as 0.02."),
    ("markets", "Markets", "The countries of the listeners. If you choose none, all countries count."),
    ("surfaces", "Surfaces", "Where the service recommends tracks. If you choose none, all surfaces count."),
    ("labels", "Tags", "For finding and grouping campaigns, such as genre=folk, lang=sv."),
    ("frequency_cap", "Frequency cap", "How often one listener gets these tracks at most, normally in a day."),
];

pub(super) fn label(setting: &Setting) -> &'static str {
    WORDS.iter().find(|(field, ..)| *field == setting.field).map_or(setting.label, |words| words.1)
}

pub(super) fn hint(setting: &Setting) -> &'static str {
    WORDS.iter().find(|(field, ..)| *field == setting.field).map_or(setting.hint, |words| words.2)
}

/// Names the fields of the API by the labels of the form.
pub(super) fn wording() -> Wording {
    Wording::of_form(&SETTINGS.iter().map(|setting| (setting.field.to_owned(), label(setting).to_owned())).collect())
}

/// The time zone with this name, or UTC.
pub(super) fn zone(name: &str) -> TimeZone {
    calendar::zone(name).unwrap_or(TimeZone::UTC)
}

/// The day of the flight's start or end, and its time unless that is midnight. It is `None` for other settings.
fn day_and_time(setting: &Setting, spec: &CampaignSpec) -> Option<(Date, String)> {
    let (ms, is_end) = match setting.kind {
        Kind::Start(field) => (*field.of(spec), false),
        Kind::End(field) => (*field.of(spec), true),
        _ => return None,
    };
    let zone = zone(&spec.time_zone);
    let day = calendar::day_at(&zone, ms);
    if calendar::start_ms(&zone, day) == ms {
        return (ms > 0).then(|| (calendar::date(day.saturating_sub(u32::from(is_end))), String::new()));
    }
    let time = text::time(ms, &spec.time_zone).split(' ').nth(1).unwrap_or_default().to_owned();
    Some((calendar::date(day), time))
}

/// The value in a form. A moment is a day such as `2027-03-31`, or a day with a time such as `2027-03-31 08:00`.
pub(super) fn typed(setting: &Setting, spec: &CampaignSpec) -> String {
    match day_and_time(setting, spec) {
        Some((day, time)) => format!("{day} {time}").trim_end().to_owned(),
        None => settings::typed(setting, spec),
    }
}

/// The value in a review.
pub(super) fn shown(setting: &Setting, spec: &CampaignSpec, currency: &str) -> String {
    match day_and_time(setting, spec) {
        Some((day, time)) if time.is_empty() => long_day(day),
        Some((day, time)) => format!("{}, {time}", long_day(day)),
        None if setting.field == "markets" && !spec.markets.is_empty() => markets(&spec.markets),
        None => settings::shown(setting, spec, currency),
    }
}

/// Markets by their names.
pub(super) fn markets(codes: &[String]) -> String {
    first_of(&codes.iter().map(|code| places::country(code)).collect::<Vec<_>>(), MARKETS_SHOWN)
}

/// A day such as `1 March 2027`.
pub(super) fn long_day(day: Date) -> String {
    day.strftime("%-d %B %Y").to_string()
}

/// A number with thousands separators and its noun, such as `1,200 plays`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", text::count(count), if count == 1 { "" } else { "s" })
}
