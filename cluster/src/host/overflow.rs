//! Shares the rows that machines have dropped among the replicas of a shard. See [`Overflow`](crate::Overflow).
//!
//! Each replica stores what its own machine drops. It lacks rows if it has received a snapshot, or after damage or a full
//! disk. One task copies such rows from the other replicas, and a read falls back on them meanwhile. A shard's leader
//! removes a member only once the remaining ones have copied its rows. `decide` has the rules.

mod decide;

use std::{ops::Range, sync::Arc, time::Duration};

use andante_macros::boxed;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use self::decide::{Location, Survey};
use super::{Host, group::MAX_COMMAND_BYTES, shared::Shared};
use crate::{
    Chunk, GroupId, NodeId, ShardId,
    proto::{Positions, ReadOverflowRequest, ReadOverflowResponse},
    storage::overflow::{FILE_BYTES, Holdings, OverflowStore, Usage, decode_chunks, encode_chunks, ranges},
};

/// From this feature level on, every node answers `ReadOverflow`. Below it, each replica has only its own rows.
const SHARED_OVERFLOW: u32 = 9;
/// The pause between two rounds that have found nothing to copy.
const COPY_EVERY: Duration = Duration::from_secs(1);
/// The time between two removals of unneeded files.
const TIDY_EVERY: Duration = Duration::from_secs(5);
/// The timeout of a question about holdings, which a node answers from memory.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of copying one file.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest answer. It ends with one chunk beyond the size of a file, and a row can be as large as its command.
const ANSWER_BYTES_MAX: usize = 4 * MAX_COMMAND_BYTES;

/// The result of [`Host::read_overflow`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OverflowPart {
    /// Consecutive chunks. The first one has the first of the requested positions.
    Chunks(Vec<Chunk>),
    /// No replica has any of the requested rows before this position.
    LostUntil(u64),
}

impl Host {
    /// Reads about `max_bytes` of the rows that a shard's machine on this node has dropped, from the start of
    /// `positions`. Any replica may supply them.
    ///
    /// # Errors
    /// The text says why it is unknown whether the rows exist. The caller should try again later.
    #[boxed]
    pub async fn read_overflow(
        &self,
        shard: ShardId,
        positions: Range<u64>,
        max_bytes: usize,
        deadline: Instant,
    ) -> Result<OverflowPart, String> {
        let shared = &self.shared;
        let position = positions.start;
        // An error of the local disk matters only if no other replica has the rows.
        if let Ok(chunks) = shared.fetch(shared.node_id, shard, position, max_bytes, deadline).await
            && !chunks.is_empty()
        {
            return Ok(OverflowPart::Chunks(chunks));
        }
        let mut why = String::new();
        // A fetch that finds damage removes the file, so the second survey can have another result.
        for _ in 0..2 {
            let survey = shared.survey(shard, shared.replicas_of(shard), deadline).await;
            let holders = match decide::locate(&survey, &positions) {
                Location::At(holders) => holders,
                Location::LostUntil(until) => return Ok(OverflowPart::LostUntil(until)),
                Location::Unknown(node) => {
                    return Err(format!("node {node} may have the next rows, but it does not answer or is behind"));
                }
                Location::Unneeded => return Err("the rows were acknowledged during the read".to_owned()),
            };
            for node in holders {
                match shared.fetch(node, shard, position, max_bytes, deadline).await {
                    Ok(chunks) if chunks.is_empty() => why = format!("node {node} has just lost the next rows"),
                    Ok(chunks) => return Ok(OverflowPart::Chunks(chunks)),
                    Err(error) => why = format!("node {node} cannot supply the next rows: {error}"),
                }
            }
        }
        Err(why)
    }

    /// The dropped positions from this one on that are known to be on no replica. The answer can be a second old.
    pub fn lost_overflow(&self, shard: ShardId, from: u64) -> Vec<Range<u64>> {
        let mut lost = self.shared.lost_rows.lock().get(&shard).cloned().unwrap_or_default();
        for range in &mut lost {
            range.start = range.start.max(from);
        }
        ranges::union(lost)
    }

    /// About when the first dropped row was made that this node has from this position on, in UTC milliseconds.
    pub fn overflow_made_ms(&self, shard: ShardId, from: u64) -> Option<u64> {
        self.shared.overflow().made_ms(shard.group(), from)
    }

    /// The disk space that the dropped rows of all shards take on this node.
    pub fn overflow_usage(&self) -> Usage {
        self.shared.overflow().usage()
    }

    /// Deletes the rows that were dropped before this time. The caller must trust the clock that the time comes from.
    pub fn expire_overflow(&self, before_ms: u64) {
        self.shared.overflow().expire(before_ms);
    }
}

/// Copies the rows that this node's replicas lack, and removes the files that are no longer needed, for ever.
pub(super) async fn keep_overflow(shared: Arc<Shared>) {
    let mut tidied_at = Instant::now();
    loop {
        let mut has_copied = false;
        for group in shared.groups.all() {
            if let Some(shard) = group.id().shard() {
                has_copied |= shared.copy_one_file(shard).await;
            }
        }
        if tidied_at.elapsed() >= TIDY_EVERY {
            let store = shared.overflow().clone();
            let reserve_bytes = shared.disk.reserve_bytes();
            if let Some(Err(error)) = shared.env.blocking.call(move || store.tidy(reserve_bytes)).await {
                tracing::warn!(%error, "the space for dropped rows is unknown");
            }
            tidied_at = Instant::now();
        }
        if !has_copied {
            sleep(COPY_EVERY).await;
        }
    }
}

impl Shared {
    pub(super) fn overflow(&self) -> &Arc<OverflowStore> {
        self.stores.flusher.overflow()
    }

    fn shares_overflow(&self) -> bool {
        self.directory.borrow().cluster.as_ref().is_some_and(|cluster| cluster.feature_level >= SHARED_OVERFLOW)
    }

    /// The nodes that may have rows of a shard and can be asked, including this one.
    fn replicas_of(&self, shard: ShardId) -> Vec<NodeId> {
        let mut nodes = vec![self.node_id];
        if !self.shares_overflow() {
            return nodes;
        }
        let directory = self.directory.borrow();
        if let Some(replicas) = directory.replicas.get(&shard) {
            nodes.extend(replicas.all().filter(|node| *node != self.node_id && directory.nodes.contains_key(node)));
        }
        nodes
    }

    /// The node for which a shard's leader must wait before it removes the `members` that are not `staying`.
    ///
    /// Unreachable nodes are left out, because the shard must be able to replace them. The timeout of the operation's
    /// step ends the wait.
    pub(super) async fn awaited_for_overflow(
        &self,
        shard: ShardId,
        mut members: Vec<NodeId>,
        staying: &[NodeId],
    ) -> Option<NodeId> {
        if self.overflow().needed(shard.group()).is_empty() || !self.shares_overflow() {
            return None;
        }
        members.retain(|node| self.away(*node).is_none());
        if members.iter().all(|node| staying.contains(node)) {
            return None;
        }
        let survey = self.survey(shard, members, Instant::now() + SURVEY_TIMEOUT).await;
        decide::awaited(&survey, staying)
    }

    /// Notes which rows of a shard are lost, and copies the first ones that only other replicas have. Returns whether
    /// it has copied any.
    async fn copy_one_file(&self, shard: ShardId) -> bool {
        let group = shard.group();
        let own = self.overflow().holdings(group);
        if ranges::without(own.needed.clone(), &own.held).is_empty() {
            self.lost_rows.lock().remove(&shard);
            return false;
        }
        let survey = self.survey(shard, self.replicas_of(shard), Instant::now() + SURVEY_TIMEOUT).await;
        if let Some(lost) = decide::lost(&survey, &own.needed) {
            self.lost_rows.lock().insert(shard, lost);
        }
        for (node, giver) in decide::answers(&survey) {
            let Some(position) = decide::next_copy(&own, giver) else { continue };
            let chunks = match self.fetch(node, shard, position, FILE_BYTES, Instant::now() + COPY_TIMEOUT).await {
                Ok(chunks) => chunks,
                Err(error) => {
                    tracing::debug!(%shard, node, error, "dropped rows could not be copied");
                    continue;
                }
            };
            let bytes = chunks.iter().map(|chunk| chunk.rows.len() as u64).sum();
            let store = self.overflow().clone();
            // The store reports a failure itself.
            let _stored = self.env.blocking.call(move || store.add_copies(group, chunks)).await;
            self.peers.pace(group, bytes).await;
            if self.overflow().holdings(group).lacking != own.lacking {
                return true;
            }
        }
        false
    }

    /// Asks these nodes what they have of a shard.
    async fn survey(&self, shard: ShardId, nodes: Vec<NodeId>, deadline: Instant) -> Survey {
        let deadline = deadline.min(Instant::now() + SURVEY_TIMEOUT);
        let answers = join_all(nodes.iter().map(|node| self.holdings_of(*node, shard, deadline))).await;
        nodes.into_iter().zip(answers).collect()
    }

    async fn holdings_of(&self, node: NodeId, shard: ShardId, deadline: Instant) -> Option<Holdings> {
        let request = ReadOverflowRequest { group: shard.group().0, position: 0, max_bytes: 0 };
        let response = self.ask_overflow(node, request, deadline).await.ok()?;
        Some(Holdings {
            needed: response.needed.map(from_wire).unwrap_or_default(),
            held: response.held.into_iter().map(from_wire).collect(),
            lacking: response.lacking.into_iter().map(from_wire).collect(),
            has_room: response.has_room,
        })
    }

    /// Reads chunks from one node. The result is empty if that node lacks the position.
    async fn fetch(
        &self,
        node: NodeId,
        shard: ShardId,
        position: u64,
        max_bytes: usize,
        deadline: Instant,
    ) -> Result<Vec<Chunk>, String> {
        let group = shard.group();
        let request = ReadOverflowRequest { group: group.0, position, max_bytes: max_bytes.max(1) as u64 };
        let response = self.ask_overflow(node, request, deadline).await?;
        decode_chunks(group, &response.chunks).map_err(|error| error.to_string())
    }

    async fn ask_overflow(
        &self,
        node: NodeId,
        request: ReadOverflowRequest,
        deadline: Instant,
    ) -> Result<ReadOverflowResponse, String> {
        let call = async {
            if node == self.node_id {
                return self.answer_overflow(request).await;
            }
            if self.away(node).is_some() {
                return Err(Status::unavailable("it is unreachable"));
            }
            let client = self.client(node).ok_or_else(|| Status::unavailable("it is unknown"))?;
            let mut client = client.max_decoding_message_size(ANSWER_BYTES_MAX);
            Ok(client.read_overflow(request).await?.into_inner())
        };
        match timeout_at(deadline, Box::pin(call)).await {
            Ok(answer) => answer.map_err(|status| status.message().to_owned()),
            Err(_) => Err("it did not answer in time".to_owned()),
        }
    }

    /// Answers with this node's holdings, or with chunks.
    pub(super) async fn answer_overflow(&self, request: ReadOverflowRequest) -> Result<ReadOverflowResponse, Status> {
        let group = GroupId(request.group);
        let store = self.overflow().clone();
        if request.max_bytes == 0 {
            let Holdings { needed, held, lacking, has_room } = store.holdings(group);
            return Ok(ReadOverflowResponse {
                needed: Some(to_wire(needed)),
                held: held.into_iter().map(to_wire).collect(),
                lacking: lacking.into_iter().map(to_wire).collect(),
                has_room,
                ..ReadOverflowResponse::default()
            });
        }
        let max_bytes = request.max_bytes.min(FILE_BYTES as u64) as usize;
        let read = self.env.blocking.call(move || store.read(group, request.position, max_bytes)).await;
        let chunks = read.ok_or_else(|| Status::unavailable("the node is stopping"))?;
        let chunks = chunks.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(ReadOverflowResponse { chunks: encode_chunks(group, &chunks).into(), ..ReadOverflowResponse::default() })
    }
}

fn to_wire(range: Range<u64>) -> Positions {
    Positions { first: range.start, until: range.end }
}

fn from_wire(positions: Positions) -> Range<u64> {
    positions.first..positions.until
}
