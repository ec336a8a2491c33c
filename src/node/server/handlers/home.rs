//! Names the cluster in the head of each answer, and refuses calls that are meant for another one.
//!
//! A node whose volume is not mounted may form a second cluster at its old address. Clients that know the first one
//! must not take its answers for those of theirs, and it must not carry out what is meant for the first.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use andante_management::requests::error;
use http::{HeaderMap, HeaderValue, Request, Response};
use tonic::Status;
use tower::{Layer, Service};

use super::server::hexadecimal;

/// In answers the cluster's id, in requests at least its first digits, or nothing.
const CLUSTER: &str = "andante-cluster";

/// See the [module](self).
#[derive(Debug, Clone)]
pub(super) struct HomeLayer(HeaderValue);

impl HomeLayer {
    pub(super) fn new(cluster_id: &[u8; 16]) -> Self {
        Self(HeaderValue::try_from(hexadecimal(cluster_id)).expect("digits are refused as a header"))
    }

    /// Names the cluster in an answer that does not pass this layer.
    pub(super) fn name_cluster(self, answer: &mut HeaderMap) {
        answer.insert(CLUSTER, self.0);
    }
}

impl<S> Layer<S> for HomeLayer {
    type Service = Home<S>;

    fn layer(&self, inner: S) -> Home<S> {
        Home { inner, cluster: self.0.clone() }
    }
}

/// See [`HomeLayer`].
#[derive(Debug, Clone)]
pub(super) struct Home<S> {
    inner: S,
    cluster: HeaderValue,
}

impl<S, Body, Answer> Service<Request<Body>> for Home<S>
where
    S: Service<Request<Body>, Response = Response<Answer>>,
    S::Future: Send + 'static,
    Answer: Default,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let cluster = self.cluster.clone();
        let meant = request.headers().get(CLUSTER);
        let is_here = meant.is_none_or(|meant| cluster.as_bytes().starts_with(meant.as_bytes()));
        let answer = is_here.then(|| self.inner.call(request));
        Box::pin(async move {
            let mut answer = match answer {
                Some(answer) => answer.await?,
                None => error::complete(&Status::unavailable("this node belongs to another cluster")).into_http(),
            };
            answer.headers_mut().insert(CLUSTER, cluster);
            Ok(answer)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tonic::Code;
    use tower::{ServiceExt as _, service_fn};

    use super::*;

    #[tokio::test]
    async fn only_calls_that_are_meant_for_this_cluster_are_carried_out_and_all_learn_its_name() {
        let done = |_: Request<()>| async { Ok::<_, Infallible>(Response::new("done".to_owned())) };
        let service = HomeLayer::new(&[0xab; 16]).layer(service_fn(done));
        let ours = "ab".repeat(16);
        let other = "ac".repeat(16);
        for (meant, is_done) in
            [(None, true), (Some(&ours[..]), true), (Some(&ours[..16]), true), (Some(&other[..]), false)]
        {
            let mut request = Request::new(());
            if let Some(meant) = meant {
                request.headers_mut().insert(CLUSTER, meant.parse().expect("digits"));
            }
            let answer = service.clone().oneshot(request).await.expect("answers");
            assert_eq!(answer.headers()[CLUSTER], ours, "{meant:?}");
            assert_eq!(answer.body() == "done", is_done, "{meant:?}");
            let refused = Status::from_header_map(answer.headers()).map(|status| status.code());
            assert_eq!(refused, (!is_done).then_some(Code::Unavailable), "{meant:?}");
        }
    }
}
