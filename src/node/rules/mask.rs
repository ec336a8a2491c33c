//! Settings by their names: which of them an update changes, and in which two campaigns differ.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::{
    settings::{self, Kind, Presence, SETTINGS, Setting},
    v1::{CampaignSpec, FieldChange},
};
use andante_base::words;
use andante_campaign::proto;
use prost_types::FieldMask;
use tonic_types::FieldViolation;
use xxhash_rust::xxh3::xxh3_64;

use super::validate::Violations;

/// Bytes of a list's entries in one side of a [`FieldChange`]; the others are counted.
const LIST_BYTES: usize = 180;

/// The last feature level whose settings every client knows.
const LEVEL_OF_ALL_CLIENTS: u32 = 3;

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
pub fn paths<'a>(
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
pub fn campaign_paths(mask: Option<&FieldMask>) -> Result<&[String], Vec<FieldViolation>> {
    let mut bad = Violations::default();
    let fields = |is_fixed: bool| -> Vec<&str> {
        let settings = SETTINGS.iter().filter(|setting| (setting.presence == Presence::Fixed) == is_fixed);
        settings.map(|setting| setting.field).collect()
    };
    let paths = paths(&mut bad, mask, &fields(false), &fields(true));
    bad.finish().map(|()| paths)
}

/// The settings that a record of an import gives; `None`: all of them.
///
/// # Errors
/// One of them is unknown.
pub fn given(mask: Option<&FieldMask>) -> Result<Option<&[String]>, Vec<FieldViolation>> {
    let paths = mask.map(|mask| &*mask.paths).filter(|paths| !paths.is_empty());
    match paths.unwrap_or_default().iter().find(|path| settings::named(path).is_none()) {
        Some(unknown) => Err(vec![FieldViolation::new("given", format!("{unknown:?} is not a campaign setting"))]),
        None => Ok(paths),
    }
}

/// The settings that an older client cannot send, and for which this message has no value.
pub fn absent_newer(spec: &CampaignSpec) -> Vec<String> {
    let absent = SETTINGS.iter().filter(|setting| setting.level > LEVEL_OF_ALL_CLIENTS && !setting.is_given(spec));
    absent.map(|setting| setting.field.to_owned()).collect()
}

/// `current` with the fields of a checked mask from `new`.
pub fn merge(mut current: CampaignSpec, new: &CampaignSpec, paths: &[String]) -> CampaignSpec {
    for setting in paths.iter().filter_map(|path| settings::named(path)) {
        (setting.copy)(new, &mut current);
    }
    current
}

/// In which settings two campaigns differ. Of a list, a change has the entries that only one of them has.
pub fn changes(before: &CampaignSpec, after: &CampaignSpec) -> Vec<FieldChange> {
    let change = |setting: &Setting| {
        let (before, after) = match [before, after].map(|spec| setting.entries(spec).map(BTreeSet::from_iter)) {
            [Some(old), Some(new)] => (old != new)
                .then(|| (joined(old.difference(&new).collect()), joined(new.difference(&old).collect())))?,
            _ => Some((setting.text(before), setting.text(after))).filter(|(old, new)| old != new)?,
        };
        Some((setting.number, FieldChange { field: setting.field.into(), before, after }))
    };
    BTreeMap::from_iter(SETTINGS.iter().filter_map(change)).into_values().collect()
}

/// The same differences as the change log stores them.
pub fn logged(before: &CampaignSpec, after: &CampaignSpec) -> Vec<proto::FieldChange> {
    let entry = |change: FieldChange| {
        let before_hash = hash(before, &change.field);
        proto::FieldChange { field: change.field, before: change.before, after: change.after, before_hash }
    };
    changes(before, after).into_iter().map(entry).collect()
}

/// The hash of a setting's whole value. Change logs store it, so it never changes.
pub fn hash(spec: &CampaignSpec, field: &str) -> u64 {
    xxh3_64(settings::named(field).map(|setting| setting.text(spec)).unwrap_or_default().as_bytes())
}

/// Describes how a campaign in the cluster differs from the record of an import.
pub fn differences(changes: &[FieldChange]) -> String {
    let told = changes.iter().filter_map(|FieldChange { field, before, after }| {
        let setting = settings::named(field)?;
        let is_quoted = setting.kind.is_list() || matches!(setting.kind, Kind::Text(_));
        let shown = |text| if is_quoted { format!("{text:?}") } else { words::value(setting, text) };
        let title = setting.title();
        let old = shown(before);
        let new = shown(after);
        Some(match (&**before, &**after) {
            _ if !setting.kind.is_list() => format!("the {title} is {old} now but {new} in the import"),
            (_, "") => format!("the import removes {old} from the {title}"),
            ("", _) => format!("the import adds {new} to the {title}"),
            _ => format!("the import replaces {old} with {new} in the {title}"),
        })
    });
    told.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::BillableKind;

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
            "the import removes \"team=a\" from the tags; the import replaces \"a, c\" with \"d\" in the tracks; the \
             import adds \"NO\" to the markets; the budget is 5.00 now but 6.00 in the import"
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
