//! Backups: the first client reads a whole shard now and then, also during faults.

use std::{sync::Arc, time::Duration};

use andante_api::v1;

use crate::{events::ClientEvent, world::client::Client};

/// Mean pause between two backups.
const PAUSE_MS: u64 = 3_000;
/// Deadline for a whole shard.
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
        client.monitor.client_event(&ClientEvent::BackingUp { shard });
        if let Ok(backup) = client.call(DEADLINE, &v1::ReadShardRequest { shard }).await
            && let Some(summary) = &backup.summary
        {
            client.monitor.client_event(&ClientEvent::BackedUp { shard, campaigns: &backup.campaigns, summary });
        }
    }
}
