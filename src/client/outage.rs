//! Lets slates fail at once while the cluster is down. This is a circuit breaker whose probes run in the background,
//! so that no listener waits for one.
//!
//! An ordinary call that gets no answer begins an outage. A call with added headers, a short deadline or a huge request
//! may have caused its own failure, so the outage then begins only if a probe fails too. Any answer ends the outage.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use andante_api::v1::BuildSlateRequest;
use andante_env::Opaque;
use parking_lot::Mutex;
use tonic::{Code, metadata::MetadataMap};

use super::{CallError, Client, Deadlines, Shared, retry::is_overloaded};

/// The pause between two rounds of probes. It bounds the load on a cluster that is recovering.
const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// A call with a shorter deadline may time out although the cluster is healthy.
const ORDINARY_DEADLINE_MIN: Duration = Duration::from_millis(250);
/// Only an extreme history makes a valid request larger.
const ORDINARY_BYTES_MAX: usize = 128 << 10;

/// A probe repeats no more of an invalid surface or market, so that it stays small.
const PROBE_CHARS_MAX: usize = 64;

pub(super) type Outage = Arc<Mutex<State>>;

#[derive(Default)]
pub(super) struct State {
    /// The error of the first call that has failed since the latest answer.
    cause: Option<CallError>,
    is_down: bool,
    is_probing: bool,
    /// The headers of the latest call that the outage has turned away. A proxy may need them to route a probe.
    route: Option<Arc<MetadataMap>>,
}

/// Ends the outage however its probes end, even if their runtime shuts down.
struct Ending(Outage);

impl Drop for Ending {
    fn drop(&mut self) {
        *self.0.lock() = State::default();
    }
}

impl Client {
    /// Makes a call about this slate, which has this deadline. During an outage, it returns the error that began the outage
    /// at once.
    pub(super) async fn unless_down<Reply>(
        &self,
        slate: &BuildSlateRequest,
        deadline: Duration,
        call: impl Future<Output = Result<Reply, CallError>>,
    ) -> Result<Reply, CallError> {
        self.check_outage()?;
        let reply = call.await;
        match &reply {
            Ok(_) => self.record_answer(),
            Err(error) if error.status().is_some_and(is_overloaded) => self.record_answer(),
            Err(error) => self.record_failure(error, slate, deadline),
        }
        reply
    }

    fn check_outage(&self) -> Result<(), CallError> {
        let mut outage = self.shared.outage.lock();
        if !outage.is_down {
            return Ok(());
        }
        if !self.headers.is_empty() {
            outage.route = Some(Arc::clone(&self.headers));
        }
        outage.cause.clone().map_or(Ok(()), Err)
    }

    fn record_answer(&self) {
        let mut outage = self.shared.outage.lock();
        outage.cause = None;
        outage.is_down = false;
    }

    /// Notes a call without an answer, and starts the probes.
    fn record_failure(&self, error: &CallError, request: &BuildSlateRequest, deadline: Duration) {
        if !error.transient() {
            return;
        }
        // The client bounds its lists, so only these texts can make a request huge.
        let texts = [&request.request_id, &request.listener_id, &request.surface, &request.market, &request.model];
        let request_bytes: usize = texts.iter().map(|text| text.len()).sum();
        let is_ordinary =
            self.headers.is_empty() && deadline >= ORDINARY_DEADLINE_MIN && request_bytes <= ORDINARY_BYTES_MAX;
        let was_probing = {
            let mut outage = self.shared.outage.lock();
            outage.cause.get_or_insert_with(|| error.clone());
            outage.is_down |= is_ordinary;
            std::mem::replace(&mut outage.is_probing, true)
        };
        if !was_probing {
            let ending = Ending(Arc::clone(&self.shared.outage));
            let probe = Probe {
                shared: Arc::downgrade(&self.shared),
                deadline: self.deadlines.slate.max(Deadlines::default().slate),
                slate: slate_probe(request),
            };
            tokio::spawn(probe_until_answered(probe, ending));
        }
    }
}

/// The smallest slate of a request's surface and market. It has no room for a promoted track.
fn slate_probe(failed: &BuildSlateRequest) -> BuildSlateRequest {
    BuildSlateRequest {
        listener_id: "probe".into(),
        surface: failed.surface.chars().take(PROBE_CHARS_MAX).collect(),
        market: failed.market.chars().take(PROBE_CHARS_MAX).collect(),
        track_ids: vec!["a".into()],
        relevances: vec![1.0],
        slate_length: 1,
        ..BuildSlateRequest::default()
    }
}

async fn probe_until_answered(probe: Probe, ending: Ending) {
    let Ending(outage) = &ending;
    while outage.lock().cause.is_some() && probe.fails(Arc::default()).await {
        let route = {
            let mut outage = outage.lock();
            outage.is_down = outage.cause.is_some();
            outage.route.take()
        };
        if let Some(route) = route
            && !probe.fails(route).await
        {
            return;
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    }
}

/// A call that shows whether the cluster is back. It calls BuildSlate, which every node has, and which a node refuses if it
/// reaches no shard.
struct Probe {
    /// The probes end when the caller has dropped the client.
    shared: Weak<Opaque<Shared>>,
    deadline: Duration,
    slate: BuildSlateRequest,
}

impl Probe {
    async fn fails(&self, headers: Arc<MetadataMap>) -> bool {
        let Some(shared) = self.shared.upgrade() else { return false };
        let client = Client { shared, deadlines: Deadlines::each(self.deadline), fail_fast: true, headers };
        match client.request_slate(&self.slate).await {
            Ok(_) => false,
            // A refusal is an answer too. Every node has this method, so UNIMPLEMENTED comes from a proxy.
            Err(CallError::Refused(status)) => status.code() == Code::Unimplemented,
            Err(error) => !error.status().is_some_and(is_overloaded),
        }
    }
}
