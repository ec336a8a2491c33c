//! Forged tokens, which no client ever received: made up, changed, or of another cluster.

use std::sync::Arc;

use andante_campaign::token::{Origin, TokenDetails, TokenFields, TokenKeys, campaign_key};

use super::{
    campaigns,
    reports::{long_stream, report_once, send},
};
use crate::{dice::Dice, world::client::Client};

const PAUSE_MS: u64 = 1_500;

/// Reports a token that a client received, with one bit changed. The oracles do not receive this report: if it bills,
/// they find a billed token that no client has reported.
pub(super) async fn report_changed(client: &Client, token: &[u8]) {
    let mut token = token.to_vec();
    change_one_bit(&client.dice, &mut token);
    send(client, &long_stream(&token)).await;
}

/// Reports forged outcomes. An authentic-looking token has fields that make sense and a key of another cluster.
pub(super) async fn forge(client: Arc<Client>) {
    let dice = &client.dice;
    let foreign = foreign_keys(dice);
    loop {
        client.pause(PAUSE_MS).await;
        if !client.stage.now().has_new_work() {
            continue;
        }
        let _under_way = client.begin();
        let details = if dice.one_in(2) {
            TokenDetails::V1 { surface: 1, expiry_ms: client.now_ms() + 60_000 }
        } else {
            TokenDetails::V3(Origin { surface: 1, market: *b"SE", ..Origin::default() })
        };
        let fields = TokenFields {
            campaign: campaign_key(&campaigns::name(dice.within(0..=u64::from(client.plan.load.campaigns) - 1) as u32)),
            incarnation: dice.within(1..=20) as u32,
            number: dice.within(1..=5) as u32,
            // No allowance of a run issues this many tokens, even if one bit of the number is changed.
            sequence: dice.within(0xF000..=0xFFFF) as u32,
            listener: 1,
            details,
        };
        let mut token = foreign.mint(&fields);
        match dice.within(0..=3) {
            0 => token.truncate(dice.below(token.len())),
            1 => change_one_bit(dice, &mut token),
            2 => token[0] = dice.within(4..=255) as u8,
            _ => {}
        }
        report_once(&client, &long_stream(&token)).await;
    }
}

/// A key of another cluster. It has the same id as this cluster's first key.
fn foreign_keys(dice: &Dice) -> TokenKeys {
    let mut key = [0; 32];
    andante_cluster::env::Rng::fill(dice, &mut key);
    TokenKeys::new(1, vec![(1, key)], 1).expect("one key")
}

fn change_one_bit(dice: &Dice, bytes: &mut [u8]) {
    bytes[dice.below(bytes.len())] ^= 1 << dice.within(0..=7);
}
