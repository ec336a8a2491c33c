//! Asks the nodes of a cluster to admit a new one.

use std::{fmt, io, time::Duration};

use thiserror::Error;
use tokio::time::{Instant, timeout};
use tonic::{Code, Request, Status};

use super::{
    connect::{CONNECT_TIMEOUT, channel_over, with_causes},
    hello,
};
use crate::{
    env::{Backoff, Env, Io},
    proto::{Hello, JoinRequest, JoinResponse, peer_service_client::PeerServiceClient},
    security::{JoinToken, connect_for_join},
};

/// Waits between rounds over all addresses.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// Timeout of one request: the node forwards it to the directory's leader, which may have to be elected.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The cluster that a new node joins.
#[derive(Clone)]
pub struct Join {
    /// `host:port` of nodes of the cluster; one answer is enough.
    pub addresses: Vec<String>,
    /// The join token; empty in a cluster without TLS.
    pub token: String,
}

impl fmt::Debug for Join {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The token is a secret.
        f.debug_struct("Join").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// Why a node could not join.
#[derive(Debug, Error)]
pub enum JoinError {
    /// The cluster refuses the node; a retry is useless.
    #[error("the cluster refuses this node: {}", .0.message())]
    Refused(Status),
    /// No node has admitted it before the deadline; with the last error of each address.
    #[error("no node admitted this node before the deadline: {0}")]
    Unavailable(String),
}

/// Asks the addresses in turn, with backoff, until one answers or the deadline passes. `token`: `None` in a cluster
/// without TLS.
pub async fn join(
    env: &Env,
    join: &Join,
    token: Option<&JoinToken>,
    request: JoinRequest,
    deadline: Instant,
) -> Result<JoinResponse, JoinError> {
    let mut backoff = RETRY;
    let mut errors = vec![String::new(); join.addresses.len()];
    loop {
        for (address, error) in join.addresses.iter().zip(&mut errors) {
            let left = deadline.saturating_duration_since(Instant::now()).min(ANSWER_TIMEOUT);
            let asked = timeout(left, ask(env, address, token, request.clone(), left)).await;
            let why = match asked {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(status)) if is_final(&status) => return Err(JoinError::Refused(status)),
                // An attempt that the deadline has cut short says less than the one before it.
                _ if Instant::now() >= deadline && !error.is_empty() => continue,
                Ok(Err(status)) => status.message().to_owned(),
                Err(_) => "no answer".to_owned(),
            };
            tracing::info!(address, why, "not joined yet");
            *error = format!("{address}: {why}");
        }
        if !backoff.ends_before(deadline) {
            return Err(JoinError::Unavailable(errors.join("; ")));
        }
        backoff.sleep().await;
    }
}

/// Whether a member of a cluster without TLS answers at this address. A node that is still joining does not.
pub async fn is_member_at(env: &Env, address: &str) -> bool {
    matches!(timeout(CONNECT_TIMEOUT * 2, connect(env, address, None)).await, Ok(Ok(_)))
}

/// Whether a retry, at this node or another one, is useless.
fn is_final(status: &Status) -> bool {
    use Code::{FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated};
    matches!(status.code(), PermissionDenied | Unauthenticated | InvalidArgument | FailedPrecondition)
}

async fn ask(
    env: &Env,
    address: &str,
    token: Option<&JoinToken>,
    request: JoinRequest,
    limit: Duration,
) -> Result<JoinResponse, Status> {
    let unavailable = |e: &dyn ToString| Status::unavailable(e.to_string());
    let io = timeout(CONNECT_TIMEOUT * 2, connect(env, address, token)).await;
    let io = io.map_err(|_| unavailable(&"no connection"))?.map_err(|e| unavailable(&e))?;
    let channel = channel_over(io).await.map_err(|e| unavailable(&with_causes(&e)))?;
    let mut request = Request::new(request);
    request.set_timeout(limit);
    Ok(PeerServiceClient::new(channel).join(request).await?.into_inner())
}

async fn connect(env: &Env, address: &str, token: Option<&JoinToken>) -> io::Result<Box<dyn Io>> {
    let io = env.network.connect(address).await?;
    let mut io = match token {
        Some(token) => connect_for_join(io, token, &env.clock).await?,
        None => io,
    };
    hello::greet(&mut io, &Hello::default()).await?;
    Ok(io)
}
