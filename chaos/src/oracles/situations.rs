//! Marks situations that only show when several things are observed at once. This oracle checks no promise.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use andante_actor::{
    cell::HolderState,
    shard::{Role, batching::WAIT_MAX_MS},
};
use andante_api::v1;
use andante_campaign::{
    book::Book,
    proto::{self, command::Kind as Command},
};
use andante_cluster::{NodeId, ShardId};

use super::{Found, Oracle};
use crate::{
    clock::epoch_ms,
    events::{Applied, ClientEvent, NodeEvent, TokenId},
    markers::Markers,
    world::World,
};

/// Walking all cells costs something.
const CHECK_EVERY_MS: u64 = 50;

/// Marks situations.
pub(super) struct Situations {
    markers: Arc<Markers>,
    /// The leader of each shard.
    leaders: BTreeMap<ShardId, NodeId>,
    /// Positions of nodes that run.
    running: BTreeSet<usize>,
    /// Positions of nodes that have lost their disks and are not back yet.
    lost: BTreeSet<usize>,
    /// When each node last crashed, and when each shard last got another leader.
    crashed_ms: BTreeMap<usize, u64>,
    led_since_ms: BTreeMap<ShardId, u64>,
    /// The shard of each campaign that has had an outcome.
    shards: BTreeMap<u64, ShardId>,
    /// When each token expires, in UTC milliseconds.
    expiries_ms: BTreeMap<TokenId, u64>,
    now_ms: u64,
}

impl Situations {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        let (leaders, running, lost, crashed_ms, led_since_ms, shards, expiries_ms) = Default::default();
        Self { markers, leaders, running, lost, crashed_ms, led_since_ms, shards, expiries_ms, now_ms: 0 }
    }

    /// Marks what has happened during a patient report to this node.
    fn waited(&self, node: usize, token: TokenId, result: Option<&v1::OutcomeResult>, call: RangeInclusive<u64>) {
        let wait = *call.start()..=call.start() + WAIT_MAX_MS;
        if result.is_none() && self.crashed_ms.get(&node).is_some_and(|at_ms| wait.contains(at_ms)) {
            self.markers.hit("crash-while-report-waited");
        }
        let led_since_ms = self.shards.get(&token.campaign).and_then(|shard| self.led_since_ms.get(shard));
        if led_since_ms.is_some_and(|at_ms| call.contains(at_ms)) {
            self.markers.hit("leader-changed-while-report-waited");
        }
        let is_in_time = result.is_some_and(|result| result.status() == v1::OutcomeStatus::Billed && !result.late);
        let expires_ms = self.expiries_ms.get(&token).map(|at_ms| at_ms.saturating_sub(epoch_ms()));
        if is_in_time && expires_ms.is_some_and(|at_ms| call.contains(&at_ms)) {
            self.markers.hit("token-expired-while-report-waited");
        }
    }
}

impl Oracle for Situations {
    fn name(&self) -> &'static str {
        "situations"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        // A node that is behind applies the command later, when another node may lead.
        if !applied.is_first {
            return Ok(());
        }
        let (Some(Command::Settle(settle)), Some(leader)) = (&applied.command.kind, self.leaders.get(&applied.shard))
        else {
            return Ok(());
        };
        for (outcome, status) in settle.outcomes.iter().zip(&applied.reply.outcomes) {
            self.shards.insert(outcome.campaign, applied.shard);
            let campaign = applied.book.campaign(outcome.campaign);
            let allowance = campaign.and_then(|campaign| campaign.open.get(&outcome.number));
            let later = allowance.is_some_and(|allowance| allowance.holder.node_id != *leader);
            if later && *status == proto::OutcomeStatus::Billed as i32 {
                self.markers.hit("settled-on-later-leader");
            }
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match *event {
            ClientEvent::Placed(ref placed) => {
                self.expiries_ms.extend(placed.token().map(|token| (token, placed.placement.expires_ms)));
            }
            ClientEvent::Reported { node, is_patient: true, event, result, called_ms, returned_ms } => {
                if let Some(token) = TokenId::read(&event.token) {
                    self.waited(node, token, result, called_ms..=returned_ms);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A node that runs gets a book as a whole only from another one that has purged the missing log entries.
    fn restored(&mut self, node: usize, _shard: ShardId, book: &Book) -> Found {
        if self.running.contains(&node) && !book.is_empty() {
            self.markers.hit("snapshot-installed-after-purge");
        }
        Ok(())
    }

    fn node_event(&mut self, node: usize, event: &NodeEvent) -> Found {
        match event {
            NodeEvent::Started { .. } => {
                self.running.insert(node);
                if self.lost.remove(&node) {
                    self.markers.hit("disk-lost-and-rejoined");
                }
            }
            NodeEvent::Crashed(_) => {
                self.running.remove(&node);
                self.crashed_ms.insert(node, self.now_ms);
            }
            NodeEvent::Ended(_) | NodeEvent::Removed => drop(self.running.remove(&node)),
            NodeEvent::DiskLost => drop(self.lost.insert(node)),
            NodeEvent::Copied(_) => {}
        }
        Ok(())
    }

    fn tick(&mut self, world: &World) -> Found {
        self.now_ms = world.now_ms();
        if !world.now_ms().is_multiple_of(CHECK_EVERY_MS) {
            return Ok(());
        }
        for (position, node) in world.running() {
            for shard in world.replicas_on(&node) {
                if shard.role() != Role::Leading {
                    continue;
                }
                let node_id = node.info().node_id;
                let before = self.leaders.insert(shard.id, node_id);
                if before != Some(node_id) {
                    world.monitor.line(world.now_ms(), &format!("{} is led by node-{}", shard.id, position + 1));
                }
                let has_changed = before.is_some_and(|before| before != node_id);
                if has_changed {
                    self.led_since_ms.insert(shard.id, self.now_ms);
                }
                if has_changed && shard.book().campaigns().any(|campaign| !campaign.open.is_empty()) {
                    self.markers.hit("leader-changed-with-open-allowances");
                }
                if shard.cells().iter().any(|cell| cell.state() == HolderState::Quarantined) {
                    self.markers.hit("actor-quarantined");
                }
            }
        }
        Ok(())
    }
}
