//! What stands in front of all handlers: authorization and the other checks that need no more than a request's head.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use andante_base::{
    access::{Denied, Person, Role, TokenInfo},
    rpc::Method,
};
use andante_management::{ReadError, error::ApiError};
use futures::{
    Stream, StreamExt as _,
    future::{Either, Ready, pending, ready},
    stream::{self, BoxStream},
};
use http::{Request, Response, header::AUTHORIZATION};
use tokio::time::sleep;
use tonic::{Extensions, Status, metadata::MetadataMap};
use tower::{Layer, Service};

use super::{contract, incoming::Arrival};
use crate::node::Node;

/// Health checks need no token: load balancers and kubelets have none, and the answer reveals nothing.
const OPEN: &str = "/grpc.health.v1.Health/";

/// How often an idle stream checks its token.
const RECHECK_EVERY: Duration = Duration::from_secs(1);

/// When a caller should retry a token that a starting node cannot check yet.
const RETRY_AFTER_MS: u64 = 200;

/// What a call needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    /// Nothing.
    Nothing,
    /// A valid token of any role: reflection, calls open to all roles, unknown paths.
    Token,
    /// This role.
    Role(Role),
}

/// What each path needs.
struct Rules(HashMap<&'static str, Method>);

impl Rules {
    fn new() -> Self {
        Self(Method::ALL.iter().map(|method| (method.path(), *method)).collect())
    }

    fn needs(&self, path: &str) -> (Option<Method>, Needs) {
        match self.0.get(path) {
            Some(method) => (Some(*method), method.role().map_or(Needs::Token, Needs::Role)),
            None if path.starts_with(OPEN) => (None, Needs::Nothing),
            None => (None, Needs::Token),
        }
    }
}

/// Refuses calls without the access that they need, and those that no handler could answer. With authentication on,
/// admitted requests carry a [`Grant`](andante_base::access::Grant) in their extensions.
#[derive(Clone)]
pub(super) struct AuthLayer(Arc<Guard>);

struct Guard {
    node: Arc<Node>,
    rules: Rules,
    /// Whether authentication is on.
    authenticates: bool,
    /// Whether the node's tokens reflect every change from before its start.
    knows_tokens: AtomicBool,
}

impl AuthLayer {
    pub(super) fn new(node: Arc<Node>, authenticates: bool) -> Self {
        Self(Arc::new(Guard { node, rules: Rules::new(), authenticates, knows_tokens: false.into() }))
    }
}

impl<S> Layer<S> for AuthLayer {
    type Service = Auth<S>;

    fn layer(&self, inner: S) -> Auth<S> {
        Auth { inner, guard: Arc::clone(&self.0) }
    }
}

/// See [`AuthLayer`].
#[derive(Clone)]
pub(super) struct Auth<S> {
    inner: S,
    guard: Arc<Guard>,
}

impl Guard {
    fn admit<B>(&self, request: &mut Request<B>) -> Result<(), Status> {
        // First, since such a client has sent its token in clear.
        contract::check_tls(request)?;
        let (method, needs) = self.rules.needs(request.uri().path());
        if self.authenticates {
            self.authorize(request, method, needs)?;
        }
        contract::check_method(method, request)?;
        contract::check_compression(request)
    }

    fn authorize<B>(&self, request: &mut Request<B>, method: Option<Method>, needs: Needs) -> Result<(), Status> {
        let person = request.extensions().get::<Arrival>().and_then(|arrival| arrival.person.clone());
        let may_be_outdated = person.is_none() && !self.knows_tokens();
        let denied = match (needs, self.authenticate(request, method, person.as_deref())) {
            (Needs::Nothing, _) => return Ok(()),
            // A node without a majority never catches up, and the status is what tells the operator how to recover.
            (_, Ok(token)) if method == Some(Method::GetClusterStatus) && token.roles.has(Role::Operator) => {
                return Ok(());
            }
            // The token may have been revoked or created while this node was down.
            (_, Ok(_) | Err(Denied::Unknown)) if may_be_outdated => {
                let reason = "this node cannot check access tokens, because it has not reached a majority of the \
                              cluster since its start. An operator can still run `andante cluster status`";
                let error = ReadError::Unavailable { reason: reason.to_owned(), retry_after_ms: RETRY_AFTER_MS };
                return Err(ApiError::Read(error).into());
            }
            (Needs::Role(role), Ok(token)) if !token.roles.allow(role) => Denied::Role(role),
            (_, Ok(token)) if !token.owners.is_empty() && method.is_some_and(|method| !method.admits_bound()) => {
                Denied::Bound
            }
            (_, Ok(_)) => return Ok(()),
            (_, Err(denied)) => denied,
        };
        if let (Needs::Role(role), None) = (needs, &person) {
            let authorization = request.headers().get(AUTHORIZATION).map(http::HeaderValue::as_bytes);
            self.node.access().note_refusal(role, authorization, denied, self.node.agreed_ms());
        }
        let status = Status::from(ApiError::Denied(denied));
        if let Some(method) = method {
            self.node.metrics().rpc.begin(method).finish(status.code(), 0);
        }
        tracing::debug!(path = request.uri().path(), why = %denied, "call refused");
        Err(status)
    }

    fn knows_tokens(&self) -> bool {
        if self.knows_tokens.load(Ordering::Acquire) {
            return true;
        }
        if !self.node.has_caught_up() {
            return false;
        }
        // The task that follows the directory may not have run yet.
        self.node.access().refresh();
        self.knows_tokens.store(true, Ordering::Release);
        true
    }

    fn authenticate<B>(
        &self,
        request: &mut Request<B>,
        method: Option<Method>,
        person: Option<&Person>,
    ) -> Result<Arc<TokenInfo>, Denied> {
        let authorization = request.headers().get(AUTHORIZATION).map(http::HeaderValue::as_bytes);
        let grant = match (person, method.and_then(Method::role)) {
            (None, _) => self.node.access().authenticate(authorization, self.node.agreed_ms())?,
            (Some(person), Some(role)) => person.grant(role)?,
            (Some(person), None) => person.grant_without_role(method.is_some_and(Method::admits_bound)),
        };
        request.extensions_mut().insert(grant.clone());
        Ok(grant.0)
    }
}

/// The access token with which a stream was opened. The stream must end when the token is revoked or expires.
#[derive(Clone)]
pub(super) struct Credential {
    node: Arc<Node>,
    /// The header. It is `None` if authentication is off, or if a page calls for a person.
    authorization: Option<Vec<u8>>,
}

impl Credential {
    pub(super) fn of(node: &Arc<Node>, metadata: &MetadataMap, extensions: &Extensions) -> Self {
        let header =
            metadata.get(AUTHORIZATION.as_str()).filter(|_| extensions.get::<andante_base::access::Grant>().is_some());
        Self { node: Arc::clone(node), authorization: header.map(|header| header.as_bytes().to_vec()) }
    }

    /// Checks that the token is still valid.
    pub(super) fn check(&self) -> Result<(), ApiError> {
        let Some(header) = &self.authorization else { return Ok(()) };
        self.node.access().authenticate(Some(header), self.node.agreed_ms()).map(drop).map_err(ApiError::Denied)
    }

    async fn until_invalid(&self) -> ApiError {
        while self.authorization.is_some() {
            sleep(RECHECK_EVERY).await;
            if let Err(denied) = self.check() {
                return denied;
            }
        }
        pending().await
    }

    /// Passes on the messages of a stream while the token is valid, and then ends the stream with an error.
    pub(super) fn guard<T: Send + 'static>(
        self,
        messages: impl Stream<Item = Result<T, Status>> + Send + 'static,
    ) -> BoxStream<'static, Result<T, Status>> {
        let guarded = stream::unfold(Some((self, messages.boxed())), |open| async move {
            let (credential, mut messages) = open?;
            let message = tokio::select! {
                message = messages.next() => credential.check().map(|()| message),
                denied = credential.until_invalid() => Err(denied),
            };
            match message {
                Ok(message) => Some((message?, Some((credential, messages)))),
                Err(denied) => Some((Err(denied.into()), None)),
            }
        });
        guarded.fuse().boxed()
    }
}

impl<S, Body, Answer> Service<Request<Body>> for Auth<S>
where
    S: Service<Request<Body>, Response = Response<Answer>>,
    Answer: Default,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        match self.guard.admit(&mut request) {
            Ok(()) => Either::Left(self.inner.call(request)),
            Err(status) => Either::Right(ready(Ok(status.into_http()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_in_the_table_needs_a_token_but_health_does_not() {
        let rules = Rules::new();
        let needs = |path: &str| rules.needs(path).1;
        assert_eq!(needs("/andante.v1.SlateService/GetScores"), Needs::Role(Role::Score));
        assert_eq!(needs("/andante.v1.ServerService/GetServerInfo"), Needs::Token);
        assert_eq!(needs("/grpc.health.v1.Health/Check"), Needs::Nothing);
        for path in
            ["/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "/andante.v1.SlateService/getScores", "/", ""]
        {
            assert_eq!(needs(path), Needs::Token, "{path}");
        }
    }
}
