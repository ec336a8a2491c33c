//! Marks situations that only show when several things are observed at once. This oracle checks no promise.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_campaign::{
    book::Book,
    proto::{self, command::Kind as Command},
};
use andante_cluster::{NodeId, ShardId};
use andante_server::{cell::HolderState, shard::Role};

use super::{Applied, Found, NodeEvent, Oracle};
use crate::{markers::Markers, world::World};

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
}

impl Situations {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        let (leaders, running, lost) = Default::default();
        Self { markers, leaders, running, lost }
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
            let campaign = applied.book.campaign(outcome.campaign);
            let allowance = campaign.and_then(|campaign| campaign.open.get(&outcome.number));
            let later = allowance.is_some_and(|allowance| allowance.holder.node_id != *leader);
            if later && *status == proto::OutcomeStatus::Billed as i32 {
                self.markers.hit("settled-on-later-leader");
            }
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
            NodeEvent::Ended(_) | NodeEvent::Crashed(_) | NodeEvent::Removed => drop(self.running.remove(&node)),
            NodeEvent::DiskLost => drop(self.lost.insert(node)),
            NodeEvent::Copied(_) => {}
        }
        Ok(())
    }

    fn tick(&mut self, world: &World) -> Found {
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
                    world.witness.line(world.now_ms(), &format!("{} is led by node-{}", shard.id, position + 1));
                }
                if before.is_some_and(|before| before != node_id)
                    && shard.book().campaigns().any(|campaign| !campaign.open.is_empty())
                {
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
