//! After the faults have ended, operations succeed one after the other. No node stays cordoned, replicas are balanced,
//! and a leadership is handed over. A node is drained if the others have the capacity for its replicas.

use std::time::Duration;

use andante_api::v1::{self, NodeStatus, OperationKind, OperationSpec, OperationState};
use andante_cluster::placement::REPLICATION;

use super::operations::begin;
use crate::world::client::{Client, Stage};

const POLL_EVERY_MS: u64 = 300;
const DEADLINE: Duration = Duration::from_secs(3);

pub(super) async fn operate(client: &Client) {
    if !client.plan.load.operations {
        return;
    }
    let _under_way = client.begin();
    // Operations that were requested before may still begin.
    tokio::time::sleep(DEADLINE).await;
    let spec = |kind: OperationKind| OperationSpec { kind: kind.into(), moves_at_once: 4, ..Default::default() };
    let uncordon = |status: &v1::GetClusterStatusResponse| {
        let cordoned = status.nodes.iter().find(|node| node.cordon.is_some())?;
        Some(OperationSpec { node_id: cordoned.node_id, ..spec(OperationKind::Uncordon) })
    };
    let answers = |node: &&NodeStatus| node.error.is_empty() && !node.serve_only;
    while succeeds(client, uncordon).await {}
    succeeds(client, |_| Some(spec(OperationKind::Rebalance))).await;
    succeeds(client, |status| {
        // The second of two replicas is a standby.
        let shards = status.shards.iter().filter(|shard| shard.target.len() > 2);
        let mut next = shards.filter_map(|shard| Some((shard.shard, *shard.target.get(1)?)));
        let (shard, node_id) =
            next.find(|(_, node_id)| status.nodes.iter().filter(answers).any(|node| node.node_id == *node_id))?;
        Some(OperationSpec { shard, node_id, ..spec(OperationKind::Transfer) })
    })
    .await;
    succeeds(client, |status| {
        let most = status.nodes.iter().filter(answers).max_by_key(|node| node.replicas);
        let can_spare = status.nodes.iter().filter(answers).count() > REPLICATION;
        let node_id = most.filter(|_| can_spare)?.node_id;
        Some(OperationSpec { node_id, ..spec(OperationKind::Drain) })
    })
    .await;
    while succeeds(client, uncordon).await {}
    if client.stage.now() < Stage::Quiet {
        client.count("operations succeeded");
    }
}

/// Begins operations until one has succeeded or none is needed; `false`: there is none to begin, or the time is over.
pub(super) async fn succeeds(
    client: &Client,
    choose: impl Fn(&v1::GetClusterStatusResponse) -> Option<OperationSpec>,
) -> bool {
    while client.stage.now() < Stage::Quiet {
        client.pause(POLL_EVERY_MS).await;
        let status = v1::GetClusterStatusRequest::default();
        let status = client.call(DEADLINE, &status).await;
        let Ok(status) = status else { continue };
        let Some(spec) = choose(&status) else { return false };
        match begin(client, spec, None).await {
            Ok(Some(operation)) if ends_well(client, operation.operation_id).await => return true,
            Ok(None) => return true,
            // Another operation works on these shards, or the answer was lost.
            Ok(Some(_)) | Err(_) => {}
        }
    }
    false
}

/// Waits for the end of an operation, and returns whether it has succeeded.
pub(super) async fn ends_well(client: &Client, operation_id: u64) -> bool {
    loop {
        let request = v1::GetOperationRequest { operation_id };
        let answer = client.call(DEADLINE, &request).await;
        match answer.ok().and_then(|answer| answer.operation).map(|operation| operation.state()) {
            Some(OperationState::Done) => return true,
            Some(OperationState::Cancelled | OperationState::Failed) => return false,
            // Others that were paused go on.
            _ if client.stage.now() >= Stage::Quiet => return false,
            _ => client.pause(POLL_EVERY_MS).await,
        }
    }
}
