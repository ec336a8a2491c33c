//! The pages that show campaigns and owners.
//!
//! [`list`], [`campaign`] and [`owner`] have the handlers. The other modules prepare the parts of their pages.

mod campaign;
mod list;
mod owner;
mod results;
mod row;
mod settings;
mod spend;

use std::{pin::Pin, time::Duration};

use andante_api::v1::{GetReportRequest, ReportDimension};
use andante_client::CallError;
use axum::{http::StatusCode, routing::get};
use serde::Serialize;
use tokio::time::timeout;

use super::{Routes, problem::Problem, text::sentence, visit::Visit};
use crate::report::Report;

/// The longest wait for one part of a page. A report by itself would wait for a minute.
const PART_MAX: Duration = Duration::from_secs(8);

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/campaigns", get(list::show))
        .route("/campaign", get(campaign::show))
        .route("/owners", get(owner::show_all))
        .route("/owner", get(owner::show))
        .route("/owner/statement", get(owner::download))
}

async fn read_report(visit: &Visit, by: Vec<ReportDimension>, request: GetReportRequest) -> Result<Report, CallError> {
    let request = GetReportRequest { group_by: by.iter().map(|dimension| i32::from(*dimension)).collect(), ..request };
    Ok(Report::new(by, Box::pin(visit.client.get_report(request)).await?))
}

/// Reads one part of a page. The future is boxed, because a page waits for many at once.
fn in_time<T, E: Into<Problem>>(
    read: impl Future<Output = Result<T, E>>,
) -> Pin<Box<impl Future<Output = Result<T, Problem>>>> {
    Box::pin(async move {
        let late = |_| Problem::new(StatusCode::GATEWAY_TIMEOUT, "a part of the cluster did not answer in time");
        timeout(PART_MAX, read).await.map_err(late)?.map_err(Into::into)
    })
}

/// A sentence for each part of a page that could not be read.
#[derive(Default, Serialize)]
struct Missing(Vec<String>);

impl Missing {
    fn note<T>(&mut self, part: &str, read: Result<T, Problem>) -> Option<T> {
        let told = |problem: Problem| format!("{part} could not be read. {}", sentence(&problem.failure.to_string()));
        read.map_err(|problem| self.0.push(told(problem))).ok()
    }
}
