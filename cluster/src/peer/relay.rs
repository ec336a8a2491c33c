//! Connects two nodes through a third one while the network between them is broken.
//!
//! The caller greets the relay and names the target. The relay opens a connection to the target and passes bytes on in
//! both directions. Caller and target then run their usual TLS handshake and greeting inside that connection, so the
//! relay can neither read nor forge their messages, and the target needs no support for relays. A connection has at
//! most one relay.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use futures::future::{join_all, select_ok};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split},
    time::{sleep, timeout},
};

use super::{
    Inner,
    connect::{CONNECT_TIMEOUT, Connector, PeerIo},
    hello,
};
use crate::{NodeId, env::Io, mutant, proto::Hello};

/// The maximum number of connections that a node relays at once. One pair of nodes needs about five.
pub(super) const RELAYED_MAX: usize = 256;
/// The most relays that are tried at once for one connection.
const TRIED_AT_ONCE: usize = 3;
/// A relayed connection ends after this long without progress. Both of its ends send a ping every second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes that a relay holds for each direction of a connection.
const BUFFER_BYTES: usize = 64 << 10;
/// The time between two checks whether a direct path works again.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A detour ends after this many successful checks in a row, so that a flapping path is not used.
const GOOD_CHECKS: u32 = 3;

impl Connector {
    /// Connects to a node through the first of these relays that succeeds.
    pub(super) async fn connect_through(&self, relays: impl Iterator<Item = NodeId>, node: NodeId) -> Option<PeerIo> {
        let relays = relays.take(TRIED_AT_ONCE).filter(|_| !mutant!(NoRelay));
        let attempts: Vec<_> = relays.map(|via| Box::pin(self.tunnel(via, node))).collect();
        if attempts.is_empty() {
            return None;
        }
        let ((via, io), _) = select_ok(attempts).await.ok()?;
        if self.paths.via(node) != Some(via) {
            tracing::warn!(peer = node, via, "a peer cannot be reached directly, so calls go through another node");
        }
        let closed = self.paths.begin_detour(node, via, &self.closed);
        Some(PeerIo::of_node(io, node, self.stats.clone(), closed))
    }

    async fn tunnel(&self, via: NodeId, node: NodeId) -> io::Result<(NodeId, Box<dyn Io>)> {
        let address = self.address(via).ok_or(io::ErrorKind::NotFound)?;
        let greeted = async {
            let mut to_relay = self.open(&address, via).await?;
            hello::greet(&mut to_relay, &Hello { relay_to: node, ..self.hello(via) }).await?;
            let mut io = self.security.connect(to_relay, node).await?;
            let start = self.greet(&mut io, node).await?;
            io::Result::Ok((io, start))
        };
        let (io, start) = timeout(2 * CONNECT_TIMEOUT, greeted).await??;
        self.admit(node, start).await.map_err(|refused| io::Error::other(refused.why))?;
        Ok((via, io))
    }
}

impl Inner {
    /// Answers a peer that asks for a relay to `target`, and passes its bytes on in a task of their own.
    pub(super) async fn relay(&self, mut caller: Box<dyn Io>, target: NodeId) -> io::Result<()> {
        let connector = &self.connector;
        let opened = async {
            let permit = self.relayed.clone().try_acquire_owned().map_err(io::Error::other)?;
            let address = connector.address(target).filter(|_| self.is_known(target)).ok_or(io::ErrorKind::NotFound)?;
            io::Result::Ok((permit, timeout(CONNECT_TIMEOUT, connector.dial(&address, target)).await??))
        };
        let (permit, onward) = match opened.await {
            Ok(opened) => opened,
            Err(error) => {
                // The target may have just failed. The caller reports that, and this node has nothing to warn about.
                hello::refuse(&mut caller, format!("no relay to node {target}: {error}"), None).await;
                return Ok(());
            }
        };
        hello::accept(&mut caller, connector.starts.own()).await?;
        let closed = connector.closed.clone();
        tokio::spawn(async move {
            let _permit = permit;
            let (from_caller, to_caller) = split(caller);
            let (from_target, to_target) = split(onward);
            tokio::select! {
                _ = pass_on(from_caller, to_target) => {}
                _ = pass_on(from_target, to_caller) => {}
                () = closed.cancelled() => {}
            }
        });
        Ok(())
    }

    /// Ends each detour once the direct path works again. Runs until the task is dropped.
    pub(super) async fn end_detours(self: Arc<Self>) {
        let connector = &*self.connector;
        let mut good: BTreeMap<NodeId, u32> = BTreeMap::new();
        loop {
            sleep(CHECK_EVERY).await;
            let checks = connector
                .paths
                .detoured()
                .into_iter()
                .map(|node| async move { connector.connect_directly(node).await.ok().map(|_| node) });
            let reached = join_all(checks).await.into_iter().flatten();
            good = reached.map(|node| (node, good.get(&node).unwrap_or(&0) + 1)).collect();
            for (node, _) in good.extract_if(.., |_, checks| *checks >= GOOD_CHECKS) {
                tracing::info!(peer = node, "a peer can be reached directly again");
                connector.paths.end_detour(node);
            }
        }
    }
}

/// Copies bytes until the stream ends, fails or makes no progress.
async fn pass_on(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let copied = async {
            let bytes = from.read(&mut buffer).await?;
            to.write_all(&buffer[..bytes]).await?;
            to.flush().await.map(|()| bytes)
        };
        if timeout(IDLE_TIMEOUT, copied).await?? == 0 {
            return Ok(());
        }
    }
}
