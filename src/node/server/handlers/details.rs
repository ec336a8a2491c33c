//! Adds an ErrorInfo to the errors of tonic itself, such as a message that is too large or an unknown method.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use andante_management::error;
use http::Response;
use tonic::Status;
use tower::{Layer, Service};

/// Makes sure that each error status has details.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DetailsLayer;

impl<S> Layer<S> for DetailsLayer {
    type Service = Details<S>;

    fn layer(&self, inner: S) -> Details<S> {
        Details(inner)
    }
}

/// See [`DetailsLayer`].
#[derive(Debug, Clone)]
pub(crate) struct Details<S>(S);

impl<S, Req, Body> Service<Req> for Details<S>
where
    S: Service<Req, Response = Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Req) -> Self::Future {
        let answer = self.0.call(request);
        Box::pin(async move {
            let mut response = answer.await?;
            // Answers without a message carry their status in the headers, others in a trailer.
            if !response.headers().contains_key(Status::GRPC_STATUS_DETAILS)
                && let Some(bare) = Status::from_header_map(response.headers())
                && bare.code() != tonic::Code::Ok
            {
                // Text and details are encodable; if they were not, the bare status would stay.
                let _unchanged = error::complete(&bare).add_header(response.headers_mut());
            }
            Ok(response)
        })
    }
}
