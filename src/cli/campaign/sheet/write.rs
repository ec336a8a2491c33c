//! Writes campaigns as rows that [`read`](super::read) turns back into the same settings.

use std::collections::BTreeMap;

use andante_api::v1::Campaign;

use super::{
    cell::{self, Dialect, line},
    column::{SETTINGS, TOLD, TOLD_AFTER, VERSION},
    date, list,
};
use crate::{json, look::money, time};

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
    let settings = SETTINGS.iter().map(|(_, field)| match *field {
        "name" => cell::write(&spec.name),
        "owner" => cell::write(&spec.owner),
        "track_ids" => cell::write(&list::joined(&spec.track_ids)),
        "markets" if spec.markets.is_empty() => "all".to_owned(),
        "markets" => cell::write(&list::joined(&spec.markets)),
        "surfaces" if spec.surfaces.is_empty() => "all".to_owned(),
        "surfaces" => cell::write(&list::joined(&spec.surfaces)),
        "start_ms" => date::write(spec.start_ms),
        "end_ms" => date::write(spec.end_ms),
        "budget_micros" => decimal(money(spec.budget_micros)),
        "price_micros" => decimal(money(spec.price_micros)),
        "billable" => json::name(spec.billable()),
        "min_stream_ms" => spec.min_stream_ms.to_string(),
        "hold_ms" => spec.hold_ms.to_string(),
        "relevance_floor" => decimal(fraction(spec.relevance_floor)),
        "relative_floor" => decimal(fraction(spec.relative_floor)),
        "boost_cap" => decimal(fraction(spec.boost_cap)),
        "frequency_cap" => spec.frequency_cap.to_string(),
        "frequency_window_ms" => spec.frequency_window_ms.to_string(),
        "expected_billable_share" => decimal(fraction(spec.expected_billable_share)),
        "display_name" => cell::write(&spec.display_name),
        "daily_cap_micros" => decimal(money(spec.daily_cap_micros)),
        "time_zone" if spec.time_zone.is_empty() => "UTC".to_owned(),
        "time_zone" => cell::write(&spec.time_zone),
        "goal_plays" => spec.goal_plays.to_string(),
        "daily_cap_plays" => spec.daily_cap_plays.to_string(),
        "late_window_ms" => spec.late_window_ms.map(time::window).unwrap_or_default(),
        _ => cell::write(&joined_labels(&spec.labels)),
    });
    let told = [json::name(campaign.state()), decimal(money(ledger.settled_micros)), ledger.billed.to_string()];
    with_told(settings, told, format!("v{}@{}", campaign.etag, campaign.created_ms), dialect)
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
