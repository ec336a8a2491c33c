//! A node with scripted answers, call by call, and a health service.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use andante_api::v1::{
    self, OutcomeStatus, ReversalStatus, outcome_service_server as outcome, server_service_server as server,
    slate_service_server as slate,
};
use andante_virtual_time::{PipeListener, wait_a_moment};
use tokio::{sync::watch, task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status};
use tonic_health::{ServingStatus, server::HealthReporter};

/// One answer.
pub(crate) type Answer<T> = Result<T, Status>;

/// The calls that a node received.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(crate) scores: usize,
    pub(crate) last_score: v1::GetScoresRequest,
    pub(crate) finishes: Vec<v1::FinishSlateRequest>,
    pub(crate) slates: Vec<v1::BuildSlateRequest>,
    pub(crate) infos: usize,
    /// The events of each Report.
    pub(crate) reports: Vec<Vec<v1::OutcomeEvent>>,
    /// Whether each of those was patient, and the number of calls that only ended a wait.
    pub(crate) patience: Vec<bool>,
    pub(crate) flushes: usize,
    pub(crate) reversals: Vec<v1::ReverseRequest>,
    /// `grpc-timeout` of each call.
    pub(crate) timeouts: Vec<String>,
    /// `authorization` of each call.
    pub(crate) authorizations: Vec<String>,
    /// `traceparent` of each call that has one.
    pub(crate) trace_parents: Vec<String>,
}

/// Gets the `traceparent` and the request for a slate, and returns the code with which it fails, if it does.
type Screen = Box<dyn Fn(Option<&str>, &v1::BuildSlateRequest) -> Option<Code> + Send>;

/// Gets the events of a Report, and returns the error with which it fails unseen, if it does.
type ReportScreen = Box<dyn Fn(&[v1::OutcomeEvent]) -> Option<Status> + Send>;

#[derive(Default)]
struct State {
    report_screen: Option<ReportScreen>,
    screen: Option<Screen>,
    slate_delay: Duration,
    seen: Seen,
    scores: VecDeque<Answer<v1::GetScoresResponse>>,
    finishes: VecDeque<Answer<v1::FinishSlateResponse>>,
    slates: VecDeque<Answer<v1::BuildSlateResponse>>,
    reports: VecDeque<Answer<Vec<v1::OutcomeResult>>>,
    reversals: VecDeque<Answer<Vec<v1::ReversalResult>>>,
    infos: VecDeque<Status>,
}

/// Answers from its script. After the script's end every call succeeds.
pub(crate) struct Scripted {
    state: Arc<Mutex<State>>,
    /// While true, no Report is answered.
    held: watch::Sender<bool>,
    /// While true, no call of SlateService is answered.
    silent: Arc<Mutex<bool>>,
    pub(crate) health: HealthReporter,
    pub(crate) addr: SocketAddr,
    stop: CancellationToken,
    serving: JoinHandle<()>,
}

impl Drop for Scripted {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl Scripted {
    /// Listens on a free port.
    pub(crate) async fn start() -> Self {
        let listener = PipeListener::on_new_port();
        let addr = listener.addr;
        let health = HealthReporter::new();
        health.set_service_status("", ServingStatus::Serving).await;
        let handlers = Handlers { state: Arc::default(), held: watch::Sender::new(false), silent: Arc::default() };
        let stop = CancellationToken::new();
        let Handlers { state, held, silent } = handlers.clone();
        let serving = tonic::transport::Server::builder()
            .add_service(slate::SlateServiceServer::new(handlers.clone()))
            .add_service(outcome::OutcomeServiceServer::new(handlers.clone()))
            .add_service(server::ServerServiceServer::new(handlers))
            .add_service(tonic_health::pb::health_server::HealthServer::new(
                tonic_health::server::HealthService::from_health_reporter(health.clone()),
            ))
            .serve_with_incoming_shutdown(listener, stop.clone().cancelled_owned());
        let serving = tokio::spawn(async { serving.await.unwrap() });
        Self { state, held, silent, health, addr, stop, serving }
    }

    pub(crate) fn score(&self, answer: Answer<v1::GetScoresResponse>) {
        self.state.lock().unwrap().scores.push_back(answer);
    }

    pub(crate) fn finish(&self, answer: Answer<v1::FinishSlateResponse>) {
        self.state.lock().unwrap().finishes.push_back(answer);
    }

    pub(crate) fn slate(&self, answer: Answer<v1::BuildSlateResponse>) {
        self.state.lock().unwrap().slates.push_back(answer);
    }

    pub(crate) fn report(&self, answer: Answer<Vec<v1::OutcomeResult>>) {
        self.state.lock().unwrap().reports.push_back(answer);
    }

    pub(crate) fn reverse(&self, answer: Answer<Vec<v1::ReversalResult>>) {
        self.state.lock().unwrap().reversals.push_back(answer);
    }

    pub(crate) fn info(&self, error: Status) {
        self.state.lock().unwrap().infos.push_back(error);
    }

    /// While `held`, no Report is answered.
    pub(crate) fn hold_reports(&self, held: bool) {
        self.held.send_replace(held);
    }

    /// Fails some scores before the script answers them, as a proxy does.
    pub(crate) fn screen_scores(
        &self,
        screen: impl Fn(Option<&str>, &v1::BuildSlateRequest) -> Option<Code> + Send + 'static,
    ) {
        self.state.lock().unwrap().screen = Some(Box::new(screen));
    }

    /// Fails some reports before the node notes them.
    pub(crate) fn screen_reports(&self, screen: impl Fn(&[v1::OutcomeEvent]) -> Option<Status> + Send + 'static) {
        self.state.lock().unwrap().report_screen = Some(Box::new(screen));
    }

    pub(crate) fn delay_slates(&self, delay: Duration) {
        self.state.lock().unwrap().slate_delay = delay;
    }

    /// Scores and slates are never answered.
    pub(crate) fn ignore_scores(&self) {
        *self.silent.lock().unwrap() = true;
    }

    /// Scores that arrive from now on are answered again.
    pub(crate) fn answer_scores(&self) {
        *self.silent.lock().unwrap() = false;
    }

    pub(crate) fn seen<T>(&self, look: impl FnOnce(&Seen) -> T) -> T {
        look(&self.state.lock().unwrap().seen)
    }

    /// Stops as a node does: reports it, accepts no new connection, finishes the calls in flight.
    pub(crate) async fn stop(&mut self) {
        self.health.set_service_status("", ServingStatus::NotServing).await;
        self.stop.cancel();
        (&mut self.serving).await.unwrap();
    }

    /// Waits until the calls that the node received satisfy `what`.
    pub(crate) async fn until(&self, what: impl Fn(&Seen) -> bool) {
        let begun = Instant::now();
        while !self.seen(&what) {
            assert!(begun.elapsed() < Duration::from_secs(60), "the node has not received the expected calls");
            wait_a_moment().await;
        }
    }
}

#[derive(Clone)]
struct Handlers {
    state: Arc<Mutex<State>>,
    held: watch::Sender<bool>,
    silent: Arc<Mutex<bool>>,
}

impl Handlers {
    fn note<T>(&self, request: &Request<T>, count: impl FnOnce(&mut Seen)) {
        let text = |key: &str| request.metadata().get(key).map(|v| v.to_str().unwrap().to_owned()).unwrap_or_default();
        let mut state = self.state.lock().unwrap();
        state.seen.timeouts.push(text("grpc-timeout"));
        state.seen.authorizations.push(text("authorization"));
        if request.metadata().contains_key("traceparent") {
            state.seen.trace_parents.push(text("traceparent"));
        }
        count(&mut state.seen);
    }

    /// Applies the screen and the silence to a call of SlateService.
    async fn admit<T>(&self, call: &Request<T>, request: &v1::BuildSlateRequest) -> Result<(), Status> {
        let trace_parent = call.metadata().get("traceparent").map(|value| value.to_str().unwrap());
        let code = self.state.lock().unwrap().screen.as_ref().and_then(|screen| screen(trace_parent, request));
        if let Some(code) = code {
            return Err(Status::new(code, "screened"));
        }
        if *self.silent.lock().unwrap() {
            std::future::pending::<()>().await;
        }
        let delay = self.state.lock().unwrap().slate_delay;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        Ok(())
    }
}

/// A result.
pub(crate) fn result(status: OutcomeStatus) -> v1::OutcomeResult {
    v1::OutcomeResult { status: status as i32, ..Default::default() }
}

/// The result of a reversal. A play that is reversed had cost 20,000 micros.
pub(crate) fn reversal(status: ReversalStatus) -> v1::ReversalResult {
    let credited_micros = if status == ReversalStatus::Reversed { 20_000 } else { 0 };
    v1::ReversalResult { status: status.into(), credited_micros, ..Default::default() }
}

#[tonic::async_trait]
impl slate::SlateService for Handlers {
    async fn get_scores(
        &self,
        request: Request<v1::GetScoresRequest>,
    ) -> Result<Response<v1::GetScoresResponse>, Status> {
        self.note(&request, |seen| {
            seen.scores += 1;
            seen.last_score = request.get_ref().clone();
        });
        self.admit(&request, request.get_ref().slate.as_ref().unwrap()).await?;
        let next = self.state.lock().unwrap().scores.pop_front();
        next.unwrap_or_else(|| Ok(v1::GetScoresResponse::default())).map(Response::new)
    }

    async fn finish_slate(
        &self,
        request: Request<v1::FinishSlateRequest>,
    ) -> Result<Response<v1::FinishSlateResponse>, Status> {
        self.note(&request, |seen| seen.finishes.push(request.get_ref().clone()));
        self.admit(&request, request.get_ref().slate.as_ref().unwrap()).await?;
        let next = self.state.lock().unwrap().finishes.pop_front();
        let empty = v1::FinishSlateResponse { slate: Some(v1::BuildSlateResponse::default()) };
        next.unwrap_or(Ok(empty)).map(Response::new)
    }

    async fn build_slate(
        &self,
        request: Request<v1::BuildSlateRequest>,
    ) -> Result<Response<v1::BuildSlateResponse>, Status> {
        self.note(&request, |seen| seen.slates.push(request.get_ref().clone()));
        self.admit(&request, request.get_ref()).await?;
        let next = self.state.lock().unwrap().slates.pop_front();
        next.unwrap_or_else(|| Ok(v1::BuildSlateResponse::default())).map(Response::new)
    }
}

#[tonic::async_trait]
impl outcome::OutcomeService for Handlers {
    async fn report(&self, request: Request<v1::ReportRequest>) -> Result<Response<v1::ReportResponse>, Status> {
        let v1::ReportRequest { events, patient, flush } = request.get_ref().clone();
        if flush {
            self.note(&request, |seen| seen.flushes += 1);
            return Err(Status::invalid_argument("an older node needs events"));
        }
        if let Some(error) = self.state.lock().unwrap().report_screen.as_ref().and_then(|screen| screen(&events)) {
            return Err(error);
        }
        self.note(&request, |seen| {
            seen.reports.push(events.clone());
            seen.patience.push(patient);
        });
        let mut held = self.held.subscribe();
        drop(held.wait_for(|held| !held).await);
        let next = self.state.lock().unwrap().reports.pop_front();
        let results = next.unwrap_or_else(|| Ok(vec![result(OutcomeStatus::Billed); events.len()]))?;
        Ok(Response::new(v1::ReportResponse { results }))
    }

    async fn reverse(&self, request: Request<v1::ReverseRequest>) -> Result<Response<v1::ReverseResponse>, Status> {
        self.note(&request, |seen| seen.reversals.push(request.get_ref().clone()));
        let next = self.state.lock().unwrap().reversals.pop_front();
        let reversed = reversal(ReversalStatus::Reversed);
        let results = next.unwrap_or_else(|| Ok(vec![reversed; request.get_ref().tokens.len()]))?;
        Ok(Response::new(v1::ReverseResponse { results }))
    }
}

#[tonic::async_trait]
impl server::ServerService for Handlers {
    async fn get_server_info(
        &self,
        request: Request<v1::GetServerInfoRequest>,
    ) -> Result<Response<v1::GetServerInfoResponse>, Status> {
        self.note(&request, |seen| seen.infos += 1);
        match self.state.lock().unwrap().infos.pop_front() {
            Some(error) => Err(error),
            None => Ok(Response::new(v1::GetServerInfoResponse::default())),
        }
    }

    async fn confirm_clock(
        &self,
        _request: Request<v1::ConfirmClockRequest>,
    ) -> Result<Response<v1::ConfirmClockResponse>, Status> {
        Err(Status::unimplemented("not part of the script"))
    }
}
