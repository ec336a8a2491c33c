//! The values of a campaign's settings in forms and on pages.

use andante_api::{
    settings::{self, Group, Kind, Presence, SETTINGS, Setting},
    v1::CampaignSpec,
};
use andante_base::{calendar, words};
use andante_ui_shared::{campaign::sheet::setting_text, look::first_of, time, wording::field_of};
use jiff::{Timestamp, tz::TimeZone};

use super::text;

/// The entries of a list that a page shows. The form has all of them.
const ENTRIES_SHOWN_MAX: usize = 30;

/// The settings that a form has. `existing` is the campaign that it edits.
pub(super) fn offered(existing: Option<&CampaignSpec>) -> impl Iterator<Item = &'static Setting> {
    let can_change =
        move |one: &&Setting| existing.is_none_or(|spec| one.applies_to(spec) && one.presence != Presence::Fixed);
    SETTINGS.iter().filter(can_change)
}

/// The setting of a path in the API, such as `spec.markets[1]`.
pub(super) fn of_path(path: &str) -> Option<&'static Setting> {
    settings::named(field_of(path))
}

/// Whether the input may not be empty.
pub(super) fn is_required(setting: &Setting, is_new: bool) -> bool {
    setting.presence == Presence::Required || (setting.presence == Presence::Lasting && !is_new)
}

/// The value in an input. A moment is shown to the minute, in the campaign's time zone.
pub(super) fn typed(setting: &Setting, spec: &CampaignSpec) -> String {
    let exact = setting_text(spec, setting);
    match (setting.kind, setting.entries(spec)) {
        (Kind::TimeZone(_) | Kind::Window(_), _) => exact,
        (Kind::Billable(_), _) => exact.to_lowercase(),
        (Kind::Count(field), _) if *field.of(spec) == Some(0) => "none".to_owned(),
        _ if !setting.is_set(spec) => String::new(),
        (Kind::Start(field) | Kind::End(field), _) => local(*field.of(spec), &spec.time_zone),
        (Kind::Duration(field), _) => time::length(*field.of(spec)),
        (kind, Some(entries)) if !exact.starts_with(['[', '{']) => {
            entries.join(if matches!(kind, Kind::Tracks(_)) { "\n" } else { ", " })
        }
        _ => exact,
    }
}

/// The value on a page.
pub(super) fn shown(setting: &Setting, spec: &CampaignSpec, currency: &str) -> String {
    let plain = words::value(setting, &setting.text(spec));
    match (setting.kind, setting.entries(spec)) {
        (Kind::Start(field), _) => text::time(*field.of(spec), &spec.time_zone),
        (Kind::End(field), _) => {
            let ms = *field.of(spec);
            let zone = &spec.time_zone;
            let last_minute = local(ms.saturating_sub(1), zone);
            let day = last_minute.strip_suffix(" 23:59").map(|day| format!(" (the end of {day})"));
            text::time(ms, zone) + &day.unwrap_or_default()
        }
        (kind, _) if !setting.is_set(spec) || matches!(kind, Kind::Billable(_)) => text::capitalised(&plain),
        (Kind::Money(field), _) => text::money(*field.of(spec), currency),
        (Kind::Plays(field), _) => text::count(*field.of(spec)),
        (_, Some(entries)) => first_of(&entries, ENTRIES_SHOWN_MAX),
        _ => plain,
    }
}

/// The labels and values on a campaign's page, whose heading already has the names and the owner.
pub(super) fn listed(spec: &CampaignSpec, currency: &str) -> Vec<(&'static str, String)> {
    let is_in_heading = |setting: &Setting| setting.group == Group::Campaign && matches!(setting.kind, Kind::Text(_));
    let row = |setting: &Setting| {
        let unit = if setting.is_set(spec) { setting.unit } else { "" };
        (setting.label, format!("{} {unit}", shown(setting, spec, currency)).trim_end().to_owned())
    };
    // Only an opt-in has no end, and it has no money either.
    let applies = |setting: &Setting| {
        setting.applies_to(spec) && (spec.end_ms > 0 || !matches!(setting.group, Group::Flight | Group::Money))
    };
    SETTINGS.iter().filter(|setting| applies(setting) && !is_in_heading(setting)).map(row).collect()
}

fn local(ms: u64, time_zone: &str) -> String {
    let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX);
    at.to_zoned_datetime(calendar::zone(time_zone).unwrap_or(TimeZone::UTC)).strftime("%Y-%m-%d %H:%M").to_string()
}
