//! Writes campaigns as rows that [`read`](super::read) turns back into the same settings.

use std::collections::BTreeMap;

use andante_api::v1::{Campaign, CampaignSpec};

use super::{
    cell::{self, Dialect, line},
    column::{SETTINGS, TOLD, TOLD_AFTER, VERSION},
    date, list,
};
use crate::shared::{json, look::money, time};

/// The first row of an export.
pub(crate) fn header(dialect: Dialect) -> String {
    with_told(
        SETTINGS.iter().map(|(column, _)| (*column).to_owned()),
        TOLD.map(str::to_owned),
        VERSION.to_owned(),
        dialect,
    )
}

fn with_told(
    settings: impl Iterator<Item = String>,
    told: [String; TOLD.len()],
    version: String,
    dialect: Dialect,
) -> String {
    let mut cells: Vec<String> = settings.collect();
    cells.splice(TOLD_AFTER..TOLD_AFTER, told);
    cells.push(version);
    line(cells, dialect)
}

/// The row of a campaign.
pub(crate) fn row(campaign: &Campaign, dialect: Dialect) -> String {
    let (spec, ledger) = (campaign.spec.clone().unwrap_or_default(), campaign.ledger.unwrap_or_default());
    let decimal = |number: String| number.replace('.', &dialect.decimal.to_string());
    let settings = SETTINGS.iter().map(|(_, field)| match (*field, setting_text(&spec, field)) {
        ("name" | "display_name" | "owner" | "time_zone", text) => cell::write(&text),
        ("track_ids" | "markets" | "surfaces" | "labels", text) => cell::write(&text),
        ("budget_micros" | "price_micros" | "daily_cap_micros", text) => decimal(text),
        ("relevance_floor" | "relative_floor" | "boost_cap" | "expected_billable_share", text) => decimal(text),
        (_, text) => text,
    });
    let told = [json::name(campaign.state()), decimal(money(ledger.settled_micros)), ledger.billed.to_string()];
    with_told(settings, told, format!("v{}@{}", campaign.etag, campaign.created_ms), dialect)
}

/// A setting as text that is read back as the same value.
pub(crate) fn setting_text(spec: &CampaignSpec, field: &str) -> String {
    match field {
        "name" => spec.name.clone(),
        "owner" => spec.owner.clone(),
        "track_ids" => list::joined(&spec.track_ids),
        "markets" if spec.markets.is_empty() => "all".to_owned(),
        "markets" => list::joined(&spec.markets),
        "surfaces" if spec.surfaces.is_empty() => "all".to_owned(),
        "surfaces" => list::joined(&spec.surfaces),
        "start_ms" => date::write(spec.start_ms),
        "end_ms" => date::write(spec.end_ms),
        "budget_micros" => money(spec.budget_micros),
        "price_micros" => money(spec.price_micros),
        "billable" => json::name(spec.billable()),
        "min_stream_ms" => spec.min_stream_ms.to_string(),
        "hold_ms" => spec.hold_ms.to_string(),
        "relevance_floor" => fraction(spec.relevance_floor),
        "relative_floor" => fraction(spec.relative_floor),
        "boost_cap" => fraction(spec.boost_cap),
        "frequency_cap" => spec.frequency_cap.to_string(),
        "frequency_window_ms" => spec.frequency_window_ms.to_string(),
        "expected_billable_share" => fraction(spec.expected_billable_share),
        "display_name" => spec.display_name.clone(),
        "daily_cap_micros" => money(spec.daily_cap_micros),
        "time_zone" if spec.time_zone.is_empty() => "UTC".to_owned(),
        "time_zone" => spec.time_zone.clone(),
        "goal_plays" => spec.goal_plays.to_string(),
        "daily_cap_plays" => spec.daily_cap_plays.to_string(),
        "late_window_ms" => spec.late_window_ms.map(time::window).unwrap_or_default(),
        _ => joined_labels(&spec.labels),
    }
}

/// A number that is read back: `1,125` could be a thousand, `1,1250` can't.
fn fraction(number: f64) -> String {
    let text = number.to_string();
    let is_doubtful = !text.starts_with('0') && text.split_once('.').is_some_and(|(_, decimals)| decimals.len() == 3);
    if is_doubtful { text + "0" } else { text }
}

fn joined_labels(labels: &BTreeMap<String, String>) -> String {
    if labels.is_empty() {
        return "none".to_owned();
    }
    let separates = |text: &String| text.contains([',', ';']) || text.starts_with(['{', '[']);
    if labels.iter().any(|(key, value)| separates(key) || separates(value)) {
        return serde_json::json!(labels).to_string();
    }
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join("; ")
}
