//! Planned work of the first client, which it does in spite of the faults.

use std::{sync::Arc, time::Duration};

use andante_api::v1;
use tokio::time::sleep;

use super::operator;
use crate::{
    plan::{UPGRADE, Upgrade},
    world::client::{Client, Stage},
};

const DEADLINE: Duration = Duration::from_secs(3);
const RETRY_MS: u64 = 2_000;

pub(super) async fn work(client: Arc<Client>) {
    if client.position == 0 {
        client.until(Stage::Faults).await;
        tokio::join!(rotate_keys(&client), finalize_upgrade(&client));
    }
}

/// The oracles require that the tokens and quotes of both keys are accepted, so the answer does not matter.
async fn rotate_keys(client: &Client) {
    client.pause(client.plan.faults_ms / 3).await;
    let _ = client.call(DEADLINE, &v1::RotateTokenKeysRequest { drop_old: false }).await;
}

/// Finalizes a held upgrade once the last node has been given the new program.
async fn finalize_upgrade(client: &Client) {
    let last = client.plan.schedule.iter().rfind(|injection| injection.fault == UPGRADE);
    let Some(last) = last.filter(|_| client.plan.upgrade == Some(Upgrade::Held)) else { return };
    sleep(Duration::from_millis(last.at_ms)).await;
    while client.stage.now() == Stage::Faults && operator::finalize(client).await.is_err() {
        client.pause(RETRY_MS).await;
    }
}
