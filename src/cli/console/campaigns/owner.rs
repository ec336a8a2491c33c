//! The list of owners, the page of one owner, and its statement as a file.

use andante_api::v1::{CampaignOrder, GetReportRequest, ListCampaignsRequest, ReportDimension, ReportRow, Role};
use andante_campaign::explain::Pace;
use askama::Template;
use axum::{
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::{IntoResponse as _, Response},
};
use serde::Serialize;

use super::{
    PART_MAX,
    figures::audience,
    list::Listed,
    read_audience, read_report,
    results::Results,
    row::Row,
    spend::{self, Panel},
};
use crate::{
    console::{
        chart::Unit,
        fields::{Fields, link},
        layout::json,
        missing::{Missing, within},
        problem::Problem,
        text::{self, count, money},
        visit::{Answer, Section, Visit},
    },
    shared::{
        campaign::sheet::cell::Dialect,
        look::of_plan,
        report::{self, Report, due_micros, pace},
        typed,
    },
};

const DEFAULT_PERIOD: &str = "this-month";
/// The periods that have a link, each with its title.
const PERIODS: [(&str, &str); 5] = [
    ("today", "Today"),
    ("yesterday", "Yesterday"),
    ("last-week", "Last week"),
    (DEFAULT_PERIOD, "This month"),
    ("last-month", "Last month"),
];
/// The most rows of each table. The JSON and the statement's file have all rows of a report.
const OWNERS_SHOWN: usize = 200;
const CAMPAIGNS_SHOWN: u32 = 20;

/// The choice of a period.
#[derive(Template)]
#[template(path = "campaigns/period.html")]
struct PeriodForm<'a> {
    path: &'static str,
    query: &'a Fields,
    period: &'a str,
    /// Why the period was refused.
    error: Option<String>,
}

impl<'a> PeriodForm<'a> {
    fn new(path: &'static str, query: &'a Fields, refusal: Option<&Problem>) -> Self {
        let error = refusal.map(Problem::text);
        Self { path, query, period: period(query), error }
    }

    fn link(&self, period: &str) -> String {
        self.query.with("period", period).link(self.path)
    }

    /// Sets the status 400 if the period was refused.
    fn finish(&self, mut response: Response) -> Response {
        if self.error.is_some() {
            *response.status_mut() = StatusCode::BAD_REQUEST;
        }
        response
    }
}

fn period(query: &Fields) -> &str {
    Some(query.get("period")).filter(|period| !period.is_empty()).unwrap_or(DEFAULT_PERIOD)
}

/// The days of a report in words.
fn days_of(report: &Report) -> String {
    match (&report.summary.first_day, &report.summary.last_day) {
        (first, last) if first == last => format!("on {first}"),
        (first, last) => format!("from {first} to {last}"),
    }
}

/// Builds a response on a blocking thread, because a large report would hold up the other pages.
async fn aside(work: impl FnOnce() -> Response + Send + 'static) -> Answer {
    Ok(tokio::task::spawn_blocking(work).await.map_err(anyhow::Error::from)?)
}

#[derive(Template)]
#[template(path = "campaigns/owners.html")]
struct Owners<'a> {
    is_operator: bool,
    form: PeriodForm<'a>,
    missing: &'a [String],
    /// The days in words, and the owners.
    results: Option<(String, Results)>,
    command: String,
}

impl Owners<'_> {
    fn link(&self, owner: &str) -> String {
        link("/owner", &[("name", owner), ("period", self.form.query.get("period"))])
    }
}

pub(super) async fn show_all(visit: Visit) -> Answer {
    let request = GetReportRequest { period: period(&visit.query).to_owned(), ..Default::default() };
    let mut missing = Missing::default();
    let (report, refusal) = match read_report(&visit, vec![ReportDimension::Owner], request).await {
        Err(problem) if visit.query.wants_json() => return Err(problem),
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => (None, Some(problem)),
        report => (missing.note_unless_refused("the spend by owner", report)?, None),
    };
    let missing = missing.into_messages();
    aside(move || {
        let results = |report: &Report| {
            let unit = Unit::Money(&report.summary.currency);
            (days_of(report), Results::new("Owner", ReportDimension::Owner, &report.rows, unit, OWNERS_SHOWN))
        };
        let page = Owners {
            is_operator: visit.may(Role::Operator),
            form: PeriodForm::new("/owners", &visit.query, refusal.as_ref()),
            missing: &missing,
            results: report.as_ref().map(results),
            command: text::command(["report", period(&visit.query), "--time-zone", "UTC"]),
        };
        page.form.finish(visit.show(Section::Owners, "Owners", &page, &report))
    })
    .await
}

/// Each part has the JSON of its command, or null if it could not be read.
#[derive(Serialize)]
struct Data {
    days: Option<Report>,
    statement: Option<Report>,
    /// By campaign. It is also null if the period does not consist of whole months or recent weeks.
    audience: Option<Report>,
    list: Option<Listed>,
    missing: Vec<String>,
}

#[derive(Template)]
#[template(path = "campaigns/owner.html")]
struct Owner<'a> {
    name: &'a str,
    form: PeriodForm<'a>,
    missing: &'a [String],
    figures: Vec<(&'static str, String, String)>,
    /// The days in words, and a chart for money and one for plays.
    spend: Option<(String, Vec<Panel>)>,
    statement: Option<Statement>,
    /// The opt-in's results in the period, if it has any.
    opt_in: Option<String>,
    rows: Option<Vec<Row>>,
    all_link: Option<String>,
}

impl Owner<'_> {
    fn terms_link(&self) -> String {
        link("/terms", &[("name", self.name)])
    }
}

struct Statement {
    days: String,
    /// The campaign, its link if it still exists, and its billed plays, amount, credits and amount due.
    rows: Vec<(String, Option<String>, [String; 4])>,
    total: [String; 4],
    omitted: usize,
    remarks: Vec<String>,
    /// The file with commas, and the one with semicolons.
    links: [String; 2],
    command: String,
}

/// The owner that the query names.
fn owner(visit: &Visit) -> Result<String, Problem> {
    let name = typed::filter(visit.query.get("name"));
    let name = name.map_err(|_| Problem::new(StatusCode::BAD_REQUEST, "The address names no owner."))?;
    if !visit.info.owners.is_empty() && !visit.info.owners.contains(&name) {
        return Err(Problem::new(StatusCode::NOT_FOUND, "Your access token covers no owner of this name."));
    }
    Ok(name)
}

fn request(visit: &Visit, owner: &str) -> GetReportRequest {
    GetReportRequest { owner: owner.to_owned(), period: period(&visit.query).to_owned(), ..Default::default() }
}

pub(super) async fn show(visit: Visit) -> Answer {
    let name = owner(&visit)?;
    let (page_size, order) = (CAMPAIGNS_SHOWN, CampaignOrder::Behind.into());
    let (days, statement, reached, list) = tokio::join!(
        within(PART_MAX, read_report(&visit, vec![ReportDimension::Day], request(&visit, &name))),
        within(PART_MAX, read_report(&visit, report::STATEMENT.into(), request(&visit, &name))),
        within(PART_MAX, read_audience(&visit, vec![ReportDimension::Campaign], request(&visit, &name))),
        within(
            PART_MAX,
            Listed::read(&visit, ListCampaignsRequest { owner: name.clone(), page_size, order, ..Default::default() })
        ),
    );
    let mut missing = Missing::default();
    let (days, statement, refusal) = match days {
        Err(problem) if problem.status == StatusCode::BAD_REQUEST && visit.query.wants_json() => return Err(problem),
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => (None, None, Some(problem)),
        days => (missing.note("the spend by day", days), missing.note("the statement", statement), None),
    };
    let reached = missing.note("the audience", reached).flatten();
    let list = missing.note("the campaigns", list);
    let mut missing = missing.into_messages();
    missing.extend(list.as_ref().and_then(Listed::missing));
    aside(move || {
        let opt_in = reached.as_ref().or(statement.as_ref()).and_then(opt_in);
        let data = Data { days, statement: statement.map(Report::into_statement), audience: reached, list, missing };
        let currency = &visit.info.currency;
        let spend = |report: &Report| {
            let days = [&*report.summary.first_day, &report.summary.last_day];
            let panels = [Unit::Money(currency), Unit::Plays].map(|unit| spend::days(&report.rows, days, unit));
            (days_of(report), panels.into_iter().flatten().collect())
        };
        let page = Owner {
            name: &name,
            form: PeriodForm::new("/owner", &visit.query, refusal.as_ref()),
            missing: &data.missing,
            figures: data.days.iter().flat_map(figures).chain(audience(data.audience.as_ref())).collect(),
            spend: data.days.as_ref().map(spend),
            statement: data.statement.as_ref().map(|statement| Statement::new(statement, &name)),
            opt_in,
            rows: data.list.as_ref().map(|list| list.rows(currency)),
            all_link: data.list.as_ref().filter(|list| list.more).map(|_| link("/campaigns", &[("owner", &name)])),
        };
        page.form.finish(visit.show(Section::Owners, &name, &page, &data))
    })
    .await
}

fn figures(report: &Report) -> Vec<(&'static str, String, String)> {
    let (total, unit) = (report.summary.total.unwrap_or_default(), Unit::Money(&report.summary.currency));
    let reached = match (of_plan(total.spent_micros, total.planned_micros), pace(&total)) {
        (share, Some(Pace::Ahead)) => format!("{share} of it is reached, so the spend is ahead"),
        (share, Some(_)) => format!("{share} of it is reached"),
        (_, None) => String::new(),
    };
    vec![
        ("Spent", unit.show(total.spent_micros), String::new()),
        ("Plan so far", unit.show_about(total.planned_micros), reached),
        ("Streams", count(total.streams), String::new()),
        ("Saves", count(total.saves), String::new()),
    ]
}

/// The opt-in's row of a report by campaign, as a sentence.
fn opt_in(report: &Report) -> Option<String> {
    let row = report.rows.iter().find(|row| row.opt_in)?;
    let listeners =
        row.audience.map(|audience| format!(" Estimated listeners: {}.", count(audience.estimated_listeners)));
    let plays = Unit::Plays.show(row.figures?.goal_plays);
    Some(format!("{plays} {}.{}", days_of(report), listeners.unwrap_or_default()))
}

impl Statement {
    fn new(report: &Report, owner: &str) -> Self {
        let cells = |figures: Option<_>| {
            let figures = figures.unwrap_or_default();
            let amount = |micros| money(micros, &report.summary.currency);
            let due = report::signed(due_micros(&figures), amount);
            [count(figures.billed), amount(figures.spent_micros), amount(figures.credited_micros), due]
        };
        let row = |row: &ReportRow| {
            if row.kind() == andante_api::v1::ReportRowKind::Adjustment {
                return (report::adjustment_title(row), None, cells(row.figures));
            }
            let title = if row.display_name.is_empty() { &row.campaign } else { &row.display_name };
            let link = (!row.deleted).then(|| link("/campaign", &[("name", &row.campaign)]));
            (if row.deleted { format!("{title} (deleted)") } else { title.clone() }, link, cells(row.figures))
        };
        // The dates are spelled out, so that the link and the command mean the same days at any time and place.
        let period = format!("{}..{}", report.summary.first_day, report.summary.last_day);
        let file = |dialect| link("/owner/statement", &[("name", owner), ("period", &period), ("dialect", dialect)]);
        let due = report.by_owner().filter_map(|(_, due)| due.sentence(&report.summary.currency));
        Self {
            days: days_of(report),
            rows: report.rows.iter().take(CAMPAIGNS_SHOWN as usize).map(row).collect(),
            total: cells(report.summary.total),
            omitted: report.rows.len().saturating_sub(CAMPAIGNS_SHOWN as usize),
            remarks: due.chain(report::remarks(&report.summary, |ms| text::time(ms, "UTC"))).collect(),
            links: ["", "semicolon"].map(file),
            command: text::command(["report", &period, "--statement", &format!("--owner={owner}"), "--format", "csv"]),
        }
    }
}

pub(super) async fn download(visit: Visit) -> Answer {
    let name = owner(&visit)?;
    let report = read_report(&visit, report::STATEMENT.into(), request(&visit, &name)).await?;
    aside(move || {
        let statement = report.into_statement();
        if visit.query.wants_json() {
            return json(&statement);
        }
        let dialect = if visit.query.get("dialect") == "semicolon" { Dialect::SEMICOLONS } else { Dialect::COMMAS };
        let file = file_name(&[&name, &statement.summary.first_day, &statement.summary.last_day]);
        let headers = [
            (CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
            (CONTENT_DISPOSITION, format!("attachment; filename=\"{file}\"")),
        ];
        (headers, report::csv(&statement, dialect, true)).into_response()
    })
    .await
}

/// A name that has only the ASCII letters and digits of these parts, with hyphens between them.
fn file_name(parts: &[&str]) -> String {
    let words = parts.iter().flat_map(|part| part.split(|letter: char| !letter.is_ascii_alphanumeric()));
    words.filter(|word| !word.is_empty()).fold("statement".to_owned(), |name, word| format!("{name}-{word}")) + ".csv"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_is_safe_in_a_header_and_on_a_disk() {
        assert_eq!(file_name(&["../Nörd \"A\";\r\n.exe", "2027-03-01"]), "statement-N-rd-A-exe-2027-03-01.csv");
        assert_eq!(file_name(&["音楽"]), "statement.csv");
    }
}
