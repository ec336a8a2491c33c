//! The results of one owner in a period.

use andante_api::v1::{
    CampaignOrder, GetLiftRequest, GetLiftResponse, GetReportRequest, ListCampaignsRequest, ReportDimension,
};
use andante_frontend::report::{self, Report};
use askama::Template;
use axum::http::StatusCode;
use serde::Serialize;

use super::{
    PART_MAX, aside, dates,
    figures::{self, Figure, share},
    listed::{self, Attention, Listed},
    named_owner, owner_section,
    period::{self, NOT_KEPT, PeriodForm},
    read_if_kept, read_report,
    results::{self, Results},
    spend::{self, Panel},
    statement::Summary,
};
use crate::{
    chart::Unit,
    fields::link,
    missing::{Missing, shard_outage, unless_down, within},
    problem::Problem,
    text::count,
    visit::{Answer, Section, Visit},
};

const CAMPAIGNS_SHOWN: u32 = 10;
const BEST_SHOWN: usize = 5;

/// Each part has the JSON of its command, or null if it could not be read.
#[derive(Serialize)]
struct Data {
    days: Option<Report>,
    statement: Option<Report>,
    /// By campaign. Like the tracks and the artists, it is also null if it is not kept for the period.
    audience: Option<Report>,
    tracks: Option<Report>,
    artists: Option<Report>,
    lift: Option<GetLiftResponse>,
    attention: Option<Listed>,
    list: Option<Listed>,
    missing: Vec<String>,
    #[serde(skip)]
    is_not_kept: bool,
    /// Why the period was refused.
    #[serde(skip)]
    refusal: Option<Problem>,
}

#[derive(Template)]
#[template(path = "campaigns/owner.html")]
struct Page<'a> {
    name: &'a str,
    may_edit: bool,
    has_owners: bool,
    /// The links to the statements, the terms, all campaigns and the blocked tracks.
    links: [String; 4],
    form: PeriodForm,
    missing: &'a [String],
    attention: Option<Attention>,
    days: String,
    figures: Vec<Figure>,
    /// Why the period has no tracks, if that is so.
    not_kept: &'static str,
    best: Vec<Best>,
    /// A chart for money and one for plays.
    panels: Vec<Panel>,
    statement: Option<Summary>,
    /// The opt-in's results in the period, if it has any.
    opt_in: Option<String>,
    campaigns: Option<listed::Table>,
}

/// The best tracks or artists.
struct Best {
    title: &'static str,
    table: results::Table,
    all_title: String,
    all_link: String,
    lacks_titles: bool,
}

pub(super) async fn show(visit: Visit) -> Answer {
    Box::pin(show_at(visit, "/owner")).await
}

/// `path` is the address under which the page is shown.
pub(super) async fn show_at(visit: Visit, path: &'static str) -> Answer {
    let name = named_owner(&visit)?;
    let mut data = Box::pin(read(&visit, &name)).await?;
    aside(move || {
        let opt_in = data.audience.as_ref().or(data.statement.as_ref()).and_then(opt_in);
        data.statement = data.statement.take().map(Report::into_statement);
        let (unit, period) = (Unit::Money(&visit.info.currency), period::chosen(&visit.query));
        let best = |title, by, key: &str, report: Option<&Report>| {
            let report = report?;
            let results = Results::new(by, &report.rows, unit);
            Some(Best {
                title,
                table: results.table(0..BEST_SHOWN),
                all_title: format!("All {key}s"),
                all_link: link("/owner/results", &[("name", &name), ("by", key), ("period", &period)]),
                lacks_titles: report.summary.lacks_titles,
            })
        };
        let best = [
            best("Best tracks", ReportDimension::Track, "track", data.tracks.as_ref()),
            best("Best artists", ReportDimension::Artist, "artist", data.artists.as_ref()),
        ];
        let panels = |report: &Report| {
            let days = [&*report.summary.first_day, &report.summary.last_day];
            [unit, Unit::Plays].into_iter().filter_map(|unit| spend::days(&report.rows, days, unit)).collect()
        };
        let page = Page {
            name: &name,
            may_edit: visit.may_change(&name),
            has_owners: visit.info.owners.len() != 1,
            links: [
                link("/owner/statements", &[("name", &name), ("period", &period)]),
                link("/owner/terms", &[("name", &name)]),
                link("/campaigns", &[("owner", if visit.info.owners.len() == 1 { "" } else { name.as_str() })]),
                link("/owner/blocks", &[("name", &name)]),
            ],
            form: PeriodForm::new(path, &visit, data.refusal.as_ref()),
            missing: &data.missing,
            attention: data.attention.as_ref().and_then(|listed| listed.attention(&visit, &name)),
            days: data.days.as_ref().map(|report| dates::of_report(&report.summary)).unwrap_or_default(),
            figures: data.days.as_ref().map(|days| key_figures(days, &data, unit)).unwrap_or_default(),
            not_kept: if data.is_not_kept && data.days.is_some() { NOT_KEPT } else { "" },
            best: best.into_iter().flatten().collect(),
            panels: data.days.as_ref().map_or_else(Vec::new, panels),
            statement: data.statement.as_ref().map(|statement| Summary::new(statement, &name)),
            opt_in,
            campaigns: data.list.as_ref().map(|list| list.table(&visit, &name)),
        };
        page.form.finish(visit.show(owner_section(&visit, Section::Overview), &name, &page, &data))
    })
    .await
}

async fn read(visit: &Visit, name: &str) -> Result<Data, Problem> {
    let period = period::chosen(&visit.query);
    let request =
        |audience| GetReportRequest { owner: name.to_owned(), period: period.clone(), audience, ..Default::default() };
    let (page_size, order) = (CAMPAIGNS_SHOWN, CampaignOrder::Behind.into());
    let list = ListCampaignsRequest { owner: name.to_owned(), page_size, order, ..Default::default() };
    let (days, statement, audience, tracks, artists, lift, attention, list) = tokio::join!(
        within(PART_MAX, read_report(visit, vec![ReportDimension::Day], request(false))),
        within(PART_MAX, read_report(visit, report::STATEMENT.into(), request(false))),
        within(PART_MAX, read_if_kept(visit, vec![ReportDimension::Campaign], request(true))),
        within(PART_MAX, read_if_kept(visit, vec![ReportDimension::Track], request(false))),
        within(PART_MAX, read_if_kept(visit, vec![ReportDimension::Artist], request(true))),
        within(PART_MAX, read_lift(visit, name)),
        within(PART_MAX, Listed::read_attention(visit, name)),
        within(PART_MAX, Listed::read(visit, list)),
    );
    let mut missing = Missing::of(visit);
    let (days, statement, refusal) = match days {
        Err(problem) if problem.status == StatusCode::FORBIDDEN => return Err(problem),
        Err(problem) if problem.status == StatusCode::BAD_REQUEST && visit.query.wants_json() => return Err(problem),
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => (None, None, Some(problem)),
        days => (missing.note("the spend by day", days), missing.note("the statement", statement), None),
    };
    let is_not_kept = matches!(tracks, Ok(None));
    let audience = missing.note("the audience", audience).flatten();
    let (tracks, artists) =
        (missing.note("the tracks", tracks).flatten(), missing.note("the artists", artists).flatten());
    let lift = missing.note("the lift", lift);
    let (attention, list) = (missing.note("the warnings", attention), missing.note("the campaigns", list));
    let mut missing = missing.into_messages();
    missing.extend(list.iter().chain(&attention).find_map(|listed| listed.missing(visit)));
    Ok(Data { days, statement, audience, tracks, artists, lift, attention, list, missing, is_not_kept, refusal })
}

async fn read_lift(visit: &Visit, owner: &str) -> Result<GetLiftResponse, Problem> {
    let request = GetLiftRequest { owner: owner.to_owned(), campaign: String::new() };
    unless_down(visit.client.lift(request), shard_outage(visit)).await
}

fn key_figures(days: &Report, data: &Data, unit: Unit) -> Vec<Figure> {
    let total = days.summary.total.unwrap_or_default();
    let audience = data.audience.as_ref().and_then(|report| report.summary.audience);
    let mut all = figures::reach([total.streams, total.skips, total.saves], audience);
    let of_plan = match total.planned_micros {
        0 => String::new(),
        planned => format!("{} of the plan so far", share(total.spent_micros, planned)),
    };
    all.extend([
        figures::lift("Lift, all time", data.lift.as_ref()),
        ("Spent", unit.show(total.spent_micros), of_plan),
    ]);
    all
}

/// The opt-in's row of a report by campaign, as a sentence.
fn opt_in(report: &Report) -> Option<String> {
    let row = report.rows.iter().find(|row| row.opt_in)?;
    let listeners =
        row.audience.map(|audience| format!(" Estimated listeners: {}.", count(audience.estimated_listeners)));
    let plays = Unit::Plays.show(row.figures?.goal_plays);
    Some(format!("{plays} {}.{}", dates::of_report(&report.summary), listeners.unwrap_or_default()))
}
