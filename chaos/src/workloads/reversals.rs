//! A fraud detector reverses some plays, each of them twice. It may be faster than the play's own report, or so slow
//! that the token is in the archive or forgotten.

use std::sync::Arc;

use andante_api::v1::{self, ReversalStatus};

use super::{
    offline::{self, wake_after},
    reports::{DEADLINE, RETRY_MS, TRIES_MAX},
};
use crate::{events::ClientEvent, world::client::Client};

/// Most plays are reported within this time.
const PLAYED_MS: u64 = 2_000;
/// The longest pause before a reversal is repeated.
const REPEATED_MS: u64 = 20_000;

/// Reverses the play of a placement, and does so again later.
pub(super) async fn reverse(client: Arc<Client>, placement: v1::Placement) {
    let dice = &client.dice;
    let token = &placement.token;
    let first_ms = if dice.one_in(2) { dice.within(0..=PLAYED_MS) } else { offline::delay_ms(&client, &placement) };
    for delay_ms in [first_ms, dice.within(0..=REPEATED_MS)] {
        let Some(_under_way) = wake_after(&client, delay_ms).await else { return };
        if dice.chance(client.plan.load.duplicated) {
            tokio::join!(until_answered(&client, token), until_answered(&client, token));
        } else {
            until_answered(&client, token).await;
        }
    }
}

async fn until_answered(client: &Client, token: &[u8]) {
    for _ in 0..TRIES_MAX {
        client.monitor.client_event(&ClientEvent::Reversing(token));
        let request =
            v1::ReverseRequest { tokens: vec![token.to_vec()], reason: "fraud".to_owned(), placement_ids: Vec::new() };
        let answer = client.call(DEADLINE, &request).await;
        let is_final = |result: &v1::ReversalResult| {
            !matches!(result.status(), ReversalStatus::Unknown | ReversalStatus::Unavailable)
        };
        if let Some(result) = answer.ok().and_then(|reply| reply.results.into_iter().find(is_final)) {
            return client.monitor.client_event(&ClientEvent::Reversed { token, result: &result });
        }
        client.pause(RETRY_MS).await;
    }
}
