//! Campaigns whose budget or daily cap pays for only a few plays. Their flights end within the run, so they spend all
//! their money, also that of tokens whose devices are offline. The late plays of those tokens are then unfunded.
//!
//! The campaigns get another owner during their flights, so many late plays belong to the former one.

use std::{sync::Arc, time::Duration};

use andante_api::v1;
use andante_campaign::limits::HOLD_MIN_MS;

use super::{
    campaigns::{self, PRICE_MICROS, TIME_ZONE},
    offline, reports,
    scores::{self, DEADLINE},
};
use crate::{
    clock::true_now_ms,
    events::ClientEvent,
    world::client::{Client, Stage},
};

/// Each campaign's name, and the plays that its budget and its daily cap pay for. 0 means no cap.
const CAMPAIGNS: [(&str, u64, u64); 6] = [
    ("scarce-0", 8, 0),
    ("scarce-1", 16, 0),
    ("scarce-2", 24, 0),
    ("scarce-3", 1_000, 3),
    ("scarce-4", 1_000, 8),
    ("scarce-5", 1_000, 16),
];
/// Their second owner.
pub(super) const BUYER: &str = "buyer";
/// This leaves time after midnight for tokens to expire and be replaced.
const FLIGHT_MS: u64 = 85_000;
/// Mean pause between two requests for slates.
const PAUSE_MS: u64 = 300;
/// Mean pause between two changes of an owner.
const SALE_PAUSE_MS: u64 = 8_000;
const OFFLINE_ONE_IN: u64 = 3;

pub(super) fn names() -> Vec<String> {
    CAMPAIGNS.iter().map(|(name, ..)| name.to_string()).collect()
}

/// The task of the last client, in plans with late windows.
pub(super) async fn deliver(client: Arc<Client>) {
    if client.position + 1 < client.plan.load.clients as usize || client.plan.load.late_window_ms == 0 {
        return;
    }
    client.until(Stage::Faults).await;
    let end_ms = true_now_ms() + FLIGHT_MS;
    let specs = CAMPAIGNS.map(|(name, plays, daily_plays)| v1::CampaignSpec {
        end_ms,
        hold_ms: HOLD_MIN_MS,
        late_window_ms: Some(client.plan.load.late_window_ms),
        daily_cap_micros: daily_plays * PRICE_MICROS,
        time_zone: TIME_ZONE.0.to_owned(),
        ..campaigns::spec(&client, name, plays)
    });
    // The cluster purges these campaigns during a long run.
    specs.iter().for_each(|spec| client.monitor.client_event(&ClientEvent::Deleting(&spec.name)));
    let created = futures::future::join_all(specs.map(|spec| campaigns::create_one(&client, spec)));
    let _ = tokio::time::timeout(Duration::from_millis(FLIGHT_MS / 2), created).await;
    tokio::spawn(sell(client.clone()));
    while true_now_ms() < end_ms && client.stage.now().has_new_work() {
        tokio::spawn(listen(client.clone(), client.begin()));
        client.pause(PAUSE_MS).await;
    }
}

/// Gives each campaign another owner, unless a fault prevents that.
async fn sell(client: Arc<Client>) {
    for (name, ..) in CAMPAIGNS {
        client.pause(SALE_PAUSE_MS).await;
        if !client.stage.now().has_new_work() {
            return;
        }
        let _under_way = client.begin();
        let request = v1::UpdateCampaignRequest {
            spec: Some(v1::CampaignSpec { name: name.to_owned(), owner: BUYER.to_owned(), ..Default::default() }),
            update_mask: Some(prost_types::FieldMask { paths: vec!["owner".to_owned()] }),
            ..Default::default()
        };
        drop(client.call(DEADLINE, &request).await);
    }
}

/// Asks for a slate in which each campaign can get a position, and streams all placements.
async fn listen(client: Arc<Client>, _under_way: Arc<()>) {
    let request = scores::near_misses(&client, CAMPAIGNS.map(|(name, ..)| campaigns::track(name, 0)).to_vec());
    for placement in scores::place(&client, &request).await.unwrap_or_default() {
        if client.dice.one_in(OFFLINE_ONE_IN) {
            // At the end of the window, other plays are most likely to have used the money.
            let delay_ms = HOLD_MIN_MS + client.plan.load.late_window_ms;
            tokio::spawn(offline::play(client.clone(), placement, delay_ms));
        } else {
            reports::report(&client, &reports::long_stream(&placement.token)).await;
        }
    }
}
