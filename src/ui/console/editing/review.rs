//! The review of a new or changed campaign, with its warnings and its forecast.

use andante_api::{
    settings::{Group, Kind, SETTINGS, Setting},
    v1::{Campaign, CampaignSpec, Track},
};
use andante_ui_shared::look::first_of;
use askama::Template;
use serde_json::json;

use super::{
    control::{Errors, Message},
    draft::{Context, Draft, Plan},
    forecast::Panel,
    inputs::Place,
    tracks, words,
};
use crate::{
    text,
    visit::{Answer, Section, Visit},
};

/// The tracks that a cell names.
const TRACKS_SHOWN: usize = 30;

#[derive(Template)]
#[template(path = "editing/review.html")]
struct Page {
    place: Place,
    hidden: Vec<(String, String)>,
    errors: Errors,
    rows: Vec<Row>,
    warnings: Vec<Message>,
    forecast: Panel,
    command: String,
}

struct Row {
    label: &'static str,
    before: String,
    after: String,
    /// The tracks that the campaign gains and loses.
    detail: String,
}

/// What the confirmation of a review repeats.
pub(super) struct Attempt<'a> {
    pub(super) request_id: String,
    /// Why the last attempt to apply the change has failed.
    pub(super) errors: Errors,
    pub(super) context: Context<'a>,
}

pub(super) async fn show(
    visit: &Visit,
    draft: &Draft,
    plan: &Plan,
    current: Option<&Campaign>,
    Attempt { request_id, errors, context }: Attempt<'_>,
) -> Answer {
    let before = current.and_then(|campaign| campaign.spec.as_ref());
    let after = &plan.review.spec;
    let ids = [before.map(|spec| spec.track_ids.clone()).unwrap_or_default(), after.track_ids.clone()].concat();
    let (known, forecast) =
        tokio::join!(Box::pin(tracks::read(visit, &ids)), Box::pin(Panel::of_draft(visit, draft, context)));
    let mut warnings = plan.review.warnings.clone();
    if before.is_some_and(|before| before.time_zone != after.time_zone) {
        let [start, end] = [after.start_ms, after.end_ms].map(|ms| text::time(ms, &after.time_zone));
        warnings.push(format!("a new time zone does not move the campaign. It runs from {start} to {end}"));
    }
    if before.is_none() && after.start_ms < context.origin_ms {
        warnings.push("the first day is in the past, so the campaign begins behind its plan".to_owned());
    }
    let repeated = [("reviewed-at".to_owned(), context.origin_ms.to_string()), ("request-id".to_owned(), request_id)];
    let page = Page {
        place: Place::of(draft),
        hidden: [draft.typed.0.clone(), draft.hidden(), repeated.to_vec()].concat(),
        errors,
        rows: rows(plan, before, &known.unwrap_or_default(), context.currency),
        warnings: Message::all(&warnings),
        forecast,
        command: plan.command(before.is_none()).line(),
    };
    let warnings: Vec<String> = warnings.iter().map(|why| text::sentence(why)).collect();
    let data = json!({
        "spec": after,
        "changes": plan.review.changes,
        "warnings": warnings,
        "command": page.command,
        "forecast": page.forecast.answer,
    });
    Ok(visit.show(Section::Campaigns, &format!("Review: {}", page.place.title), &page, &data))
}

/// The settings of a new campaign, or those that an edit changes.
fn rows(plan: &Plan, before: Option<&CampaignSpec>, known: &[Track], currency: &str) -> Vec<Row> {
    let after = &plan.review.spec;
    let is_listed = |setting: &&Setting| match setting.group {
        _ if before.is_some() => plan.review.changes.iter().any(|change| change.field == setting.field),
        Group::More => plan.touched.contains(setting),
        _ => setting.applies_to(after),
    };
    let shown = |setting: &Setting, spec: &CampaignSpec| match setting.kind {
        Kind::Tracks(_) => titles(&spec.track_ids, &[], known),
        Kind::Start(_) if before.is_none() && plan.given.start_ms == 0 => "At once".to_owned(),
        _ => words::shown(setting, spec, currency),
    };
    let row = |setting: &Setting| Row {
        label: words::label(setting),
        before: before.map(|before| shown(setting, before)).unwrap_or_default(),
        after: shown(setting, after),
        detail: match (setting.kind, before) {
            (Kind::Tracks(_), Some(before)) => difference(&before.track_ids, &after.track_ids, known),
            _ => String::new(),
        },
    };
    SETTINGS.iter().filter(is_listed).map(row).collect()
}

/// The tracks that are not among `except`, by their titles and artists.
fn titles(ids: &[String], except: &[String], known: &[Track]) -> String {
    let title = |id: &String| match known.iter().find(|track| track.track_id == *id) {
        Some(track) => tracks::named(id, &track.title, &track.artist),
        None => id.clone(),
    };
    first_of(&ids.iter().filter(|id| !except.contains(id)).map(title).collect::<Vec<_>>(), TRACKS_SHOWN)
}

fn difference(before: &[String], after: &[String], known: &[Track]) -> String {
    let parts = [("Added", titles(after, before, known)), ("Removed", titles(before, after, known))];
    let parts = parts.into_iter().filter(|(_, tracks)| !tracks.is_empty());
    parts.map(|(what, tracks)| format!("{what}: {tracks}")).collect::<Vec<_>>().join("\n")
}
