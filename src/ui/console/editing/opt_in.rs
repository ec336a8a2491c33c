//! Changing a selection with a file: the difference first, and then the change.
//!
//! The difference's form carries the selection's etag and a fingerprint of the file and the options. The change is made
//! only if both are still the same. Otherwise the visitor gets a new difference.

use std::{path::Path, sync::Arc, time::Duration};

use andante_api::v1::{GetSelectionRequest, OptInTrack, Role, SelectionAction, SelectionChange, SelectionDifference};
use andante_campaign::token::campaign_key;
use andante_client::Deadlines;
use andante_files::sheet;
use andante_ui_shared::{
    failure::Failure,
    input::unread,
    opt_in::{self, columns::ListReading, file::Listed},
};
use askama::Template;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::{
    control::{Control, Errors, Input, Message},
    difference::{Difference, LISTED_MAX, obstacle},
    require,
    upload::sent::File,
};
use crate::{
    fields::link,
    visit::{Answer, Section, Visit},
};

/// The largest file, and the most text that a workbook may have. Either holds 100,000 tracks with their artists.
const FILE_BYTES_MAX: usize = 8 << 20;
const TEXT_BYTES_MAX: u64 = 16 << 20;
const TITLE: &str = "Opt in from a file";
const CALL_MAX: Duration = Duration::from_secs(90);
const ACTIONS: [(&str, &str, SelectionAction); 3] = [
    ("replace", "Opt in only these", SelectionAction::Replace),
    ("add", "Opt in these as well", SelectionAction::Add),
    ("withdraw", "Withdraw them", SelectionAction::Remove),
];
const STARTS: [(&str, &str); 2] = [("now", "Now"), ("next-month", "Next month")];

type Sent = super::upload::sent::Sent<FILE_BYTES_MAX>;

#[derive(Template)]
#[template(path = "editing/opt_in.html")]
struct Page<'a> {
    sent: &'a Sent,
    errors: Errors,
    controls: Vec<Control>,
    catalogue_link: String,
    /// Why no track can be opted in. It is empty if nothing prevents that.
    obstacle: String,
    may_change: bool,
    outcome: Option<Outcome>,
}

/// What a change has done or would do.
struct Outcome {
    answer: SelectionDifference,
    difference: Difference,
    is_applied: bool,
    /// Whether the visitor wanted the change, but something had changed since the difference was shown.
    is_outdated: bool,
    etag: String,
    fingerprint: String,
    notes: Vec<Message>,
}

impl Page<'_> {
    fn is_applied(&self) -> bool {
        self.outcome.as_ref().is_some_and(|outcome| outcome.is_applied)
    }
}

pub(super) async fn ask(visit: Visit) -> Answer {
    require(&visit, Role::Reader)?;
    let owner = match (visit.query.get("owner"), &visit.info.owners[..]) {
        ("", [only]) => only.clone(),
        (given, _) => given.to_owned(),
    };
    let sent = Sent { fields: visit.query.with("owner", &owner), ..Sent::default() };
    let selection = match owner.is_empty() {
        true => None,
        false => visit.client.get_selection(GetSelectionRequest { owner }).await?.selection,
    };
    let obstacle = selection.as_ref().and_then(obstacle).unwrap_or_default();
    let page = Page { may_change: visit.may(Role::Campaign), obstacle, ..page(&sent, Errors::default()) };
    Ok(visit.show(Section::Catalogue, TITLE, &page, &serde_json::json!({"selection": selection})))
}

pub(super) async fn send(mut visit: Visit, sent: Sent) -> Answer {
    require(&visit, Role::Campaign)?;
    visit.client = visit.client.with_deadlines(Deadlines::each(CALL_MAX));
    let mut errors = Errors::default();
    let mut outcome = None;
    let reading = ListReading::typed(sent.fields.get("map-column"), sent.fields.get("sheet"));
    match (&sent.file, asked(&sent), reading) {
        _ if sent.is_too_large => {
            let larger = format!("the file is larger than {} MiB", FILE_BYTES_MAX >> 20);
            errors.add("file", &format!("{larger}, so split it.\nThe command `andante opt-in` reads larger files"));
        }
        (None, ..) => errors.add("file", "choose a file"),
        (_, Err((input, why)), _) => errors.add(input, &why),
        (.., Err(why)) => errors.add("map-column", &why),
        (Some(file), Ok(asked), Ok(reading)) => match Box::pin(change(&visit, &sent, file, asked, reading)).await {
            Ok(done) => outcome = Some(done),
            Err(failure) if visit.query.wants_json() || failure.code() == Some("UNAUTHENTICATED") => {
                return Err(failure.into());
            }
            Err(failure) if failure.violations().is_empty() => errors.add("", failure.message()),
            Err(failure) => failure.violations().iter().for_each(|(field, why)| {
                let input = ["owner", "markets", "surfaces"].into_iter().find(|input| input == field);
                errors.add(input.unwrap_or_default(), &format!("{}: {why}", field.replace('_', " ")));
            }),
        },
    }
    if visit.query.wants_json() && outcome.is_none() {
        return Err(errors.into_failure().into());
    }
    let answer = outcome.as_ref().map(|outcome| outcome.answer.clone());
    Ok(visit.show(Section::Catalogue, TITLE, &Page { outcome, ..page(&sent, errors) }, &answer))
}

fn page(sent: &Sent, errors: Errors) -> Page<'_> {
    let actions = ACTIONS.map(|(value, title, _)| (value.to_owned(), title.to_owned())).to_vec();
    let starts = STARTS.map(|(value, title)| (value.to_owned(), title.to_owned())).to_vec();
    let controls = [
        ("action", "What to do with its tracks", "", Input::Choice(actions)),
        ("from", "From", "", Input::Choice(starts)),
        ("owner", "Owner", "Whose tracks they are.", Input::Line),
        ("markets", "Markets", "Such as SE, NO or all. Empty keeps the present ones.", Input::Line),
        ("surfaces", "Surfaces", "Such as radio or all. Empty keeps the present ones.", Input::Line),
        ("map-column", "Columns with other names", "Such as ISRC=track_id, Act=artist.", Input::Line),
        ("sheet", "Sheet", "The sheet of a workbook. Empty means the first one with tracks.", Input::Line),
    ]
    .map(|(name, label, hint, input)| {
        let label = label.to_owned();
        let value = sent.fields.get(name).to_owned();
        Control { name, label, hint, input, value, error: errors.of(name), ..Control::default() }
    });
    let controls = controls.to_vec();
    let catalogue_link = link("/catalogue", &[("owner", sent.fields.get("owner"))]);
    Page { sent, errors, controls, catalogue_link, obstacle: String::new(), may_change: true, outcome: None }
}

/// The change that the form asks for. An error comes with the name of its input.
fn asked(sent: &Sent) -> Result<SelectionChange, (&'static str, String)> {
    let list = |name: &'static str, case: fn(&str) -> String| {
        let typed = Some(sent.fields.get(name)).filter(|typed| !typed.is_empty());
        typed.map(|typed| opt_in::targets(typed, case)).transpose().map_err(|why| (name, format!("{name}: {why}")))
    };
    let action = ACTIONS.into_iter().find(|(value, ..)| *value == sent.fields.get("action"));
    Ok(SelectionChange {
        owner: sent.fields.get("owner").to_owned(),
        action: action.ok_or(("action", "choose what to do with the tracks".to_owned()))?.2.into(),
        from_next_month: sent.fields.get("from") == STARTS[1].0,
        markets: list("markets", str::to_uppercase)?,
        surfaces: list("surfaces", str::to_lowercase)?,
        ..SelectionChange::default()
    })
}

async fn change(
    visit: &Visit,
    sent: &Sent,
    file: &File,
    asked: SelectionChange,
    reading: ListReading,
) -> Result<Outcome, Failure> {
    let place = visit.admit_upload().await.map_err(|problem| *problem.failure)?;
    let bytes = file.bytes.clone();
    let fingerprint = format!("{:016x}", campaign_key(&format!("{} {asked:?} {reading:?}", file.carried())));
    let dropped = CancellationToken::new();
    let _request = dropped.clone().drop_guard();
    // The place stays taken until the reading has stopped, even if the request is dropped.
    let read = move || {
        let sheet = Listed::sheet(&reading, |choice| {
            sheet::decode(Path::new("the file"), &bytes, TEXT_BYTES_MAX, choice, &|| dropped.is_cancelled())
        });
        anyhow::Ok((Listed::of(sheet.map_err(unread)?, &reading).map_err(Failure::usage)?, place))
    };
    let (mut listed, _place) = spawn_blocking(read).await.map_err(anyhow::Error::from)??;
    Box::pin(listed.check_isrcs(&visit.client)).await?;
    let tracks: Arc<[OptInTrack]> = Arc::from(std::mem::take(&mut listed.tracks));
    let send = async |change| visit.client.change_selection(change, Arc::clone(&tracks)).await.map_err(Failure::from);
    let is_confirmed = sent.fields.get("step") == "apply";
    let etag = sent.fields.get("etag").to_owned();
    let mut applied = None;
    if is_confirmed && !etag.is_empty() && sent.fields.get("fingerprint") == fingerprint {
        match send(SelectionChange { etag, ..asked.clone() }).await {
            Err(failure) if failure.code() == Some("ABORTED") => {}
            answer => applied = Some(answer?),
        }
    }
    let is_applied = applied.is_some();
    let asked = SelectionChange { dry_run: !is_applied, ..asked };
    let answer = listed.explained(match applied {
        Some(difference) => difference,
        None => send(asked.clone()).await?,
    });
    let mut difference = Box::pin(Difference::new(visit, &asked, &tracks, &answer)).await;
    for (row, refused) in difference.refused.iter_mut().zip(answer.refused.iter().take(LISTED_MAX)) {
        row[0] = listed.line(refused).to_string();
    }
    Ok(Outcome {
        is_applied,
        is_outdated: is_confirmed && !is_applied,
        etag: answer.before.clone().unwrap_or_default().etag,
        fingerprint,
        notes: Message::all(&listed.notes),
        difference,
        answer,
    })
}
