//! Backups: the first client reads a whole shard now and then, also during faults.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{self, backup_service_client::BackupServiceClient};
use tokio::time::timeout;
use tonic::Status;

use crate::{events::ClientEvent, world::client::Client};

/// Mean pause between two backups.
const PAUSE_MS: u64 = 3_000;
/// Deadline for a whole shard, and also for the first message of it.
const DEADLINE: Duration = Duration::from_secs(5);

/// Backs up as long as the stage has new work. An interrupted backup does not count.
pub(super) async fn back_up(client: Arc<Client>) {
    if client.position > 0 {
        return;
    }
    loop {
        client.pause(PAUSE_MS).await;
        if !client.stage.now().has_new_work() {
            continue;
        }
        let _under_way = client.begin();
        let shard = client.dice.below(client.plan.shards as usize) as u32;
        client.witness.client_event(&ClientEvent::BackingUp { shard });
        if let Ok(Ok((campaigns, summary))) = timeout(2 * DEADLINE, read(&client, shard)).await {
            client.witness.client_event(&ClientEvent::BackedUp { shard, campaigns: &campaigns, summary: &summary });
        }
    }
}

async fn read(client: &Client, shard: u32) -> Result<(Vec<Vec<u8>>, v1::ShardSummary), Status> {
    let mut service = BackupServiceClient::new(client.channel(client.any_node()));
    let request = v1::ReadShardRequest { shard };
    let mut parts = client.call(DEADLINE, request, async |request| service.read_shard(request).await).await?;
    let mut campaigns = Vec::new();
    while let Some(part) = parts.message().await? {
        campaigns.extend(part.campaigns);
        if let Some(summary) = part.summary {
            return Ok((campaigns, summary));
        }
    }
    Err(Status::data_loss("the stream ended before the summary"))
}
