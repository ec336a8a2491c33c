//! Opting in or withdrawing a track, an artist or everything: the difference first, and then the change.
//!
//! The confirmation carries the selection's etag. If the selection has changed since, the visitor gets a new difference.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{GetSelectionRequest, OptInTrack, Role, SelectionAction, SelectionChange};
use andante_client::Deadlines;
use andante_ui_shared::failure::Failure;
use askama::Template;
use axum::response::{IntoResponse as _, Redirect};

use super::view::View;
use crate::{
    editing::{
        control::Errors,
        difference::{Difference, next_month, obstacle},
        require, tracks,
    },
    fields::Fields,
    visit::{Answer, Section, Visit},
};

const CALL_MAX: Duration = Duration::from_secs(90);
/// The fields that say what to change.
const ASKED: [&str; 5] = ["do", "all", "by", "track", "from"];

#[derive(Template)]
#[template(path = "editing/change.html")]
struct Page {
    title: String,
    adds: bool,
    back: String,
    hidden: Vec<(String, String)>,
    errors: Errors,
    /// Whether the visitor has confirmed, but the selection had changed since the difference was shown.
    is_outdated: bool,
    /// The title and the link of each possible start, and whether it is the chosen one.
    starts: Vec<(String, String, bool)>,
    difference: Option<Difference>,
    is_unchanged: bool,
}

pub(in crate::editing) async fn ask(visit: Visit) -> Answer {
    let query = visit.query.clone();
    Box::pin(proceed(visit, query, false)).await
}

pub(in crate::editing) async fn send(visit: Visit, form: Fields) -> Answer {
    let is_confirmed = !form.get("etag").is_empty();
    Box::pin(proceed(visit, form, is_confirmed)).await
}

/// The change that the fields ask for, with its tracks.
fn asked(view: &View, fields: &Fields) -> Result<(SelectionChange, Arc<[OptInTrack]>), Failure> {
    let filled = |name: &str| Some(fields.get(name).to_owned()).filter(|value| !value.is_empty());
    let action = match (fields.get("do"), ["all", "by", "track"].into_iter().filter_map(filled).count()) {
        ("add", 1) => SelectionAction::Add,
        ("withdraw", 1) => SelectionAction::Remove,
        _ => return Err(Failure::usage("choose an artist or a track in the catalogue")),
    };
    let change = SelectionChange {
        owner: view.owner.clone(),
        action: action.into(),
        from_next_month: fields.get("from") == "next-month",
        artists: filled("by").into_iter().collect(),
        all_tracks: filled("all").is_some(),
        ..SelectionChange::default()
    };
    Ok((change, filled("track").into_iter().map(|track| OptInTrack { track, artist: String::new() }).collect()))
}

async fn proceed(mut visit: Visit, fields: Fields, is_confirmed: bool) -> Answer {
    require(&visit, Role::Campaign)?;
    visit.client = visit.client.with_deadlines(Deadlines::each(CALL_MAX));
    let view = View::of(&fields, &visit.info.owners);
    let (change, named) = asked(&view, &fields)?;
    let adds = change.action() == SelectionAction::Add;
    let mut errors = Errors::default();
    let mut is_outdated = false;
    if is_confirmed {
        let confirmed = SelectionChange { etag: fields.get("etag").to_owned(), ..change.clone() };
        match visit.client.change_selection(confirmed, Arc::clone(&named)).await.map_err(Failure::from) {
            Ok(_) => {
                let when = if change.from_next_month { "-later" } else { "" };
                let done = view.fields().with("done", &format!("{}{when}", fields.get("do"))).link("/catalogue");
                return Ok(Redirect::to(&done).into_response());
            }
            Err(failure) if visit.query.wants_json() => return Err(failure.into()),
            Err(failure) if failure.code() == Some("ABORTED") => is_outdated = true,
            Err(failure) => add_failure(&mut errors, &failure),
        }
    }
    let request = GetSelectionRequest { owner: view.owner.clone() };
    let selection = visit.client.get_selection(request).await?.selection.unwrap_or_default();
    let change = SelectionChange { dry_run: true, ..change };
    let answer = match visit.client.change_selection(change.clone(), Arc::clone(&named)).await.map_err(Failure::from) {
        Ok(answer) => Some(answer),
        Err(failure) if visit.query.wants_json() => return Err(failure.into()),
        Err(failure) => {
            errors = Errors::default();
            match obstacle(&selection).filter(|_| adds) {
                Some(why) => errors.add("", &why),
                None => add_failure(&mut errors, &failure),
            }
            None
        }
    };
    let difference = match &answer {
        Some(answer) => Some(Box::pin(Difference::new(&visit, &change, &named, answer)).await),
        None => None,
    };
    let subject = subject(&visit, &fields).await;
    let repeated = ASKED.into_iter().fold(view.fields(), |all, name| all.with(name, fields.get(name)));
    let start = |title: String, from: &str| {
        let is_chosen = change.from_next_month != from.is_empty();
        (title, repeated.with("from", from).link("/catalogue/change"), is_chosen)
    };
    let etag = answer.as_ref().and_then(|answer| answer.before.clone()).unwrap_or_default().etag;
    let page = Page {
        title: format!("{} {subject}", if adds { "Opt in" } else { "Withdraw" }),
        adds,
        back: view.link(),
        hidden: repeated.with("etag", &etag).0,
        errors,
        is_outdated,
        starts: vec![start("At once".into(), ""), start(format!("From {}", next_month(&selection)), "next-month")],
        difference,
        is_unchanged: answer.as_ref().is_some_and(|answer| answer.is_unchanged),
    };
    Ok(visit.show(Section::Catalogue, &page.title, &page, &answer))
}

/// The change has no inputs, so the names of the API's fields would mean nothing here.
fn add_failure(errors: &mut Errors, failure: &Failure) {
    match failure.violations() {
        [] => errors.add("", failure.message()),
        violations => violations.iter().for_each(|(_, why)| errors.add("", why)),
    }
}

/// What is opted in or withdrawn, in words.
async fn subject(visit: &Visit, fields: &Fields) -> String {
    match (fields.get("by"), fields.get("track")) {
        ("", "") => "everything".to_owned(),
        ("", id) => {
            let track = tracks::read(visit, &[id.to_owned()]).await.unwrap_or_default().pop().unwrap_or_default();
            tracks::named(id, &track.title, &track.artist)
        }
        (artist, _) => artist.to_owned(),
    }
}
