//! Lets slates fail at once while the cluster is down. This is a circuit breaker whose probes run in the background,
//! so that no listener waits for one.

use std::{sync::Arc, time::Duration};

use andante_api::{
    CANDIDATES_MAX,
    v1::{BuildSlateRequest, BuildSlateResponse, ScoreRequest, ScoreResponse},
};
use parking_lot::Mutex;

use super::{CallError, Client, Deadlines};

/// The pause between two probes. It bounds the load on a cluster that is recovering.
const PROBE_PAUSE: Duration = Duration::from_millis(250);

/// The error that began the current outage.
pub(super) type Outage = Arc<Mutex<Option<CallError>>>;

/// Ends the outage however its probes end, even if their runtime shuts down.
struct Ending(Outage);

impl Drop for Ending {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

/// A call that shows whether the cluster is back.
enum Probe {
    Score(ScoreRequest),
    Slate(BuildSlateRequest),
}

impl Client {
    /// Scores a request. If no node answers it, later calls return the same error at once until one answers a probe.
    pub(super) async fn score_unless_down(&self, request: ScoreRequest) -> Result<ScoreResponse, CallError> {
        self.check_outage()?;
        let reply = self.score(request.clone()).await;
        if reply.as_ref().is_err_and(|error| self.begins_outage(error)) {
            // A dry run takes the same path through a node, but does not count as traffic.
            self.probe_until_answered(Probe::Score(ScoreRequest { offers: false, dry_run: true, ..request }));
        }
        reply
    }

    /// Does the same for a finished slate.
    pub(super) async fn slate_unless_down(&self, request: BuildSlateRequest) -> Result<BuildSlateResponse, CallError> {
        self.check_outage()?;
        let reply = self.request_slate(&request).await;
        if reply.as_ref().is_err_and(|error| self.begins_outage(error)) {
            // At this depth no candidate is promoted, so the probe reserves nothing.
            let organic_depth = CANDIDATES_MAX as u32;
            self.probe_until_answered(Probe::Slate(BuildSlateRequest { organic_depth, ..request }));
        }
        reply
    }

    fn check_outage(&self) -> Result<(), CallError> {
        self.shared.outage.lock().clone().map_or(Ok(()), Err)
    }

    fn begins_outage(&self, error: &CallError) -> bool {
        error.transient() && self.shared.outage.lock().replace(error.clone()).is_none()
    }

    fn probe_until_answered(&self, probe: Probe) {
        let shared = Arc::downgrade(&self.shared);
        let ending = Ending(Arc::clone(&self.shared.outage));
        let least = Deadlines::default().score;
        let deadlines = Deadlines {
            score: self.deadlines.score.max(least),
            claim: self.deadlines.claim.max(least),
            ..self.deadlines
        };
        // A proxy may need them to route the probe.
        let headers = Arc::clone(&self.headers);
        tokio::spawn(async move {
            let _ending = ending;
            // The task holds the client only during a probe, so that it ends when the caller has dropped the client.
            while let Some(shared) = shared.upgrade() {
                let client = Self { shared, deadlines, fail_fast: true, headers: Arc::clone(&headers) };
                let reply = match &probe {
                    Probe::Score(request) => client.score(request.clone()).await.map(drop),
                    Probe::Slate(request) => client.request_slate(request).await.map(drop),
                };
                drop(client);
                if !reply.is_err_and(|error| error.transient()) {
                    return;
                }
                tokio::time::sleep(PROBE_PAUSE).await;
            }
        });
    }
}
