//! Invariant 6 on every node: a campaign that is paused, ended or deleted gets no placements. A node that can't hear of it
//! hands out for a while, and then stops by itself. The same holds for a price that an edit has replaced.

use std::{collections::BTreeMap, sync::Arc};

use andante_actor::cell::LEADER_SILENCE_MS;
use andante_api::v1;
use andante_campaign::{book::Effect, proto::State};
use andante_cluster::{NodeId, ShardId};

use super::{Found, Oracle, money};
use crate::{
    events::{Applied, ClientEvent, TokenId},
    markers::Markers,
    plan::Plan,
    world::World,
};

/// A leader that is cut off from the others still counts as one for this long.
const LEASE_MS: u64 = 3_000;

/// Checks that nodes stop handing out for owners that have stopped their campaigns.
pub(super) struct Holders {
    markers: Arc<Markers>,
    /// The longest time for which a node may issue tokens after a change of their campaign that it has not heard of.
    tolerance_ms: u64,
    /// The node that holds each allowance, by campaign, incarnation and number.
    nodes: BTreeMap<(u64, u32, u32), (ShardId, NodeId)>,
    /// Since when campaigns hand out nothing, by key and incarnation.
    stopped: BTreeMap<(u64, u32), u64>,
    /// The prices that campaigns have had, by key and incarnation. Each former one has the time of its replacement.
    prices: BTreeMap<(u64, u32), BTreeMap<u64, Option<u64>>>,
    /// When nodes were last seen with the owners of a shard's campaigns.
    owned: BTreeMap<(ShardId, NodeId), u64>,
}

impl Holders {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        let tolerance_ms = LEADER_SILENCE_MS + LEASE_MS + 2 * plan.settings.tick_ms;
        let (nodes, stopped, prices, owned) = Default::default();
        Self { markers, tolerance_ms, nodes, stopped, prices, owned }
    }

    fn set_price(&mut self, campaign: (u64, u32), price_micros: u64, at_ms: u64) {
        let prices = self.prices.entry(campaign).or_default();
        for replaced_ms in prices.values_mut() {
            replaced_ms.get_or_insert(at_ms);
        }
        prices.insert(price_micros, None);
    }

    fn check_price(&self, token: TokenId, placement: &v1::Placement, called_ms: u64) -> Found {
        // A hold-out shows no price.
        if placement.hold_out {
            return Ok(());
        }
        let Some(prices) = self.prices.get(&(token.campaign, token.incarnation)) else { return Ok(()) };
        let price_micros = placement.price_micros;
        match prices.get(&price_micros) {
            None => Err(format!("{token:?} costs {price_micros} micros, which was never the price of its campaign")),
            Some(Some(replaced_ms)) if replaced_ms + self.tolerance_ms < called_ms => Err(format!(
                "{token:?} costs {price_micros} micros for a request of {called_ms} ms, but that price was replaced at \
                 {replaced_ms} ms"
            )),
            Some(_) => Ok(()),
        }
    }

    fn handed_out(&self, token: TokenId, called_ms: u64) -> Found {
        let Some(at) = self.nodes.get(&token.allowance()) else { return Ok(()) };
        if self.owned.get(at).is_none_or(|seen_ms| *seen_ms < called_ms) {
            self.markers.hit("handed-out-beside-the-owner");
        }
        match self.stopped.get(&(token.campaign, token.incarnation)) {
            Some(since_ms) if since_ms + self.tolerance_ms < called_ms => Err(format!(
                "{token:?} was handed out to a request of {called_ms} ms by node {}, but its campaign was stopped at \
                 {since_ms} ms",
                at.1
            )),
            _ => Ok(()),
        }
    }
}

impl Oracle for Holders {
    fn name(&self) -> &'static str {
        "holders"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        for effect in &applied.book.last_effects().events {
            match effect {
                Effect::Granted { key, incarnation, number } => {
                    let campaign = applied.book.campaign(*key);
                    if let Some(allowance) = campaign.and_then(|campaign| campaign.open.get(number)) {
                        let at = (applied.shard, allowance.holder.node_id);
                        self.nodes.insert((*key, *incarnation, *number), at);
                    }
                }
                Effect::Changed { key, incarnation } => {
                    if let Some(campaign) = applied.book.campaign(*key)
                        && campaign.incarnation == *incarnation
                    {
                        let price_micros = money(&campaign.spec, campaign.spec.price_micros);
                        self.set_price((*key, *incarnation), price_micros, applied.at_ms);
                    }
                    let state = applied.book.campaign(*key).map(|campaign| campaign.state);
                    if state == Some(State::Active) {
                        self.stopped.remove(&(*key, *incarnation));
                    } else {
                        self.stopped.entry((*key, *incarnation)).or_insert(applied.at_ms);
                    }
                }
                Effect::Removed { key, incarnation, .. } => {
                    self.stopped.entry((*key, *incarnation)).or_insert(applied.at_ms);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        let ClientEvent::Placed(placed) = event else { return Ok(()) };
        let Some(token) = placed.token() else { return Ok(()) };
        self.check_price(token, placed.placement, placed.called_ms)?;
        self.handed_out(token, placed.called_ms)
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn tick(&mut self, world: &World) -> Found {
        let now_ms = world.now_ms();
        for node in world.alive() {
            let node_id = node.info().node_id;
            for shard in node.shards().filter(|shard| shard.hosts_actors()) {
                self.owned.insert((shard.id, node_id), now_ms);
            }
        }
        Ok(())
    }
}
