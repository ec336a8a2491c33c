//! Invariant 6: no actor, no placement. A node hands out no tokens for an actor that has died or for a campaign in
//! quarantine. A process does not continue with the allowances of an earlier process.
//!
//! The oracle does not query cells for their state. It compares the tokens that clients received with the holders of
//! their allowances, and with the times at which these holders are known to have died.

use std::collections::BTreeMap;

use andante_actor::cell::HolderState;
use andante_campaign::{book::Effect, proto::Holder};
use andante_cluster::NodeId;

use super::{Found, Oracle};
use crate::{
    events::{Applied, ClientEvent, NodeEvent, TokenId},
    plan::Plan,
    world::World,
};

const CHECK_EVERY_MS: u64 = 10;
/// Walking all cells costs something.
const CHECK_ALL_EVERY_MS: u64 = 1_000;

/// Checks that only living holders hand out tokens.
pub(super) struct Placements {
    /// Two ticks: a cell may hand out tokens for this long after its actor's end.
    tolerance_ms: u64,
    /// The holder of each allowance, by campaign, incarnation and number. Only the holder may hand out its tokens.
    holders: BTreeMap<(u64, u32, u32), Holder>,
    /// The latest start of each node: its number, and when it was.
    boots: BTreeMap<NodeId, (u64, u64)>,
    /// Since when campaigns have been in quarantine, by campaign, node and boot.
    quarantined: BTreeMap<(u64, NodeId, u64), u64>,
    /// Tokens that clients received since the last check, and the times of their requests.
    handed_out: Vec<(TokenId, u64)>,
    now_ms: u64,
}

impl Placements {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            tolerance_ms: 2 * plan.settings.tick_ms,
            holders: BTreeMap::new(),
            boots: BTreeMap::new(),
            quarantined: BTreeMap::new(),
            handed_out: Vec::new(),
            now_ms: 0,
        }
    }

    fn update_quarantined(&mut self, world: &World) {
        let mut quarantined = BTreeMap::new();
        let campaigns = world.sabotage.campaigns_hit();
        for (_, node) in world.running().filter(|_| !campaigns.is_empty()) {
            let info = node.info();
            for campaign in &campaigns {
                let cell = node.shard(node.host().shard_of(*campaign)).and_then(|shard| shard.cell(*campaign));
                if cell.is_some_and(|cell| cell.state() == HolderState::Quarantined) {
                    let at = (*campaign, info.node_id, info.boot_id);
                    quarantined.insert(at, self.quarantined.get(&at).copied().unwrap_or(self.now_ms));
                }
            }
        }
        self.quarantined = quarantined;
    }

    /// Campaigns whose actors never died are in no quarantine.
    fn check_others(&self, world: &World) -> Found {
        let campaigns = world.sabotage.campaigns_hit();
        for (position, node) in world.running() {
            for cell in node.shards().flat_map(|shard| shard.cells()) {
                if cell.state() == HolderState::Quarantined && !campaigns.contains(&cell.key) {
                    let name = &cell.view().settings.name;
                    return Err(format!("{name} is quarantined on node-{}, but its actor never died", position + 1));
                }
            }
        }
        Ok(())
    }

    /// Since when a holder may no longer hand out its tokens, and why.
    fn revoked(&self, world: &World, campaign: u64, holder: &Holder) -> Option<(u64, &'static str)> {
        let killed = world.sabotage.killed_ms(campaign, holder).map(|at_ms| (at_ms, "its actor had died"));
        let boot = self.boots.get(&holder.node_id).filter(|(boot_id, _)| *boot_id > holder.boot_id);
        let restarted = boot.map(|(_, at_ms)| (*at_ms, "its node had restarted"));
        let quarantined = self.quarantined.get(&(campaign, holder.node_id, holder.boot_id));
        let quarantined = quarantined.map(|at_ms| (*at_ms, "the campaign was quarantined there"));
        [killed, restarted, quarantined].into_iter().flatten().min()
    }
}

impl Oracle for Placements {
    fn name(&self) -> &'static str {
        "placements"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        for effect in &applied.book.last_effects().events {
            if let Effect::Granted { key, incarnation, number } = effect
                && let Some(allowance) = applied.book.campaign(*key).and_then(|campaign| campaign.open.get(number))
            {
                self.holders.insert((*key, *incarnation, *number), allowance.holder);
            }
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        if let ClientEvent::Placed(placed) = event {
            self.handed_out.extend(placed.token().map(|token| (token, placed.called_ms)));
        }
        Ok(())
    }

    fn node_event(&mut self, _node: usize, event: &NodeEvent) -> Found {
        if let NodeEvent::Started { node_id, boot_id } = event {
            self.boots.insert(*node_id, (*boot_id, self.now_ms));
        }
        Ok(())
    }

    fn tick(&mut self, world: &World) -> Found {
        self.now_ms = world.now_ms();
        if !self.now_ms.is_multiple_of(CHECK_EVERY_MS) {
            return Ok(());
        }
        // A quarantine that ended between two checks does not count: the campaign may have returned since.
        self.update_quarantined(world);
        if self.now_ms.is_multiple_of(CHECK_ALL_EVERY_MS) {
            self.check_others(world)?;
        }
        for (token, called_ms) in std::mem::take(&mut self.handed_out) {
            let Some(holder) = self.holders.get(&token.allowance()) else { continue };
            if let Some((since_ms, why)) = self.revoked(world, token.campaign, holder)
                && since_ms + self.tolerance_ms < called_ms
            {
                return Err(format!(
                    "{token:?} was handed out to a request of {called_ms} ms by {holder:?}, but {why} at {since_ms} ms"
                ));
            }
        }
        Ok(())
    }
}
