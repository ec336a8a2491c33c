//! The settings of a campaign, each declared once.
//!
//! Update masks, change logs, sheets, forms and listings read [`SETTINGS`] and match on a setting's
//! [`Kind`]. `src/extending.md` lists what else a new setting needs.

use std::collections::BTreeMap;

use crate::v1::{BillableKind, CampaignSpec};

/// Builds the table. Each row has the field's number and name, and then the other members of [`Setting`].
macro_rules! settings {
    ($($group:ident { $(
        $number:literal $field:ident: $kind:ident, $presence:ident, level $level:literal, option $option:literal,
        column $position:literal $($column:literal)|+, $label:literal $(in $unit:literal)?, $hint:literal;
    )+ })+) => {
        &[$($(Setting {
            field: stringify!($field),
            number: $number,
            kind: Kind::$kind(Field { get: |spec| &spec.$field, get_mut: |spec| &mut spec.$field }),
            presence: Presence::$presence,
            level: $level,
            group: Group::$group,
            option: $option,
            position: $position,
            columns: &[$($column),+],
            label: $label,
            unit: concat!($($unit)?),
            hint: $hint,
            copy: |from, to| to.$field.clone_from(&from.$field),
        },)+)+]
    };
}

/// Every field of `CampaignSpec`, in the order in which forms and listings show them.
pub static SETTINGS: &[Setting] = settings! {
    Campaign {
        24 display_name: Text, Optional, level 4, option "display-name", column 20 "display_name",
            "Display name", "A name for people, such as Spring Single.";
        1 name: Text, Fixed, level 1, option "name", column 1 "name" | "campaign" | "campaign_name",
            "Name", "A permanent id, such as spring-single. If it is empty, it is made from the display name.";
        2 owner: Text, Required, level 1, option "owner", column 2 "owner",
            "Owner", "Who pays, such as a record label.";
        4 track_ids: Tracks, Required, level 1, option "track",
            column 3 "tracks" | "track" | "track_id" | "track_uris" | "track_uri",
            "Tracks", "The ids of up to 500 tracks, one on each line.";
    }
    Flight {
        7 start_ms: Start, Lasting, level 1, option "start", column 6 "start" | "start_time" | "start_date",
            "Start", "A day such as 2027-03-01, a time such as 2027-03-01 08:00, or now.";
        8 end_ms: End, Required, level 1, option "end", column 7 "end" | "end_time" | "end_date",
            "End", "The last day, such as 2027-03-31, a time, or +30d for 30 days from now.";
        21 time_zone: TimeZone, Optional, level 4, option "time-zone", column 22 "time_zone",
            "Time zone", "Such as Europe/Stockholm. The dates, the daily cap and reports use it.";
    }
    Money {
        9 budget_micros: Money, Lasting, level 1, option "budget", column 8 "budget" | "total_budget",
            "Budget", "The total, such as 500.00. The campaign never spends more.";
        10 price_micros: Money, Lasting, level 1, option "price", column 9 "price",
            "Price" in "per billed play", "What one billed play costs, such as 0.02.";
        20 daily_cap_micros: Money, Optional, level 4, option "daily-cap", column 21 "daily_cap" | "daily_budget",
            "Daily cap", "The most that one day may cost. Empty means no cap.";
    }
    Plays {
        22 goal_plays: Plays, Lasting, level 4, option "goal-plays", column 23 "goal_plays",
            "Goal in plays", "The number of plays to deliver. No money is billed.";
        23 daily_cap_plays: Plays, Optional, level 4, option "daily-cap-plays", column 24 "daily_cap_plays",
            "Daily cap in plays", "The most plays on one day. Empty means no cap.";
    }
    Audience {
        6 markets: Targets, Optional, level 1, option "market", column 4 "markets" | "market" | "countries" | "country",
            "Markets", "Country codes, such as SE, GB. Empty means all countries.";
        5 surfaces: Targets, Optional, level 1, option "surface", column 5 "surfaces" | "surface",
            "Surfaces", "Such as radio, autoplay, mix. Empty means all surfaces.";
        16 frequency_cap: Count, Optional, level 1, option "frequency-cap", column 15 "frequency_cap",
            "Frequency cap" in "per listener", "The most placements for one listener, such as 3, or none.";
    }
    More {
        3 labels: Labels, Optional, level 1, option "tag", column 18 "labels" | "label",
            "Tags", "For finding and grouping campaigns, such as genre=folk, lang=sv.";
        11 billable: Billable, Fixed, level 1, option "billable", column 10 "billable",
            "Billed for", "What the owner pays for. It cannot be changed later.";
        17 frequency_window_ms: Duration, Optional, level 1, option "frequency-window",
            column 16 "frequency_window_ms",
            "Frequency window", "The period of the frequency cap. Empty means 1 day.";
        12 min_stream_ms: Duration, Optional, level 1, option "min-stream", column 11 "min_stream_ms",
            "Minimum stream", "How long a play must last to count. Empty means 30 seconds.";
        13 hold_ms: Duration, Optional, level 1, option "hold", column 12 "hold_ms",
            "Hold time", "How long a placement can be billed. Empty means 45 minutes.";
        25 late_window_ms: Window, Optional, level 4, option "late-window", column 25 "late_window",
            "Late window" in "after the hold time",
            "How long after the hold time a play can bill, such as 7 days, or none.";
        14 relevance_floor: Number, Optional, level 1, option "relevance-floor", column 13 "relevance_floor",
            "Relevance floor", "A track with a lower relevance is not promoted.";
        19 relative_floor: Number, Optional, level 4, option "relative-floor", column 19 "relative_floor",
            "Relative floor" in "times the typical relevance", "At 1, only about the better half of the tracks passes.";
        15 boost_cap: Number, Optional, level 1, option "boost-cap", column 14 "boost_cap",
            "Boost cap", "The highest score for a track, at most 10. Empty means 1.";
        18 expected_billable_share: Number, Optional, level 1, option "expected-billable-share",
            column 17 "expected_billable_share",
            "Expected billable share", "The share of placements that bill, until it is measured. Empty means 0.5.";
    }
};

/// One setting of a campaign.
#[derive(Debug)]
pub struct Setting {
    /// The name of its field in `CampaignSpec`.
    pub field: &'static str,
    /// The number of that field. Changes are listed in this order.
    pub number: u32,
    /// What its value means, with the way to read and write it.
    pub kind: Kind,
    /// Whether it may be left out or changed.
    pub presence: Presence,
    /// The feature level that added it.
    pub level: u32,
    /// Its part of a form.
    pub group: Group,
    /// Its option of `andante campaign create`, which is also the name of its input in a form.
    pub option: &'static str,
    /// Its position among the settings of an export, from 1. A released column never moves.
    pub position: usize,
    /// The header of its column in an export, and the other headers that an import accepts beside the field's name.
    pub columns: &'static [&'static str],
    /// Its name for people, with a capital letter.
    pub label: &'static str,
    /// The words that follow its value in a listing. Most settings have none.
    pub unit: &'static str,
    /// The explanation beside its input in a form.
    pub hint: &'static str,
    /// Copies its value from the first campaign to the second.
    pub copy: fn(&CampaignSpec, &mut CampaignSpec),
}

/// What the value of a setting means.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// Free text.
    Text(Field<String>),
    /// The IANA name of a time zone. Empty means UTC.
    TimeZone(Field<String>),
    /// Track ids.
    Tracks(Field<Vec<String>>),
    /// A list that restricts where the campaign promotes. Empty means everywhere.
    Targets(Field<Vec<String>>),
    /// Keys with values.
    Labels(Field<BTreeMap<String, String>>),
    /// A moment in UTC milliseconds. A date without a time means the start of that day.
    Start(Field<u64>),
    /// A moment in UTC milliseconds. A date without a time means the end of that day.
    End(Field<u64>),
    /// An amount in micros.
    Money(Field<u64>),
    /// A number of plays, which people may write with thousands separators.
    Plays(Field<u64>),
    /// A small whole number. 0 means none, and unset means the cluster's default.
    Count(Field<Option<u32>>),
    /// A length of time in milliseconds.
    Duration(Field<u64>),
    /// A length of time in milliseconds that people give in days. 0 means none, and unset means the cluster's default.
    Window(Field<Option<u64>>),
    /// A number with decimals.
    Number(Field<f64>),
    /// A [`BillableKind`].
    Billable(Field<i32>),
}

/// Access to one field of a campaign's settings.
#[derive(Debug)]
pub struct Field<T> {
    get: fn(&CampaignSpec) -> &T,
    get_mut: fn(&mut CampaignSpec) -> &mut T,
}

/// Whether a setting may be left out or changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// It may be empty at any time.
    Optional,
    /// Every campaign needs a value.
    Required,
    /// A new campaign may do without it, but a value cannot be removed later.
    Lasting,
    /// It cannot be changed after the campaign is created.
    Fixed,
}

/// The parts of a form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    /// What is promoted, and by whom.
    Campaign,
    /// When it is promoted.
    Flight,
    /// The settings that only a campaign with a budget has.
    Money,
    /// The settings that only a campaign with a goal in plays has.
    Plays,
    /// To whom it is promoted.
    Audience,
    /// The settings that most campaigns leave as they are.
    More,
}

/// The setting with this field's name.
pub fn named(field: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.field == field)
}

impl Setting {
    /// Its name for people within a sentence.
    pub fn title(&self) -> String {
        self.label.to_lowercase()
    }

    /// Whether a campaign can have this setting. A campaign has either money or a goal in plays.
    pub fn applies_to(&self, spec: &CampaignSpec) -> bool {
        self.group != if spec.goal_plays > 0 { Group::Money } else { Group::Plays }
    }

    /// Whether the value differs from that of a campaign from before the setting existed.
    pub fn is_set(&self, spec: &CampaignSpec) -> bool {
        match self.kind {
            Kind::TimeZone(field) => !matches!(field.of(spec).as_str(), "" | "UTC"),
            Kind::Window(field) => field.of(spec).is_some_and(|ms| ms > 0),
            Kind::Count(field) => field.of(spec).is_some_and(|count| count > 0),
            Kind::Number(field) => *field.of(spec) != 0.0,
            _ => self.is_given(spec),
        }
    }

    /// Whether the message has a value for the setting, even one that says "none".
    pub fn is_given(&self, spec: &CampaignSpec) -> bool {
        self.text(spec) != self.text(&CampaignSpec::default())
    }

    /// The entries, if the setting is a list.
    pub fn entries(&self, spec: &CampaignSpec) -> Option<Vec<String>> {
        match self.kind {
            Kind::Tracks(field) | Kind::Targets(field) => Some(field.of(spec).clone()),
            Kind::Labels(field) => Some(field.of(spec).iter().map(|(key, value)| format!("{key}={value}")).collect()),
            _ => None,
        }
    }

    /// The value in the API's units. A list has its entries sorted and one on each line. Change logs store this text
    /// and its hash, so the form of a released kind never changes.
    pub fn text(&self, spec: &CampaignSpec) -> String {
        match self.kind {
            Kind::Text(field) | Kind::TimeZone(field) => field.of(spec).clone(),
            Kind::Tracks(_) | Kind::Targets(_) | Kind::Labels(_) => {
                let mut entries = self.entries(spec).unwrap_or_default();
                entries.sort_unstable();
                entries.dedup();
                entries.join("\n")
            }
            Kind::Start(field) | Kind::End(field) | Kind::Duration(field) => field.of(spec).to_string(),
            Kind::Money(field) | Kind::Plays(field) => field.of(spec).to_string(),
            Kind::Count(field) => field.of(spec).map(|count| count.to_string()).unwrap_or_default(),
            Kind::Window(field) => field.of(spec).map(|ms| ms.to_string()).unwrap_or_default(),
            Kind::Number(field) => field.of(spec).to_string(),
            Kind::Billable(field) => {
                let name = BillableKind::try_from(*field.of(spec)).unwrap_or_default().as_str_name();
                name.trim_start_matches("BILLABLE_KIND_").into()
            }
        }
    }
}

impl PartialEq for Setting {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Kind {
    /// Whether the value is a list of entries.
    pub fn is_list(self) -> bool {
        matches!(self, Self::Tracks(_) | Self::Targets(_) | Self::Labels(_))
    }

    /// Whether the value is a moment.
    pub fn is_moment(self) -> bool {
        matches!(self, Self::Start(_) | Self::End(_))
    }
}

impl<T> Field<T> {
    /// The value in a campaign.
    pub fn of(self, spec: &CampaignSpec) -> &T {
        (self.get)(spec)
    }

    /// The value in a campaign, to change it.
    pub fn of_mut(self, spec: &mut CampaignSpec) -> &mut T {
        (self.get_mut)(spec)
    }
}

impl<T> Clone for Field<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Field<T> {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message as _;

    use super::*;

    #[test]
    fn the_table_has_exactly_the_fields_of_the_contract() {
        let files = prost_types::FileDescriptorSet::decode(crate::v1::FILE_DESCRIPTOR_SET).unwrap();
        let mut messages = files.file.iter().flat_map(|file| &file.message_type);
        let spec = messages.find(|message| message.name() == "CampaignSpec").expect("CampaignSpec is in the contract");
        let fields: Vec<(u32, &str)> = spec.field.iter().map(|field| (field.number() as u32, field.name())).collect();
        let mut rows: Vec<(u32, &str)> = SETTINGS.iter().map(|setting| (setting.number, setting.field)).collect();
        rows.sort_unstable();
        assert_eq!(rows, fields);
    }

    #[test]
    fn no_two_settings_share_a_position_or_a_name() {
        let positions: BTreeSet<usize> = SETTINGS.iter().map(|setting| setting.position).collect();
        assert_eq!(positions, (1..=SETTINGS.len()).collect());
        let names = |setting: &Setting| -> BTreeSet<String> {
            let names = [setting.field, setting.option, setting.label].into_iter().chain(setting.columns.to_vec());
            names.map(|name| name.to_lowercase().replace(['_', '-', ' '], "")).collect()
        };
        let mut seen = BTreeSet::new();
        for name in SETTINGS.iter().flat_map(names) {
            assert!(seen.insert(name.clone()), "{name}");
        }
    }

    #[test]
    fn a_value_that_says_none_is_given_but_not_set() {
        let spec = CampaignSpec { time_zone: "UTC".into(), late_window_ms: Some(0), ..CampaignSpec::default() };
        let given: Vec<&str> = SETTINGS.iter().filter(|one| one.is_given(&spec)).map(|one| one.field).collect();
        assert_eq!(given, ["time_zone", "late_window_ms"]);
        assert!(SETTINGS.iter().all(|setting| !setting.is_set(&spec)));
    }
}
