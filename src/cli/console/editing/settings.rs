//! The settings of a campaign as the inputs of a form: what they are called, and how their values are shown.

use andante_api::v1::{BillableKind, CampaignSpec};
use andante_server::calendar;
use jiff::{Timestamp, tz::TimeZone};

use super::control::Input;
use crate::{
    console::text,
    shared::{
        campaign::sheet::setting_text,
        time,
        wording::{Wording, field_of},
    },
};

/// A list with more entries is only counted in a review.
const ENTRIES_SHOWN_MAX: usize = 30;

/// The parts of the form, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    Campaign,
    Flight,
    Money,
    Plays,
    Audience,
    More,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) group: Group,
    /// Its name in the API.
    pub(super) field: &'static str,
    /// Its option of `andante campaign create`, which is also the name of its input.
    pub(super) name: &'static str,
    pub(super) label: &'static str,
    pub(super) hint: &'static str,
}

macro_rules! settings {
    ($($group:ident { $($field:ident $name:literal $label:literal $hint:literal;)+ })+) => {
        [$($(Setting { group: Group::$group, field: stringify!($field), name: $name, label: $label, hint: $hint },)+)+]
    };
}

pub(super) static SETTINGS: [Setting; 25] = settings! {
    Campaign {
        display_name "display-name" "Display name" "A name for people, such as Spring Single.";
        name "name" "Name" "A permanent id, such as spring-single. If it is empty, it is made from the display name.";
        owner "owner" "Owner" "Who pays, such as a record label.";
        track_ids "track" "Tracks" "The ids of up to 500 tracks, one on each line.";
    }
    Flight {
        start_ms "start" "Start" "A day such as 2027-03-01, a time such as 2027-03-01 08:00, or now.";
        end_ms "end" "End" "The last day, such as 2027-03-31, a time, or +30d for 30 days from now.";
        time_zone "time-zone" "Time zone" "Such as Europe/Stockholm. The dates, the daily cap and reports use it.";
    }
    Money {
        budget_micros "budget" "Budget" "The total, such as 500.00. The campaign never spends more.";
        price_micros "price" "Price" "What one billed play costs, such as 0.02.";
        daily_cap_micros "daily-cap" "Daily cap" "The most that one day may cost. Empty means no cap.";
    }
    Plays {
        goal_plays "goal-plays" "Goal in plays" "The number of plays to deliver. No money is billed.";
        daily_cap_plays "daily-cap-plays" "Daily cap in plays" "The most plays on one day. Empty means no cap.";
    }
    Audience {
        markets "market" "Markets" "Country codes, such as SE, GB. Empty means all countries.";
        surfaces "surface" "Surfaces" "Such as radio, autoplay, mix. Empty means all surfaces.";
        frequency_cap "frequency-cap" "Frequency cap" "The most placements for one listener. Empty means no limit.";
    }
    More {
        labels "label" "Labels" "For finding and grouping campaigns, such as genre=folk, lang=sv.";
        billable "billable" "Billed for" "What the owner pays for. It cannot be changed later.";
        frequency_window_ms "frequency-window-ms" "Frequency window"
            "The period of the frequency cap. Empty means 1 day.";
        min_stream_ms "min-stream-ms" "Minimum stream" "How long a play must last to count. Empty means 30 seconds.";
        hold_ms "hold-ms" "Hold time" "How long a placement can be billed. Empty means 45 minutes.";
        late_window_ms "late-window" "Late window"
            "How long after the hold time a play can bill, such as 7 days, or none.";
        relevance_floor "relevance-floor" "Relevance floor" "A track with a lower relevance is not promoted.";
        relative_floor "relative-floor" "Relative floor" "At 1, only about the better half of the tracks passes.";
        boost_cap "boost-cap" "Boost cap" "The highest score for a track, at most 10. Empty means 1.";
        expected_billable_share "expected-billable-share" "Expected billable share"
            "The share of placements that bill, until it is measured. Empty means 0.5.";
    }
};

/// The settings that a form has. `existing` is the campaign that it edits.
pub(super) fn offered(existing: Option<&CampaignSpec>) -> impl Iterator<Item = &'static Setting> + use<> {
    let counts_plays = existing.map(|spec| spec.goal_plays > 0);
    SETTINGS.iter().filter(move |setting| match (counts_plays, setting.group) {
        (None, _) => true,
        (Some(counts_plays), Group::Money) => !counts_plays,
        (Some(counts_plays), Group::Plays) => counts_plays,
        (Some(_), _) => !matches!(setting.field, "name" | "billable"),
    })
}

/// The setting of a path in the API, such as `spec.markets[1]`.
pub(super) fn of_path(path: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.field == field_of(path))
}

/// Puts the labels of the form into the messages of the API.
pub(super) fn wording() -> Wording {
    Wording::of_form(&SETTINGS.iter().map(|setting| (setting.field.to_owned(), setting.label.to_owned())).collect())
}

impl Setting {
    pub(super) fn input(&self) -> Input {
        match self.field {
            "track_ids" => Input::Lines,
            "billable" => Input::Choice(&[("stream", "Streams"), ("impression", "Impressions")]),
            _ => Input::Line,
        }
    }

    /// Whether the input may not be empty. A new campaign can have a goal in plays instead of a budget and a price.
    pub(super) fn is_required(&self, is_new: bool) -> bool {
        match self.field {
            "owner" | "track_ids" | "end_ms" => true,
            "start_ms" | "budget_micros" | "price_micros" | "goal_plays" => !is_new,
            _ => false,
        }
    }

    /// The entries, if the setting is a list.
    pub(super) fn entries(&self, spec: &CampaignSpec) -> Option<Vec<String>> {
        match self.field {
            "track_ids" => Some(spec.track_ids.clone()),
            "markets" => Some(spec.markets.clone()),
            "surfaces" => Some(spec.surfaces.clone()),
            "labels" => Some(spec.labels.iter().map(|(key, value)| format!("{key}={value}")).collect()),
            _ => None,
        }
    }

    /// The value, if the setting is a moment.
    pub(super) fn moment_ms(&self, spec: &CampaignSpec) -> Option<u64> {
        match self.field {
            "start_ms" => Some(spec.start_ms),
            "end_ms" => Some(spec.end_ms),
            _ => None,
        }
    }

    /// The value, if the setting is a length of time.
    pub(super) fn length_ms(&self, spec: &CampaignSpec) -> Option<u64> {
        match self.field {
            "min_stream_ms" => Some(spec.min_stream_ms),
            "hold_ms" => Some(spec.hold_ms),
            "frequency_window_ms" => Some(spec.frequency_window_ms),
            _ => None,
        }
    }

    /// The value in an input. A moment is shown to the minute, in the campaign's time zone.
    pub(super) fn typed(&self, spec: &CampaignSpec) -> String {
        let exact = setting_text(spec, self.field);
        match (self.moment_ms(spec), self.length_ms(spec), self.entries(spec)) {
            (Some(0), ..) | (_, Some(0), _) => String::new(),
            (Some(ms), ..) => local(ms, &spec.time_zone),
            (_, Some(ms), _) => time::length(ms),
            (.., Some(entries)) if entries.is_empty() => String::new(),
            (.., Some(_)) if exact.starts_with(['[', '{']) => exact,
            (.., Some(entries)) => entries.join(if self.input() == Input::Lines { "\n" } else { ", " }),
            _ if self.field == "billable" => exact.to_lowercase(),
            _ if self.group != Group::Campaign && matches!(exact.as_str(), "0" | "0.00") => String::new(),
            _ => exact,
        }
    }

    /// The value in a review.
    pub(super) fn shown(&self, spec: &CampaignSpec, currency: &str) -> String {
        if let Some(ms) = self.moment_ms(spec) {
            let shown = text::time(ms, &spec.time_zone);
            let last_minute = local(ms.saturating_sub(1), &spec.time_zone);
            return match last_minute.strip_suffix(" 23:59").filter(|_| self.field == "end_ms") {
                Some(day) => format!("{shown} (the end of {day})"),
                None => shown,
            };
        }
        let typed = self.typed(spec);
        match (self.field, self.entries(spec)) {
            ("markets" | "surfaces", _) if typed.is_empty() => "All".to_owned(),
            _ if typed.is_empty() => "None".to_owned(),
            (_, Some(entries)) if entries.len() > ENTRIES_SHOWN_MAX => {
                format!("{} and {} more", entries[..ENTRIES_SHOWN_MAX].join(", "), entries.len() - ENTRIES_SHOWN_MAX)
            }
            (_, Some(entries)) => entries.join(", "),
            ("budget_micros", _) => text::money(spec.budget_micros, currency),
            ("price_micros", _) => text::money(spec.price_micros, currency),
            ("daily_cap_micros", _) => text::money(spec.daily_cap_micros, currency),
            ("goal_plays", _) => text::count(spec.goal_plays),
            ("daily_cap_plays", _) => text::count(spec.daily_cap_plays),
            ("billable", _) if spec.billable() == BillableKind::Impression => "Impressions".to_owned(),
            ("billable", _) => "Streams".to_owned(),
            _ => typed,
        }
    }
}

fn local(ms: u64, time_zone: &str) -> String {
    let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX);
    at.to_zoned_datetime(calendar::zone(time_zone).unwrap_or(TimeZone::UTC)).strftime("%Y-%m-%d %H:%M").to_string()
}
