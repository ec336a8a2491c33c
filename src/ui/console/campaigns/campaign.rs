//! The page of one campaign.

use andante_api::v1::{
    BarredTrack, Campaign, CampaignPhase, CampaignSpec, CampaignState, CheckResult, DeliveryCheck, DeliveryCondition,
    ExplainCampaignRequest, ExplainCampaignResponse, GetLiftRequest, GetLiftResponse, GetReportRequest,
    ListCampaignChangesRequest, ListCampaignChangesResponse, ReportDimension, ReportRow, ReportRowKind, Role,
};
use andante_base::calendar;
use andante_ui_shared::{
    blocks::Blocks,
    campaign::{condition, floor, lock},
    lift,
    report::Report,
    titles::Titles,
};
use askama::Template;
use futures::future::join_all;
use jiff::tz::TimeZone;
use serde::Serialize;

use super::{
    PART_MAX,
    budget::{Budget, projected},
    dates,
    figures::{self, Figure, unbroken},
    log::Log,
    read_if_kept, read_report,
    results::{BEST_SHOWN, Results, Table},
    row::{Row, is_open, unit},
    spend::{Flight, Panel},
    verdict::{self, Verdict},
};
use crate::{
    chart::Unit,
    editing::places::country,
    fields::link,
    missing::{Missing, within},
    problem::Problem,
    settings, text, trial,
    visit::{Answer, Section, Visit},
};

const REPORTS: [ReportDimension; 5] = [
    ReportDimension::Day,
    ReportDimension::Hour,
    ReportDimension::Track,
    ReportDimension::Surface,
    ReportDimension::Market,
];
/// The settings that are shown unfolded. The heading has the dates.
const MAIN_SETTINGS: [&str; 9] = [
    "time_zone",
    "budget_micros",
    "price_micros",
    "daily_cap_micros",
    "goal_plays",
    "daily_cap_plays",
    "markets",
    "surfaces",
    "frequency_cap",
];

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
    has_owners: bool,
    etag: &'a str,
    dates: String,
    missing: &'a [String],
    /// The button that pauses or resumes the campaign: its title, and the last part of its form's address.
    switch: Option<(&'static str, &'static str)>,
    /// The link, the title and the class of each other button.
    buttons: Vec<(String, &'static str, &'static str)>,
    verdict: Option<Verdict>,
    /// What is known about the tracks that may not be promoted, if there are any.
    stopped: Option<String>,
    barred: Vec<BarredTrack>,
    figures: Vec<Figure>,
    tracks: Option<Ranking>,
    budget: Option<Budget>,
    panels: Vec<Panel>,
    /// The results by market and by surface.
    places: Vec<Ranking>,
    settings: Vec<(&'static str, String)>,
    other_settings: Vec<(&'static str, String)>,
    changes: Option<Log>,
    checklist: Option<Checklist>,
    /// A sentence about the campaign's actor. A label gets none.
    actor: Option<String>,
    lift: Option<lift::Account>,
    trial_link: Option<String>,
    /// What each command does, and its line.
    commands: Vec<(&'static str, String)>,
}

/// The best rows of a report. The others are folded away.
#[derive(Template)]
#[template(path = "campaigns/best.html")]
struct Ranking {
    best: Table,
    others: Table,
    /// The link to the page that blocks one of the tracks, or nothing.
    block_link: String,
}

/// The checks in the server's own words.
struct Checklist {
    checks: Vec<Check>,
    /// The conditions that cannot be checked, because no request has passed the earlier ones.
    unchecked: Vec<String>,
    /// An opt-in's floor as a sentence.
    floor: Option<String>,
}

struct Check {
    title: String,
    tone: &'static str,
    result: &'static str,
    finding: String,
    advice: String,
}

pub(super) async fn show(visit: Visit) -> Answer {
    let data = Box::pin(read(&visit)).await?;
    let Data { campaign, explain, reports, .. } = &data;
    let is_locked = Box::pin(lock::is_locked_for_caller(&visit.client, campaign)).await?;
    let titles = Box::pin(Titles::of_campaign(&visit.client, campaign)).await;
    let blocks = Box::pin(Blocks::read(&visit.client)).await;
    let spec = campaign.spec.clone().unwrap_or_default();
    let unit = unit(campaign, &visit.info.currency);
    let row = Row::new(campaign, &visit.info.currency);
    let explain = explain.as_ref();
    let rows = |at: usize| reports[at].as_ref().map(|report| &report.rows[..]);
    let zone = calendar::zone(&spec.time_zone).unwrap_or(TimeZone::UTC);
    let flight = Flight { campaign, zone: &zone, unit, now_ms: visit.info.now_ms };
    let hours = rows(1).unwrap_or_default();
    let totals = rows(0).and_then(|days| flight.totals(days, hours, projected(campaign, explain)));
    let places = [4, 3].into_iter().filter_map(|at| Some(Ranking::new(REPORTS[at], rows(at)?, unit)));
    let is_opt_in = campaign.opt_in_artist.is_some();
    let switch = match campaign.state() {
        _ if !visit.may_change(&spec.owner) || is_locked || !row.is_open => None,
        _ if is_opt_in && !visit.changeable.is_empty() => None,
        CampaignState::Active => Some(("Pause", "pause")),
        CampaignState::Paused => Some(("Resume", "resume")),
        _ => None,
    };
    let command = |verb| text::command(["campaign", verb, &spec.name]);
    let mut commands = Vec::from_iter(switch.map(|(title, verb)| (title, command(verb))));
    commands.extend([("Show the checklist", command("explain")), ("Show the change log", command("changes"))]);
    let markets = spec.markets.iter().map(|code| country(code)).collect();
    let listed = settings::listed(&CampaignSpec { markets, ..spec.clone() }, &visit.info.currency).into_iter();
    let listed = listed.filter(|(label, _)| !is_label_of(label, &["start_ms", "end_ms"]));
    let (settings, other_settings): (Vec<_>, Vec<_>) =
        listed.partition(|(label, _)| is_label_of(label, &MAIN_SETTINGS));
    let stopped = explain.iter().flat_map(|explain| &explain.checks).find(|check| stops_tracks(check));
    let page = Page {
        has_owners: visit.info.owners.len() != 1,
        etag: &campaign.etag,
        dates: dates::flight(&spec),
        missing: &data.missing,
        switch,
        buttons: if visit.may_change(&spec.owner) { buttons(campaign, &spec, row.is_open) } else { Vec::new() },
        verdict: verdict::of(campaign, &spec, explain, is_locked),
        stopped: stopped
            .filter(|_| row.is_open && campaign.barred_tracks.is_empty())
            .map(|check| check.finding.clone()),
        barred: titles.in_campaign(campaign).barred_tracks,
        figures: key_figures(&data, &spec, unit),
        tracks: rows(2).map(|rows| Ranking::of_tracks(rows, &data, &spec, &titles, &blocks, unit)),
        budget: (!is_opt_in).then(|| Budget::new(campaign, &spec, explain, unit)),
        panels: totals.into_iter().chain(flight.hours(hours)).collect(),
        places: places.filter(|ranking| !ranking.best.rows.is_empty()).collect(),
        settings,
        other_settings,
        changes: data.changes.as_ref().map(|log| Log::new(log, &spec.time_zone)),
        actor: explain.and_then(|it| it.actor.as_ref()).map(|actor| text::sentence(&andante_base::words::actor(actor))),
        checklist: explain.map(Checklist::new),
        lift: data.lift.as_ref().map(|lift| lift::Account::new(lift, "this campaign")),
        trial_link: visit.may(Role::Score).then(|| trial::link_for(&spec)),
        commands,
        row,
    };
    // A campaign that is over changes too seldom for a refresh.
    let show = if page.row.is_open { Visit::show_live } else { Visit::show };
    Ok(show(&visit, Section::Campaigns, &page.row.title, &page, &data))
}

async fn read(visit: &Visit) -> Result<Data, Problem> {
    let client = &visit.client;
    let name = visit.query.get("name");
    // Reports and lift without a name would cover all campaigns, so the name is checked first.
    let mut campaign = visit.campaign(name).await?;
    let request = |audience| GetReportRequest { campaign: name.to_owned(), audience, ..Default::default() };
    let (explain, reports, audience, lift, changes) = tokio::join!(
        within(PART_MAX, client.explain_campaign(ExplainCampaignRequest { name: name.to_owned() })),
        join_all(REPORTS.map(|by| within(PART_MAX, read_report(visit, vec![by], request(false))))),
        within(PART_MAX, read_if_kept(visit, Vec::new(), request(true))),
        within(PART_MAX, client.lift(GetLiftRequest { campaign: name.to_owned(), owner: String::new() })),
        within(PART_MAX, client.list_campaign_changes(ListCampaignChangesRequest { name: name.to_owned() })),
    );
    let mut missing = Missing::of(visit);
    let explain = missing.note("the delivery checklist", explain);
    // The checklist has renewed the node's judgement. The badge and the verdict must be those of its projection.
    if explain.is_some()
        && let Ok(judged) = within(PART_MAX, client.get_campaign(name)).await
    {
        campaign = judged;
    }
    let parts = REPORTS.iter().map(|by| match by {
        ReportDimension::Day | ReportDimension::Hour => "the charts",
        _ => "the results",
    });
    let reports = parts.zip(reports).map(|(part, report)| missing.note(part, report)).collect();
    let audience = missing.note("the audience", audience).flatten();
    let lift = missing.note("the lift", lift);
    let changes = missing.note("the change log", changes);
    Ok(Data { campaign, explain, reports, audience, lift, changes, missing: missing.into_messages() })
}

fn is_label_of(label: &str, fields: &[&str]) -> bool {
    fields.iter().filter_map(|field| andante_api::settings::named(field)).any(|setting| setting.label == label)
}

fn buttons(campaign: &Campaign, spec: &CampaignSpec, is_open: bool) -> Vec<(String, &'static str, &'static str)> {
    if campaign.opt_in_artist.is_some() {
        return vec![(link("/catalogue", &[("owner", &spec.owner)]), "Change the opt-in", "primary")];
    }
    let button = |path, title, class| (link(path, &[("name", &spec.name)]), title, class);
    // A finished campaign can still get a later end.
    let is_editable = matches!(campaign.state(), CampaignState::Active | CampaignState::Paused);
    let all = [
        is_open.then(|| button("/campaign/end", "End", "")),
        Some(button("/campaign/copy", "Copy", if is_open { "" } else { "primary" })),
        is_editable.then(|| button("/campaign/edit", "Edit", if is_open { "primary" } else { "" })),
    ];
    all.into_iter().flatten().collect()
}

/// A campaign that has not begun has no results.
fn key_figures(data: &Data, spec: &CampaignSpec, unit: Unit) -> Vec<Figure> {
    let ledger = data.campaign.ledger.unwrap_or_default();
    if data.campaign.phase() == CampaignPhase::Scheduled && ledger.billed + ledger.streams == 0 {
        return Vec::new();
    }
    let audience = data.audience.as_ref().and_then(|report| report.summary.audience);
    let mut all = figures::reach([ledger.streams, ledger.skips, ledger.saves], audience);
    all.push(figures::lift("Lift", data.lift.as_ref()));
    all.extend(figures::delivery(&data.campaign, spec, unit));
    all
}

/// Whether the check has found tracks that may not be promoted. It passes as long as one track is left.
fn stops_tracks(check: &DeliveryCheck) -> bool {
    check.condition() == DeliveryCondition::TracksAllowed && check.result() == CheckResult::Passes && check.stops_tracks
}

impl Ranking {
    fn new(by: ReportDimension, rows: &[ReportRow], unit: Unit) -> Self {
        let results = Results::new(by, rows, unit);
        Self {
            best: results.table(0..BEST_SHOWN),
            others: results.table(BEST_SHOWN..results.count()),
            block_link: String::new(),
        }
    }

    /// The tracks without plays are listed too, unless their plays could be part of a row without a name.
    fn of_tracks(
        played: &[ReportRow],
        data: &Data,
        spec: &CampaignSpec,
        titles: &Titles,
        blocks: &Blocks,
        unit: Unit,
    ) -> Self {
        let mut rows = played.to_vec();
        if played.iter().all(|row| row.kind() == ReportRowKind::Named) {
            let unplayed = spec.track_ids.iter().filter(|id| played.iter().all(|row| row.key != **id));
            rows.extend(unplayed.map(|id| {
                let (title, artist) = titles.names(id);
                let kind = ReportRowKind::Named.into();
                let title = title.to_owned();
                let artist = artist.to_owned();
                ReportRow { kind, key: id.clone(), title, artist, ..Default::default() }
            }));
        }
        let mut ranking = Self::new(ReportDimension::Track, &rows, unit);
        let qualities = data.explain.as_ref().map_or(&[][..], |explain| &explain.tracks[..]);
        for row in ranking.best.rows.iter_mut().chain(&mut ranking.others.rows) {
            if data.campaign.barred_tracks.iter().any(|barred| barred.track_id == row.key) {
                row.note = "Not allowed";
            } else if qualities.iter().any(|track| track.held_back && track.track_id == row.key) {
                row.note = "Often skipped";
            }
        }
        ranking.best = ranking.best.with_blocks(blocks, &spec.owner);
        ranking.others = ranking.others.with_blocks(blocks, &spec.owner);
        if is_open(data.campaign.phase()) {
            ranking.block_link = link("/owner/blocks", &[("name", &spec.owner), ("campaign", &spec.name)]);
        }
        ranking
    }
}

impl Checklist {
    fn new(explained: &ExplainCampaignResponse) -> Self {
        let (checked, unchecked): (Vec<&DeliveryCheck>, Vec<_>) =
            explained.checks.iter().partition(|check| check.result() != CheckResult::Unknown);
        let check = |check: &DeliveryCheck| {
            let (tone, result) = match check.result() {
                CheckResult::Blocks => ("warn blocks", "Blocks"),
                _ if stops_tracks(check) => ("warn", "Partly"),
                _ => ("ok", "OK"),
            };
            let finding = unbroken(&check.finding);
            let advice = check.advice.clone();
            Check { title: text::capitalised(&condition(check)), tone, result, finding, advice }
        };
        Self {
            checks: checked.into_iter().map(check).collect(),
            unchecked: unchecked.into_iter().map(condition).collect(),
            floor: explained.floor_factor.map(|factor| text::sentence(&floor(factor))),
        }
    }
}
