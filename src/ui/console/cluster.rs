//! The pages for operators. They only read, and show the commands that change something.

mod activity;
mod feed;
mod nodes;
mod operations;
mod overview;
mod picture;
mod preview;
pub(crate) mod service;
mod shard;
mod traffic;

use std::{sync::Arc, time::Duration};

use andante_api::v1::GetClusterStatusResponse;
use andante_client::Deadlines;
use andante_ui_shared::operation;
use axum::routing::get;

use super::{Routes, missing::within, problem::Problem, visit::Visit};

/// Each new status writes a probe to every shard, so all open pages of a node share one for this long. It is a little
/// shorter than the time between two refreshes of a page.
const STATUS_AGE_MAX_MS: u32 = 4_500;
/// The node shares a status only with callers that can wait three seconds for a silent node, and a client's first
/// attempt gets half of its deadline.
const STATUS_DEADLINE: Duration = Duration::from_secs(10);
/// The time limit for a call that takes milliseconds in a healthy cluster. Without a majority the call would wait for
/// its whole deadline, and would hold up the rest of the page.
const QUICK_CALL_MAX: Duration = Duration::from_secs(2);

pub(super) fn routes() -> Routes {
    let feed = Arc::new(feed::SharedFeed::default());
    Routes::new()
        .route("/cluster", get(move |visit: Visit| overview::page(visit, feed)))
        .route("/shard", get(shard::page))
        .route("/operations", get(operations::list))
        .route("/operations/preview", get(preview::page))
        .route("/operation", get(operations::one))
}

async fn recent_status(visit: &Visit) -> Result<GetClusterStatusResponse, Problem> {
    let client = visit.client.with_deadlines(Deadlines::each(STATUS_DEADLINE));
    Ok(client.recent_cluster_status(STATUS_AGE_MAX_MS).await?)
}

/// Says so if the directory, which keeps the operations, does not answer.
async fn directory_outage(visit: &Visit) -> Option<String> {
    let problem = within(QUICK_CALL_MAX, operation::list(&visit.client, true)).await.err()?;
    problem.status.is_server_error().then(|| "The directory, which keeps the operations, did not answer.".to_owned())
}

/// A state in a word or two, with the class that colours it.
struct Badge {
    tone: &'static str,
    text: String,
}

impl Badge {
    fn new(tone: &'static str, text: impl Into<String>) -> Self {
        Self { tone, text: text.into() }
    }
}

fn node_list(nodes: &[u64]) -> String {
    nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
fn assert_parses(command: &str) {
    let parsed = andante_cli::check(command.split(' ').map(Into::into));
    assert!(parsed.is_ok(), "`{command}` does not parse: {:?}", parsed.err());
}
