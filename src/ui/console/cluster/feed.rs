//! The readers of the feed.

use std::time::Duration;

use andante_api::v1::{GetFeedStatusResponse, Role};
use andante_ui_shared::{
    look::{counted, mb},
    time,
};
use tokio::{sync::Mutex, time::Instant};

use super::{Badge, QUICK_CALL_MAX, STATUS_AGE_MAX_MS};
use crate::{missing::within, problem::Problem, text::count, visit::Visit};

type Read = Result<GetFeedStatusResponse, Problem>;

/// The latest status of the feed, with the time at which it arrived. Reading it asks the leader of every shard, so all
/// open pages of a node share it.
#[derive(Default)]
pub(super) struct SharedFeed(Mutex<Option<(Instant, Read)>>);

impl SharedFeed {
    /// The status, or `None` if the API would not show it to this visitor.
    pub(super) async fn read(&self, visit: &Visit) -> Result<Option<GetFeedStatusResponse>, Problem> {
        if !visit.may(Role::Feed) || !visit.info.owners.is_empty() {
            return Ok(None);
        }
        self.recent_or(Instant::now, within(QUICK_CALL_MAX, visit.client.feed_status())).await.map(Some)
    }

    async fn recent_or(&self, now: impl Fn() -> Instant, fresh: impl Future<Output = Read>) -> Read {
        let mut latest = self.0.lock().await;
        let age_max = Duration::from_millis(STATUS_AGE_MAX_MS.into());
        if let Some((_, read)) = latest.as_ref().filter(|(at, _)| now() <= *at + age_max) {
            return read.clone();
        }
        let read = fresh.await;
        // A failure of the cluster is shared too, so that pages do not wait for it one after the other. A refusal is
        // not shared, because it depends on the visitor's token.
        if read.as_ref().err().is_none_or(|problem| problem.status.is_server_error()) {
            *latest = Some((now(), read.clone()));
        }
        read
    }
}

pub(super) struct Feed<'a> {
    pub(super) readers: Vec<ReaderRow<'a>>,
    pub(super) backlog_mb: String,
    pub(super) limit_mb: String,
}

pub(super) struct ReaderRow<'a> {
    pub(super) name: &'a str,
    pub(super) state: Badge,
    pub(super) behind: String,
    pub(super) lag: String,
}

impl<'a> Feed<'a> {
    pub(super) fn new(feed: &'a GetFeedStatusResponse) -> Self {
        let readers = feed.readers.iter().map(|reader| ReaderRow {
            name: &reader.name,
            state: match (reader.dropped_rows, reader.lag_rows) {
                (0, 0) => Badge::new("ok", "up to date"),
                (0, _) => Badge::new("info", "rows waiting"),
                (rows, _) => Badge::new("bad", format!("{} dropped", counted(rows, "row"))),
            },
            behind: count(reader.lag_rows),
            lag: if reader.lag_rows == 0 { "–".to_owned() } else { time::roughly(reader.lag_ms) },
        });
        Self { readers: readers.collect(), backlog_mb: mb(feed.backlog_bytes), limit_mb: mb(feed.limit_bytes) }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    use super::*;

    #[tokio::test]
    async fn answers_and_outages_are_shared_for_a_few_seconds_but_refusals_are_not() {
        let shared = SharedFeed::default();
        let start = Instant::now();
        let refused = Err(StatusCode::UNAUTHORIZED);
        let outage = Err(StatusCode::SERVICE_UNAVAILABLE);
        for (at_s, fresh, expected) in
            [(0, refused, refused), (1, Ok(1), Ok(1)), (5, Ok(2), Ok(1)), (6, outage, outage), (7, Ok(3), outage)]
        {
            let fresh = fresh.map(|backlog_bytes| GetFeedStatusResponse { backlog_bytes, ..Default::default() });
            let fresh = async { fresh.map_err(|status| Problem::new(status, "")) };
            let read = shared.recent_or(|| start + Duration::from_secs(at_s), fresh).await;
            assert_eq!(read.map(|feed| feed.backlog_bytes).map_err(|problem| problem.status), expected, "{at_s} s");
        }
    }
}
