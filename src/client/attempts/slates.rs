//! The attempts of a call that a listener waits for.
//!
//! Each attempt may take all of the remaining time, because a late reply is still a reply. If its node may be frozen, a
//! second attempt begins on another node after half of that time, and the first reply wins. An overloaded node's refusal
//! ends the call, because a retry would only add to the load.

use std::{future::poll_fn, sync::LazyLock, task::Poll};

use andante_api::{DOMAIN, reason};
use tokio::time::{Duration, Instant, timeout};
use tonic::{Code, Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::{AnyAnswer, Attempts, LAST_ATTEMPT_MIN, Route, Sent};
use crate::{
    CallError,
    channel::Service,
    pool::{InFlight, Tried},
    retry::{Failure, is_overloaded},
};

/// The error of a slate for which the throttle has no room.
static SKIPPED: LazyLock<Status> = LazyLock::new(|| {
    let text = "the listener's node is overloaded, so the client did not send this call";
    let details = ErrorDetails::with_error_info(reason::OVERLOADED, DOMAIN, []);
    Status::with_error_details(Code::ResourceExhausted, text, details)
});

type SendAgain<'a, 'b> = &'b (dyn Fn(Service, Request<()>) -> Sent<'a> + Sync);

/// A call that has been sent to a node. That node's throttle counts it as in flight until it is dropped.
struct Running<'a> {
    call: InFlight,
    sent: Sent<'a>,
    begun: Instant,
    /// The nodes that had been tried before it.
    failed: Tried,
}

impl Running<'_> {
    fn may_be_frozen(&self) -> bool {
        self.call.endpoint.throttle.lock().may_be_frozen(self.begun, Instant::now())
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.call.endpoint.throttle.lock().end();
    }
}

impl Attempts<'_> {
    /// Makes attempts until one is answered, and leaves the route ready for the slate's next call.
    pub(super) async fn until_slate<'a>(
        &mut self,
        route: &mut Route<'_>,
        send: SendAgain<'a, '_>,
    ) -> Result<AnyAnswer, CallError> {
        let mut running = vec![self.begin_slate(route, send).await?];
        loop {
            let Ok((position, reply)) = timeout(self.usual_limit(), first_reply(&mut running)).await else {
                if self.time_left().is_zero() {
                    let mut statuses: Vec<Status> = running.iter().map(|attempt| self.give_up(attempt)).collect();
                    return Err(self.error(statuses.swap_remove(0)));
                }
                self.try_another_node(&mut running, route, send).await;
                continue;
            };
            let attempt = running.remove(position);
            match self.record_reply(&attempt, reply) {
                Ok(answer) => {
                    for overtaken in &running[..position] {
                        self.give_up(overtaken);
                    }
                    *route = Route { time_left: self.time_left(), failed: attempt.failed, is_begun: true, ..*route };
                    return Ok(answer);
                }
                Err((_, status)) if running.is_empty() && is_overloaded(&status) => return Err(self.error(status)),
                Err((failure, status)) if running.is_empty() => {
                    drop(attempt);
                    self.wait_to_retry(failure, status).await?;
                    running.push(self.begin_slate(route, send).await?);
                }
                Err((_, status)) if is_overloaded(&status) => {}
                Err(_) => self.try_another_node(&mut running, route, send).await,
            }
        }
    }

    /// Adds an attempt if the nodes of all running ones may be frozen.
    async fn try_another_node<'a>(
        &mut self,
        running: &mut Vec<Running<'a>>,
        route: &Route<'_>,
        send: SendAgain<'a, '_>,
    ) {
        let shared = &self.client.shared;
        if running.iter().all(Running::may_be_frozen)
            && self.time_left() > LAST_ATTEMPT_MIN
            && shared.nodes.pool.has_another(self.tried)
            && shared.budget.spend()
        {
            running.extend(self.begin_slate(route, send).await.ok());
        }
    }

    async fn begin_slate<'a>(&mut self, route: &Route<'_>, send: SendAgain<'a, '_>) -> Result<Running<'a>, CallError> {
        self.client.check_headers().map_err(CallError::Refused)?;
        let failed = self.tried;
        let (endpoint, _) = self.begin(self.usual_limit()).await.map_err(|(_, status)| CallError::Refused(status))?;
        let begun = Instant::now();
        {
            let mut throttle = endpoint.throttle.lock();
            // Skipping a slate's second call would waste its first one.
            if !route.is_begun && !throttle.has_room(begun) {
                return Err(CallError::NotDone { deadline: self.deadline, status: SKIPPED.clone() });
            }
            throttle.begin();
        }
        let sent = send(endpoint.service.clone(), self.request(self.time_left()));
        Ok(Running { call: endpoint.begin(true), sent, begun, failed })
    }

    fn record_reply(
        &mut self,
        attempt: &Running<'_>,
        reply: Result<Response<AnyAnswer>, Status>,
    ) -> Result<AnyAnswer, (Failure, Status)> {
        let now = Instant::now();
        let result = self.record(&attempt.call, now - attempt.begun, Some(reply));
        let mut throttle = attempt.call.endpoint.throttle.lock();
        match &result {
            Ok(_) => throttle.note_answer(attempt.begun, now),
            Err((_, status)) if is_overloaded(status) => throttle.note_overloaded(attempt.begun, now),
            Err((_, status)) if status.code() == Code::DeadlineExceeded => throttle.note_timeout(attempt.begun, now),
            Err(_) => {}
        }
        result
    }

    /// Notes that an attempt has had no answer in time.
    fn give_up(&mut self, attempt: &Running<'_>) -> Status {
        let waited: Duration = attempt.begun.elapsed();
        attempt.call.endpoint.throttle.lock().note_timeout(attempt.begun, Instant::now());
        self.timed_out(&attempt.call, waited).1
    }
}

/// Waits for the first attempt that ends. Returns its position and its reply.
async fn first_reply(running: &mut [Running<'_>]) -> (usize, Result<Response<AnyAnswer>, Status>) {
    poll_fn(|cx| {
        for (position, attempt) in running.iter_mut().enumerate() {
            if let Poll::Ready(reply) = attempt.sent.as_mut().poll(cx) {
                return Poll::Ready((position, reply));
            }
        }
        Poll::Pending
    })
    .await
}
