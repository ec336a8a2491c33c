//! Keeps copies of this node's data out of the cluster.
//!
//! Marks in the node's log tell its data from copies; how, is told where nodes judge each other's starts
//! (`peer/starts.rs`). Here they are written: with the first, other nodes have admitted this start; further ones follow
//! while the node writes. The same record holds what this node knows of the others, so that a restart forgets nothing.
//!
//! A copy on the far side of a partition looks like its node after a move to another address. A node with a new address
//! therefore starts *tentatively*, and takes no part in consensus until one of three things is true: most of the other
//! nodes are linked to it, its former address is vacated, or an operator has confirmed the move.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::{
    GroupId, NodeId,
    env::crash_point,
    fatal::FatalReason,
    host::{address::announce_to, error::StartError, shared::Shared},
    peer::{marked, marks_anew},
    proto::{MarkRecord, NodeStart},
    raft::codec::damaged,
    storage::RecoveredGroup,
};

/// Time between two marks: a copy that was made so shortly before the end of the node is not detected.
const MARK_EVERY: Duration = Duration::from_secs(1);
/// Time between two checks whether a tentative start can be confirmed.
const CONFIRM_EVERY: Duration = Duration::from_millis(250);
/// A start that stays tentative for this long is logged.
const WARN_AFTER: Duration = Duration::from_secs(5);
/// Time after which an idle node records what it has learnt of the others.
const LEARN_EVERY: Duration = Duration::from_secs(10);

/// The record with which a node's data begins anew. See [`marks_anew`].
pub(in crate::host) fn record_anew(node_id: NodeId, boot_id: u64) -> Bytes {
    let marks = marks_anew(boot_id);
    let number = marks.last().map_or(0, |mark| mark.number);
    MarkRecord { number, node_id, marks, ..MarkRecord::default() }.encode_to_vec().into()
}

/// Writes the marks of this node.
pub(super) struct Fence {
    shared: Arc<Shared>,
    /// Batches of the log, up to that of the latest record.
    batches: u64,
    /// The other nodes, as in the latest record.
    others: BTreeMap<NodeId, NodeStart>,
    recorded_at: Instant,
}

impl Fence {
    /// Reads the record that the former start has left.
    pub(super) fn open(shared: Arc<Shared>, boot_id: u64, found: RecoveredGroup) -> Result<Self, StartError> {
        let record = found.vote.map(MarkRecord::decode).transpose().map_err(|e| StartError::Io {
            what: "log",
            source: damaged(format_args!("the record of the node's start markers can't be decoded: {e}")),
        })?;
        let MarkRecord { marks, others, .. } = record.unwrap_or_default();
        shared.peers.change_own_start(|start| {
            (start.boot_id, start.marks) = (boot_id, marks);
            start.address.clone_from(&shared.member.address);
        });
        shared.peers.remember_starts(others.clone());
        Ok(Self { shared, batches: 0, others, recorded_at: Instant::now() })
    }

    /// Lets the other nodes judge this start, before it promises them anything. Nodes that can't be reached are left
    /// out: a cluster must be able to start after all of its nodes were down.
    pub(super) async fn admit(&mut self, has_moved: bool) -> Result<(), StartError> {
        if let Some(former) = self.former_address().filter(|_| !has_moved) {
            self.shared.peers.set_tentative(true);
            if !self.shared.peers.is_vacated(&former).await && !self.are_most(&self.introduce(self.peers()).await?) {
                return Ok(());
            }
        }
        self.begin().await
    }

    /// Returns the address that the directory lists for this node, if the node now has another one. Returns `None` in a
    /// cluster of two, because its single voter needs no other node and so nothing could stop a copy of it.
    fn former_address(&self) -> Option<String> {
        let directory = self.shared.directory.borrow();
        let listed = &directory.nodes.get(&self.shared.node_id)?.address;
        (directory.nodes.len() > 2 && *listed != self.shared.member.address).then(|| listed.clone())
    }

    fn peers(&self) -> Vec<NodeId> {
        let known = self.shared.peers.addresses().into_keys().chain(self.others.keys().copied());
        BTreeSet::from_iter(known.filter(|node| *node != self.shared.node_id)).into_iter().collect()
    }

    /// Whether these nodes are most of the other nodes that may vote. If so, a second process with this node's id cannot
    /// have a majority.
    fn are_most(&self, nodes: &[NodeId]) -> bool {
        let directory = self.shared.directory.borrow();
        2 * nodes.iter().filter(|node| !directory.serve_only.contains_key(node)).count() >= directory.nodes.len()
    }

    /// Waits until a tentative start can be confirmed.
    async fn until_confirmed(&self) {
        let begun = Instant::now();
        let mut has_warned = false;
        while let Some(former) = self.former_address() {
            let linked: Vec<NodeId> =
                self.peers().into_iter().filter(|node| self.shared.peers.is_linked(*node)).collect();
            if self.are_most(&linked) || self.shared.peers.is_vacated(&former).await {
                return;
            }
            if begun.elapsed() >= WARN_AFTER && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    "this node was at {former} before and may still be running there, so this process does not vote until \
                     most of the other nodes can reach it. If the node no longer runs at {former}, restart it with --moved"
                );
            }
            sleep(CONFIRM_EVERY).await;
        }
    }

    /// Registers this process with the nodes that it can reach, and then lets it take part in consensus.
    async fn begin(&mut self) -> Result<(), StartError> {
        self.shared.peers.set_tentative(false);
        self.mark_start().await?;
        self.shared.peers.join_consensus();
        Ok(())
    }

    async fn mark_start(&mut self) -> Result<(), StartError> {
        let admitted = self.introduce(self.peers()).await?;
        if admitted.is_empty() {
            return Ok(());
        }
        crash_point("after-a-start-is-admitted");
        let failed = |source| StartError::Io { what: "log", source };
        self.record(true).await.map_err(failed)?;
        crash_point("after-a-start-is-marked");
        // From now on they refuse a copy from before this start, even if this process ends at once.
        let admitted = self.introduce(admitted).await?;
        // If they have removed this node, it stops before it leads anything: of two nodes the older one leads alone.
        join_all(admitted.into_iter().map(|node| announce_to(&self.shared, node))).await;
        Ok(())
    }

    async fn introduce(&self, nodes: Vec<NodeId>) -> Result<Vec<NodeId>, StartError> {
        let admitted = self.shared.peers.introduce(nodes).await;
        admitted.map_err(|by| StartError::Fatal(FatalReason::Superseded(by)))
    }

    /// Adds marks while the node writes, until it stops.
    pub(super) async fn run(mut self) {
        if self.shared.peers.is_tentative() {
            let shared = self.shared.clone();
            let begun = tokio::select! {
                () = self.until_confirmed() => self.begin().await,
                by = shared.peers.superseded() => Err(StartError::Fatal(FatalReason::Superseded(by))),
            };
            match begun {
                Ok(()) => tracing::info!("this node's new address is confirmed"),
                Err(StartError::Fatal(reason)) => return shared.gate.fatal.stop(reason),
                Err(error) => return shared.gate.fatal.fail(error),
            }
        }
        loop {
            let is_contested = tokio::select! {
                () = sleep(MARK_EVERY) => false,
                () = self.shared.peers.contested() => true,
                by = self.shared.peers.superseded() => {
                    self.shared.gate.fatal.stop(FatalReason::Superseded(by));
                    return;
                }
            };
            let has_written = self.shared.log.stats().batches != self.batches;
            // Marks that nobody remembers would make an isolated copy look newer than the node's data.
            let marks = is_contested || (has_written && self.shared.peers.is_remembered());
            let learns = self.recorded_at.elapsed() >= LEARN_EVERY && self.shared.peers.latest_starts() != self.others;
            if (marks || learns)
                && let Err(e) = self.record(marks).await
            {
                if !self.shared.gate.is_stopping() {
                    self.shared
                        .gate
                        .fatal
                        .fail(format_args!("the node's start markers in the log are not durable: {e}"));
                }
                return;
            }
        }
    }

    /// Writes the record, on request with one more mark. The others hear of the mark when it is durable. The record is
    /// kept as a vote: durable with the next batch of the log, and guarded like votes.
    async fn record(&mut self, marks: bool) -> io::Result<()> {
        let Shared { node_id, peers, log, .. } = &*self.shared;
        let own = peers.own_start();
        let others = peers.latest_starts();
        let own = if marks { marked(own) } else { own };
        let record = MarkRecord {
            number: own.marks.last().map_or(0, |mark| mark.number),
            node_id: *node_id,
            marks: own.marks.clone(),
            others: others.clone(),
        };
        // This record is the next batch.
        let batches = log.stats().batches + 1;
        let (tx, durable) = oneshot::channel();
        log.save_vote(GroupId::MARKS, record.encode_to_vec().into(), Box::new(move |result| drop(tx.send(result))));
        durable
            .await
            .unwrap_or_else(|_| Err(io::Error::other("the log store stopped before it had completed a write")))?;
        peers.change_own_start(|start| start.marks = own.marks);
        if marks {
            peers.notify_leads();
        }
        (self.batches, self.others, self.recorded_at) = (batches, others, Instant::now());
        Ok(())
    }
}
