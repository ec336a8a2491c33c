//! The pages that show campaigns and owners.
//!
//! [`list`], [`campaign`] and [`owner`] have the handlers. The other modules prepare the parts of their pages.

mod campaign;
mod figures;
mod list;
mod owner;
mod results;
mod row;
mod spend;

use std::time::Duration;

use andante_api::v1::{GetReportRequest, ReportDimension};
use axum::{http::StatusCode, routing::get};

use super::{
    Routes,
    missing::{shard_outage, unless_down},
    problem::Problem,
    visit::Visit,
};
use crate::shared::report::Report;

/// The longest wait for one part of a page. The deadline of a report is two minutes, which is too long for that.
const PART_MAX: Duration = Duration::from_secs(8);

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/campaigns", get(list::show))
        .route("/campaign", get(campaign::show))
        .route("/owners", get(owner::show_all))
        .route("/owner", get(owner::show))
        .route("/owner/statement", get(owner::download))
}

/// A report with its audience. It is `None` if the cluster does not count listeners yet, or not for this period.
async fn read_audience(
    visit: &Visit,
    by: Vec<ReportDimension>,
    request: GetReportRequest,
) -> Result<Option<Report>, Problem> {
    match read_report(visit, by, GetReportRequest { audience: true, ..request }).await {
        Err(problem) if problem.needs_upgrade() || problem.status == StatusCode::BAD_REQUEST => Ok(None),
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
