//! A campaign's settings and key figures in words.

use andante_api::v1::{BillableKind, Campaign, CampaignSpec};

use crate::{
    console::{
        chart::Unit,
        text::{self, count},
    },
    shared::{
        campaign::list::progress,
        look::{counted, of_plan},
        time::{length, window},
    },
};

/// The entries of a list that the page shows. The form has all of them.
const ENTRIES_SHOWN: usize = 12;

/// Each key figure with its title and a remark.
pub(super) fn figures(campaign: &Campaign, spec: &CampaignSpec, unit: Unit) -> Vec<(&'static str, String, String)> {
    let (ledger, (delivered, planned)) = (campaign.ledger.unwrap_or_default(), progress(campaign));
    let of_budget = format!("of {}", unit.show(spec.budget_micros.max(spec.goal_plays)));
    let pace = if planned < spec.price_micros.max(1) {
        "No delivery is due yet".to_owned()
    } else {
        format!("{} of it is reached", of_plan(delivered, planned))
    };
    let mut figures = vec![
        (unit.verb(), unit.show(delivered), of_budget),
        ("Plan so far", unit.show_about(planned), pace),
        ("Streams", count(ledger.streams), String::new()),
        ("Skips", count(ledger.skips), String::new()),
        ("Saves", count(ledger.saves), String::new()),
    ];
    if spec.billable() == BillableKind::Impression {
        figures.insert(2, ("Impressions", count(ledger.impressions), String::new()));
    }
    if spec.goal_plays == 0 {
        figures.insert(2, ("Reserved", unit.show(ledger.open_micros), "for upcoming plays".into()));
    }
    if ledger.credited_micros > 0 {
        figures.push(("Credited", unit.show(ledger.credited_micros), counted(ledger.reversed, "reversed play")));
    }
    figures
}

/// Each setting with its title.
pub(super) fn settings(spec: &CampaignSpec, unit: Unit) -> Vec<(&'static str, String)> {
    let billed = if spec.billable() == BillableKind::Impression { "impression" } else { "stream" };
    let labels: Vec<String> = spec.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let or_none = |is_set: bool, text: String| if is_set { text } else { "none".to_owned() };
    let daily_cap = spec.daily_cap_micros.max(spec.daily_cap_plays);
    let placements = counted(spec.frequency_cap.into(), "placement");
    let frequency_cap = format!("{placements} per listener in {}", length(spec.frequency_window_ms));
    let mut rows = match unit {
        Unit::Plays => vec![("Goal", format!("{}, each counted as one {billed}", unit.show(spec.goal_plays)))],
        Unit::Money(_) => vec![
            ("Budget", unit.show(spec.budget_micros)),
            ("Price", format!("{} per {billed}", unit.show(spec.price_micros))),
        ],
    };
    rows.extend([
        ("Daily cap", or_none(daily_cap > 0, unit.show(daily_cap))),
        ("Start", text::time(spec.start_ms, &spec.time_zone)),
        ("End", text::time(spec.end_ms, &spec.time_zone)),
        ("Time zone", if spec.time_zone.is_empty() { "UTC".into() } else { spec.time_zone.clone() }),
        ("Tracks", entries(&spec.track_ids, "none")),
        ("Surfaces", entries(&spec.surfaces, "all")),
        ("Markets", entries(&spec.markets, "all")),
        ("Labels", entries(&labels, "none")),
        ("Frequency cap", or_none(spec.frequency_cap > 0, frequency_cap)),
        ("Relevance floor", or_none(spec.relevance_floor > 0.0, spec.relevance_floor.to_string())),
        ("Relative floor", or_none(spec.relative_floor > 0.0, format!("{} times the typical", spec.relative_floor))),
        ("Boost cap", spec.boost_cap.to_string()),
        ("Minimum stream", length(spec.min_stream_ms)),
        ("Hold time", length(spec.hold_ms)),
        ("Late window", window(spec.late_window_ms.unwrap_or(0))),
    ]);
    rows
}

fn entries(list: &[String], if_empty: &str) -> String {
    match list.split_at(list.len().min(ENTRIES_SHOWN)) {
        ([], _) => if_empty.to_owned(),
        (shown, []) => shown.join(", "),
        (shown, rest) => format!("{} and {} more", shown.join(", "), rest.len()),
    }
}
