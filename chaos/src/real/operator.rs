//! What an operator does during a run: forming the cluster, moving shards, creating campaigns, and
//! waiting until the cluster is healthy.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use andante_api::v1::{self, ClusterHealth, OperationKind, OperationState};
use andante_base::feature::FEATURE_LEVEL;
use andante_client::{Authority, Client, ClientConfig};
use andante_status::why_not_stop;
use andante_tools::verify::workload;
use anyhow::{Context as _, anyhow};
use tokio::time::sleep;

use super::{
    nodes::Nodes,
    schedule::Layout,
    wait::{until, within},
};
use crate::dice::Dice;

/// The pause between two operations.
const OPERATION_PAUSE: Duration = Duration::from_secs(2);
/// A move that a fault has stopped is undone after this time.
const STEP_TIMEOUT_MS: u64 = 30_000;

/// The owner of the large campaigns.
pub(super) const LARGE_OWNER: &str = "label";

/// The shortest time that the product allows.
const BALANCE_AFTER_MS: u64 = 5_000;

/// The tracks of each large campaign.
pub(super) fn large_tracks() -> Vec<String> {
    (0..100).map(|track| format!("{track:064}")).collect()
}

/// An operator with a client that knows all nodes that can hold shards.
pub(super) struct Operator {
    /// The addresses, the token and the certificate authority of the cluster.
    pub(super) config: ClientConfig,
    client: Client,
    /// The shard moves that succeeded.
    pub(super) moves: AtomicU64,
    /// The leadership transfers that succeeded.
    pub(super) transfers: AtomicU64,
    /// The large campaigns that were created.
    pub(super) large_campaigns: AtomicU64,
}

impl Operator {
    /// Starts the nodes, and waits until they form a healthy cluster with this layout.
    pub(super) async fn form(nodes: &mut Nodes<'_>, layout: Layout) -> anyhow::Result<Self> {
        let addresses = nodes.addresses();
        nodes.start(0)?;
        let secrets = until(async || Ok((nodes.operator_token()?, Authority::presented(&addresses[0]).await?))).await;
        let (token, authority) = secrets.context("the first node did not start")?;
        let token = Some(token);
        let ca_pem = Some(authority.pem().into_bytes());
        let config = ClientConfig { token, ca_pem, ..ClientConfig::new(addresses) };
        let client = Client::production(config.clone())?;
        let operator = Self { config, client, moves: 0.into(), transfers: 0.into(), large_campaigns: 0.into() };

        let create = async || Ok(operator.client.create_join_token(v1::CreateJoinTokenRequest::default()).await?);
        nodes.join_token = until(create).await?.join_token;
        for node in 1..layout.nodes {
            // The nodes join one by one, so that their ids follow the order of their hosts.
            nodes.start(node)?;
            let joined = async || {
                let count = operator.client.cluster_status().await?.nodes.len();
                if count > node { Ok(()) } else { Err(anyhow!("node {} did not join", node + 1)) }
            };
            until(joined).await?;
        }
        operator.until_healthy().await?;
        let replication_factor = layout.replicas as u32;
        if operator.client.cluster_status().await?.replication_factor != replication_factor {
            let kind = OperationKind::Replicate.into();
            let spec = v1::OperationSpec { kind, replication_factor, moves_at_once: 8, ..Default::default() };
            until(async || operator.carry_out(spec.clone()).await).await?;
            operator.until_healthy().await?;
        }
        Ok(operator)
    }

    /// Spreads the shards over the nodes, and then turns automatic balancing on.
    pub(super) async fn rebalance(&self) -> anyhow::Result<()> {
        let spec = v1::OperationSpec { kind: OperationKind::Rebalance.into(), moves_at_once: 4, ..Default::default() };
        until(async || {
            let status = self.client.cluster_status().await?;
            let holders = status.nodes.iter().filter(|node| !node.serve_only).count();
            let replicas = Vec::from_iter(status.shards.iter().flat_map(|shard| &shard.target));
            if BTreeSet::from_iter(&replicas).len() == holders.min(replicas.len()) {
                return Ok(());
            }
            self.carry_out(spec.clone()).await?;
            Err(anyhow!("some nodes have no replica after a rebalance"))
        })
        .await?;
        until(async || self.balance_towards(None).await).await
    }

    /// Waits until the cluster uses the feature level of this program.
    pub(super) async fn until_upgraded(&self) -> anyhow::Result<()> {
        until(async || {
            let level = self.client.cluster_status().await?.feature_level;
            anyhow::ensure!(level == FEATURE_LEVEL, "the cluster still uses feature level {level}");
            Ok(())
        })
        .await
    }

    /// Waits until every node answers, every shard has a leader and all its replicas, and any zone may be lost.
    pub(super) async fn until_healthy(&self) -> anyhow::Result<()> {
        until(async || {
            let status = self.client.cluster_status().await?;
            let troubles: Vec<&str> = status.troubles.iter().map(|trouble| trouble.text.as_str()).collect();
            anyhow::ensure!(status.health() == ClusterHealth::Healthy, "{} {troubles:?}", status.verdict);
            anyhow::ensure!(status.zones.iter().all(|zone| zone.survives_loss), "{:?}", status.zones);
            Ok(())
        })
        .await
    }

    /// Succeeds if the cluster lists a serve-only node that answers.
    pub(super) async fn find_serve_only(&self) -> anyhow::Result<()> {
        let status = self.client.cluster_status().await?;
        let answers = status.nodes.iter().any(|node| node.serve_only && node.error.is_empty());
        anyhow::ensure!(answers, "no serve-only node answers");
        Ok(())
    }

    /// Whether `can-stop` allows a node to stop.
    pub(super) async fn can_stop(&self, node: usize) -> bool {
        let status = self.client.cluster_status().await;
        status.is_ok_and(|status| why_not_stop(&status, Some(node as u64 + 1)).is_none())
    }

    /// Waits until every shard and the directory have a leader and take a test write.
    pub(super) async fn until_available(&self, limit: Duration) -> anyhow::Result<()> {
        within(limit, async || {
            let status = self.client.cluster_status().await?;
            let writes = |group: &v1::ShardStatus| group.leader != 0 && group.probe_micros > 0;
            let all_write = status.shards.iter().chain(&status.directory).all(writes);
            anyhow::ensure!(all_write && status.health() != ClusterHealth::Unavailable, "{}", status.verdict);
            Ok(())
        })
        .await
    }

    /// Turns automatic balancing on, with a preferred zone for leaders or without one.
    pub(super) async fn balance_towards(&self, zone: Option<&str>) -> anyhow::Result<()> {
        let leader_zones = zone.into_iter().map(Into::into).collect();
        let settings = v1::ClusterSettings { balance_after_ms: BALANCE_AFTER_MS, leader_zones, ..Default::default() };
        let mut request = v1::UpdateClusterSettingsRequest { settings: Some(settings), ..Default::default() };
        request.update_mask.get_or_insert_default().paths = vec!["balance_after_ms".into(), "leader_zones".into()];
        self.client.update_cluster_settings(request).await?;
        Ok(())
    }

    /// Prefers the zone with the fewest leaders, and waits until the balancer has moved all leaders there.
    pub(super) async fn let_balancer_move_leaders(&self) -> anyhow::Result<()> {
        let leaders_in = |status: &v1::GetClusterStatusResponse, zone: &str| {
            let is_inside = |id: u64| status.nodes.iter().any(|node| node.node_id == id && node.zone == zone);
            status.shards.iter().filter(|shard| is_inside(shard.leader)).count()
        };
        let status = until(async || Ok(self.client.cluster_status().await?)).await?;
        let zones = status.zones.iter().map(|zone| zone.zone.as_str());
        let zone = zones.min_by_key(|zone| leaders_in(&status, zone)).context("the nodes have no zones")?;
        until(async || self.balance_towards(Some(zone)).await).await?;
        until(async || {
            let status = self.client.cluster_status().await?;
            let moved = leaders_in(&status, zone);
            anyhow::ensure!(moved == status.shards.len(), "only {moved} shards are led in {zone}");
            Ok(())
        })
        .await
    }

    /// Makes a change that only the directory stores.
    pub(super) async fn write_to_directory(&self) -> anyhow::Result<()> {
        self.client.create_join_token(v1::CreateJoinTokenRequest::default()).await?;
        Ok(())
    }

    /// Moves shards and transfers leaderships, one after the other and regardless of faults.
    pub(super) async fn keep_moving(&self, seed: u64) {
        let dice = Dice::new(seed, "real operations");
        loop {
            sleep(OPERATION_PAUSE).await;
            let Some(spec) = self.client.cluster_status().await.ok().and_then(|status| draw(&dice, &status)) else {
                continue;
            };
            let succeeded = if spec.kind() == OperationKind::Move { &self.moves } else { &self.transfers };
            // The cluster may refuse or undo an operation that needs a faulty node.
            if self.carry_out(spec).await.is_ok() {
                succeeded.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Creates a campaign with many tracks every second. Nothing else in the load needs large packets.
    pub(super) async fn keep_creating_campaigns(&self) {
        for number in workload::CAMPAIGNS..usize::MAX {
            sleep(Duration::from_secs(1)).await;
            let spec = Some(v1::CampaignSpec {
                owner: LARGE_OWNER.into(),
                track_ids: large_tracks(),
                ..workload::spec(number)
            });
            // A fault may make the call fail. Nobody asks for these campaigns.
            if self.client.create_campaign(v1::CreateCampaignRequest { spec, ..Default::default() }).await.is_ok() {
                self.large_campaigns.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    async fn carry_out(&self, spec: v1::OperationSpec) -> anyhow::Result<()> {
        let request = v1::StartOperationRequest { spec: Some(spec), ..Default::default() };
        let started = self.client.start_operation(request).await?.operation.context("the reply has no operation")?;
        let request = v1::GetOperationRequest { operation_id: started.operation_id };
        let ended = until(async || {
            let operation = self.client.get_operation(request).await?.operation;
            operation.filter(|operation| operation.ended_ms > 0).context("an operation did not end")
        });
        let ended = ended.await?;
        anyhow::ensure!(ended.state() == OperationState::Done, "an operation failed: {}", ended.result);
        Ok(())
    }
}

/// Draws a transfer, or a move within a zone. If all nodes have all shards, only transfers are possible.
fn draw(dice: &Dice, status: &v1::GetClusterStatusResponse) -> Option<v1::OperationSpec> {
    let one = |nodes: Vec<u64>| dice.several(&nodes, 1).pop();
    let shard = dice.several(&status.shards, 1).pop()?;
    let holders = status.nodes.iter().filter(|node| !node.serve_only);
    let outsider = one(holders.map(|node| node.node_id).filter(|id| !shard.target.contains(id)).collect());
    let spec = v1::OperationSpec { shard: shard.shard, step_timeout_ms: STEP_TIMEOUT_MS, ..Default::default() };
    Some(match outsider {
        Some(to_node_id) if !dice.one_in(3) => {
            let zone = |id: u64| status.nodes.iter().find(|node| node.node_id == id).map(|node| &node.zone);
            let from_node_id = one(shard.target.iter().copied().filter(|id| zone(*id) == zone(to_node_id)).collect())?;
            v1::OperationSpec { kind: OperationKind::Move.into(), from_node_id, to_node_id, ..spec }
        }
        _ => {
            let node_id = one(shard.target.iter().copied().filter(|id| *id != shard.leader).collect())?;
            v1::OperationSpec { kind: OperationKind::Transfer.into(), node_id, ..spec }
        }
    })
}
