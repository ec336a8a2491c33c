//! The operator moves a shard away from its leader while its log is archived, and lets the new replica lead.

use andante_api::v1::{self, OperationKind, OperationSpec};

use crate::{
    plan::Disaster,
    workloads::{caller::Checked, orderly},
    world::client::Client,
};

pub(super) async fn rearrange(client: &Client, disaster: Disaster) -> Checked {
    if !disaster.rearranges {
        return Ok(());
    }
    client.pause(client.plan.faults_ms / 6).await;
    let shard = client.dice.below(client.plan.shards as usize) as u32;
    let newcomer = std::cell::Cell::new(0);
    let move_replica = |status: &v1::GetClusterStatusResponse| {
        let here = status.shards.iter().find(|here| here.shard == shard)?;
        let outsider = status.nodes.iter().find(|node| !node.serve_only && !here.target.contains(&node.node_id))?;
        newcomer.set(outsider.node_id);
        let kind = OperationKind::Move.into();
        Some(OperationSpec {
            kind,
            shard,
            from_node_id: here.leader,
            to_node_id: outsider.node_id,
            ..Default::default()
        })
    };
    if orderly::succeeds(client, move_replica).await {
        let kind = OperationKind::Transfer.into();
        let transfer = OperationSpec { kind, shard, node_id: newcomer.get(), ..Default::default() };
        orderly::succeeds(client, |_| Some(transfer.clone())).await;
    }
    Ok(())
}
