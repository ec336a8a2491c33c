//! The page of one campaign.

use andante_api::v1::{
    BarredTrack, Campaign, CampaignChange, CampaignPhase, CampaignState, CheckResult, DeliveryCheck,
    ExplainCampaignRequest, ExplainCampaignResponse, GetLiftRequest, GetLiftResponse, GetReportRequest,
    ListCampaignChangesRequest, ListCampaignChangesResponse, ReportDimension, ReportRow, Role,
};
use andante_server::calendar;
use askama::Template;
use futures::future::join_all;
use jiff::tz::TimeZone;
use serde::Serialize;

use super::{
    PART_MAX,
    figures::{audience, figures},
    read_audience, read_report,
    results::Results,
    row::{Row, unit},
    spend::{Flight, Panel},
};
use crate::{
    console::{
        chart::{Meter, Unit},
        fields::link,
        missing::{Missing, within},
        problem::Problem,
        text, trial,
        visit::{Answer, Section, Visit},
    },
    shared::{
        campaign::{
            changes, condition, floor,
            list::{explanation, pace},
            lock,
        },
        lift,
        look::of_plan,
        report::Report,
        titles::Titles,
    },
};

/// The reports of the page, each with its title.
const REPORTS: [(ReportDimension, &str); 5] = [
    (ReportDimension::Day, "Day"),
    (ReportDimension::Hour, "Hour"),
    (ReportDimension::Track, "Track"),
    (ReportDimension::Surface, "Surface"),
    (ReportDimension::Market, "Market"),
];
/// The rows of each table of results, and the entries of the change log. The page's JSON has all of them.
const RESULTS_SHOWN: usize = 15;
const CHANGES_SHOWN: usize = 30;

/// Each part has the JSON of its command, or null if it could not be read.
#[derive(Serialize)]
struct Data {
    campaign: Campaign,
    explain: Option<ExplainCampaignResponse>,
    /// In the order of [`REPORTS`].
    reports: Vec<Option<Report>>,
    audience: Option<Report>,
    lift: Option<GetLiftResponse>,
    changes: Option<ListCampaignChangesResponse>,
    missing: Vec<String>,
}

#[derive(Template)]
#[template(path = "campaigns/campaign.html")]
struct Page<'a> {
    row: Row,
    etag: &'a str,
    ends: String,
    missing: &'a [String],
    edit_link: Option<String>,
    trial_link: Option<String>,
    /// The button that pauses or resumes the campaign: its title, and the last part of its form's address.
    switch: Option<(&'static str, &'static str)>,
    /// What each command does, and its line.
    commands: Vec<(&'static str, String)>,
    figures: Vec<(&'static str, String, String)>,
    panels: Vec<Panel>,
    delivery: Option<Delivery>,
    results: Vec<Results>,
    lift: Option<lift::Account>,
    changes: Option<Log>,
    settings: Vec<(&'static str, String)>,
    barred: Vec<BarredTrack>,
}

/// The checklist and the projection.
struct Delivery {
    /// The sentences at the top of the page, and their tone.
    verdict: [String; 2],
    tone: &'static str,
    checks: Vec<Check>,
    /// The conditions that cannot be checked, because no request has passed the earlier ones.
    unchecked: Vec<String>,
    projected: String,
    projected_share: String,
    meter: Meter,
    verb: &'static str,
    /// `budget` or `goal`.
    limit: &'static str,
    /// An opt-in has this sentence about its floor in place of a projection.
    floor: Option<String>,
    held_back: Vec<String>,
}

struct Check {
    title: String,
    blocks: bool,
    finding: String,
    advice: String,
}

struct Log {
    /// The time, the author and what changed. The latest comes first.
    entries: Vec<(String, String, Vec<String>)>,
    omitted: u64,
}

pub(super) async fn show(visit: Visit) -> Answer {
    let data = Box::pin(read(&visit)).await?;
    let Data { campaign, explain, reports, .. } = &data;
    let (spec, unit) = (campaign.spec.clone().unwrap_or_default(), unit(campaign, &visit.info.currency));
    let rows = |at: usize| reports[at].as_ref().map(|report| &report.rows[..]);
    let zone = calendar::zone(&spec.time_zone).unwrap_or(TimeZone::UTC);
    let flight = Flight { campaign, zone: &zone, unit, now_ms: visit.info.now_ms };
    let projected = explain.as_ref().filter(|_| campaign.phase() == CampaignPhase::Running);
    let (projected, hours) = (projected.map(|explain| explain.projected_micros), rows(1).unwrap_or_default());
    let totals = rows(0).and_then(|days| flight.totals(days, hours, projected));
    let results = |at: usize, rows: &[ReportRow]| Results::new(REPORTS[at].1, REPORTS[at].0, rows, unit, RESULTS_SHOWN);
    let is_opt_in = campaign.opt_in_artist.is_some();
    let switch = match campaign.state() {
        _ if !visit.may(Role::Campaign) || is_opt_in && !visit.info.owners.is_empty() => None,
        CampaignState::Active => Some(("Pause", "pause")),
        CampaignState::Paused => Some(("Resume", "resume")),
        _ => None,
    };
    let is_editable = switch.is_some() && !is_opt_in;
    let is_locked = Box::pin(lock::is_locked_for_caller(&visit.client, campaign)).await?;
    let switch = switch.filter(|_| !is_locked);
    let command = |verb| text::command(["campaign", verb, &spec.name]);
    let mut commands = Vec::from_iter(switch.map(|(title, verb)| (title, command(verb))));
    commands.extend(is_editable.then(|| ("List the options for an edit", command("update") + " --help")));
    commands.extend([("Show the checklist", command("explain")), ("Show the change log", command("changes"))]);
    let titles = Box::pin(Titles::of_campaign(&visit.client, campaign)).await;
    let page = Page {
        row: Row::new(campaign, &visit.info.currency),
        etag: &campaign.etag,
        ends: if is_opt_in { "none".to_owned() } else { text::time(spec.end_ms, &spec.time_zone) },
        missing: &data.missing,
        edit_link: match is_opt_in {
            true => visit.may(Role::Campaign).then(|| link("/opt-ins", &[("owner", &spec.owner)])),
            false => is_editable.then(|| link("/campaign/edit", &[("name", &spec.name)])),
        },
        trial_link: visit.may(Role::Score).then(|| trial::link_for(&spec)),
        switch,
        commands,
        figures: [figures(campaign, &spec, unit), audience(data.audience.as_ref())].concat(),
        panels: totals.into_iter().chain(flight.hours(hours)).collect(),
        delivery: explain.as_ref().map(|explain| Delivery::new(explain, campaign, unit, &titles)),
        results: (2..REPORTS.len()).filter_map(|at| Some(results(at, rows(at)?))).collect(),
        lift: data.lift.as_ref().map(|lift| lift::Account::new(lift, "this campaign")),
        changes: data.changes.as_ref().map(|log| Log::new(log, &spec.time_zone)),
        settings: crate::console::settings::listed(&titles.in_spec(&spec), &visit.info.currency),
        barred: titles.in_campaign(campaign).barred_tracks,
    };
    Ok(visit.show_live(Section::Campaigns, &page.row.title, &page, &data))
}

async fn read(visit: &Visit) -> Result<Data, Problem> {
    let (client, name) = (&visit.client, visit.query.get("name"));
    // Reports and lift without a name would cover all campaigns, so the name is checked first.
    let campaign = visit.campaign(name).await?;
    let request = || GetReportRequest { campaign: name.to_owned(), ..Default::default() };
    let (explain, reports, audience, lift, changes) = tokio::join!(
        within(PART_MAX, client.explain_campaign(ExplainCampaignRequest { name: name.to_owned() })),
        join_all(REPORTS.map(|(by, _)| within(PART_MAX, read_report(visit, vec![by], request())))),
        within(PART_MAX, read_audience(visit, Vec::new(), request())),
        within(PART_MAX, client.lift(GetLiftRequest { campaign: name.to_owned(), owner: String::new() })),
        within(PART_MAX, client.list_campaign_changes(ListCampaignChangesRequest { name: name.to_owned() })),
    );
    let mut missing = Missing::default();
    let explain = missing.note("the delivery checklist", explain);
    let parts = REPORTS.iter().map(|(by, _)| match by {
        ReportDimension::Day | ReportDimension::Hour => "the charts",
        _ => "the results",
    });
    let reports = parts.zip(reports).map(|(part, report)| missing.note(part, report)).collect();
    let audience = missing.note("the audience", audience).flatten();
    let (lift, changes) = (missing.note("the lift", lift), missing.note("the change log", changes));
    Ok(Data { campaign, explain, reports, audience, lift, changes, missing: missing.into_messages() })
}

impl Delivery {
    fn new(explained: &ExplainCampaignResponse, campaign: &Campaign, unit: Unit, titles: &Titles) -> Self {
        let (phase, explanation) = (campaign.phase(), explanation(&explained.explanation, pace(campaign)));
        let ExplainCampaignResponse { budget_micros, settled_micros, planned_micros, projected_micros, .. } =
            *explained;
        let title = |check: &DeliveryCheck| text::sentence(&condition(check)).trim_end_matches('.').to_owned();
        let (checked, unchecked): (Vec<&DeliveryCheck>, Vec<_>) =
            explained.checks.iter().partition(|check| check.result() != CheckResult::Unknown);
        let check = |check: &&DeliveryCheck| Check {
            title: title(check),
            blocks: check.result() == CheckResult::Blocks,
            finding: check.finding.clone(),
            advice: check.advice.clone(),
        };
        let checks: Vec<Check> = checked.iter().map(check).collect();
        let (verdict, tone) = match checks.iter().find(|check| check.blocks) {
            Some(first) if phase == CampaignPhase::Running => {
                let blocked = format!("The first condition that blocks delivery is “{}”.", first.title);
                ([blocked, format!("{} {}", first.finding, first.advice)], "warn")
            }
            Some(first) => ([first.finding.clone(), first.advice.clone()], "info"),
            None if explanation.is_empty() => (["Nothing blocks this campaign.".into(), String::new()], "ok"),
            None => ([text::sentence(&explanation), String::new()], "info"),
        };
        let held_back = explained.tracks.iter().filter(|track| track.held_back).take(RESULTS_SHOWN);
        Self {
            verdict,
            tone,
            checks,
            unchecked: unchecked.into_iter().map(condition).collect(),
            projected: unit.show_about(projected_micros),
            projected_share: of_plan(projected_micros, budget_micros),
            meter: Meter::projection(settled_micros, planned_micros, projected_micros, budget_micros),
            verb: unit.verb(),
            limit: if explained.counts_plays { "goal" } else { "budget" },
            floor: explained.floor_factor.map(|factor| text::sentence(&floor(factor))),
            held_back: held_back.map(|track| titles.show(&track.track_id)).collect(),
        }
    }
}

impl Log {
    fn new(log: &ListCampaignChangesResponse, time_zone: &str) -> Self {
        let entry = |change: &CampaignChange| {
            let who = if change.author.is_empty() { String::new() } else { format!("by {}", change.author) };
            let how = if change.imported { " in an import" } else { "" };
            let what = changes::what(change, &crate::console::settings::wording());
            (text::time(change.at_ms, time_zone), format!("{who}{how}"), what)
        };
        Self {
            entries: log.changes.iter().rev().take(CHANGES_SHOWN).map(entry).collect(),
            omitted: log.omitted + log.changes.len().saturating_sub(CHANGES_SHOWN) as u64,
        }
    }
}
