//! The unary calls and streams of peers, passed to the handler.

use std::{pin::Pin, sync::Arc, time::Duration};

use andante_macros::grpc_service;
use futures::{Stream, StreamExt};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming, metadata::MetadataMap};

use super::{Inner, PeerHandler, connect::with_causes, grpc_timeout, hello::Caller, session::Session};
use crate::{
    NodeId,
    proto::{
        AnnounceRequest, AnnounceResponse, FramesRequest, FramesResponse, InstallSnapshotRequest,
        InstallSnapshotResponse, JoinRequest, JoinResponse, ProposeRequest, ProposeResponse, ReadIndexRequest,
        ReadIndexResponse, ReadOverflowRequest, ReadOverflowResponse, ReportRequest, ReportResponse,
        peer_service_server::PeerService,
    },
};

/// Longest timeout of a call; also the default.
const MAX_CALL: Duration = Duration::from_secs(10);
/// Answers peers.
pub(super) struct PeerCalls {
    inner: Arc<Inner>,
    handler: Arc<dyn PeerHandler>,
}

impl PeerCalls {
    pub(super) fn new(inner: Arc<Inner>, handler: Arc<dyn PeerHandler>) -> Self {
        Self { inner, handler }
    }
}

fn caller<T>(request: &Request<T>) -> Result<NodeId, Status> {
    let node = request.extensions().get::<Caller>().and_then(|caller| caller.node);
    node.ok_or_else(|| Status::unauthenticated("only nodes of the cluster may call this"))
}

/// The deadline of a call.
fn deadline(metadata: &MetadataMap) -> Instant {
    let timeout = grpc_timeout(metadata).ok().flatten();
    Instant::now() + timeout.unwrap_or(MAX_CALL).min(MAX_CALL)
}

#[grpc_service]
impl PeerService for PeerCalls {
    type FramesStream = Pin<Box<dyn Stream<Item = Result<FramesResponse, Status>> + Send>>;

    async fn frames(&self, request: Request<Streaming<FramesRequest>>) -> Result<Response<Self::FramesStream>, Status> {
        let peer = caller(&request)?;
        if peer >= self.inner.node_id {
            return Err(Status::failed_precondition("the node with the lower id must open the link"));
        }
        let link = self.inner.links.read().get(&peer).cloned();
        let link = link.ok_or_else(|| Status::permission_denied("unknown node"))?;
        let id = link.begin().ok_or_else(|| Status::unavailable("this node is stopping"))?;
        let outgoing = link.outgoing(id).map(|frames| Ok(FramesResponse { frames }));
        let incoming = request.into_inner().map(|batch| batch.map(|batch| batch.frames));
        let session = Session { link, id, handler: self.handler.clone(), stats: self.inner.stats.clone() };
        tracing::info!(peer, "linked");
        tokio::spawn(async move {
            let why = session.run(incoming).await;
            tracing::warn!(peer, why = why.map(|status| with_causes(&status)), "the connection to the peer was closed");
        });
        Ok(Response::new(Box::pin(outgoing)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<InstallSnapshotRequest>>,
    ) -> Result<Response<InstallSnapshotResponse>, Status> {
        let from = caller(&request)?;
        let installed = self.inner.receive_snapshot(from, request.into_inner(), &self.handler).await;
        Ok(Response::new(installed?))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        Ok(Response::new(self.handler.join(request.into_inner()).await?))
    }

    async fn announce(&self, request: Request<AnnounceRequest>) -> Result<Response<AnnounceResponse>, Status> {
        let node = caller(&request)?;
        let request = request.into_inner();
        if request.cluster_id.as_ref() != self.inner.connector.cluster_id {
            return Err(Status::permission_denied("another cluster"));
        }
        if request.from.as_ref().is_none_or(|from| from.node_id != node) {
            return Err(Status::permission_denied(format!("node {node} sent an announcement for a different node")));
        }
        Ok(Response::new(self.handler.announce(request).await?))
    }

    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        let deadline = deadline(request.metadata());
        Ok(Response::new(self.handler.propose(request.into_inner(), deadline).await))
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        let deadline = deadline(request.metadata());
        Ok(Response::new(self.handler.read_index(request.into_inner(), deadline).await))
    }

    async fn report(&self, request: Request<ReportRequest>) -> Result<Response<ReportResponse>, Status> {
        let deadline = deadline(request.metadata());
        let probes = !request.into_inner().without_probe;
        Ok(Response::new(self.handler.report(probes, deadline).await))
    }

    async fn read_overflow(
        &self,
        request: Request<ReadOverflowRequest>,
    ) -> Result<Response<ReadOverflowResponse>, Status> {
        Ok(Response::new(self.handler.read_overflow(request.into_inner()).await?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_without_a_timeout_or_with_a_long_one_gets_the_longest_allowed() {
        for text in ["", "1H", "nonsense"] {
            let mut metadata = MetadataMap::new();
            metadata.insert("grpc-timeout", text.parse().expect("ascii"));
            assert!(deadline(&metadata) <= Instant::now() + MAX_CALL);
        }
    }
}
