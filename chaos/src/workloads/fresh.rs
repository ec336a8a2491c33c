//! After the faults every shard serves new work: a new campaign is created in it, placed, and billed.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{self, OutcomeStatus};

use super::{
    campaigns,
    reports::{long_stream, report_once},
    scores::{near_misses, place},
};
use crate::world::client::{Client, Stage};

const POLL_EVERY_MS: u64 = 200;
const DEADLINE: Duration = Duration::from_secs(3);
const DELIVERIES: u64 = 100_000;

/// The task of the first client.
pub(super) async fn serve_all_shards(client: Arc<Client>) {
    if client.position > 0 {
        return;
    }
    client.until(Stage::Healed).await;
    let shards = (0..client.plan.shards).map(|shard| serve(&client, shard));
    futures::future::join_all(shards).await;
}

/// The name of the new campaign in one of so many shards.
pub(super) fn name(shard: u32, shards: u32) -> String {
    let mut names = (0..).map(|number: u32| format!("fresh-{shard}-{number}"));
    names.find(|name| campaigns::shard_of(name, shards) == shard).unwrap_or_default()
}

async fn serve(client: &Client, shard: u32) {
    let name = name(shard, client.plan.shards);
    let spec = Some(campaigns::spec(client, &name, DELIVERIES));
    let request = v1::CreateCampaignRequest { request_id: name.clone(), spec };
    loop {
        let answer = client.call(DEADLINE, &request);
        let Err(status) = answer.await else { break };
        client.failures.lock().insert(name.clone(), format!("create: {status}"));
        client.pause(POLL_EVERY_MS).await;
    }
    while let Err(why) = place_and_bill(client, &name).await {
        client.failures.lock().insert(name.clone(), why);
        client.pause(POLL_EVERY_MS).await;
    }
    client.failures.lock().remove(&name);
    client.count("fresh");
}

/// Places a track of a campaign and bills it. The error names the call that failed.
async fn place_and_bill(client: &Client, name: &str) -> Result<(), String> {
    let request = near_misses(client, vec![campaigns::track(name, 0)]);
    let answer = place(client, &request).await;
    let placement = answer.map_err(|status| format!("slate: {status}"))?.pop().ok_or("nothing was placed")?;
    match report_once(client, &long_stream(&placement.token)).await {
        Some(OutcomeStatus::Billed) => Ok(()),
        other => Err(format!("report: {other:?}")),
    }
}
