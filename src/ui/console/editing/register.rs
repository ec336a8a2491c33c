//! Uploading the track register: a dry run first, and then the import.
//!
//! The dry run's form carries a fingerprint of the file, the options and the result. The import runs only if another dry
//! run has the same one.

use std::{path::Path, time::Duration};

use andante_api::v1::Role;
use andante_campaign::token::campaign_key;
use andante_client::Deadlines;
use andante_files::sheet;
use andante_ui_shared::{
    failure::Failure,
    input::unread,
    track_list::{
        Reading,
        import::{Imported, Rows},
    },
};
use askama::Template;
use axum::http::StatusCode;
use indicatif::ProgressBar;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::{
    control::{Control, Errors, Message},
    require,
    upload::sent::File,
};
use crate::{
    layout::is_label,
    problem::Problem,
    text::count,
    visit::{Answer, Section, Visit},
};

/// The largest file, and the most text that a workbook may have. Either holds about 100,000 tracks.
const FILE_BYTES_MAX: usize = 8 << 20;
const TEXT_BYTES_MAX: u64 = 16 << 20;
const FAILURES_SHOWN: usize = 100;
const CALL_MAX: Duration = Duration::from_secs(90);
const TITLE: &str = "Upload the track register";

type Sent = super::upload::sent::Sent<FILE_BYTES_MAX>;

#[derive(Template)]
#[template(path = "editing/register.html")]
struct Page<'a> {
    sent: &'a Sent,
    errors: Errors,
    controls: [Control; 3],
    outcome: Option<Outcome>,
}

/// What an import has done or would do.
struct Outcome {
    imported: Imported,
    /// Whether the visitor wanted to import, but something had changed since the dry run.
    is_outdated: bool,
    fingerprint: String,
}

impl Outcome {
    fn figures(&self) -> [(&'static str, String); 4] {
        let Imported { created, updated, unchanged, failed, .. } = self.imported;
        [("New", created), ("Changed", updated), ("Unchanged", unchanged), ("Failed", failed)]
            .map(|it| (it.0, count(it.1)))
    }

    fn warnings(&self) -> Vec<Message> {
        Message::all(&self.imported.rights.lines())
    }

    fn notes(&self) -> Vec<Message> {
        Message::all(&self.imported.notes)
    }
}

fn check_access(visit: &Visit) -> Result<(), Problem> {
    require(visit, Role::Campaign)?;
    if is_label(&visit.info) && !visit.changeable.is_empty() {
        return Err(Problem::new(StatusCode::FORBIDDEN, "Only the music service can change its register of tracks."));
    }
    Ok(())
}

pub(super) async fn ask(visit: Visit) -> Answer {
    check_access(&visit)?;
    Ok(visit.show(Section::Owners, TITLE, &page(&Sent::default(), Errors::default(), None), &serde_json::json!({})))
}

pub(super) async fn send(mut visit: Visit, sent: Sent) -> Answer {
    check_access(&visit)?;
    visit.client = visit.client.with_deadlines(Deadlines::each(CALL_MAX));
    let mut errors = Errors::default();
    let mut outcome = None;
    let typed = |name: &str| sent.fields.get(name);
    match (&sent.file, Reading::typed(typed("map-column"), typed("ignore-column"), typed("sheet"))) {
        _ if sent.is_too_large => {
            let larger = format!("the file is larger than {} MiB", FILE_BYTES_MAX >> 20);
            errors
                .add("file", &format!("{larger}, so split it.\nThe command `andante track import` reads larger files"));
        }
        (None, _) => errors.add("file", "choose a file"),
        (_, Err((input, why))) => errors.add(input, &why),
        (Some(file), Ok(reading)) => match Box::pin(import(&visit, &sent, file, reading)).await {
            Ok(done) => outcome = Some(done),
            Err(failure) if visit.query.wants_json() || failure.code() == Some("UNAUTHENTICATED") => {
                return Err(failure.into());
            }
            Err(failure) => errors.add("", failure.message()),
        },
    }
    if visit.query.wants_json() && outcome.is_none() {
        return Err(errors.into_failure().into());
    }
    let page = page(&sent, errors, outcome);
    Ok(visit.show(Section::Owners, TITLE, &page, &page.outcome.as_ref().map(|outcome| &outcome.imported)))
}

fn page(sent: &Sent, errors: Errors, outcome: Option<Outcome>) -> Page<'_> {
    let controls = [
        ("map-column", ["Columns with other names", "Such as Code=track_id, Imprint=owner."]),
        ("ignore-column", ["Columns to leave out", "Such as Label, if that column is not the owner."]),
        ("sheet", ["Sheet", "The sheet of a workbook. Empty means the first one with tracks."]),
    ];
    Page {
        sent,
        controls: controls.map(|(name, words)| Control::of(name, words, &sent.fields, &errors)),
        errors,
        outcome,
    }
}

async fn import(visit: &Visit, sent: &Sent, file: &File, reading: Reading) -> Result<Outcome, Failure> {
    let place = visit.admit_upload().await.map_err(|problem| *problem.failure)?;
    let bytes = file.bytes.clone();
    let options = format!("{reading:?}");
    let dropped = CancellationToken::new();
    let _request = dropped.clone().drop_guard();
    // The place stays taken until the reading has stopped, even if the request is dropped.
    let read = move || {
        let choice = reading.choice();
        let sheet = sheet::decode(Path::new("the file"), &bytes, TEXT_BYTES_MAX, &choice, &|| dropped.is_cancelled());
        let mut rows = Rows::default();
        let notes = reading.each_of(sheet.map_err(unread)?, |row| rows.add(row)).map_err(Failure::usage)?;
        rows.finish(notes);
        anyhow::Ok((rows, place))
    };
    let (rows, _place) = spawn_blocking(read).await.map_err(anyhow::Error::from)??;
    let mut imported = Box::pin(rows.import(&visit.client, true, &ProgressBar::hidden())).await?;
    let Imported { created, updated, rights, .. } = &imported;
    let fingerprint =
        format!("{:016x}", campaign_key(&format!("{} {options} {created} {updated} {rights:?}", file.carried())));
    // A form that is sent twice finds nothing left to change.
    let wants_import = sent.fields.get("step") == "apply" && created + updated > 0;
    let is_confirmed = wants_import && sent.fields.get("fingerprint") == fingerprint;
    if is_confirmed {
        imported = Box::pin(rows.import(&visit.client, false, &ProgressBar::hidden())).await?;
    }
    Ok(Outcome { imported, is_outdated: wants_import && !is_confirmed, fingerprint })
}
