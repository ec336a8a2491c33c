//! The last stage of some runs. The whole cluster is lost while faults still come, and a new one forms on the same machines.

use std::collections::{BTreeMap, BTreeSet};

use andante_actor::shard::Role;
use andante_cluster::{NodeId, ShardId};

use super::{
    RECOVERED_MS, Run,
    conditions::{are_in_sync, done, recovered},
};
use crate::{
    clock::{self, epoch_ms},
    plan::Disaster,
    world::{World, client::Stage},
};

/// A restore may lack this much, if the backup service was alive and the shards could answer.
const LACKING_MS_MAX: u64 = 10_000;
/// After a fault, the cluster has this time to elect leaders, and the backup service to connect again.
const REACTION_MS: u64 = 5_000;
/// The machines stay off for longer than the deadline of any call, so that no call reaches both clusters.
const OFF_MS: u64 = 11_000;
/// The time limit for the restore and everything that follows it.
const RESTORED_MS: u64 = 300_000;
/// How long the backup service hangs.
const HANG_MS: u64 = 15_000;
const WATCH_EVERY_MS: u64 = 100;

/// What the simulation has seen of the time in which the logs were archived. Times are UTC milliseconds.
#[derive(Default)]
pub(super) struct Watch {
    /// When a fault or a missing node last gave the archive a reason to fall behind.
    disturbed_ms: u64,
    leaders: BTreeMap<ShardId, NodeId>,
    /// The nodes that have had a replica of each shard.
    holders: BTreeMap<ShardId, BTreeSet<NodeId>>,
    /// When a shard first got another leader.
    led_by_another_ms: Option<u64>,
    /// When a shard first settled on a node that had not held it.
    moved_ms: Option<u64>,
}

impl Watch {
    fn note_changes(&mut self, world: &World, now_ms: u64) {
        for (_, node) in world.running() {
            let node_id = node.info().node_id;
            for shard in world.replicas_on(&node).iter().filter(|shard| shard.role() == Role::Leading) {
                if *self.leaders.entry(shard.id).or_insert(node_id) != node_id {
                    self.led_by_another_ms.get_or_insert(now_ms);
                }
            }
            let directory = node.host().directory().borrow().clone();
            for (shard, here) in directory.replicas.iter().filter(|(_, here)| here.settled()) {
                let nodes: BTreeSet<NodeId> = here.nodes.iter().copied().collect();
                let first = self.holders.entry(*shard).or_insert_with(|| nodes.clone());
                if nodes.len() == first.len() && nodes != *first {
                    self.moved_ms.get_or_insert(now_ms);
                }
            }
        }
    }
}

impl Run {
    /// Finds out how recent the archive must be, and lets the backup service die at its time. The loss comes after
    /// `remaining_ms`.
    pub(super) fn watch_archive(&mut self, disaster: Disaster, remaining_ms: u64) {
        if !self.world.now_ms().is_multiple_of(WATCH_EVERY_MS) {
            return;
        }
        let now_ms = epoch_ms() + self.world.now_ms();
        self.watch.note_changes(&self.world, now_ms);
        let mut known = self.world.desk.disaster.lock();
        let hanging = disaster.service_hangs_ms.saturating_sub(HANG_MS)..disaster.service_hangs_ms;
        known.is_service_hanging = hanging.contains(&remaining_ms);
        if !self.ends.is_empty() || !self.world.is_whole() || known.is_service_hanging {
            self.watch.disturbed_ms = now_ms;
        }
        if remaining_ms < disaster.service_dead_ms {
            known.is_service_dead = true;
        } else if now_ms >= self.watch.disturbed_ms + REACTION_MS + LACKING_MS_MAX {
            known.owed_ms = now_ms - LACKING_MS_MAX;
        }
    }

    pub(super) fn suffer(&mut self, disaster: Disaster) {
        if self.world.monitor.violation().is_some() {
            return;
        }
        let lost_ms = epoch_ms() + self.world.now_ms();
        self.world.desk.disaster.lock().lost_ms = lost_ms;
        // No time passes between the end of the faults and the loss.
        self.end_faults(u64::MAX);
        self.world.enter(Stage::Disaster);
        self.world.lose_cluster();
        self.world.set_shards(disaster.shards);
        self.oracles.outlive_cluster(&self.world.plan, &self.world.monitor);
        if !self.advance(OFF_MS) {
            return;
        }
        clock::skip(disaster.outage_ms);
        self.world.heal();
        if !self.until(RECOVERED_MS, "a new cluster had formed", |world| recovered(world).is_ok()) {
            return;
        }
        self.world.desk.disaster.lock().has_new_cluster = true;
        if self.until(RESTORED_MS, "the restored cluster was checked", |world| done(world, "disaster") == 1)
            && self.until(RECOVERED_MS, "all replicas of a shard had applied the same index", are_in_sync)
        {
            self.oracles.inspect(&self.world, |oracle, world| oracle.audit(world));
            self.mark_variants(disaster);
        }
    }

    fn mark_variants(&self, disaster: Disaster) {
        let known = self.world.desk.disaster.lock();
        let is_restored = |at_ms: Option<u64>| at_ms.is_some_and(|at_ms| at_ms < known.complete_ms);
        let is_recent = known.owed_ms + LACKING_MS_MAX + WATCH_EVERY_MS >= known.lost_ms;
        for (has_happened, marker) in [
            (true, "cluster-lost-and-restored"),
            (is_recent, "restore-lacked-only-seconds"),
            (known.is_service_dead, "restored-after-service-died"),
            (is_restored(self.watch.moved_ms), "shard-moved-while-archiving"),
            (is_restored(self.watch.led_by_another_ms), "leader-changed-while-archiving"),
            (disaster.shards > self.world.plan.shards, "restored-into-more-shards"),
            (disaster.shards < self.world.plan.shards, "restored-into-fewer-shards"),
        ] {
            if has_happened {
                self.world.monitor.markers.hit(marker);
            }
        }
    }
}
