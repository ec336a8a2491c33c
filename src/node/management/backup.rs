//! Backup and restore of whole shards.

use std::sync::Arc;

use andante_base::{
    backup_records,
    rpc::Pool,
    work::{Permit, Tenant, Workload, checkpoint},
};
use andante_campaign::{
    backup::LedgersDigest,
    book::{Book, EntryForm},
    proto::{Restoration, Restore, command::Kind, restore::Step},
};
use andante_cluster::{NodeId, ShardId, host::ProposeError};
use andante_machine::mutant;
use andante_macros::boxed;
use andante_router::{
    peer::v1::{BackUpShardRequest, BackUpShardResponse, ShardSummary},
    topology::Topology,
};
use futures::{
    StreamExt as _,
    future::join_all,
    stream::{self, BoxStream, Stream},
};
use prost::Message as _;
use tokio::time::{Duration, Instant};
use tonic::Status;

use super::{
    ReadError, WriteError,
    shard_client::{RETRY, ShardClient, part_of, pause, unavailable},
};

/// Bytes of campaigns in one part, unless a single one has more. Small enough that encoding it blocks no other task.
const PART_BYTES: usize = 256 << 10;

/// A shard's campaigns in parts. Only the last part has the summary; a stream without it is incomplete.
pub type ShardParts = BoxStream<'static, Result<BackUpShardResponse, Status>>;

/// What is read of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShardContent {
    /// The records of its book, to which its later commands can be applied.
    Snapshot,
    /// Its campaigns without their tokens, and its final ledgers.
    Campaigns,
    /// Only the summary. During a restore, its digest is that of the entries which the restore has sent.
    Summary,
}

impl From<&BackUpShardRequest> for ShardContent {
    fn from(request: &BackUpShardRequest) -> Self {
        match request {
            BackUpShardRequest { snapshot: true, .. } => Self::Snapshot,
            BackUpShardRequest { summary_only: true, .. } => Self::Summary,
            _ => Self::Campaigns,
        }
    }
}

/// Reads and restores whole shards.
pub struct Backups {
    pub(super) topology: Arc<Topology>,
    pub(super) shards: ShardClient,
    pub(super) workload: Arc<Workload>,
}

impl Backups {
    /// Reads a shard as of one moment after the call, from the local or a remote replica. `deadline` is for the first
    /// message.
    ///
    /// # Errors
    /// See [`ReadError`].
    #[boxed]
    pub async fn back_up(
        &self,
        shard: ShardId,
        content: ShardContent,
        deadline: Instant,
    ) -> Result<ShardParts, ReadError> {
        let mut backoff = RETRY;
        loop {
            let mut why = String::from("no replica is known");
            if self.topology.host.has_replica(shard) {
                match self.back_up_here(shard, content, part_of(deadline)).await {
                    Ok(parts) => return Ok(parts),
                    Err(error) => why = error.to_string(),
                }
            }
            let replicas = self.topology.host.directory().borrow().replicas.get(&shard).cloned().unwrap_or_default();
            for node in replicas.nodes.into_iter().filter(|node| *node != self.topology.me) {
                let request = BackUpShardRequest {
                    shard: shard.0,
                    summary_only: content == ShardContent::Summary,
                    snapshot: content == ShardContent::Snapshot,
                };
                match self.topology.links.back_up(node, request, part_of(deadline)).await {
                    Ok(parts) => return Ok(parts.boxed()),
                    Err(error) => why = format!("node {node}: {error}"),
                }
            }
            if !pause(&mut backoff, deadline).await {
                return Err(unavailable(format!("shard {shard}: {why}")));
            }
        }
    }

    /// As [`Self::back_up`], from the local replica.
    #[boxed]
    pub async fn back_up_here(
        &self,
        shard: ShardId,
        content: ShardContent,
        deadline: Instant,
    ) -> Result<ShardParts, ReadError> {
        let failed = |error: ProposeError| unavailable(format!("shard {shard}: {error}"));
        let local = self
            .topology
            .shards
            .get(shard)
            .cloned()
            .ok_or_else(|| unavailable(format!("there is no shard {shard}")))?;
        let permit = self.workload.admit(Pool::ShardCopies, Tenant::OPERATOR, Duration::ZERO).await;
        let permit = permit.map_err(|refused| unavailable(refused.to_string()))?;
        let confirmed = match mutant!(StaleBackup) {
            true => None,
            false => Some(self.topology.host.read_index(shard, deadline).await.map_err(failed)?),
        };
        let read = move || Reading::new(&local.book(), content, permit);
        let (index, mut reading) = self.topology.host.between_applies(shard, read).await.map_err(failed)?;
        reading.summary.applied_index = index.unwrap_or(0);
        if confirmed.is_some_and(|replica| !self.topology.host.still_has(&replica)) {
            return Err(unavailable(format!("shard {shard} was moved during the read")));
        }
        let is_restoring = reading.summary.restoration.as_ref().is_some_and(|restoration| !restoration.finished);
        if is_restoring && content != ShardContent::Summary {
            return Err(unavailable(format!(
                "shard {} is being restored: back it up when the restore is finished",
                shard.0
            )));
        }
        Ok(parts(reading, content == ShardContent::Summary).map(Ok).boxed())
    }

    /// What a shard holds.
    ///
    /// # Errors
    /// See [`ReadError`].
    #[boxed]
    pub async fn summary(&self, shard: ShardId, deadline: Instant) -> Result<ShardSummary, ReadError> {
        let mut parts = self.back_up(shard, ShardContent::Summary, deadline).await?;
        while let Some(part) = parts.next().await {
            match part {
                Ok(BackUpShardResponse { summary: Some(summary), .. }) => return Ok(summary),
                Ok(_) => {}
                Err(status) => return Err(unavailable(format!("shard {shard}: {}", status.message()))),
            }
        }
        Err(unavailable(format!("shard {shard}: the connection to its node broke")))
    }

    /// Applies a step of a restore to one shard. Every step may be repeated.
    ///
    /// # Errors
    /// See [`WriteError`].
    #[boxed]
    pub async fn restore(
        &self,
        shard: ShardId,
        backup_id: &[u8],
        step: Step,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        let restore = Restore { backup_id: backup_id.to_vec(), step: Some(step) };
        // Retried while the result is unknown, like writes with an id.
        self.shards.write(shard, Kind::Restore(restore), "restore", deadline).await.map(drop)
    }

    /// Returns once every node issues tokens for this incarnation of the cluster, or a later one. `own` returns this
    /// node's current incarnation.
    ///
    /// # Errors
    /// See [`ReadError`]: a node can't be reached, or is behind.
    #[boxed]
    pub async fn until_incarnation(
        &self,
        incarnation: u32,
        own: &(dyn Fn() -> u32 + Sync),
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let mut backoff = RETRY;
        loop {
            let nodes: Vec<NodeId> = self.topology.host.nodes_to_ask();
            let behind = join_all(nodes.into_iter().map(|node| async move {
                let known = if node == self.topology.me {
                    own()
                } else {
                    self.topology
                        .links
                        .vitals(node, part_of(deadline))
                        .await
                        .map_or(0, |vitals| vitals.cluster_incarnation)
                };
                (known < incarnation).then_some(node)
            }));
            let Some(behind) = behind.await.into_iter().flatten().next() else { return Ok(()) };
            if !pause(&mut backoff, deadline).await {
                let why =
                    format!("node {behind} has not confirmed incarnation {incarnation}: all nodes must be running");
                return Err(unavailable(why));
            }
        }
    }
}

/// A shard while it is being sent.
struct Reading {
    /// The encoded campaigns, or the encoded records of a snapshot.
    campaigns: Box<dyn Iterator<Item = Vec<u8>> + Send>,
    final_ledgers: Box<dyn Iterator<Item = Vec<u8>> + Send>,
    summary: ShardSummary,
    digest: LedgersDigest,
    _permit: Permit,
}

impl Reading {
    /// Copies only references, because the shard's commands wait meanwhile.
    fn new(book: &Book, content: ShardContent, permit: Permit) -> Self {
        let summary = ShardSummary {
            campaigns: book.len() as u64,
            next_incarnation: book.next_incarnation(),
            restoration: book.restoration().cloned(),
            ..ShardSummary::default()
        };
        let mut reading = Self {
            campaigns: Box::new(std::iter::empty()),
            final_ledgers: Box::new(std::iter::empty()),
            summary,
            digest: LedgersDigest::default(),
            _permit: permit,
        };
        match content {
            ShardContent::Snapshot => reading.campaigns = Box::new(backup_records::snapshot_of(book)),
            ShardContent::Campaigns => {
                let backup = book.back_up();
                let campaigns = backup.campaigns(EntryForm::WithoutTokens);
                reading.campaigns = Box::new(campaigns.map(|campaign| campaign.encode_to_vec()));
                reading.final_ledgers = Box::new(backup_records::entries_of_shard(&backup));
            }
            ShardContent::Summary => {
                let form = book.restoration().map_or(EntryForm::WithoutTokens, Restoration::form);
                reading.campaigns = Box::new(book.back_up().campaigns(form).map(|campaign| campaign.encode_to_vec()));
            }
        }
        reading
    }

    /// The next campaigns; empty at the end.
    async fn next_part(&mut self) -> Vec<Vec<u8>> {
        let mut part = Vec::new();
        let mut bytes = 0;
        while bytes < PART_BYTES
            && let Some(campaign) = self.campaigns.next()
        {
            checkpoint().await;
            self.digest = self.digest + LedgersDigest::of(&campaign);
            bytes += campaign.len();
            part.push(campaign);
        }
        part
    }

    /// The next final ledgers; empty at the end.
    async fn next_ledgers(&mut self) -> Vec<Vec<u8>> {
        let mut part = Vec::new();
        let mut bytes = 0;
        while bytes < PART_BYTES
            && let Some(entry) = self.final_ledgers.next()
        {
            checkpoint().await;
            bytes += entry.len();
            part.push(entry);
        }
        part
    }
}

fn parts(reading: Reading, summary_only: bool) -> impl Stream<Item = BackUpShardResponse> + Send {
    stream::unfold(Some(reading), move |reading| async move {
        let mut reading = reading?;
        loop {
            let campaigns = reading.next_part().await;
            let final_ledgers = if campaigns.is_empty() { reading.next_ledgers().await } else { Vec::new() };
            if campaigns.is_empty() && final_ledgers.is_empty() {
                let digest = reading.digest.to_bytes().to_vec();
                let summary = Some(ShardSummary { digest, ..reading.summary });
                return Some((BackUpShardResponse { campaigns, summary, final_ledgers }, None));
            }
            if !summary_only {
                return Some((BackUpShardResponse { campaigns, summary: None, final_ledgers }, Some(reading)));
            }
        }
    })
}
