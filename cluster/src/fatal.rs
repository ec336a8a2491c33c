//! Reasons that stop a node for good: a failed disk, a broken invariant, its removal from the cluster, or another
//! process with its data.

use std::fmt::{self, Display};

use tokio::sync::watch;

use crate::NodeId;

/// Why a node has to stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FatalReason {
    /// It was decommissioned or replaced. Starting it again is useless.
    #[error("this node was taken out of the cluster; its data can be deleted")]
    TakenOut,
    /// A forced recovery removed it, but it holds writes that the recovered cluster lacks. Starting it again is
    /// useless.
    #[error(
        "the cluster was recovered without this node, but this node has writes that the recovered cluster lacks. Keep this \
         data directory. `andante backup create --from-directory DATA_DIR DIR` saves its campaigns and ledgers"
    )]
    HasLostWrites,
    /// It is serve-only, and the cluster no longer lists it. The next start joins as a new node.
    #[error(
        "the cluster has forgotten this serve-only node, because it was unreachable or another one took its address. \
         Start it again"
    )]
    Forgotten,
    /// Its data is a copy. Starting it again is useless.
    #[error(transparent)]
    Superseded(#[from] Superseded),
    /// Its disk failed, or an invariant is broken.
    #[error("{0}")]
    Broken(String),
}

/// Another start of the same node counts, because this one's data is a copy. Two processes with one node's data, or an
/// old copy of it, would forget what other nodes rely on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Superseded {
    /// The node.
    pub node_id: NodeId,
    /// The start that counts.
    pub boot_id: u64,
    /// `host:port` where its peers reach it.
    pub address: String,
    /// It answers now.
    pub runs: bool,
    /// It has written what the data here lacks.
    pub is_ahead: bool,
}

impl Display for Superseded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node_id, boot_id, address, .. } = self;
        match (self.runs, self.is_ahead) {
            (true, false) => {
                write!(f, "node {node_id} runs at {address} already, and the data here is a copy of its data")?
            }
            (true, true) => {
                write!(f, "node {node_id} runs at {address}, and the data here is an old copy of its data")?
            }
            (false, _) => write!(
                f,
                "the data here is an old copy: node {node_id} wrote newer data at {address}, during its boot number {boot_id}"
            )?,
        }
        f.write_str(if self.runs {
            ". Keep that process. To add a node, start this one with an empty data directory and --join"
        } else {
            ". Start the node with its latest data. If that data is lost, start it with --take-over, --join and a join \
             token, so that it joins as a new node and replaces the old one. If most nodes have only old data, run \
             `andante cluster recover --paused`"
        })
    }
}

impl std::error::Error for Superseded {}

/// Set once, when a part of the node detects that it has to stop. Clones share it.
#[derive(Debug, Clone)]
pub struct Fatal(watch::Sender<Option<FatalReason>>);

impl Default for Fatal {
    fn default() -> Self {
        Self(watch::Sender::new(None))
    }
}

impl Fatal {
    /// Stops the node because of an error.
    pub fn fail(&self, why: impl Display) {
        self.stop(FatalReason::Broken(why.to_string()));
    }

    /// Stops the node. The first reason is kept.
    pub fn stop(&self, why: FatalReason) {
        tracing::error!(%why, "this node has to stop");
        self.0.send_if_modified(|reason| {
            let first = reason.is_none();
            if first {
                *reason = Some(why);
            }
            first
        });
    }

    /// Why the node has to stop, if it does.
    pub fn reason(&self) -> Option<FatalReason> {
        self.0.borrow().clone()
    }

    /// Whether the node has to stop.
    pub fn is_set(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Runs `work` until the node has to stop: after that it might wait for ever.
    pub async fn unless_set<T>(&self, work: impl Future<Output = T>) -> Result<T, FatalReason> {
        tokio::select! {
            done = work => self.reason().map_or(Ok(done), Err),
            why = self.until_set() => Err(why),
        }
    }

    /// Resolves when the node has to stop.
    pub async fn until_set(&self) -> FatalReason {
        let mut watched = self.watch();
        let reason = watched.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        match reason {
            Some(why) => why,
            // The watch lives as long as `self`.
            None => std::future::pending().await,
        }
    }

    /// Becomes `Some` when the node has to stop.
    pub fn watch(&self) -> watch::Receiver<Option<FatalReason>> {
        self.0.subscribe()
    }
}
