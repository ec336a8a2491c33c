//! All clients book campaigns for one owner at the same time, and want more than its credit limit allows. They also cut
//! budgets, so that credit keeps returning. Nobody plays these campaigns.

use std::{sync::Arc, time::Duration};

use andante_api::v1;
use andante_campaign::day::DAY_MS;
use prost_types::FieldMask;

use super::campaigns::{self, PRICE_MICROS};
use crate::world::client::{Client, Stage};

/// The owner that has a credit limit before its first campaign is created.
pub const CREDIT_OWNER: &str = "debtor";
/// Its limit, which never changes.
pub const CREDIT_LIMIT_MICROS: u64 = 120_000;
const CAMPAIGNS: u64 = 4;
/// The most plays of a budget. Two such budgets exceed the limit.
const PLAYS_MAX: u64 = CREDIT_LIMIT_MICROS / PRICE_MICROS * 2 / 3;
/// Credit returns when a flight is over, and a running node's clock can be an hour ahead.
const FLIGHT_MS: u64 = 30 * DAY_MS;
const DEADLINE: Duration = Duration::from_secs(3);
const PAUSE_MS: u64 = 3_000;
const RETRY_MS: u64 = 500;

pub(super) fn names() -> Vec<String> {
    (1..=CAMPAIGNS).map(|number| format!("booked-{number}")).collect()
}

pub(super) async fn book(client: Arc<Client>) {
    let mut is_limited = false;
    while client.stage.now() < Stage::Quiet {
        if !is_limited {
            is_limited = set_limit(&client).await;
            client.pause(RETRY_MS).await;
            continue;
        }
        if client.stage.now().has_new_work() {
            let _under_way = client.begin();
            book_once(&client).await;
        }
        client.pause(PAUSE_MS).await;
    }
}

async fn set_limit(client: &Client) -> bool {
    let _under_way = client.begin();
    let terms =
        Some(v1::OwnerTerms { credit_limit_micros: Some(CREDIT_LIMIT_MICROS.cast_signed()), ..Default::default() });
    let request = v1::SetTermsRequest { owner: CREDIT_OWNER.into(), terms, ..Default::default() };
    client.call(DEADLINE, &request).await.is_ok()
}

/// Gives a campaign a random budget. The oracle reads the books, so the answer does not matter.
async fn book_once(client: &Client) {
    let node = client.any_node();
    let owner = CREDIT_OWNER.to_owned();
    // A node obeys a limit once it has learned of it, and this read makes sure that it has.
    let read = v1::GetOwnerRequest { owner, with_usage: false };
    let read = client.call_node(node, DEADLINE, &read).await;
    let Some(owner) = read.ok().and_then(|read| read.owner).filter(|owner| owner.credit_limit_micros.is_some()) else {
        return;
    };
    let name = client.dice.pick(&names()).clone();
    let spec = campaigns::spec(client, &name, client.dice.within(1..=PLAYS_MAX));
    let spec = Some(v1::CampaignSpec { owner: owner.name, end_ms: spec.end_ms + FLIGHT_MS, ..spec });
    let request_id = format!("book-{}", client.next_call());
    let update_mask = Some(FieldMask { paths: vec!["budget_micros".to_owned()] });
    let update = v1::UpdateCampaignRequest { spec: spec.clone(), update_mask, ..Default::default() };
    let updated = client.call_node(node, DEADLINE, &update).await;
    if updated.is_err_and(|status| status.code() == tonic::Code::NotFound) {
        let create = v1::CreateCampaignRequest { request_id, spec };
        let _ = client.call_node(node, DEADLINE, &create).await;
    }
}
