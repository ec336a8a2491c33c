//! A ranker claims some of the offers that it has received. It does so at once or late, at any node, and sometimes
//! twice. Other clients edit and pause the campaigns meanwhile.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use andante_api::v1;
use andante_campaign::quote::QUOTE_LIFE_MS;

use super::{
    campaigns, forger, outcomes, reports,
    scores::{self, DEADLINE},
};
use crate::{
    dice::Dice,
    events::{Claimed, ClientEvent, Placed},
    world::client::Client,
};

/// One claim in this many is for a hold-out.
const HOLD_OUT_ONE_IN: u64 = 12;
/// One claim in this many sets its own hold time, which is shorter than that of any campaign.
const OWN_HOLD_ONE_IN: u64 = 10;
const OWN_HOLD_MS: u64 = 2_000;
/// One claim in this many counts for lift, so that its node proposes an outcome of its own.
const MEASURED_ONE_IN: u64 = 10;
/// One claim in this many has a forged quote among the authentic ones.
const FORGED_ONE_IN: u64 = 10;
/// One claim in this many lists a quote twice.
const LISTED_TWICE_ONE_IN: u64 = 20;
/// One ranker in this many reports a quote as a token, and one token in this many is claimed as a quote.
const CONFUSED_ONE_IN: u64 = 60;
/// After the play of a campaign with the strict frequency cap, one quote in this many is claimed again.
const AGAIN_ONE_IN: u64 = 2;

/// Where a claim goes, and for whom it is.
#[derive(Clone)]
struct Ranker {
    client: Arc<Client>,
    node: usize,
    listener_id: String,
}

/// Claims some of the offers that `node` has made for a listener, and reports the outcomes of the placements.
pub(super) async fn choose(client: Arc<Client>, node: usize, listener_id: String, offers: Vec<v1::Offer>) {
    let dice = &client.dice;
    let load = &client.plan.load;
    tokio::time::sleep(Duration::from_millis(delay_ms(dice))).await;
    // A claim reserves money, so it counts as new work.
    if !client.stage.now().has_new_work() {
        return;
    }
    let _under_way = client.begin();
    let mut quotes: Vec<_> =
        dice.several(&offers, load.quotes_per_claim as usize).into_iter().map(|offer| offer.quote).collect();
    if dice.one_in(LISTED_TWICE_ONE_IN) {
        quotes.push(dice.pick(&quotes).clone());
    }
    if dice.one_in(FORGED_ONE_IN) {
        quotes.insert(dice.below(quotes.len() + 1), forger::quote(&client, dice.pick(&offers)));
    }
    let hold_out = dice.one_in(HOLD_OUT_ONE_IN);
    let hold_ms = if dice.one_in(OWN_HOLD_ONE_IN) { OWN_HOLD_MS } else { 0 };
    let measures_lift = dice.one_in(MEASURED_ONE_IN);
    // Most hold-outs state no share, so both kinds of counts come up.
    let hold_out_share = if measures_lift { 1.0 / HOLD_OUT_ONE_IN as f64 } else { 0.0 };
    let request = v1::ClaimRequest { quotes, hold_out, hold_ms, measures_lift, hold_out_share, ..Default::default() };
    let node = if dice.one_in(2) { node } else { client.any_node() };
    let ranker = Ranker { client: client.clone(), node, listener_id };
    if dice.chance(load.duplicated / 2.0) {
        let other = Ranker { node: client.any_node(), ..ranker.clone() };
        tokio::join!(ranker.claim_and_play(&request), other.claim_and_play(&request));
    } else {
        ranker.claim_and_play(&request).await;
    }
    if dice.one_in(CONFUSED_ONE_IN) {
        reports::report_once(&client, &reports::long_stream(&dice.pick(&offers).quote)).await;
    }
}

/// The time from an offer to its claim. Most claims come at once, some during the quote's life, and some around or
/// after its expiry.
fn delay_ms(dice: &Dice) -> u64 {
    dice.within(match dice.within(0..=19) {
        0 => QUOTE_LIFE_MS - 2_000..=QUOTE_LIFE_MS + 8_000,
        1 | 2 => 500..=QUOTE_LIFE_MS,
        _ => 0..=50,
    })
}

impl Ranker {
    async fn claim_and_play(&self, request: &v1::ClaimRequest) {
        for (quote, placement) in request.quotes.iter().zip(self.claim(request).await) {
            let Some(placement) = placement else { continue };
            let ranker = self.clone();
            let quote = quote.clone();
            let under_way = self.client.begin();
            tokio::spawn(async move {
                let _under_way = under_way;
                ranker.play(quote, placement).await;
            });
        }
    }

    /// Reports the outcomes of a placement. Afterwards its quote may be claimed again, which the frequency cap must
    /// refuse unless the token was not used.
    async fn play(&self, quote: Vec<u8>, placement: v1::Placement) {
        let client = &self.client;
        let dice = &self.client.dice;
        let only = |quote| v1::ClaimRequest { quotes: vec![quote], ..Default::default() };
        if dice.one_in(CONFUSED_ONE_IN) {
            self.claim(&only(placement.token.clone())).await;
        }
        outcomes::follow_up(client, &placement).await;
        if campaigns::has_strict_cap(&placement.campaign)
            && dice.one_in(AGAIN_ONE_IN)
            && client.stage.now().has_new_work()
        {
            for placement in self.claim(&only(quote)).await.into_iter().flatten() {
                outcomes::follow_up(client, &placement).await;
            }
        }
    }

    async fn claim(&self, request: &v1::ClaimRequest) -> Vec<Option<v1::Placement>> {
        claim_once(&self.client, self.node, &self.listener_id, request).await
    }
}

/// Makes one call, and tells the witness about it. Returns the placement of each quote, or nothing after an error.
/// A quote that is listed twice has only one token, which is returned at its first position.
pub(super) async fn claim_once(
    client: &Client,
    node: usize,
    listener_id: &str,
    request: &v1::ClaimRequest,
) -> Vec<Option<v1::Placement>> {
    let call = client.next_call();
    let called_ms = client.true_ms();
    let answer = client.call_node(node, DEADLINE, request).await;
    let reply = answer.inspect_err(|status| scores::note_if_unanswered(client, node, called_ms, status)).ok();
    let position = client.position;
    let returned_ms = client.true_ms();
    let claimed =
        Claimed { client: position, node, listener_id, request, reply: reply.as_ref(), called_ms, returned_ms };
    client.witness.client_event(&ClientEvent::Claimed(claimed));
    let mut seen = BTreeSet::new();
    let results = request.quotes.iter().zip(reply.unwrap_or_default().results);
    let placements: Vec<_> = results.map(|(quote, result)| result.placement.filter(|_| seen.insert(quote))).collect();
    for placement in placements.iter().flatten() {
        if node >= client.plan.nodes as usize {
            client.witness.markers.hit("serve-only-node-placed");
        }
        let placed = Placed { listener_id, call, placement, has_own_hold: request.hold_ms > 0, called_ms, returned_ms };
        client.witness.client_event(&ClientEvent::Placed(placed));
    }
    placements
}
