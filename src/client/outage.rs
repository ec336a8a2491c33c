//! Lets [`Client::promote`] fail at once while the cluster is down. This is a circuit breaker whose probes run in the
//! background, so that no listener waits for one.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{ScoreRequest, ScoreResponse};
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

impl Client {
    /// Scores a request. If no node answers it, later calls return the same error at once until one answers a probe.
    pub(super) async fn score_unless_down(&self, request: ScoreRequest) -> Result<ScoreResponse, CallError> {
        if let Some(cause) = self.shared.outage.lock().clone() {
            return Err(cause);
        }
        let reply = self.score(request.clone()).await;
        if let Err(error) = &reply
            && error.transient()
            && self.shared.outage.lock().replace(error.clone()).is_none()
        {
            // A dry run takes the same path through a node, but does not count as traffic.
            self.probe_until_answered(ScoreRequest { offers: false, dry_run: true, ..request });
        }
        reply
    }

    fn probe_until_answered(&self, probe: ScoreRequest) {
        let shared = Arc::downgrade(&self.shared);
        let ending = Ending(Arc::clone(&self.shared.outage));
        let deadlines = Deadlines { score: self.deadlines.score.max(Deadlines::default().score), ..self.deadlines };
        // A proxy may need them to route the probe.
        let headers = Arc::clone(&self.headers);
        tokio::spawn(async move {
            let _ending = ending;
            // The task holds the client only during a probe, so that it ends when the caller has dropped the client.
            while let Some(shared) = shared.upgrade() {
                let reply = Self { shared, deadlines, fail_fast: true, headers: Arc::clone(&headers) }
                    .score(probe.clone())
                    .await;
                if !reply.is_err_and(|error| error.transient()) {
                    return;
                }
                tokio::time::sleep(PROBE_PAUSE).await;
            }
        });
    }
}
