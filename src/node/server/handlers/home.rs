//! Names the cluster in the head of each answer, and refuses calls that are meant for another one.
//!
//! A node whose volume is not mounted may form a second cluster at its old address. Clients that know the first one
//! must not take its answers for those of theirs, and it must not carry out what is meant for the first.
//!
//! A restored cluster takes the place of the one from which it was restored. It answers that cluster's clients under the id
//! that they know, so they carry on, and their batchers deliver what they have queued.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use andante_management::error;
use http::{HeaderMap, HeaderValue, Request, Response};
use tonic::Status;
use tower::{Layer, Service};

use super::server::hexadecimal;
use crate::node::Node;

/// In answers the cluster's id, in requests at least its first digits, or nothing.
const CLUSTER: &str = "andante-cluster";

/// Returns the ids of the clusters from which this one was restored.
type FormerIds = Arc<dyn Fn() -> Vec<[u8; 16]> + Send + Sync>;

/// See the [module](self).
#[derive(Clone)]
pub(super) struct HomeLayer {
    own: HeaderValue,
    former: FormerIds,
}

impl HomeLayer {
    pub(super) fn of(node: &Node) -> Self {
        let router = Arc::downgrade(node.router());
        let former = move || router.upgrade().map(|router| router.former_clusters()).unwrap_or_default();
        Self { own: header_of(&node.info().cluster_id), former: Arc::new(former) }
    }

    /// Names the cluster in the answer to a request that does not pass this layer.
    pub(super) fn name_cluster(&self, request: &HeaderMap, answer: &mut HeaderMap) {
        answer.insert(CLUSTER, self.id_for(request).unwrap_or_else(|| self.own.clone()));
    }

    /// The id under which this cluster answers a request, or `None` if the request is meant for another one.
    fn id_for(&self, request: &HeaderMap) -> Option<HeaderValue> {
        let meant = request.get(CLUSTER).map_or(&[][..], HeaderValue::as_bytes);
        if self.own.as_bytes().starts_with(meant) {
            return Some(self.own.clone());
        }
        (self.former)().iter().map(header_of).find(|former| former.as_bytes().starts_with(meant))
    }
}

fn header_of(cluster_id: &[u8; 16]) -> HeaderValue {
    HeaderValue::try_from(hexadecimal(cluster_id)).expect("digits are valid in a header")
}

impl<S> Layer<S> for HomeLayer {
    type Service = Home<S>;

    fn layer(&self, inner: S) -> Home<S> {
        Home { inner, ids: self.clone() }
    }
}

/// See [`HomeLayer`].
#[derive(Clone)]
pub(super) struct Home<S> {
    inner: S,
    ids: HomeLayer,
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
        let id = self.ids.id_for(request.headers());
        let answer = id.is_some().then(|| self.inner.call(request));
        let cluster = id.unwrap_or_else(|| self.ids.own.clone());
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
        let ids = HomeLayer { own: header_of(&[0xab; 16]), former: Arc::new(|| vec![[0xcd; 16]]) };
        let service = ids.layer(service_fn(done));
        let [ours, former, other] = ["ab", "cd", "ac"].map(|digits| digits.repeat(16));
        for (meant, is_done, named) in [
            (None, true, &ours),
            (Some(&ours[..]), true, &ours),
            (Some(&ours[..16]), true, &ours),
            (Some(&former[..16]), true, &former),
            (Some(&other[..]), false, &ours),
        ] {
            let mut request = Request::new(());
            if let Some(meant) = meant {
                request.headers_mut().insert(CLUSTER, meant.parse().expect("digits"));
            }
            let answer = service.clone().oneshot(request).await.expect("answers");
            assert_eq!(answer.headers()[CLUSTER], *named, "{meant:?}");
            assert_eq!(answer.body() == "done", is_done, "{meant:?}");
            let refused = Status::from_header_map(answer.headers()).map(|status| status.code());
            assert_eq!(refused, (!is_done).then_some(Code::Unavailable), "{meant:?}");
        }
    }
}
