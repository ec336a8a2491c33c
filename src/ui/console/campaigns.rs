//! The pages that show campaigns and owners. They are written for a label's campaign manager, so commands and the
//! server's own findings appear only in folded sections.
//!
//! - [`overview`] is the first page, and [`list`] lists campaigns. [`export`] and [`switch`] act on many of them.
//! - [`campaign`] shows one campaign, with its [`verdict`], its [`budget`] and its [`log`].
//! - [`owners`] is the table for a month's close. [`owner`] shows the results of one owner, with its [`sources`] of plays.
//!   [`ranking`], [`statement`], [`months`] and [`terms`] have the details. [`blocks`] stops single tracks of an owner.
//! - The other modules prepare the parts that several pages share.

mod blocks;
mod budget;
mod campaign;
pub(crate) mod credit;
pub(super) mod dates;
mod export;
mod figures;
mod list;
mod listed;
mod log;
mod months;
mod overview;
mod owner;
mod owners;
mod period;
mod ranking;
mod results;
mod row;
mod sources;
mod spend;
mod statement;
mod switch;
mod terms;
mod verdict;

use std::time::Duration;

use andante_api::v1::{GetReportRequest, ReportDimension};
use andante_ui_shared::{campaign::sheet::cell::Dialect, report::Report, typed};
use axum::{
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
    routing::{get, post},
};

use self::switch::Switch;
pub(super) use self::{figures::Figure, results::Paging};
use super::{
    Routes,
    download::csv_attachment,
    layout::Section,
    missing::{shard_outage, unless_down},
    problem::Problem,
    visit::{Answer, Visit},
};

/// The longest wait for one part of a page. The deadline of a report is two minutes, which is too long for that.
pub(super) const PART_MAX: Duration = Duration::from_secs(8);

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/overview", get(overview::show))
        .route("/campaigns", get(list::show))
        .route("/campaigns/export", get(export::download))
        .route("/campaigns/pause", post(|visit, form| switch::send(visit, form, Switch::Pause)))
        .route("/campaigns/resume", post(|visit, form| switch::send(visit, form, Switch::Resume)))
        .route("/campaigns/delete", post(|visit, form| switch::send(visit, form, Switch::Delete)))
        .route("/campaign", get(campaign::show))
        .route("/owners", get(owners::show))
        .route("/owners/export", get(owners::download))
        .route("/owner", get(owner::show))
        .route("/owner/blocks", get(blocks::show).post(blocks::send))
        .route("/owner/results", get(ranking::show))
        .route("/owner/results/export", get(ranking::download))
        .route("/owner/statements", get(statement::show))
        .route("/owner/statement", get(statement::download))
        .route("/owner/terms", get(terms::show))
}

/// The owner that the query names. A token that is bound to one owner need not name it.
pub(super) fn named_owner(visit: &Visit) -> Result<String, Problem> {
    match (typed::filter(visit.query.get("name")), &visit.info.owners[..]) {
        (Err(_), [only]) => Ok(only.clone()),
        (Err(_), _) => Err(Problem::new(StatusCode::BAD_REQUEST, "The address names no owner.")),
        (Ok(name), owners) if owners.is_empty() || owners.contains(&name) => Ok(name),
        (Ok(_), _) => Err(Problem::new(StatusCode::NOT_FOUND, "You have access to no owner of this name.")),
    }
}

/// The section of a page about one owner. Only a visitor with a single owner has a section for each such page.
pub(super) fn owner_section(visit: &Visit, own: Section) -> Section {
    if visit.info.owners.len() == 1 { own } else { Section::Owners }
}

/// Like [`read_report`], for tracks, artists or listeners. It is `None` if the cluster does not keep them yet, or not
/// for this period.
async fn read_if_kept(
    visit: &Visit,
    by: Vec<ReportDimension>,
    request: GetReportRequest,
) -> Result<Option<Report>, Problem> {
    match read_report(visit, by, request).await {
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => Ok(None),
        report => report.map(Some),
    }
}

async fn read_report(visit: &Visit, by: Vec<ReportDimension>, request: GetReportRequest) -> Result<Report, Problem> {
    let request = GetReportRequest { group_by: by.iter().map(|dimension| i32::from(*dimension)).collect(), ..request };
    // A report about one campaign needs only that campaign's shard.
    let needs_all_shards = request.campaign.is_empty();
    let outage = async { if needs_all_shards { shard_outage(visit).await } else { None } };
    Ok(Report::new(by, unless_down(visit.client.get_report(request), outage).await?))
}

/// Builds a response on a blocking thread, because a large report would hold up the other pages.
async fn aside(work: impl FnOnce() -> Response + Send + 'static) -> Answer {
    Ok(tokio::task::spawn_blocking(work).await.map_err(anyhow::Error::from)?)
}

/// The form of CSV that the query asks for.
fn dialect(visit: &Visit) -> Dialect {
    if visit.query.get("dialect") == "semicolon" { Dialect::SEMICOLONS } else { Dialect::COMMAS }
}

/// A download whose name is made from these parts.
fn csv_file(parts: &[&str], text: impl IntoResponse) -> Response {
    let headers = [(CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()), (CONTENT_DISPOSITION, csv_attachment(parts))];
    (headers, text).into_response()
}
