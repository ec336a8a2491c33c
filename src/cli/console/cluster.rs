//! The pages for operators. They only read, and show the commands that change something.

mod feed;
mod operations;
mod overview;
mod picture;
mod preview;
mod traffic;

use std::{sync::Arc, time::Duration};

use andante_api::v1::GetClusterStatusResponse;
use andante_client::Deadlines;
use axum::{http::StatusCode, routing::get};
use tokio::time::timeout;

use super::{Routes, problem::Problem, text::sentence, visit::Visit};

/// Each new status writes a probe to every shard, so all open pages of a node share one for this long. It is a little
/// shorter than the time between two refreshes of a page.
const STATUS_AGE_MAX_MS: u32 = 4_500;
/// The node shares a status only with callers that can wait three seconds for a silent node, and a client's first
/// attempt gets half of its deadline.
const STATUS_DEADLINE: Duration = Duration::from_secs(10);
/// The wait for a call that takes milliseconds, unless it needs a majority that is not there.
const PROMPT: Duration = Duration::from_secs(2);

pub(super) fn routes() -> Routes {
    let feed = Arc::new(feed::SharedFeed::default());
    Routes::new()
        .route("/cluster", get(move |visit: Visit| overview::page(visit, feed)))
        .route("/operations", get(operations::list))
        .route("/operations/preview", get(preview::page))
        .route("/operation", get(operations::one))
}

async fn recent_status(visit: &Visit) -> Result<GetClusterStatusResponse, Problem> {
    let client = visit.client.with_deadlines(Deadlines::each(STATUS_DEADLINE));
    Ok(client.recent_cluster_status(STATUS_AGE_MAX_MS).await?)
}

/// Gives up on a call early, so that the rest of the page appears during an outage.
async fn promptly<T, E: Into<Problem>>(call: impl Future<Output = Result<T, E>>) -> Result<T, Problem> {
    let late = |_| {
        let text = format!("The cluster did not answer within {} seconds.", PROMPT.as_secs());
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, text)
    };
    timeout(PROMPT, call).await.map_err(late)?.map_err(Into::into)
}

/// One message for each part of a page that could not be read.
#[derive(Default)]
struct Missing(Vec<String>);

impl Missing {
    /// Notes a part that the cluster could not provide. A request that was wrong or not allowed fails as a whole.
    fn note<T>(&mut self, part: &str, read: Result<T, Problem>) -> Result<Option<T>, Problem> {
        match read {
            Err(problem) if problem.status.is_server_error() => {
                self.0.push(format!("{part} could not be read. {}", sentence(&problem.failure.to_string())));
                Ok(None)
            }
            other => other.map(Some),
        }
    }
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
    let parsed = crate::parse(command.split(' ').map(Into::into));
    assert!(parsed.is_ok(), "`{command}` does not parse: {:?}", parsed.err());
}
