//! Reads: all clients read a few campaigns from any node, while the first client changes them. An isolated node must
//! not return stale state.

use std::sync::Arc;

use super::{
    call::{self, Edit, Retries},
    campaigns::PRICE_MICROS,
};
use crate::{linearizability::Action, world::client::Client};

/// Few, so that each changes often.
const NAMES: u64 = 2;
/// Mean pause between two reads by a client.
const READ_MS: u64 = 300;
/// Mean pause between two changes.
const CHANGE_MS: u64 = 300;

/// Reads as long as the stage has new work.
pub(super) async fn read(client: Arc<Client>) {
    tokio::join!(poll(&client), change(&client));
}

async fn poll(client: &Client) {
    loop {
        client.pause(READ_MS).await;
        if client.stage.now().has_new_work() {
            let _under_way = client.begin();
            let name = any_name(client);
            let action = Action::Read;
            let edit = Edit { name, action, etag: String::new(), request_id: String::new() };
            call::execute(client, &edit, Retries::Bounded).await;
        }
    }
}

/// The task of the first client. Other clients must see every change that it saw acknowledged.
async fn change(client: &Client) {
    if client.position > 0 {
        return;
    }
    let budget_micros = |dice: &crate::dice::Dice| PRICE_MICROS * dice.within(1..=1_000_000);
    let mut created = 0;
    loop {
        client.pause(CHANGE_MS).await;
        if !client.stage.now().has_new_work() {
            continue;
        }
        let _under_way = client.begin();
        let budget_micros = budget_micros(&client.dice);
        let edit = if created < NAMES {
            created += 1;
            let action = Action::Create { budget_micros, price_micros: PRICE_MICROS };
            Edit::repeatable(client, &name(created - 1), action)
        } else {
            let action = Action::Update { budget_micros: Some(budget_micros), price_micros: None, expected: None };
            Edit::repeatable(client, &any_name(client), action)
        };
        call::execute(client, &edit, Retries::UntilQuiet).await;
    }
}

pub(super) fn names() -> Vec<String> {
    (0..NAMES).map(name).collect()
}

fn name(number: u64) -> String {
    format!("read-{number}")
}

fn any_name(client: &Client) -> String {
    name(client.dice.within(0..=NAMES - 1))
}
