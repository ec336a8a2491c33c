//! Gives each call its [`Job`], and keeps the job until the call's reply has been sent.

use std::{
    collections::HashMap,
    future::ready,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
};

use andante_base::{
    access::{Grant, Role},
    rpc::{Class, Method, Pool},
    work::{Job, Tenant, Workload},
};
use andante_management::error::ApiError;
use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Either},
    stream,
};
use http::{HeaderMap, Request, Response};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use tokio::sync::mpsc;
use tonic::{Status, body::Body};
use tower::{Layer, Service};

use super::incoming::Arrival;

/// Stands behind authorization, and behind the layer that answers scores and claims.
#[derive(Clone)]
pub(super) struct JobsLayer(Arc<Jobs>);

struct Jobs {
    workload: Arc<Workload>,
    /// The pool of each path. Outcomes are left out, because they have no owner and must be cheap.
    pools: HashMap<&'static str, Pool>,
}

impl JobsLayer {
    pub(super) fn new(workload: Arc<Workload>) -> Self {
        let methods = Method::ALL.iter().filter(|method| method.pool() != Pool::Outcomes);
        Self(Arc::new(Jobs { workload, pools: methods.map(|method| (method.path(), method.pool())).collect() }))
    }
}

impl<S> Layer<S> for JobsLayer {
    type Service = WithJobs<S>;

    fn layer(&self, inner: S) -> WithJobs<S> {
        WithJobs { inner, jobs: Arc::clone(&self.0) }
    }
}

/// See [`JobsLayer`].
#[derive(Clone)]
pub(super) struct WithJobs<S> {
    inner: S,
    jobs: Arc<Jobs>,
}

impl<S> Service<Request<Body>> for WithJobs<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Some(&pool) = self.jobs.pools.get(request.uri().path()) else {
            return Either::Left(self.inner.call(request));
        };
        let tenant = request.extensions().get::<Grant>().map_or(Tenant::OPERATOR, |Grant(token)| {
            Tenant::of_token(&token.name, &token.owners, token.roles.has(Role::Operator))
        });
        // A page is bulk work, and so are its calls about campaigns, of which an upload makes thousands.
        let is_bulk = request.extensions().get::<Arrival>().is_some_and(|arrival| arrival.is_of_page)
            && request.uri().path().starts_with("/andante.v1.CampaignService/");
        let job = Job::new(Arc::clone(&self.jobs.workload), tenant, is_bulk);
        let may_be_long = pool.class() == Class::Bulk || pool == Pool::Feed;
        let answer = job.scope(self.inner.call(request));
        let send = move |body: Body| if may_be_long && !body.is_end_stream() { send_in_task(job, body) } else { body };
        Either::Right(answer.map(|answer| answer.map(|response| response.map(send))).boxed())
    }
}

/// Produces a reply in a task of its own. HTTP/2 does not poll a reply while its caller reads nothing, so only such a
/// task can notice a stall and free the reply's memory and permit.
fn send_in_task(job: Arc<Job>, mut body: Body) -> Body {
    let (sender, mut frames) = mpsc::channel::<Result<Frame<Bytes>, Status>>(1);
    tokio::spawn(async move {
        while let Ok(Ok(room)) = job.unless_stalled(sender.reserve()).await {
            let next = pin!(body.frame());
            let frame = tokio::select! {
                biased;
                () = sender.closed() => None,
                frame = job.run(next) => frame,
            };
            let Some(frame) = frame else { return };
            if !frame.as_ref().is_ok_and(Frame::is_data) {
                // The permit is free by the time that the caller learns of the end.
                drop((body, job));
                return room.send(frame);
            }
            room.send(frame);
        }
    });
    // HTTP/2 stops at the first trailers, so these count only if the task has ended without any.
    let stalled = stream::once(ready(())).map(|()| {
        let mut trailers = HeaderMap::new();
        Status::from(ApiError::Stalled { writes: false }).add_header(&mut trailers).map(|()| Frame::trailers(trailers))
    });
    Body::new(StreamBody::new(stream::poll_fn(move |cx| frames.poll_recv(cx)).chain(stalled)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use andante_api::reason;
    use tonic::Code;
    use tonic_types::StatusExt as _;

    use super::*;
    use andante_base::settings::Settings;

    #[tokio::test(start_paused = true)]
    async fn a_reply_that_is_not_read_gives_its_place_back_and_ends_with_an_error() {
        let workload = Workload::new(&Settings::default(), Arc::default());
        let mut replies = Vec::new();
        loop {
            let job = Job::new(Arc::clone(&workload), Tenant::OPERATOR, false);
            if job.admit(Pool::Reports, Duration::ZERO).await.is_err() {
                break;
            }
            let endless = stream::repeat_with(|| Ok::<_, Status>(Frame::data(Bytes::from_static(b"rows"))));
            replies.push(send_in_task(job, Body::new(StreamBody::new(endless))));
        }
        let _permit = workload.admit(Pool::Reports, Tenant::OPERATOR, Duration::from_secs(11)).await.expect("a place");
        let mut first = replies.remove(0);
        assert!(first.frame().await.is_some_and(|frame| frame.is_ok_and(|frame| frame.is_data())));
        let trailers = first.frame().await.expect("an end").expect("no error").into_trailers().expect("trailers");
        let status = Status::from_header_map(&trailers).expect("a status");
        let why = status.get_details_error_info().expect("ErrorInfo is always there").reason;
        assert_eq!((status.code(), why.as_str()), (Code::Unavailable, reason::UNAVAILABLE));
    }
}
