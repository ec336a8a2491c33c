//! The results of one owner in a period. The figures, the table of campaigns and the amount due come from one report, so
//! that they cannot disagree.

use andante_api::v1::{
    CampaignOrder, GetLiftRequest, GetLiftResponse, GetReportRequest, ListCampaignsRequest, ReportDimension,
};
use andante_base::calendar;
use andante_ui_shared::{
    blocks::Blocks,
    report::{self, Report, due_micros},
};
use askama::Template;
use axum::http::StatusCode;
use jiff::tz::TimeZone;
use serde::Serialize;

use super::{
    PART_MAX, aside, dates,
    figures::{self, Figure, unbroken},
    listed::{self, Attention, Listed},
    named_owner, owner_section,
    period::{self, NOT_KEPT, PeriodForm},
    read_if_kept, read_report,
    results::{self, Results},
    sources::Sources,
    spend::{self, Panel},
    statement::{self, Summary},
};
use crate::{
    chart::Unit,
    fields::link,
    missing::{Missing, shard_outage, unless_down, within},
    owner_tabs::OwnerTabs,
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
    /// The total of the days with which the period is compared.
    before: Option<Report>,
    /// Like the artists, it is also null if it is not kept for the period.
    tracks: Option<Report>,
    /// Its summary has the audience of all campaigns.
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
    tabs: OwnerTabs,
    /// The links to the statements, all campaigns and the blocked tracks.
    links: [String; 3],
    form: PeriodForm,
    missing: &'a [String],
    attention: Option<Attention>,
    /// The period, and the one with which it is compared.
    days: [String; 2],
    figures: Vec<Figure>,
    sources: Option<Sources>,
    statement: Option<Summary>,
    /// Why the period has no tracks, if that is so.
    not_kept: &'static str,
    best: Vec<Best>,
    /// A chart for plays and one for money.
    panels: Vec<Panel>,
    /// The campaigns with the most streams in the period.
    ranked: Option<results::Table>,
    /// What stands in for them if the period has none.
    campaigns: Option<listed::Table>,
    /// The headline and the explanation of the lift. It is not known by period.
    lift: Option<(String, String)>,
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
    let (data, blocks) = tokio::join!(Box::pin(read(&visit, &name)), Box::pin(Blocks::read(&visit.client)));
    let mut data = data?;
    aside(move || {
        let unit = Unit::Money(&visit.info.currency);
        let period = period::chosen(&visit.query);
        let by_campaign = data.statement.as_ref();
        let figures = by_campaign.map(|report| key_figures(report, &data)).unwrap_or_default();
        let sources = by_campaign.and_then(|it| Sources::new(&it.rows, statement::amounts(it), &visit.info.currency));
        let ranked = by_campaign.map(|report| Results::new(ReportDimension::Campaign, &report.rows, unit));
        let ranked = ranked.filter(|ranked| ranked.count() > 0).map(|ranked| ranked.table(0..CAMPAIGNS_SHOWN as usize));
        data.statement = data.statement.take().map(Report::into_statement);
        let best = |title, by, key: &str, report: Option<&Report>| {
            let report = report?;
            let results = Results::new(by, &report.rows, unit);
            Some(Best {
                title,
                table: results.table(0..BEST_SHOWN).with_blocks(&blocks, &name),
                all_title: format!("All {key}s"),
                all_link: link("/owner/results", &[("name", &name), ("by", key), ("period", &period)]),
                lacks_titles: report.summary.lacks_titles,
            })
        };
        let best = [
            best("Best tracks", ReportDimension::Track, "track", data.tracks.as_ref()),
            best("Best artists", ReportDimension::Artist, "artist", data.artists.as_ref()),
        ];
        let free_title = sources.as_ref().map_or("Opted in", |sources| sources.free_title);
        let panels = |report: &Report| [spend::plays_by_day(report, free_title), spend::spent_by_day(report, unit)];
        let measured =
            data.lift.as_ref().filter(|lift| lift.campaigns + lift.campaigns_left_out + lift.campaigns_biased > 0);
        let page = Page {
            name: &name,
            may_edit: visit.may_change(&name),
            tabs: OwnerTabs::new(&visit, &name, "/owner"),
            links: [
                link("/owner/statements", &[("name", &name), ("period", &period)]),
                link("/campaigns", &[("owner", if visit.info.owners.len() == 1 { "" } else { name.as_str() })]),
                link("/owner/blocks", &[("name", &name)]),
            ],
            form: PeriodForm::new(path, &visit, data.refusal.as_ref()),
            missing: &data.missing,
            attention: data.attention.as_ref().and_then(|listed| listed.attention(&visit, &name)),
            days: [&data.statement, &data.before]
                .map(|it| it.as_ref().map(|it| dates::of_report(&it.summary)).unwrap_or_default()),
            figures,
            sources,
            statement: data.statement.as_ref().map(|statement| Summary::new(statement, &name)),
            not_kept: if data.is_not_kept && data.days.is_some() { NOT_KEPT } else { "" },
            best: best.into_iter().flatten().collect(),
            panels: data.days.iter().flat_map(panels).flatten().collect(),
            campaigns: data.list.as_ref().filter(|_| ranked.is_none()).map(|list| list.table(&visit, &name)),
            ranked,
            lift: measured.map(figures::lift_in_words),
        };
        page.form.finish(visit.show_live(owner_section(&visit, Section::Overview), &name, &page, &data))
    })
    .await
}

async fn read(visit: &Visit, name: &str) -> Result<Data, Problem> {
    let period = period::chosen(&visit.query);
    let request =
        |audience| GetReportRequest { owner: name.to_owned(), period: period.clone(), audience, ..Default::default() };
    let page_size = CAMPAIGNS_SHOWN;
    let order = CampaignOrder::Behind.into();
    let list = ListCampaignsRequest { owner: name.to_owned(), page_size, order, ..Default::default() };
    let earlier = period::before(&period, calendar::day_at(&TimeZone::UTC, visit.info.now_ms));
    let before = async {
        let Some(period) = earlier else { return Ok(None) };
        read_report(visit, Vec::new(), GetReportRequest { period, ..request(false) }).await.map(Some)
    };
    let (before, days, statement, tracks, artists, lift, attention, list) = tokio::join!(
        within(PART_MAX, before),
        within(PART_MAX, read_report(visit, vec![ReportDimension::Day], request(false))),
        within(PART_MAX, read_report(visit, report::STATEMENT.into(), request(false))),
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
    let tracks = missing.note("the tracks", tracks).flatten();
    let artists = missing.note("the artists", artists).flatten();
    let lift = missing.note("the lift", lift);
    let before = if refusal.is_some() { None } else { missing.note("the earlier period", before).flatten() };
    let attention = missing.note("the warnings", attention);
    let list = missing.note("the campaigns", list);
    let mut missing = missing.into_messages();
    missing.extend(list.iter().chain(&attention).find_map(|listed| listed.missing(visit)));
    Ok(Data { days, statement, before, tracks, artists, lift, attention, list, missing, is_not_kept, refusal })
}

async fn read_lift(visit: &Visit, owner: &str) -> Result<GetLiftResponse, Problem> {
    let request = GetLiftRequest { owner: owner.to_owned(), campaign: String::new() };
    unless_down(visit.client.lift(request), shard_outage(visit)).await
}

/// `report` is the one by campaign.
fn key_figures(report: &Report, data: &Data) -> Vec<Figure> {
    let total = report.summary.total.unwrap_or_default();
    let amounts = statement::amounts(report);
    let audience = data.artists.as_ref().and_then(|report| report.summary.audience);
    let mut all = figures::reach([total.streams, total.skips, total.saves], audience);
    all.push(("Amount due", amounts.show(due_micros(&total)), String::new()));
    if let Some(before) = data.before.as_ref().and_then(|report| report.summary.total) {
        let changes = [
            (0, change(total.streams as f64, before.streams as f64, &count(before.streams))),
            (2, change(total.saves as f64, before.saves as f64, &count(before.saves))),
            (3, change(due_micros(&total) as f64, due_micros(&before) as f64, &amounts.show(due_micros(&before)))),
        ];
        for (position, change) in changes {
            // A remark continues its figure, so the comparison comes last.
            all[position].2 = format!("{}\n{change}", all[position].2).trim_start().to_owned();
        }
    }
    all
}

/// How a figure compares with the earlier one, such as `+12 % from 1,000`.
fn change(now: f64, before: f64, shown_before: &str) -> String {
    match (100.0 * (now - before) / before).round() {
        _ if before <= 0.0 => format!("before: {shown_before}"),
        percent if percent < 0.0 => unbroken(&format!("−{} % from {shown_before}", -percent)),
        percent => unbroken(&format!("+{} % from {shown_before}", count(percent as u64))),
    }
}
