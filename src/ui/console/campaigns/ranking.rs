//! The whole ranking of an owner's tracks or artists in a period.

use andante_api::v1::{GetReportRequest, ReportDimension};
use andante_ui_shared::{
    blocks::Blocks,
    report::{self, Report},
};
use askama::Template;
use axum::http::StatusCode;

use super::{
    aside, csv_file, dates, dialect, named_owner, owner_section,
    period::{self, NOT_KEPT, PeriodForm},
    read_if_kept,
    results::{Paging, Results, Table},
};
use crate::{
    chart::Unit,
    fields::link,
    missing::Missing,
    problem::Problem,
    text,
    visit::{Answer, Section, Visit},
};

#[derive(Template)]
#[template(path = "campaigns/ranking.html")]
struct Page {
    title: String,
    /// The link and the title of each button beside the title.
    buttons: Vec<(String, &'static str)>,
    form: PeriodForm,
    missing: Vec<String>,
    /// The days in words, the table and its pages.
    results: Option<(String, Table, Paging)>,
    command: String,
}

fn results(
    visit: &Visit,
    by: ReportDimension,
    report: &Report,
    blocks: &Blocks,
    owner: &str,
) -> (String, Table, Paging) {
    let results = Results::new(by, &report.rows, Unit::Money(&report.summary.currency));
    let paging = Paging::new("/owner/results", &visit.query, results.count());
    (dates::of_report(&report.summary), results.table(paging.rows.clone()).with_blocks(blocks, owner), paging)
}

/// What the query ranks, and its name.
fn dimension(visit: &Visit) -> (ReportDimension, &'static str) {
    match visit.query.get("by") {
        "artist" => (ReportDimension::Artist, "artist"),
        _ => (ReportDimension::Track, "track"),
    }
}

async fn read(visit: &Visit, owner: &str) -> Result<Report, Problem> {
    let by = dimension(visit).0;
    let period = period::chosen(&visit.query);
    let audience = by == ReportDimension::Artist;
    let request = GetReportRequest { owner: owner.to_owned(), period, audience, ..Default::default() };
    let report = Box::pin(read_if_kept(visit, vec![by], request)).await?;
    report.ok_or_else(|| Problem::new(StatusCode::BAD_REQUEST, NOT_KEPT))
}

pub(super) async fn show(visit: Visit) -> Answer {
    let name = named_owner(&visit)?;
    let (by, key) = dimension(&visit);
    let mut missing = Missing::of(&visit);
    let (report, refusal) = match read(&visit, &name).await {
        Err(problem) if visit.query.wants_json() => return Err(problem),
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => (None, Some(problem)),
        report => (missing.note_unless_refused("the results", report)?, None),
    };
    let blocks = Box::pin(Blocks::read(&visit.client)).await;
    aside(move || {
        let period = period::chosen(&visit.query);
        let file = |dialect: &str| {
            link("/owner/results/export", &[("name", &name), ("by", key), ("period", &period), ("dialect", dialect)])
        };
        let mut missing = missing.into_messages();
        if report.as_ref().is_some_and(|report| report.summary.lacks_titles) {
            missing.push("Some titles and artists could not be read.".to_owned());
        }
        let page = Page {
            title: format!("{}s of {name}", text::capitalised(key)),
            buttons: match report {
                Some(_) => vec![(file(""), "Download as CSV"), (file("semicolon"), "With semicolons")],
                None => Vec::new(),
            },
            form: PeriodForm::new("/owner/results", &visit, refusal.as_ref()),
            missing,
            results: report.as_ref().map(|report| results(&visit, by, report, &blocks, &name)),
            command: text::command(["report", &period, &format!("--owner={name}"), "--by", key]),
        };
        page.form.finish(visit.show(owner_section(&visit, Section::Overview), &page.title, &page, &report))
    })
    .await
}

pub(super) async fn download(visit: Visit) -> Answer {
    let name = named_owner(&visit)?;
    let report = read(&visit, &name).await?;
    aside(move || {
        let subject = format!("{}s", dimension(&visit).1);
        let summary = &report.summary;
        let text = report::csv(&report, dialect(&visit), false);
        csv_file(&[&subject, &name, &summary.first_day, &summary.last_day], text)
    })
    .await
}
