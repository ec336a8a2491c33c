//! An owner's statement as a page and as a file.

use andante_api::v1::{GetReportRequest, ReportFigures, ReportRow, ReportRowKind};
use andante_frontend::report::{self, Report, due_micros};
use askama::Template;
use axum::http::StatusCode;

use super::{
    aside, csv_file, dates, dialect, named_owner, owner_section,
    period::{self, PeriodForm},
    read_report,
    results::Paging,
};
use crate::{
    fields::link,
    layout::json,
    missing::Missing,
    problem::Problem,
    text::{self, count, money},
    visit::{Answer, Section, Visit},
};

/// The amount due, with the buttons that download the statement.
#[derive(Template)]
#[template(path = "campaigns/due.html")]
pub(super) struct Summary {
    days: String,
    due: String,
    is_final: bool,
    remarks: Vec<String>,
    /// The file with commas, and the one with semicolons.
    links: [String; 2],
}

/// The dates are spelled out, so that a link or a command means the same days at any time and place.
fn exact_period(report: &Report) -> String {
    format!("{}..{}", report.summary.first_day, report.summary.last_day)
}

/// An amount such as `-1234.50` with thousands separators.
fn grouped(amount: &str) -> String {
    let whole = amount.trim_start_matches('-').split('.').next().unwrap_or_default();
    whole.parse().map_or_else(|_| amount.to_owned(), |units| amount.replacen(whole, &count(units), 1))
}

impl Summary {
    pub(super) fn new(statement: &Report, owner: &str) -> Self {
        let (summary, period) = (&statement.summary, exact_period(statement));
        let total = summary.total.unwrap_or_default();
        let exact = report::signed(due_micros(&total), |micros| money(micros, &summary.currency));
        let rounded = statement.by_owner().find_map(|(_, due)| due.amount_due.as_deref().map(grouped));
        let file = |dialect| link("/owner/statement", &[("name", owner), ("period", &period), ("dialect", dialect)]);
        let changes =
            format!("The amount can still change. It is final from {} on.", dates::start(summary.final_from_ms, "UTC"));
        let undated = format!(
            "Campaigns of this period also billed {} before the service began to keep a history. That is not included.",
            money(summary.undated_micros, &summary.currency)
        );
        let incomplete = "The service may have lost some billings or credits of this period, or no longer keeps them.";
        let remarks = [
            (!summary.is_final && summary.final_from_ms > 0, changes),
            (summary.may_be_incomplete, incomplete.to_owned()),
            (total.unfunded > 0, "Some plays were reported after the budget was spent. They cost nothing.".to_owned()),
            (summary.undated_micros > 0, undated),
        ];
        Self {
            days: dates::of_report(summary),
            due: rounded.map_or(exact, |rounded| format!("{rounded}\u{a0}{}", summary.currency)),
            is_final: summary.is_final,
            remarks: remarks.into_iter().filter(|(applies, _)| *applies).map(|(_, remark)| remark).collect(),
            links: ["", "semicolon"].map(file),
        }
    }
}

#[derive(Template)]
#[template(path = "campaigns/statement.html")]
struct Page {
    title: String,
    form: PeriodForm,
    missing: Vec<String>,
    statement: Option<Statement>,
}

struct Statement {
    summary: Summary,
    /// The campaign, its link if it still exists, and its billed plays, amount, credits and amount due.
    rows: Vec<(String, Option<String>, [String; 4])>,
    paging: Paging,
    total: [String; 4],
    /// The command with the remarks that it prints.
    command: String,
    remarks: Vec<String>,
}

impl Statement {
    fn new(visit: &Visit, report: &Report, owner: &str) -> Self {
        let cells = |figures: Option<ReportFigures>| {
            let figures = figures.unwrap_or_default();
            let amount = |micros| money(micros, &report.summary.currency);
            let due = report::signed(due_micros(&figures), amount);
            [count(figures.billed), amount(figures.spent_micros), amount(figures.credited_micros), due]
        };
        let row = |row: &ReportRow| {
            if row.kind() == ReportRowKind::Adjustment {
                return (text::capitalised(&report::adjustment_title(row)), None, cells(row.figures));
            }
            let title = if row.display_name.is_empty() { &row.campaign } else { &row.display_name };
            let link = (!row.deleted).then(|| link("/campaign", &[("name", &row.campaign)]));
            (if row.deleted { format!("{title} (deleted)") } else { title.clone() }, link, cells(row.figures))
        };
        let (paging, period) =
            (Paging::new("/owner/statements", &visit.query, report.rows.len()), exact_period(report));
        Self {
            summary: Summary::new(report, owner),
            rows: report.rows[paging.rows.clone()].iter().map(row).collect(),
            paging,
            total: cells(report.summary.total),
            command: text::command(["report", &period, "--statement", &format!("--owner={owner}"), "--format", "csv"]),
            remarks: report::remarks(&report.summary, |ms| text::time(ms, "UTC")),
        }
    }
}

async fn read(visit: &Visit, owner: &str) -> Result<Report, Problem> {
    let request =
        GetReportRequest { owner: owner.to_owned(), period: period::chosen(&visit.query), ..Default::default() };
    Box::pin(read_report(visit, report::STATEMENT.into(), request)).await
}

pub(super) async fn show(visit: Visit) -> Answer {
    let name = named_owner(&visit)?;
    let mut missing = Missing::of(&visit);
    let (report, refusal) = match read(&visit, &name).await {
        Err(problem) if visit.query.wants_json() => return Err(problem),
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => (None, Some(problem)),
        report => (missing.note_unless_refused("the statement", report)?, None),
    };
    aside(move || {
        let report = report.map(Report::into_statement);
        let page = Page {
            title: format!("Statements of {name}"),
            form: PeriodForm::new("/owner/statements", &visit, refusal.as_ref()),
            missing: missing.into_messages(),
            statement: report.as_ref().map(|report| Statement::new(&visit, report, &name)),
        };
        page.form.finish(visit.show(owner_section(&visit, Section::Statements), &page.title, &page, &report))
    })
    .await
}

pub(super) async fn download(visit: Visit) -> Answer {
    let name = named_owner(&visit)?;
    let report = read(&visit, &name).await?;
    aside(move || {
        let statement = report.into_statement();
        if visit.query.wants_json() {
            return json(&statement);
        }
        let text = report::csv(&statement, dialect(&visit), true);
        csv_file(&["statement", &name, &statement.summary.first_day, &statement.summary.last_day], text)
    })
    .await
}
