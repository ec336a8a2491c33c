//! In some plans, the first client turns automatic balancing on. If the nodes have zones, it also prefers one for leaders.

use std::{sync::Arc, time::Duration};

use andante_api::v1;

use crate::world::client::{Client, Stage};

/// The shortest time that the product allows.
pub const BALANCE_AFTER_MS: u64 = 5_000;
/// Mean pause between two attempts.
const PAUSE_MS: u64 = 500;
const DEADLINE: Duration = Duration::from_secs(3);

pub(super) async fn turn_on(client: Arc<Client>) {
    if client.position > 0 || !client.plan.load.balances {
        return;
    }
    let leader_zones = Some(client.plan.zone(0)).into_iter().filter(|zone| !zone.is_empty()).collect();
    let mut request = v1::UpdateClusterSettingsRequest {
        settings: Some(v1::ClusterSettings { balance_after_ms: BALANCE_AFTER_MS, leader_zones, ..Default::default() }),
        ..Default::default()
    };
    request.update_mask.get_or_insert_default().paths = vec!["balance_after_ms".into(), "leader_zones".into()];
    while client.stage.now() <= Stage::Faults {
        client.pause(PAUSE_MS).await;
        if client.call(DEADLINE, &request).await.is_ok() {
            return;
        }
    }
}
