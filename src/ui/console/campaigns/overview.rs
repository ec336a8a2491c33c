//! The first page. For a visitor with a single owner, it is that owner's page.

use andante_api::v1::{
    CampaignOrder, CampaignPhase, GetClusterStatusResponse, GetReportRequest, ListCampaignsRequest, ReportDimension,
    Role,
};
use andante_ui_shared::{
    look::percent,
    report::{Report, due_micros},
};
use askama::Template;
use axum::http::StatusCode;
use serde::Serialize;

use super::{
    PART_MAX, dates,
    figures::{Figure, unbroken},
    listed::{Attention, Listed, Table},
    owner,
    period::{self, PeriodForm},
    read_report,
    spend::{self, Panel},
    statement,
};
use crate::{
    chart::Unit,
    cluster::service::{self, Funnels, Notices},
    fields::link,
    missing::{Missing, within},
    text::count,
    visit::{Answer, Section, Visit},
};

const CAMPAIGNS_SHOWN: u32 = 10;

/// Each part has the JSON of `andante campaign list`, or null if it could not be read.
#[derive(Serialize)]
struct Data {
    attention: Option<Listed>,
    running: Option<Listed>,
    missing: Vec<String>,
    /// The JSON of `andante report --by day`.
    days: Option<Report>,
    /// The JSON of `andante cluster status`, unless the visitor is a label.
    cluster: Option<GetClusterStatusResponse>,
}

#[derive(Template)]
#[template(path = "campaigns/overview.html")]
struct Page<'a> {
    may_edit: bool,
    service: Option<(Notices, Funnels)>,
    missing: &'a [String],
    attention: Option<Attention>,
    /// The owners to which the visitor's token is bound, each with its link.
    owners: Vec<(String, String)>,
    form: PeriodForm,
    period: String,
    results: Vec<Figure>,
    panels: Vec<Panel>,
    figures: Vec<Figure>,
    running: Option<Table>,
}

pub(super) async fn show(visit: Visit) -> Answer {
    if visit.info.owners.len() == 1 {
        return Box::pin(owner::show_at(visit, "/overview")).await;
    }
    let request = ListCampaignsRequest {
        page_size: CAMPAIGNS_SHOWN,
        phase: CampaignPhase::Running.into(),
        order: CampaignOrder::Streams.into(),
        descending: true,
        with_totals: true,
        ..Default::default()
    };
    let of_period = GetReportRequest { period: period::chosen(&visit.query), ..Default::default() };
    let (cluster, days, attention, running) = tokio::join!(
        within(PART_MAX, service::status(&visit)),
        within(PART_MAX, read_report(&visit, vec![ReportDimension::Day], of_period)),
        within(PART_MAX, Listed::read_attention(&visit, "")),
        within(PART_MAX, Listed::read(&visit, request)),
    );
    let mut missing = Missing::of(&visit);
    let running = missing.note_unless_refused("the running campaigns", running)?;
    let attention = missing.note("the campaigns that need attention", attention);
    let cluster = missing.note("the status of the cluster", cluster).flatten();
    let (days, refusal) = match days {
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => (None, Some(problem)),
        days => (missing.note("the results", days), None),
    };
    let mut missing = missing.into_messages();
    missing.extend(running.iter().chain(&attention).find_map(|listed| listed.missing(&visit)));
    let data = Data { attention, running, missing, days, cluster };
    let currency = &visit.info.currency;
    let panels = |days: &Report| {
        [spend::spent_by_day(days, Unit::Money(currency)), spend::plays_by_day(days, "Opt-ins and goals")]
    };
    let page = Page {
        form: PeriodForm::new("/overview", &visit, refusal.as_ref()),
        period: data.days.as_ref().map(|days| dates::of_report(&days.summary)).unwrap_or_default(),
        results: data.days.iter().flat_map(results).chain(data.cluster.as_ref().and_then(listener_cost)).collect(),
        panels: data.days.iter().flat_map(panels).flatten().collect(),
        service: data.cluster.as_ref().map(|status| (Notices::new(status), Funnels::new(status))),
        may_edit: visit.may(Role::Campaign),
        missing: &data.missing,
        attention: data.attention.as_ref().and_then(|listed| listed.attention(&visit, "")),
        owners: visit.info.owners.iter().map(|name| (name.clone(), link("/owner", &[("name", name)]))).collect(),
        figures: data.running.as_ref().map(|listed| listed.figures("Running campaigns", currency)).unwrap_or_default(),
        running: data.running.as_ref().map(|listed| listed.table(&visit, "")),
    };
    Ok(page.form.finish(visit.show_live(Section::Overview, "Overview", &page, &data)))
}

/// The current listener cost of the surface that has the highest one.
fn listener_cost(status: &GetClusterStatusResponse) -> Option<Figure> {
    let measured = status.listener_costs.iter().filter(|surface| surface.slates > 0.0);
    let highest = measured.max_by(|one, other| one.cost.total_cmp(&other.cost))?;
    let limit =
        if highest.limit > 0.0 { format!("a limit of {}", percent::<2>(highest.limit)) } else { "no limit".to_owned() };
    let remark = format!("on {}, which is the highest and has {limit}", highest.surface);
    Some(("Listener cost now", unbroken(&percent::<2>(highest.cost)), unbroken(&remark)))
}

fn results(days: &Report) -> [Figure; 3] {
    let total = days.summary.total.unwrap_or_default();
    [
        (
            "Billed to owners",
            statement::amounts(days).show(due_micros(&total)),
            "after credits and adjustments".to_owned(),
        ),
        ("Promoted streams", count(total.streams), String::new()),
        ("Saves", count(total.saves), String::new()),
    ]
}
