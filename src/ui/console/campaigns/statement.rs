//! An owner's statement as a page and as a file.

use andante_api::v1::{GetReportRequest, ReportFigures, ReportRow, ReportRowKind};
use andante_ui_shared::report::{self, Report, due_micros};
use askama::Template;
use axum::http::StatusCode;

use super::{
    PART_MAX, aside, csv_file, dates, dialect,
    months::Months,
    named_owner, owner_section,
    period::{self, PeriodForm},
    read_report,
    results::Paging,
};
use crate::{
    amounts::Amounts,
    fields::link,
    layout::json,
    missing::{Missing, within},
    owner_tabs::OwnerTabs,
    problem::Problem,
    text::{self, count, money},
    visit::{Answer, Section, Visit},
};

/// The amount due, with the buttons that download the statement.
#[derive(Template)]
#[template(path = "campaigns/due.html")]
pub(super) struct Summary {
    days: String,
    pub(super) due: String,
    /// The title and the amount of each line that adds up to the amount due.
    lines: Vec<(&'static str, String)>,
    is_final: bool,
    remarks: Vec<String>,
    /// The file with commas, and the one with semicolons.
    links: [String; 2],
}

/// The dates are spelled out, so that a link or a command means the same days at any time and place.
fn exact_period(report: &Report) -> String {
    format!("{}..{}", report.summary.first_day, report.summary.last_day)
}

/// The amounts of a statement or of a report by campaign.
pub(super) fn amounts(report: &Report) -> Amounts<'_> {
    let figures = report.rows.iter().flat_map(|row| row.figures);
    Amounts::new(&report.summary.currency, figures.flat_map(|figures| [figures.spent_micros, figures.credited_micros]))
}

/// The parts of the amount due. Each is rounded by itself, so a last line may have to make up for that.
fn lines(statement: &Report) -> Vec<(&'static str, String)> {
    let amounts = amounts(statement);
    let of = |is_adjustment: bool| {
        report::statement_figures(
            statement.rows.iter().filter(|row| is_adjustment == (row.kind() == ReportRowKind::Adjustment)),
        )
    };
    let plays = of(false);
    let adjustments = of(true);
    let mut lines = vec![
        ("Billed plays", amounts.units(plays.spent_micros)),
        ("Credits for reversed plays", -amounts.units(plays.credited_micros)),
        ("Charges by the service", amounts.units(adjustments.spent_micros)),
        ("Credits by the service", -amounts.units(adjustments.credited_micros)),
    ];
    let due_units = amounts.units(due_micros(&statement.summary.total.unwrap_or_default()));
    lines.push(("Rounding", due_units - lines.iter().map(|(_, units)| units).sum::<i64>()));
    let shown = lines.into_iter().enumerate().filter(|(position, (_, units))| *position == 0 || *units != 0);
    shown.map(|(_, (title, units))| (title, amounts.show_units(units))).collect()
}

impl Summary {
    pub(super) fn new(statement: &Report, owner: &str) -> Self {
        let summary = &statement.summary;
        let period = exact_period(statement);
        let total = summary.total.unwrap_or_default();
        let file = |dialect| link("/owner/statement", &[("name", owner), ("period", &period), ("dialect", dialect)]);
        let changes = format!(
            "The amount can still change. It is final on {} at the earliest, and later after an outage of the service.",
            dates::start(summary.final_from_ms, "UTC")
        );
        let undated = format!(
            "Campaigns of this period also billed {} before the service began to keep a history. That is not included.",
            money(summary.undated_micros, &summary.currency)
        );
        let incomplete =
            "The service may have lost some billed plays or credits of this period, or no longer keeps them.";
        let remarks = [
            (!summary.is_final && summary.final_from_ms > 0, changes),
            (summary.may_be_incomplete, incomplete.to_owned()),
            (total.unfunded > 0, "Some plays were reported after the budget was spent. They cost nothing.".to_owned()),
            (summary.undated_micros > 0, undated),
        ];
        Self {
            days: dates::of_report(summary),
            due: amounts(statement).show(due_micros(&total)),
            lines: lines(statement),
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
    tabs: OwnerTabs,
    form: PeriodForm,
    missing: Vec<String>,
    statement: Option<Statement>,
    months: Option<Months>,
}

struct Statement {
    summary: Summary,
    /// The campaign, its link if it still exists, and its billed plays, amount, credits and amount due.
    rows: Vec<(String, Option<String>, [String; 4])>,
    paging: Paging,
    /// What the rounded rows of all pages lack of the total, if anything.
    rounding: Option<[String; 4]>,
    total: [String; 4],
    /// The command with the remarks that it prints.
    command: String,
    remarks: Vec<String>,
}

impl Statement {
    fn new(visit: &Visit, report: &Report, owner: &str) -> Self {
        let amounts = amounts(report);
        let units = |figures: Option<ReportFigures>| {
            let figures = figures.unwrap_or_default();
            [
                amounts.units(figures.spent_micros),
                amounts.units(figures.credited_micros),
                amounts.units(due_micros(&figures)),
            ]
        };
        let shown = |first: String, units: [i64; 3]| {
            let [amount, credited, due] = units.map(|units| amounts.show_units(units));
            [first, amount, credited, due]
        };
        let cells = |figures: Option<ReportFigures>| shown(count(figures.unwrap_or_default().billed), units(figures));
        let rest = report.rows.iter().map(|row| units(row.figures)).fold(units(report.summary.total), |rest, row| {
            [0, 1, 2].map(|column| rest[column].saturating_sub(row[column]))
        });
        let row = |row: &ReportRow| {
            if row.kind() == ReportRowKind::Adjustment {
                return (text::capitalised(&report::adjustment_title(row)), None, cells(row.figures));
            }
            let title = if row.display_name.is_empty() { &row.campaign } else { &row.display_name };
            let link = (!row.deleted && !row.opt_in).then(|| link("/campaign", &[("name", &row.campaign)]));
            (if row.deleted { format!("{title} (deleted)") } else { title.clone() }, link, cells(row.figures))
        };
        let paging = Paging::new("/owner/statements", &visit.query, report.rows.len());
        let period = exact_period(report);
        Self {
            summary: Summary::new(report, owner),
            rows: report.rows[paging.rows.clone()].iter().map(row).collect(),
            paging,
            rounding: (rest != [0; 3]).then(|| shown(String::new(), rest)),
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
    let mut months = None;
    if report.is_some() && !visit.query.wants_json() {
        months = missing.note("the list of months", within(PART_MAX, Months::read(&visit, &name)).await);
    }
    aside(move || {
        let report = report.map(Report::into_statement);
        let page = Page {
            title: format!("Statements of {name}"),
            tabs: OwnerTabs::new(&visit, &name, "/owner/statements"),
            months,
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

#[cfg(test)]
mod tests {
    use andante_api::v1::{GetReportResponse, ReportSummary};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_lines_add_up_to_the_amount_to_invoice(
            rows in prop::collection::vec((any::<bool>(), 0..99_000_000_u64, 0..9_000_000_u64), 1..6),
            currency in prop::sample::select(vec!["EUR", "JPY", "KWD", ""]),
        ) {
            let row = |&(is_adjustment, spent_micros, credited_micros): &(bool, u64, u64)| ReportRow {
                kind: if is_adjustment { ReportRowKind::Adjustment } else { ReportRowKind::Named }.into(),
                figures: Some(ReportFigures { spent_micros, credited_micros, ..Default::default() }),
                ..Default::default()
            };
            let summary = Some(ReportSummary { currency: currency.into(), ..Default::default() });
            let answer = GetReportResponse { summary, rows: rows.iter().map(row).collect() };
            let statement = Report::new(report::STATEMENT.into(), answer).into_statement();
            let units = |text: &str| text.replace(|c: char| !c.is_ascii_digit() && c != '-', "").parse::<i64>().unwrap();
            let shown = Summary::new(&statement, "label");
            prop_assert_eq!(shown.lines.iter().map(|(_, amount)| units(amount)).sum::<i64>(), units(&shown.due));
            if let Some(invoiced) = statement.by_owner().find_map(|(_, due)| due.amount_due.clone()) {
                prop_assert_eq!(units(&invoiced), units(&shown.due));
            }
        }
    }
}
