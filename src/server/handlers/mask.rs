//! Settings by their names: which of them an update changes, and in which two campaigns differ.

use std::collections::{BTreeMap, BTreeSet};

use prost_types::FieldMask;
use tonic_types::FieldViolation;
use xxhash_rust::xxh3::xxh3_64;

use super::validate::Violations;
use andante_api::v1::{BillableKind, CampaignSpec, FieldChange};
use andante_campaign::proto;

/// A setting of a campaign.
struct Setting {
    name: &'static str,
    /// Copies it from the first to the second.
    copy: fn(&CampaignSpec, &mut CampaignSpec),
    value: fn(&CampaignSpec) -> Value,
}

macro_rules! settings {
    ($($field:ident)+) => {
        [$(Setting {
            name: stringify!($field),
            copy: |from, to| to.$field.clone_from(&from.$field),
            value: |spec| Value::from(&spec.$field),
        }),+]
    };
}

const SETTINGS: [Setting; 25] = settings![
    name owner labels track_ids surfaces markets start_ms end_ms budget_micros price_micros billable min_stream_ms
    hold_ms relevance_floor boost_cap frequency_cap frequency_window_ms expected_billable_share relative_floor
    daily_cap_micros time_zone goal_plays daily_cap_plays display_name late_window_ms
];
/// Those that are fixed at creation. A mask may name them, as it does after somebody edited what a read printed.
const FIXED: [&str; 2] = ["name", "billable"];

/// Bytes of a list's entries in one side of a [`FieldChange`]; the others are counted.
const LIST_BYTES: usize = 180;

/// A setting's value as text.
#[derive(Debug, PartialEq, Eq)]
enum Value {
    One(String),
    List(BTreeSet<String>),
}

macro_rules! one {
    ($($type:ty),+) => {
        $(impl From<&$type> for Value {
            fn from(value: &$type) -> Self {
                Self::One(value.to_string())
            }
        })+
    };
}

one!(String, u32, u64, f64);

impl From<&Option<u64>> for Value {
    fn from(value: &Option<u64>) -> Self {
        Self::One(value.map(|value| value.to_string()).unwrap_or_default())
    }
}

/// The only enum among the settings.
impl From<&i32> for Value {
    fn from(billable: &i32) -> Self {
        let name = BillableKind::try_from(*billable).unwrap_or_default().as_str_name();
        Self::One(name.trim_start_matches("BILLABLE_KIND_").into())
    }
}

impl From<&Vec<String>> for Value {
    fn from(list: &Vec<String>) -> Self {
        Self::List(list.iter().cloned().collect())
    }
}

impl From<&BTreeMap<String, String>> for Value {
    fn from(labels: &BTreeMap<String, String>) -> Self {
        Self::List(labels.iter().map(|(key, value)| format!("{key}={value}")).collect())
    }
}

impl Value {
    /// Both as text if they differ; of lists the entries that only one of them has.
    fn difference(&self, other: &Self) -> Option<(String, String)> {
        match (self, other) {
            _ if self == other => None,
            (Self::List(one), Self::List(other)) => {
                Some((joined(one.difference(other).collect()), joined(other.difference(one).collect())))
            }
            (Self::One(one), Self::One(other)) => Some((one.clone(), other.clone())),
            // The same setting has the same form.
            _ => None,
        }
    }
}

fn joined(entries: Vec<&String>) -> String {
    let mut text = String::new();
    for (i, entry) in entries.iter().enumerate() {
        if i > 0 {
            if text.len() + entry.len() > LIST_BYTES {
                return format!("{text} and {} more", entries.len() - i);
            }
            text += ", ";
        }
        text += entry;
    }
    text
}

/// The paths of a mask. Notes an empty mask, and paths that are unknown or nested. Those that are fixed may be named:
/// the new value must be the old one.
pub(super) fn paths<'a>(
    bad: &mut Violations,
    mask: Option<&'a FieldMask>,
    changeable: &[&str],
    fixed: &[&str],
) -> &'a [String] {
    let paths = mask.map_or(&[][..], |mask| &mask.paths);
    bad.check(!paths.is_empty(), || "update_mask".into(), || "must name at least one field to change".into());
    for (i, path) in paths.iter().enumerate() {
        let is_known = changeable.iter().chain(fixed).any(|known| known == path);
        let why = || {
            let shown: String = path.chars().take(80).collect();
            format!("{shown:?} can't be changed. These fields can: {}", changeable.join(", "))
        };
        bad.check(is_known, || format!("update_mask.paths[{i}]"), why);
    }
    paths
}

/// The paths of a mask for a campaign's settings.
///
/// # Errors
/// See [`paths`].
pub(super) fn campaign_paths(mask: Option<&FieldMask>) -> Result<&[String], Vec<FieldViolation>> {
    let mut bad = Violations::default();
    let names = SETTINGS.iter().map(|setting| setting.name);
    let changeable: Vec<&str> = names.filter(|name| !FIXED.contains(name)).collect();
    let paths = paths(&mut bad, mask, &changeable, &FIXED);
    bad.finish().map(|()| paths)
}

/// The settings that a record of an import gives; `None`: all of them.
///
/// # Errors
/// One of them is unknown.
pub(super) fn given(mask: Option<&FieldMask>) -> Result<Option<&[String]>, Vec<FieldViolation>> {
    let paths = mask.map(|mask| &*mask.paths).filter(|paths| !paths.is_empty());
    let is_unknown = |path: &&String| SETTINGS.iter().all(|setting| setting.name != **path);
    match paths.unwrap_or_default().iter().find(is_unknown) {
        Some(unknown) => Err(vec![FieldViolation::new("given", format!("{unknown:?} is not a campaign setting"))]),
        None => Ok(paths),
    }
}

/// The settings of feature level 4 that have their default value.
pub(super) fn unset_since_level_4(spec: &CampaignSpec) -> Vec<String> {
    let newer = SETTINGS.iter().skip_while(|setting| setting.name != "relative_floor");
    let unset = newer.filter(|setting| (setting.value)(spec) == (setting.value)(&CampaignSpec::default()));
    unset.map(|setting| setting.name.to_owned()).collect()
}

/// `current` with the fields of a checked mask from `new`.
pub(super) fn merge(mut current: CampaignSpec, new: &CampaignSpec, paths: &[String]) -> CampaignSpec {
    for setting in SETTINGS.iter().filter(|setting| paths.iter().any(|path| path == setting.name)) {
        (setting.copy)(new, &mut current);
    }
    current
}

/// In which settings two campaigns differ.
pub(super) fn changes(before: &CampaignSpec, after: &CampaignSpec) -> Vec<FieldChange> {
    let change = |setting: &Setting| {
        let (before, after) = (setting.value)(before).difference(&(setting.value)(after))?;
        Some(FieldChange { field: setting.name.into(), before, after })
    };
    SETTINGS.iter().filter_map(change).collect()
}

/// The same differences as the change log stores them.
pub(super) fn logged(before: &CampaignSpec, after: &CampaignSpec) -> Vec<proto::FieldChange> {
    let entry = |change: FieldChange| {
        let before_hash = hash(before, &change.field);
        proto::FieldChange { field: change.field, before: change.before, after: change.after, before_hash }
    };
    changes(before, after).into_iter().map(entry).collect()
}

/// The hash of a setting's whole value. Change logs store it, so it never changes.
pub(super) fn hash(spec: &CampaignSpec, field: &str) -> u64 {
    let text = match SETTINGS.iter().find(|setting| setting.name == field).map(|setting| (setting.value)(spec)) {
        Some(Value::One(text)) => text,
        // No entry has a control character.
        Some(Value::List(entries)) => Vec::from_iter(entries).join("\n"),
        None => String::new(),
    };
    xxh3_64(text.as_bytes())
}

/// Describes how a campaign in the cluster differs from the record of an import.
pub(super) fn differences(changes: &[FieldChange]) -> String {
    let is_list = |field: &str| ["labels", "track_ids", "surfaces", "markets"].contains(&field);
    let told = changes.iter().map(|FieldChange { field, before, after }| {
        let (old, new) = (with_unit(field, before), with_unit(field, after));
        match (&**before, &**after) {
            _ if !is_list(field) => format!("`{field}` is {old} in the cluster but {new} in the import"),
            (_, "") => format!("the import removes {old} from `{field}`"),
            ("", _) => format!("the import adds {new} to `{field}`"),
            _ => format!("the import replaces {old} with {new} in `{field}`"),
        }
    });
    told.collect::<Vec<_>>().join("; ")
}

/// A setting's value as messages write it: a time as a date, a quantity with its unit, and text in quotes.
fn with_unit(field: &str, value: &str) -> String {
    match (field, value.parse::<u64>()) {
        ("start_ms" | "end_ms", Ok(ms)) => {
            prost_types::Timestamp { seconds: (ms / 1_000) as i64, nanos: (ms % 1_000) as i32 * 1_000_000 }.to_string()
        }
        _ if field.ends_with("_micros") => format!("{value} micros"),
        _ if field.ends_with("_ms") => format!("{value} ms"),
        ("owner" | "display_name" | "time_zone" | "labels" | "track_ids" | "surfaces" | "markets", _) => {
            format!("{value:?}")
        }
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use andante_api::v1;

    fn mask(names: &[&str]) -> FieldMask {
        FieldMask { paths: names.iter().map(|name| (*name).to_owned()).collect() }
    }

    #[test]
    fn a_mask_names_what_is_there() {
        assert!(campaign_paths(Some(&mask(&["budget_micros", "labels"]))).is_ok());
        assert!(campaign_paths(Some(&mask(&["name", "billable"]))).is_ok(), "their values are compared later");
        assert!(campaign_paths(None).is_err());
        for bad in [&[][..], &["tracks"], &["spec.budget_micros"], &["*"], &["labels.a"], &[""]] {
            assert!(campaign_paths(Some(&mask(bad))).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn an_import_gives_all_settings_or_those_that_it_names() {
        assert_eq!(given(None).unwrap(), None);
        assert_eq!(given(Some(&mask(&[]))).unwrap(), None);
        let named = mask(&["name", "budget_micros"]);
        assert_eq!(given(Some(&named)).unwrap(), Some(&named.paths[..]));
        assert!(given(Some(&mask(&["name", "budget"]))).is_err());
    }

    #[test]
    fn only_named_fields_change() {
        let current = CampaignSpec { budget_micros: 1, price_micros: 2, ..Default::default() };
        let new = CampaignSpec { budget_micros: 10, price_micros: 20, ..Default::default() };
        let merged = merge(current, &new, &mask(&["budget_micros"]).paths);
        assert_eq!((merged.budget_micros, merged.price_micros), (10, 2));
    }

    #[test]
    fn every_field_of_the_contract_is_a_setting() {
        let files = prost_types::FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).unwrap();
        let mut messages = files.file.iter().flat_map(|file| &file.message_type);
        let spec = messages.find(|message| message.name() == "CampaignSpec").expect("CampaignSpec is in the contract");
        let fields: Vec<&str> = spec.field.iter().map(|field| field.name()).collect();
        assert_eq!(fields, SETTINGS.map(|setting| setting.name));
        assert!(FIXED.iter().all(|name| fields.contains(name)));
    }

    #[test]
    fn what_differs_is_told_with_both_values() {
        let list = |entries: &[&str]| entries.iter().map(|entry| (*entry).to_owned()).collect::<Vec<_>>();
        let before = CampaignSpec {
            track_ids: list(&["a", "b", "c"]),
            markets: list(&["SE"]),
            labels: [("team".into(), "a".into())].into(),
            budget_micros: 5_000_000,
            billable: BillableKind::Stream.into(),
            boost_cap: 1.0,
            ..Default::default()
        };
        let after = CampaignSpec {
            track_ids: list(&["b", "d"]),
            markets: list(&["NO", "SE"]),
            labels: [].into(),
            budget_micros: 6_000_000,
            billable: BillableKind::Impression.into(),
            boost_cap: 0.5,
            ..Default::default()
        };
        let changes = changes(&before, &after);
        let told: Vec<_> = changes.iter().map(|c| (c.field.as_str(), c.before.as_str(), c.after.as_str())).collect();
        assert_eq!(
            told,
            [
                ("labels", "team=a", ""),
                ("track_ids", "a, c", "d"),
                ("markets", "", "NO"),
                ("budget_micros", "5000000", "6000000"),
                ("billable", "STREAM", "IMPRESSION"),
                ("boost_cap", "1", "0.5"),
            ]
        );
        assert_eq!(
            differences(&changes[..4]),
            "the import removes \"team=a\" from `labels`; the import replaces \"a, c\" with \"d\" in `track_ids`; the \
             import adds \"NO\" to `markets`; `budget_micros` is 5000000 micros in the cluster but 6000000 micros in \
             the import"
        );
        assert!(super::changes(&before, &before).is_empty());
    }

    #[test]
    fn a_long_list_is_cut_and_the_rest_counted() {
        let tracks: Vec<String> = (0..500).map(|i| format!("{i:064}")).collect();
        let after = CampaignSpec { track_ids: tracks, ..Default::default() };
        let changes = changes(&CampaignSpec::default(), &after);
        assert!(changes[0].after.ends_with(" and 498 more") && changes[0].after.len() <= 200, "{changes:?}");
    }
}
