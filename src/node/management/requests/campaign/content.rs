//! What a write request asks for, as the book remembers it beside the request's id.

use std::mem;

use andante_rules::mask;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

use andante_api::{
    settings::{Kind, SETTINGS},
    v1,
};
use andante_campaign::proto::Content;

/// The settings that a caller gives, as sent: neither defaults matter nor what they are merged with. `paths`: only
/// these are given; `None`: all.
pub(super) fn of(spec: &v1::CampaignSpec, paths: Option<&[String]>) -> Content {
    let mut given = match paths {
        Some(paths) => mask::merge(v1::CampaignSpec::default(), spec, paths),
        None => spec.clone(),
    };
    for setting in SETTINGS {
        if let Kind::Tracks(list) | Kind::Targets(list) = setting.kind {
            list.of_mut(&mut given).sort_unstable();
        }
    }
    let start_ms = mem::take(&mut given.start_ms);
    let end_ms = mem::take(&mut given.end_ms);
    let mut names: Vec<&str> = paths.unwrap_or_default().iter().map(String::as_str).collect();
    names.sort_unstable();
    names.dedup();
    let mut bytes = given.encode_to_vec();
    bytes.extend(names.join(",").into_bytes());
    Content { hash: xxh3_64(&bytes), start_ms, end_ms, asked_ms: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec() -> v1::CampaignSpec {
        v1::CampaignSpec {
            name: "c".into(),
            track_ids: vec!["a".into(), "b".into()],
            end_ms: 900,
            budget_micros: 5,
            ..Default::default()
        }
    }

    fn update(spec: &v1::CampaignSpec, paths: &[&str]) -> Content {
        let paths: Vec<String> = paths.iter().map(|path| (*path).to_owned()).collect();
        of(spec, Some(&paths))
    }

    #[test]
    fn the_same_settings_in_another_order_are_the_same() {
        let turned = v1::CampaignSpec { track_ids: vec!["b".into(), "a".into()], ..spec() };
        assert_eq!(of(&turned, None), of(&spec(), None));
        let update = |paths: [&str; 2]| update(&spec(), &paths);
        assert_eq!(update(["budget_micros", "end_ms"]), update(["end_ms", "budget_micros"]));
    }

    #[test]
    fn another_value_or_another_field_is_something_else() {
        let other = v1::CampaignSpec { budget_micros: 6, ..spec() };
        assert_ne!(of(&other, None), of(&spec(), None));
        assert_ne!(update(&other, &["budget_micros"]), update(&spec(), &["budget_micros"]));
        assert_ne!(update(&spec(), &["price_micros"]), update(&spec(), &["frequency_cap"]), "both become 0");
        assert_eq!(update(&other, &["price_micros"]), update(&spec(), &["price_micros"]), "the budget is not given");
    }

    #[test]
    fn times_are_told_apart_from_the_rest() {
        let later = v1::CampaignSpec { end_ms: 901, ..spec() };
        assert_eq!(of(&later, None), Content { end_ms: 901, ..of(&spec(), None) });
        assert_eq!(update(&later, &["budget_micros"]).end_ms, 0);
    }

    /// A campaign with all the settings of feature level 4.
    fn full() -> v1::CampaignSpec {
        let list = |entries: &[&str]| entries.iter().map(|entry| (*entry).to_owned()).collect();
        #[allow(clippy::needless_update, reason = "later settings stay unset")]
        v1::CampaignSpec {
            name: "spring".into(),
            owner: "Fjörd".into(),
            labels: [("a".into(), "z".into()), ("a-b".into(), String::new())].into(),
            track_ids: list(&["t2", "t1"]),
            surfaces: list(&["radio", "mix"]),
            markets: list(&["SE", "NO"]),
            start_ms: 1_767_600_000_000,
            end_ms: 1_770_192_000_123,
            budget_micros: 500_000_001,
            price_micros: 20_000,
            billable: v1::BillableKind::Impression.into(),
            min_stream_ms: 30_500,
            hold_ms: 2_700_000,
            relevance_floor: 1.0 / 3.0,
            boost_cap: 2.0,
            frequency_cap: Some(3),
            frequency_window_ms: 86_400_000,
            expected_billable_share: 1e-7,
            relative_floor: 1.125,
            daily_cap_micros: 20_000_000,
            time_zone: "Europe/Oslo".into(),
            goal_plays: 9,
            daily_cap_plays: 4,
            display_name: "Spring Single".into(),
            late_window_ms: Some(0),
            ..Default::default()
        }
    }

    /// The book stores these hashes, so a repeated request must get the same one from every later program.
    #[test]
    fn the_hash_of_a_request_never_changes() {
        let hashes = [of(&full(), None), update(&full(), &["track_ids", "labels", "end_ms", "late_window_ms"])];
        assert_eq!(hashes.map(|content| content.hash), [0x94702587a6e1d12c, 0x36908eb2e712e279]);
    }

    /// Change logs store these texts and hashes, and an import compares the hashes with those of its file.
    #[test]
    fn what_a_change_log_stores_never_changes() {
        let logged = |before, after| {
            let line = |change: andante_campaign::proto::FieldChange| {
                format!("{} {:?} {:?} {:016x}\n", change.field, change.before, change.after, change.before_hash)
            };
            mask::logged(before, after).into_iter().map(line).collect::<String>()
        };
        let full = full();
        // A stored campaign always states its frequency cap.
        let empty = v1::CampaignSpec { frequency_cap: Some(0), ..Default::default() };
        let expected = r#"name "spring" "" 3ee0b778864f0fbb
owner "Fjörd" "" a2bc3bf98d01fa37
labels "a-b=, a=z" "" 93184d64d87b158a
track_ids "t1, t2" "" f1ccc23e92180db7
surfaces "mix, radio" "" a0c88677bd237486
markets "NO, SE" "" 77927a974f30ab60
start_ms "1767600000000" "0" c8df5b20c8260669
end_ms "1770192000123" "0" 94e9868019610f76
budget_micros "500000001" "0" ef08c3a67d3bce0e
price_micros "20000" "0" 93ee7a7d7075cdc6
billable "IMPRESSION" "UNSPECIFIED" ffc3a7f88d7a794d
min_stream_ms "30500" "0" d98f1ba04c040520
hold_ms "2700000" "0" 12d5bcd0b1d2c7d7
relevance_floor "0.3333333333333333" "0" ef322a9902100d81
boost_cap "2" "0" fb95a7322f5da314
frequency_cap "3" "0" 7324dc1e7e9474f0
frequency_window_ms "86400000" "0" ec313eab0c30aab0
expected_billable_share "0.0000001" "0" d7c757fecc5c277f
relative_floor "1.125" "0" 85acdf9e573bd778
daily_cap_micros "20000000" "0" f43c5e006c3c6baf
time_zone "Europe/Oslo" "" 944d5fee619c6bae
goal_plays "9" "0" 28353a066812b268
daily_cap_plays "4" "0" e28911027fcf803f
display_name "Spring Single" "" 13d31614f35460ae
late_window_ms "0" "" 1982e3a7bb241055
"#;
        assert_eq!(logged(&full, &empty), expected);
        let unset = ["track_ids", "late_window_ms", "billable", "boost_cap"].map(|field| mask::hash(&empty, field));
        assert_eq!(unset, [0x2d06800538d394c2, 0x2d06800538d394c2, 0xb9014ee11c593af7, 0x1982e3a7bb241055]);
    }
}
