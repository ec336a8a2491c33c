//! How the starts of nodes are presented to each other and judged: see [`Starts`](super::starts::Starts).

use std::{io, time::Duration};

use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::{
    connect::{CONNECT_TIMEOUT, Connector},
    hello,
    starts::{Admission, Refused},
};
use crate::{
    NodeId,
    env::Io,
    fatal::Superseded,
    proto::{Hello, NodeStart},
};

/// How long a start that counts so far has to answer before another one takes its place. It delays a restart only if
/// the node's former address swallows connections.
const TWIN_TIMEOUT: Duration = Duration::from_millis(700);
/// One greeting of a start, with the question to the former one.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(2);

impl Connector {
    /// Decides whether a start counts that a node has presented. Returns whether another one did so far. `None`: the
    /// node's program tells none.
    pub(super) async fn admit(&self, node: NodeId, start: Option<NodeStart>) -> Result<bool, Refused> {
        let Some(start) = start else {
            // Older programs can't open the data of newer ones, so this is a copy from before the upgrade.
            return match self.starts.latest().remove(&node).filter(|by| !by.marks.is_empty()) {
                Some(by) => Err(self.starts.refuse(node, &NodeStart::default(), by, false, true)),
                None => Ok(false),
            };
        };
        let mut ended = None;
        loop {
            let (by, data_is_equal) = match self.starts.admit(node, &start, ended) {
                Admission::Admitted { replaces } => return Ok(replaces),
                Admission::Doubted { by, data_is_equal } => (by, data_is_equal),
            };
            let runs = self.another_answers(node, &by, &start).await;
            if runs || !data_is_equal {
                return Err(self.starts.refuse(node, &start, by, runs, !data_is_equal));
            }
            ended = Some(by.nonce);
        }
    }

    /// Whether another process than `start` answers as the node, where the start that counts so far should be.
    async fn another_answers(&self, node: NodeId, by: &NodeStart, start: &NodeStart) -> bool {
        let known = Some(by.address.clone()).filter(|address| !address.is_empty());
        let Some(address) = known.or_else(|| self.address(node)) else { return false };
        let asked = async {
            let mut io = self.open(&address, node).await?;
            hello::greet(&mut io, &Hello { claimed_by: start.nonce, ..self.hello(node) }).await
        };
        // Boxed: the wait for every greeting would have its size.
        match timeout(TWIN_TIMEOUT, Box::pin(asked)).await {
            Ok(Ok(answer)) => answer.is_none_or(|answer| answer.nonce != start.nonce),
            // Nobody is there, or another node.
            Ok(Err(_)) | Err(_) => false,
        }
    }

    /// Whether it is certain that no other process runs as this node at an address. That is so if the machine there
    /// refuses connections, or if another node or this very process answers.
    pub(super) async fn is_vacated(&self, address: &str) -> bool {
        let own = self.starts.own().nonce;
        let asked = async {
            let io = self.env.network.connect(address).await?;
            let (mut io, _) = self.security.connect_any(io).await?;
            hello::greet(&mut io, &Hello { claimed_by: own, ..self.hello(self.node_id) }).await
        };
        match timeout(TWIN_TIMEOUT, Box::pin(asked)).await {
            Ok(Ok(answer)) => answer.is_some_and(|answer| answer.nonce == own),
            Ok(Err(error)) => {
                matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::PermissionDenied)
            }
            Err(_) => false,
        }
    }

    /// Presents this node's start to these nodes. Returns those that admit it and will remember it.
    pub(super) async fn introduce(&self, nodes: Vec<NodeId>) -> Result<Vec<NodeId>, Superseded> {
        // All at once: those that can't be reached delay a start only once.
        let opened = join_all(nodes.into_iter().map(|node| async move { (node, self.reach(node).await) })).await;
        let mut opened = opened.into_iter().filter_map(|(node, io)| Some((node, io?)));
        let mut admitted = Vec::new();
        let begun = Instant::now();
        // Of two starts that come at the same time only one gets past the first node that answers.
        for (node, io) in opened.by_ref() {
            if self.introduce_to(node, io).await? {
                admitted.push(node);
                break;
            }
            // Nodes that are starting themselves are silent. While this one waited for each, the others would hang up.
            if begun.elapsed() >= INTRODUCTION_TIMEOUT {
                break;
            }
        }
        let others = opened.map(|(node, io)| async move { (node, self.introduce_to(node, io).await) });
        for (node, answer) in join_all(others).await {
            if answer? {
                admitted.push(node);
            }
        }
        Ok(admitted)
    }

    /// A connection to a node that nobody has greeted on; `None`: the node can't be reached.
    async fn reach(&self, node: NodeId) -> Option<Box<dyn Io>> {
        let address = self.address(node)?;
        timeout(CONNECT_TIMEOUT, self.open(&address, node)).await.ok()?.ok()
    }

    /// Whether a node admits this start and will remember it.
    async fn introduce_to(&self, node: NodeId, mut io: Box<dyn Io>) -> Result<bool, Superseded> {
        let hello = self.hello(node);
        let greeted = timeout(INTRODUCTION_TIMEOUT, hello::greet(&mut io, &hello)).await;
        match greeted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(answer) => Ok(answer.is_some()),
            Err(e) => match hello::superseded(&e) {
                Some(by) => Err(by.clone()),
                None => {
                    tracing::debug!(node, error = %e, "a peer did not answer when this node announced its start");
                    Ok(false)
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{net::SocketAddr, sync::Arc};

    use async_trait::async_trait;
    use parking_lot::Mutex;
    use tokio::io::{DuplexStream, duplex};

    use super::*;
    use crate::{
        env::{Env, Incoming, Network},
        peer::Peers,
        security::PeerSecurity,
    };

    /// Connections are accepted, and nobody answers.
    #[derive(Default)]
    struct Silent(Mutex<Vec<DuplexStream>>);

    #[async_trait]
    impl Network for Silent {
        async fn connect(&self, _: &str) -> io::Result<Box<dyn Io>> {
            let (here, there) = duplex(4_096);
            self.0.lock().push(there);
            Ok(Box::new(here))
        }

        async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Incoming>> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_start_waits_only_a_moment_for_nodes_that_are_starting_as_well() {
        let env = Env { network: Arc::new(Silent::default()), ..Env::production() };
        let peers = Peers::new(&env, [7; 16], 1, PeerSecurity::Plaintext, Default::default());
        peers.set_addresses((2..=64).map(|node| (node, format!("n{node}:1"))).collect(), 64);
        let begun = Instant::now();
        assert_eq!(peers.introduce((2..=64).collect()).await, Ok(Vec::new()));
        assert!(begun.elapsed() < 3 * INTRODUCTION_TIMEOUT, "{:?}", begun.elapsed());
    }
}
