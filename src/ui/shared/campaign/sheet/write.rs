//! Writes campaigns as rows that [`read`](super::read) turns back into the same settings.

use std::collections::BTreeMap;

use andante_api::{
    settings::{Kind, Setting},
    v1::{Campaign, CampaignSpec},
};

use super::{
    cell::{self, Dialect, line},
    column::{TOLD, TOLD_AFTER, VERSION, exported},
    date, list,
};
use crate::{json, look::money, time};

/// The first row of an export.
pub fn header(dialect: Dialect) -> String {
    with_told(
        exported().map(|setting| setting.columns[0].to_owned()),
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
pub fn row(campaign: &Campaign, dialect: Dialect) -> String {
    let spec = campaign.spec.clone().unwrap_or_default();
    let ledger = campaign.ledger.unwrap_or_default();
    let decimal = |number: String| number.replace('.', &dialect.decimal.to_string());
    let settings = exported().map(|setting| match (setting.kind, setting_text(&spec, setting)) {
        (Kind::Text(_) | Kind::TimeZone(_) | Kind::Tracks(_) | Kind::Targets(_) | Kind::Labels(_), text) => {
            cell::write(&text)
        }
        (Kind::Money(_) | Kind::Number(_), text) => decimal(text),
        (_, text) => text,
    });
    let told = [json::name(campaign.state()), decimal(money(ledger.settled_micros)), ledger.billed.to_string()];
    with_told(settings, told, format!("v{}@{}", campaign.etag, campaign.created_ms), dialect)
}

/// A setting as text that is read back as the same value.
pub fn setting_text(spec: &CampaignSpec, setting: &Setting) -> String {
    match setting.kind {
        Kind::TimeZone(field) if field.of(spec).is_empty() => "UTC".to_owned(),
        Kind::Targets(field) if field.of(spec).is_empty() => "all".to_owned(),
        Kind::Tracks(field) | Kind::Targets(field) => list::joined(field.of(spec)),
        Kind::Labels(field) => joined_labels(field.of(spec)),
        Kind::Start(field) | Kind::End(field) => date::write(*field.of(spec)),
        Kind::Money(field) => money(*field.of(spec)),
        Kind::Window(field) => field.of(spec).map(time::window).unwrap_or_default(),
        Kind::Number(field) => fraction(*field.of(spec)),
        Kind::Billable(_) => json::name(spec.billable()),
        Kind::Text(_) | Kind::TimeZone(_) | Kind::Plays(_) | Kind::Count(_) | Kind::Duration(_) => setting.text(spec),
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
