//! What all RPCs share: deadline, admission, trace, metrics, and an answer even if the handler panics.

use std::{
    future::Future,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use andante_base::{
    feature::PREVIOUS_RELEASE,
    rpc::{Method, Pool},
    settings::Settings,
    telemetry::CallSpan,
    work::{Counted, Job},
};
use andante_campaign::proto::Caller;
use andante_cluster::{
    env::{Clock, Opaque},
    peer::grpc_timeout,
};
use andante_management::{Management, WriteError, error::ApiError};
use futures::{FutureExt as _, TryFutureExt as _};
use prometheus_client::metrics::gauge::Gauge;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tonic::{Code, Response, Status, metadata::MetadataMap};
use tracing::{Instrument as _, Span};

use super::observer::CallObserver;
use crate::node::Node;

/// The deadline of a BuildSlate or Claim whose caller sets none. The call may wait some ticks for an allowance.
const SLATE_DEADLINE_MS: u64 = 1_000;
/// The deadline of a GetReport whose caller sets none. A report may read a million campaigns.
const REPORT_DEADLINE_MS: u64 = 60_000;
/// Longest deadline of Score and Claim; longer ones are cut to it, so that every request releases its memory.
const SCORE_DEADLINE_MAX: Duration = Duration::from_secs(60);
/// Longest deadline of other calls.
const DEADLINE_MAX: Duration = Duration::from_secs(600);
/// Part of the caller's timeout that is reserved for sending the answer, at least a timer's resolution: an answer that
/// arrives at the deadline is useless, and tonic's own timer would answer CANCELLED first.
const RESERVE_PART: u32 = 16;
const RESERVE_MIN: Duration = Duration::from_millis(1);
const RESERVE_MAX: Duration = Duration::from_millis(50);
/// A call waits for its permit for this part of its time, and at most for [`WAIT_MAX`].
const WAIT_PART: u32 = 2;
const WAIT_MAX: Duration = Duration::from_secs(30);

/// A client tries again after this time while the cluster waits for its nodes' upgrade.
const UPGRADE_RETRY_MS: u64 = 1_000;

type Work<'a> = Pin<&'a mut (dyn Future<Output = Result<(), ApiError>> + Send + 'a)>;

/// State that all handlers share.
pub(crate) struct Api {
    pub(crate) node: Opaque<Arc<Node>>,
    /// For durations; times of the domain come from the node.
    clock: Arc<dyn Clock>,
    /// True once the server drains.
    pub(crate) draining: watch::Receiver<bool>,
    pub(crate) observer: Option<Arc<dyn CallObserver>>,
}

/// Admitted outcome events; they count as in flight until this is dropped.
pub(crate) struct Events<'a> {
    shown: &'a Gauge,
    count: i64,
    _permits: Counted<'a>,
}

impl Drop for Events<'_> {
    fn drop(&mut self) {
        self.shown.dec_by(self.count);
    }
}

impl Api {
    pub(super) fn management(&self) -> &Management {
        self.node.management()
    }

    pub(crate) fn new(node: Arc<Node>, clock: Arc<dyn Clock>, draining: watch::Receiver<bool>) -> Self {
        Self { node: Opaque::new(node), clock, draining, observer: None }
    }

    /// Admits `count` outcome events or refuses them at once.
    pub(crate) fn admit_events(&self, count: usize) -> Result<Events<'_>, ApiError> {
        let permits = self.node.workload().admit_counted(Pool::Outcomes, count)?;
        let shown = &self.node.metrics().outcomes_in_flight;
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        shown.inc_by(count);
        Ok(Events { shown, count, _permits: permits })
    }

    /// Admits a call, runs its handler under the caller's deadline (or the server's default), and answers in any case.
    /// The handlers of scores, claims and outcomes have no job, and take their permits themselves.
    pub(crate) fn answer<T, W>(
        &self,
        method: Method,
        metadata: &MetadataMap,
        request_id: &str,
        work: impl FnOnce(Instant) -> W,
    ) -> impl Future<Output = Result<Response<T>, Status>>
    where
        T: Send,
        W: Future<Output = Result<T, ApiError>> + Send,
    {
        self.answer_in(method.pool(), method, metadata, request_id, work)
    }

    /// Like [`Api::answer`], for a call whose request decides on its pool.
    pub(crate) async fn answer_in<T, W>(
        &self,
        pool: Pool,
        method: Method,
        metadata: &MetadataMap,
        request_id: &str,
        work: impl FnOnce(Instant) -> W,
    ) -> Result<Response<T>, Status>
    where
        T: Send,
        W: Future<Output = Result<T, ApiError>> + Send,
    {
        let deadline = Deadline::of(method, metadata, self.node.settings(), Instant::now());
        let work = work(deadline.as_ref().map_or_else(|_| Instant::now(), |deadline| deadline.work_until));
        let mut answer = None;
        self.run(pool, method, metadata, request_id, deadline, pin!(work.map_ok(|done| answer = Some(done)))).await?;
        Ok(Response::new(answer.expect("the work has succeeded")))
    }

    /// The part of [`Api::answer_in`] that is compiled only once. With an invalid deadline, `work` is never polled.
    async fn run(
        &self,
        pool: Pool,
        method: Method,
        metadata: &MetadataMap,
        request_id: &str,
        deadline: Result<Deadline, ApiError>,
        work: Work<'_>,
    ) -> Result<(), Status> {
        let begun = self.clock.monotonic_micros();
        let rpc = self.node.metrics().rpc.begin(method);
        let span = CallSpan::of_client(method.full_name(), metadata);
        let level = self.node.router().feature_level();
        let result = match deadline {
            Ok(_) if level < PREVIOUS_RELEASE && !method.works_during_any_upgrade() => Err(awaits_upgrade(level)),
            Ok(deadline) => {
                let work = async move {
                    let Some(job) = Job::current() else { return work.await };
                    let wait_max = deadline.work_until.saturating_duration_since(Instant::now()) / WAIT_PART;
                    Box::pin(job.admit(pool, wait_max.min(WAIT_MAX))).await?;
                    Box::pin(job.run(work)).await
                };
                let work = AssertUnwindSafe(work).catch_unwind();
                let work = work.instrument(log_fields(method, request_id));
                match timeout_at(deadline.answer_until, span.around(work)).await {
                    Ok(Ok(result)) => result,
                    // The panic hook has logged it; the connection and its other requests go on.
                    Ok(Err(_panic)) => Err(ApiError::Internal),
                    Err(_) => Err(ApiError::Deadline { writes: method.writes() }),
                }
            }
            Err(error) => Err(error),
        };
        let micros = self.clock.monotonic_micros().saturating_sub(begun);
        match result {
            Ok(()) => {
                rpc.finish(Code::Ok, micros);
                span.finish(Code::Ok, "");
                Ok(())
            }
            Err(error) => {
                let status = Status::from(error);
                rpc.finish(status.code(), micros);
                span.finish(status.code(), status.message());
                tracing::debug!(method = method.name(), code = ?status.code(), message = status.message(), "refused");
                Err(status)
            }
        }
    }
}

/// Nothing was changed, and clients try again, because the level rises as soon as the last node has started.
fn awaits_upgrade(level: u32) -> ApiError {
    let reason = format!(
        "the cluster has feature level {level}, and serves nothing until every node runs this program and the upgrade is \
         final. `andante cluster status` says what it waits for"
    );
    WriteError::Unavailable { reason, retry_after_ms: UPGRADE_RETRY_MS }.into()
}

/// Gives the current call the share of the owner that its request names, unless its token is bound to owners anyway.
pub(super) fn work_for(owner: &str, caller: &Caller) {
    if let Some(job) = Job::current().filter(|_| !owner.is_empty() && caller.owners.is_empty()) {
        job.work_for(owner);
    }
}

/// What log lines of a call say of it; those of the frequent calls only at debug level.
fn log_fields(method: Method, request_id: &str) -> Span {
    let method_name = method.name();
    match method {
        Method::BuildSlate | Method::GetScores | Method::FinishSlate | Method::Report => {
            tracing::debug_span!("rpc", method = method_name, request_id)
        }
        _ => tracing::info_span!("rpc", method = method_name, request_id),
    }
}

/// The deadline of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Deadline {
    /// The router must have answered.
    pub(crate) work_until: Instant,
    /// The handler answers without the router.
    pub(crate) answer_until: Instant,
}

impl Deadline {
    pub(crate) fn of(
        method: Method,
        metadata: &MetadataMap,
        settings: &Settings,
        now: Instant,
    ) -> Result<Self, ApiError> {
        let (default_ms, max) = match method {
            Method::GetScores => (settings.score_deadline_ms, SCORE_DEADLINE_MAX),
            Method::BuildSlate | Method::FinishSlate => (SLATE_DEADLINE_MS, SCORE_DEADLINE_MAX),
            // Every campaign of an import has the default for itself.
            Method::ImportCampaigns | Method::ChangeSelection => (DEADLINE_MAX.as_millis() as u64, DEADLINE_MAX),
            Method::GetReport | Method::GetLift | Method::GetOwner | Method::SetTerms => {
                (REPORT_DEADLINE_MS, DEADLINE_MAX)
            }
            Method::WithdrawTracks
            | Method::GetSelection
            | Method::ListSelectedArtists
            | Method::ListSelectedTracks
            | Method::ExportOptIns => (REPORT_DEADLINE_MS, DEADLINE_MAX),
            Method::ForecastCampaigns | Method::ForecastOptIn | Method::SuggestTracks => {
                (REPORT_DEADLINE_MS, DEADLINE_MAX)
            }
            Method::PutTracks | Method::RemoveTracks | Method::ListTracks => (REPORT_DEADLINE_MS, DEADLINE_MAX),
            _ => (settings.report_deadline_ms, DEADLINE_MAX),
        };
        let timeout = timeout(metadata)?.unwrap_or(Duration::from_millis(default_ms)).min(max);
        let reserve = (timeout / RESERVE_PART).clamp(RESERVE_MIN, RESERVE_MAX).min(timeout / 2);
        Ok(Self { work_until: now + (timeout - reserve), answer_until: now + (timeout - reserve / 2) })
    }
}

/// The timeout that the caller sets.
pub(crate) fn timeout(metadata: &MetadataMap) -> Result<Option<Duration>, ApiError> {
    grpc_timeout(metadata).map_err(|error| ApiError::invalid("grpc-timeout", error.to_string()))
}

#[cfg(test)]
mod tests {
    use andante_cluster::{env::Env, storage::memory::MemoryStores};
    use andante_virtual_time::{Inline, Pipes, SeededRng, VirtualClock};
    use tonic_types::StatusExt as _;

    use super::*;
    use crate::node::NodeConfig;
    use andante_api::reason;

    fn metadata(timeout: Option<&str>) -> MetadataMap {
        let mut map = MetadataMap::new();
        if let Some(timeout) = timeout {
            map.insert("grpc-timeout", timeout.parse().unwrap());
        }
        map
    }

    fn total(method: Method, timeout: Option<&str>) -> Duration {
        let now = Instant::now();
        let deadline = Deadline::of(method, &metadata(timeout), &Settings::default(), now).unwrap();
        assert!(now <= deadline.work_until && deadline.work_until <= deadline.answer_until);
        deadline.answer_until - now
    }

    async fn api() -> (Api, tempfile::TempDir) {
        let clock: Arc<dyn Clock> = Arc::new(VirtualClock::default());
        let env = Env {
            clock: clock.clone(),
            network: Arc::new(Pipes),
            rng: Arc::new(SeededRng),
            blocking: Arc::new(Inline),
            stores: Arc::new(MemoryStores::default()),
        };
        let dir = tempfile::tempdir().unwrap();
        let config = NodeConfig { shards: Some(1), ..NodeConfig::new(dir.path()) };
        let node = Node::start(env, config).await.unwrap();
        (Api::new(Arc::new(node), clock, watch::channel(false).1), dir)
    }

    fn reason_of(answer: Result<Response<()>, Status>) -> (Code, String) {
        let status = answer.unwrap_err();
        (status.code(), status.get_details_error_info().unwrap().reason)
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_takes_too_long_is_answered_with_what_is_known_of_its_fate() {
        let (api, _dir) = api().await;
        let timeout = metadata(Some("20m"));
        let read = api.answer(Method::GetScores, &timeout, "", |_| std::future::pending()).await;
        assert_eq!(reason_of(read), (Code::DeadlineExceeded, reason::DEADLINE.into()));
        let write = api.answer(Method::Report, &timeout, "", |_| std::future::pending()).await;
        assert_eq!(reason_of(write), (Code::DeadlineExceeded, reason::UNKNOWN_FATE.into()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_in_a_handler_is_an_internal_error_and_counted() {
        let (api, _dir) = api().await;
        let answer = api.answer(Method::GetScores, &metadata(None), "", |_| async { panic!("on purpose") }).await;
        assert_eq!(reason_of(answer), (Code::Internal, reason::INTERNAL.into()));
        let counted = "andante_rpc_requests_total{method=\"GetScores\",code=\"INTERNAL\"} 1";
        assert!(api.node.metrics().encode().contains(counted));
    }

    #[tokio::test(start_paused = true)]
    async fn room_is_there_at_once_or_not_at_all_and_comes_back() {
        let (api, _dir) = api().await;
        let all = api.node.settings().max_events_in_flight as usize;
        let taken = api.admit_events(all).unwrap();
        assert_eq!(api.node.metrics().outcomes_in_flight.get(), all as i64);
        assert!(matches!(api.admit_events(1), Err(ApiError::Overloaded(_))));
        drop(taken);
        assert_eq!(api.node.metrics().outcomes_in_flight.get(), 0);
        assert!(api.admit_events(1).is_ok());
    }

    #[test]
    fn a_timeout_that_is_none_is_refused() {
        assert!(matches!(timeout(&metadata(Some("soon"))), Err(ApiError::Invalid(_))));
    }

    #[test]
    fn without_a_timeout_the_servers_default_holds() {
        let score = total(Method::GetScores, None);
        assert!(score > Duration::from_millis(235) && score < Duration::from_millis(250), "{score:?}");
        let report = total(Method::Report, None);
        assert!(report > Duration::from_millis(4_900) && report < Duration::from_secs(5), "{report:?}");
    }

    #[test]
    fn the_answer_goes_out_before_the_callers_deadline() {
        for (text, millis) in [("1m", 1), ("10m", 10), ("2S", 2_000)] {
            assert!(total(Method::GetScores, Some(text)) < Duration::from_millis(millis), "{text}");
        }
        assert_eq!(total(Method::GetScores, Some("0m")), Duration::ZERO);
    }

    #[test]
    fn a_deadline_far_away_is_cut() {
        assert!(total(Method::GetScores, Some("5H")) <= SCORE_DEADLINE_MAX);
        assert!(total(Method::Report, Some("5H")) <= DEADLINE_MAX);
    }
}
