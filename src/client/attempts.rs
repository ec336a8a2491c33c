//! The attempts of one call: which node gets the next one, how long it may take, and when the call ends.

mod slates;

use std::{any::Any, pin::Pin, sync::Arc, time::Duration};

use andante_env::Backoff;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, ConnectError, Request, Response, Status, TimeoutExpired};

use super::{
    Client,
    channel::Service,
    discovery::Discovered,
    error::{CallError, Unreached},
    home::TwoClusters,
    pool::{Endpoint, InFlight, Tried},
    retry::{Failure, Kind, RETRY, causes},
};

/// An attempt that can be repeated gets this part of the remaining time, so that an unresponsive node leaves time for
/// another one.
const SHARE_OF_AN_ATTEMPT: u32 = 2;
/// But at least this long: a shorter attempt fails on a slow answer.
const ATTEMPT_MIN: Duration = Duration::from_millis(100);

/// A call is not retried with less time left than this, or than a tenth of the deadline: an attempt that times out may
/// have been applied or not.
const LAST_ATTEMPT_MIN: Duration = Duration::from_millis(20);

/// What the calls for one slate share. Any other call has a route of its own, without a listener.
pub(super) struct Route<'a> {
    /// The listener whose node gets the attempts.
    listener_id: Option<&'a str>,
    /// The part of the deadline that earlier calls have left.
    pub(super) time_left: Duration,
    /// The nodes at which an earlier call has failed.
    failed: Tried,
    /// Whether an earlier call has been answered.
    is_begun: bool,
}

impl<'a> Route<'a> {
    pub(super) fn new(listener_id: Option<&'a str>, deadline: Duration) -> Self {
        Self { listener_id, time_left: deadline, failed: Tried::default(), is_begun: false }
    }
}

/// One call.
pub(super) struct Attempts<'a> {
    client: &'a Client,
    kind: Kind,
    listener_id: Option<&'a str>,
    deadline: Duration,
    until: Instant,
    tried: Tried,
    /// Attempts so far.
    count: u32,
    /// One of them may have been applied.
    maybe_done: bool,
    /// One of them reached a server.
    reached: bool,
    /// Attempts at addresses that can't be used.
    unusable: u32,
    /// Addresses that could not be reached or used.
    unreached: Unreached,
    /// Those whose last attempt met a connection that the node had retired. That says nothing about the next connection.
    retired: Vec<String>,
    /// The last error that a server sent: it says more than a broken connection.
    server_status: Option<Status>,
    /// How often the access token had changed before the latest attempt.
    token_changes: u64,
}

/// An answer of any type. The code for attempts and retries sees only this, so it is compiled once for all calls.
type AnyAnswer = Box<dyn Any + Send>;

/// A request that is on its way.
type Sent<'a> = Pin<Box<dyn Future<Output = Result<Response<AnyAnswer>, Status>> + Send + 'a>>;

/// Adds the message to an empty request, and sends it.
type SendOnce<'a> = Box<dyn FnOnce(Service, Request<()>) -> Sent<'a> + Send + 'a>;

fn erased<'a, Resp: Send + 'static>(
    sent: impl Future<Output = Result<Response<Resp>, Status>> + Send + 'a,
) -> Sent<'a> {
    Box::pin(async move {
        let (metadata, message, extensions) = sent.await?.into_parts();
        Ok(Response::from_parts(metadata, Box::new(message) as AnyAnswer, extensions))
    })
}

fn typed<Resp: 'static>(answer: AnyAnswer) -> Resp {
    match answer.downcast() {
        Ok(answer) => *answer,
        Err(_) => unreachable!("a call gets back the answer whose type it has erased"),
    }
}

impl Client {
    /// Repeats a call until it is answered, as long as that is safe and the deadline allows it.
    pub(super) async fn call<Req, Resp, Fut>(
        &self,
        kind: Kind,
        deadline: Duration,
        request: &Req,
        send: impl Fn(Service, Request<Req>) -> Fut + Sync,
    ) -> Result<Resp, CallError>
    where
        Req: Clone + Sync,
        Resp: Send + 'static,
        Fut: Future<Output = Result<Response<Resp>, Status>> + Send,
    {
        self.call_along(kind, &mut Route::new(None, deadline), request, send).await
    }

    /// Like [`Client::call`], and leaves the route ready for the next call.
    pub(super) async fn call_along<Req, Resp, Fut>(
        &self,
        kind: Kind,
        route: &mut Route<'_>,
        request: &Req,
        send: impl Fn(Service, Request<Req>) -> Fut + Sync,
    ) -> Result<Resp, CallError>
    where
        Req: Clone + Sync,
        Resp: Send + 'static,
        Fut: Future<Output = Result<Response<Resp>, Status>> + Send,
    {
        let send = |service, empty: Request<()>| erased(send(service, empty.map(|()| request.clone())));
        Ok(typed(self.call_until_answered(kind, route, &send).await?))
    }

    async fn call_until_answered<'a>(
        &self,
        kind: Kind,
        route: &mut Route<'_>,
        send: &(dyn Fn(Service, Request<()>) -> Sent<'a> + Sync),
    ) -> Result<AnyAnswer, CallError> {
        let mut attempts = Attempts::new(self, kind, route.time_left);
        attempts.listener_id = route.listener_id;
        attempts.tried = route.failed;
        if kind.serves_listener() {
            self.shared.budget.earn();
            return attempts.until_slate(route, send).await;
        }
        loop {
            match attempts.attempt_within(attempts.usual_limit(), Box::new(|service, empty| send(service, empty))).await
            {
                Ok(answer) => return Ok(answer),
                Err((failure, status)) => attempts.wait_to_retry(failure, status).await?,
            }
        }
    }
}

impl<'a> Attempts<'a> {
    pub(super) fn new(client: &'a Client, kind: Kind, deadline: Duration) -> Self {
        Self {
            client,
            kind,
            listener_id: None,
            deadline,
            until: Instant::now() + deadline,
            tried: Tried::default(),
            count: 0,
            maybe_done: false,
            reached: false,
            unusable: 0,
            unreached: Unreached::default(),
            retired: Vec::new(),
            server_status: None,
            token_changes: 0,
        }
    }

    /// One attempt, at the next address.
    pub(super) async fn attempt<Req: Send, Resp: Send + 'static, Fut>(
        &mut self,
        request: Req,
        send: impl FnOnce(Service, Request<Req>) -> Fut + Send,
    ) -> Result<Resp, (Failure, Status)>
    where
        Fut: Future<Output = Result<Response<Resp>, Status>> + Send,
    {
        let send = |service, empty: Request<()>| erased(send(service, empty.map(|()| request)));
        self.attempt_within(self.usual_limit(), Box::new(send)).await.map(typed)
    }

    /// One attempt that may take all the remaining time. `send` gets a request without a message.
    pub(super) async fn long_attempt<Resp: Send + 'static, Fut>(
        &mut self,
        send: impl FnOnce(Service, Request<()>) -> Fut + Send,
    ) -> Result<Resp, (Failure, Status)>
    where
        Fut: Future<Output = Result<Response<Resp>, Status>> + Send,
    {
        let send = |service, empty| erased(send(service, empty));
        self.attempt_within(self.time_left(), Box::new(send)).await.map(typed)
    }

    fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    fn usual_limit(&self) -> Duration {
        let left = self.time_left();
        match self.kind {
            Kind::Once => left,
            Kind::Scoring | Kind::Building | Kind::Read | Kind::Write | Kind::Patient => {
                (left / SHARE_OF_AN_ATTEMPT).max(ATTEMPT_MIN).min(left)
            }
        }
    }

    async fn attempt_within(&mut self, limit: Duration, send: SendOnce<'_>) -> Result<AnyAnswer, (Failure, Status)> {
        self.client.check_headers().map_err(|refusal| (Failure::Final, refusal))?;
        let (endpoint, limit) = self.begin(limit).await?;
        let call = endpoint.begin(self.kind != Kind::Patient);
        let sent = send(endpoint.service.clone(), self.request(limit));
        let reply = timeout_at(Instant::now() + limit, sent).await.ok();
        self.record(&call, limit, reply)
    }

    /// The request of an attempt, without its message.
    fn request(&self, limit: Duration) -> Request<()> {
        let mut request = Request::new(());
        request.metadata_mut().clone_from(&self.client.headers);
        request.set_timeout(limit);
        request
    }

    /// Picks the node of the next attempt, and returns it with the attempt's time limit.
    async fn begin(&mut self, limit: Duration) -> Result<(Arc<Endpoint>, Duration), (Failure, Status)> {
        // A new client does not know yet which nodes are frozen, cut off or in another cluster.
        let discovered = &self.client.shared.nodes.discovered;
        let needed = if self.kind.serves_listener() { Discovered::One } else { Discovered::Enough };
        if *discovered.borrow() < needed {
            let until = Instant::now() + limit / SHARE_OF_AN_ATTEMPT;
            let _late =
                timeout_at(until, discovered.subscribe().wait_for(|discovered| *discovered >= needed)).await.is_err();
        }
        if needed == Discovered::Enough {
            let refusal = |why: TwoClusters| (Failure::Final, Status::failed_precondition(why.to_string()));
            self.client.shared.head.home.choose().map_err(refusal)?;
        }
        let limit = limit.min(self.time_left());
        let endpoint = self.client.shared.nodes.pool.pick(&mut self.tried, self.listener_id);
        self.count += 1;
        self.token_changes = self.client.shared.head.token.changes();
        Ok((endpoint, limit))
    }

    /// Records how an attempt has ended. It has no `reply` if none came within its `limit`.
    fn record(
        &mut self,
        call: &InFlight,
        limit: Duration,
        reply: Option<Result<Response<AnyAnswer>, Status>>,
    ) -> Result<AnyAnswer, (Failure, Status)> {
        let Some(reply) = reply else { return Err(self.timed_out(call, limit)) };
        let checked = call.endpoint.check_cluster(reply.as_ref().map_or_else(Status::metadata, Response::metadata));
        match checked.and(reply) {
            Ok(answer) => {
                // The time that a slate waits for an allowance, or a report for others, says nothing about the node's load.
                if matches!(self.kind, Kind::Building | Kind::Patient) {
                    call.end_unmeasured();
                } else {
                    call.end(None, false);
                }
                self.reached = true;
                Ok(answer.into_inner())
            }
            Err(status) if is_timeout(&status) => Err(self.timed_out(call, limit)),
            Err(status) => Err(self.failed(call, status)),
        }
    }

    fn failed(&mut self, call: &InFlight, status: Status) -> (Failure, Status) {
        let endpoint = &call.endpoint;
        let failure = Failure::of(&status);
        // A node or a proxy may have rejected the caller's headers. The health watch notices a broken connection.
        if failure != Failure::Unknown(None) || self.client.headers.is_empty() {
            call.end(Some(failure), false);
        }
        if matches!(failure, Failure::NotSent | Failure::Unusable) {
            self.unusable += u32::from(failure == Failure::Unusable);
            self.unreached.note(&endpoint.url, innermost(&status));
            self.retired.retain(|url| *url != endpoint.url);
            if failure == Failure::NotSent && !causes(&status).any(|cause| cause.is::<ConnectError>()) {
                self.retired.push(endpoint.url.clone());
            }
        } else {
            self.reached = true;
        }
        if matches!(failure, Failure::Busy(_) | Failure::Unknown(Some(_))) {
            self.server_status = Some(status.clone());
        }
        self.maybe_done |= failure.maybe_done();
        (failure, status)
    }

    fn timed_out(&mut self, call: &InFlight, limit: Duration) -> (Failure, Status) {
        let failure = Failure::Unknown(None);
        if self.deadline < ATTEMPT_MIN {
            call.end_early();
        } else {
            call.end(Some(failure), true);
        }
        self.reached = true;
        self.maybe_done = true;
        let text = format!("{} gave no answer within {} ms", call.endpoint.url, limit.as_millis());
        (failure, Status::deadline_exceeded(text))
    }

    /// Waits until a retry makes sense.
    ///
    /// # Errors
    /// A retry is not allowed, or there is no time for it.
    pub(super) async fn wait_to_retry(&mut self, failure: Failure, status: Status) -> Result<(), CallError> {
        let shared = &self.client.shared;
        if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
            && shared.head.token.has_successor(self.token_changes)
        {
            return if self.wait(Duration::ZERO).await { Ok(()) } else { Err(self.error(status)) };
        }
        if failure == Failure::Final || (failure == Failure::Full && !shared.nodes.pool.has_another(self.tried)) {
            return Err(CallError::Refused(status));
        }
        if !failure.allows_retry(self.kind) {
            return Err(self.error(status));
        }
        if !self.reached && shared.nodes.pool.is_exhausted(self.tried) {
            if self.unusable == self.count {
                // Somebody has to change the configuration: time changes nothing.
                let status = Status::unavailable(format!("no address can be used: {}", self.unreached));
                return Err(CallError::NotDone { deadline: self.deadline, status });
            }
            if self.client.fail_fast && self.retired.is_empty() {
                return Err(self.error(status));
            }
        }
        let wait = match failure {
            Failure::NotSent | Failure::Unusable | Failure::Draining | Failure::Full
                if shared.nodes.pool.has_another(self.tried) =>
            {
                Duration::ZERO
            }
            Failure::Busy(Some(after)) | Failure::Unknown(Some(after)) => after.max(self.backoff(RETRY)),
            _ => self.backoff(RETRY),
        };
        // An attempt that reached no server caused no load.
        let free = matches!(failure, Failure::NotSent | Failure::Unusable) || !self.kind.serves_listener();
        if (free || shared.budget.spend()) && self.wait(wait).await { Ok(()) } else { Err(self.error(status)) }
    }

    /// Waits; `false`, at once if possible, if the deadline leaves no time for an attempt after that.
    pub(super) async fn wait(&self, wait: Duration) -> bool {
        let needed = LAST_ATTEMPT_MIN.min(self.deadline / 10);
        if self.time_left() <= wait + needed {
            return false;
        }
        if !wait.is_zero() {
            sleep(wait).await;
        }
        // On a busy machine the wait may have been longer.
        self.time_left() > needed
    }

    /// The wait before the next attempt, with jitter.
    pub(super) fn backoff(&self, waits: Backoff) -> Duration {
        waits.jittered_after(self.count - 1, self.client.shared.nodes.pool.rng.u64())
    }

    /// The call's error if there is no further attempt.
    fn error(&self, status: Status) -> CallError {
        let deadline = self.deadline;
        if !self.reached {
            return CallError::Unreachable(self.unreached.clone());
        }
        if self.maybe_done && self.kind.writes() {
            CallError::Unknown { deadline, status }
        } else {
            CallError::NotDone { deadline, status: self.server_status.clone().unwrap_or(status) }
        }
    }
}

/// Whether the connection's or the server's timeout ended the attempt. The server's arrives as text only.
fn is_timeout(status: &Status) -> bool {
    status.message() == TimeoutExpired(()).to_string()
}

/// The most specific cause; what a server said has none.
fn innermost(status: &Status) -> String {
    causes(status).last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

#[cfg(test)]
mod tests {
    use std::{error::Error, io, sync::Arc};

    use hyper_util::rt::{TokioExecutor, TokioIo};
    use parking_lot::Mutex;
    use tonic::body::Body;

    use super::*;
    use crate::ClientConfig;

    fn caused(cause: impl Error + Send + Sync + 'static) -> Status {
        let mut status = Status::unavailable("text");
        status.set_source(Arc::new(cause));
        status
    }

    /// The status of a request on a connection that has just been closed.
    async fn retired() -> Status {
        let (io, _server) = tokio::io::duplex(4_096);
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(io));
        let (mut sender, connection) = handshake.await.unwrap();
        drop(connection);
        caused(sender.send_request(hyper::Request::new(Body::empty())).await.unwrap_err())
    }

    #[tokio::test]
    async fn a_client_that_fails_fast_connects_again_after_a_retired_connection() {
        let refused = || caused(ConnectError(io::Error::from(io::ErrorKind::ConnectionRefused).into()));
        let config = ClientConfig { fail_fast: true, ..ClientConfig::new(["127.0.0.1:1", "127.0.0.1:2"]) };
        let client = Client::production(config).unwrap();
        for (second_round, is_answered) in [(vec![], true), (vec![refused(), refused()], false)] {
            let failures = Mutex::new([retired().await, refused()].into_iter().chain(second_round));
            let send = |_, _| std::future::ready(failures.lock().next().map_or_else(|| Ok(Response::new(())), Err));
            let answer = client.call(Kind::Read, Duration::from_secs(600), &(), send).await;
            assert_eq!(answer.is_ok(), is_answered, "{answer:?}");
        }
    }
}
