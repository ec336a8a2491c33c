//! Backup and restore of whole shards.

use std::sync::Arc;

use andante_base::{
    backup_records,
    rpc::Pool,
    work::{Place, Tenant, Workload, checkpoint},
};
use andante_campaign::{
    backup::LedgersDigest,
    book::ShardBackup,
    proto::{CampaignBackup, Restore, command::Kind, restore::Step},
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

/// Reads and restores whole shards.
pub struct Backups {
    pub(super) topology: Arc<Topology>,
    pub(super) shards: ShardClient,
    pub(super) workload: Arc<Workload>,
}

impl Backups {
    /// All campaigns of a shard as of one moment after the call, from the local or a remote replica; with
    /// `summary_only`, the summary alone. `deadline` is for the first message.
    ///
    /// # Errors
    /// See [`ReadError`].
    #[boxed]
    pub async fn back_up(
        &self,
        shard: ShardId,
        summary_only: bool,
        deadline: Instant,
    ) -> Result<ShardParts, ReadError> {
        let mut backoff = RETRY;
        loop {
            let mut why = String::from("no replica is known");
            if self.topology.host.has_replica(shard) {
                match self.back_up_here(shard, summary_only, part_of(deadline)).await {
                    Ok(parts) => return Ok(parts),
                    Err(error) => why = error.to_string(),
                }
            }
            let replicas = self.topology.host.directory().borrow().replicas.get(&shard).cloned().unwrap_or_default();
            for node in replicas.nodes.into_iter().filter(|node| *node != self.topology.me) {
                let request = BackUpShardRequest { shard: shard.0, summary_only };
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
        summary_only: bool,
        deadline: Instant,
    ) -> Result<ShardParts, ReadError> {
        let failed = |error: ProposeError| unavailable(format!("shard {shard}: {error}"));
        let local = self
            .topology
            .shards
            .get(shard)
            .cloned()
            .ok_or_else(|| unavailable(format!("there is no shard {shard}")))?;
        let place = self.workload.admit(Pool::ShardCopies, Tenant::OPERATOR, Duration::ZERO).await;
        let place = place.map_err(|refused| unavailable(refused.to_string()))?;
        let confirmed = match mutant!(StaleBackup) {
            true => None,
            false => Some(self.topology.host.read_index(shard, deadline).await.map_err(failed)?),
        };
        let (index, backup) =
            self.topology.host.between_applies(shard, move || local.book().back_up()).await.map_err(failed)?;
        if confirmed.is_some_and(|replica| !self.topology.host.still_has(&replica)) {
            return Err(unavailable(format!("shard {shard} was moved during the read")));
        }
        if !summary_only && backup.restoration.as_ref().is_some_and(|restoration| !restoration.finished) {
            return Err(unavailable(format!(
                "shard {} is being restored: back it up when the restore is finished",
                shard.0
            )));
        }
        Ok(parts(Reading::new(index, backup, place), summary_only).map(Ok).boxed())
    }

    /// What a shard holds.
    ///
    /// # Errors
    /// See [`ReadError`].
    #[boxed]
    pub async fn summary(&self, shard: ShardId, deadline: Instant) -> Result<ShardSummary, ReadError> {
        let mut parts = self.back_up(shard, true, deadline).await?;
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

/// A shard's campaigns while they are being sent.
struct Reading {
    campaigns: Box<dyn Iterator<Item = CampaignBackup> + Send>,
    final_ledgers: Box<dyn Iterator<Item = Vec<u8>> + Send>,
    summary: ShardSummary,
    digest: LedgersDigest,
    _place: Place,
}

impl Reading {
    fn new(index: Option<u64>, backup: ShardBackup, place: Place) -> Self {
        let campaigns = Box::new(backup.campaigns());
        let final_ledgers = Box::new(backup_records::entries_of_shard(&backup));
        let ShardBackup { next_incarnation, restoration, .. } = backup;
        let summary = ShardSummary {
            applied_index: index.unwrap_or(0),
            campaigns: campaigns.len() as u64,
            digest: Vec::new(),
            next_incarnation,
            restoration,
        };
        Self { campaigns, final_ledgers, summary, digest: LedgersDigest::default(), _place: place }
    }

    /// The next campaigns; empty at the end.
    async fn next_part(&mut self) -> Vec<Vec<u8>> {
        let mut part = Vec::new();
        let mut bytes = 0;
        while bytes < PART_BYTES
            && let Some(entry) = self.campaigns.next()
        {
            checkpoint().await;
            let campaign = entry.encode_to_vec();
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
            let final_ledgers =
                if campaigns.is_empty() && !summary_only { reading.next_ledgers().await } else { Vec::new() };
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
