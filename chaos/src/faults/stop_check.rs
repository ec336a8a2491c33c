//! Stops a node while a fault lasts, and judges the result. A majority must elect and write, and a stop that `can-stop` has
//! allowed must leave the cluster available.

use std::{cell::RefCell, collections::BTreeMap, ops::Range, rc::Rc};

use andante_actor::shard::Role;
use andante_api::v1::{ClusterHealth, GetClusterStatusResponse};
use andante_cluster::host::Leadership;
use andante_status::why_not_stop;

use super::World;

/// After the stop, every group must have a leader and write within this time.
pub(super) const PROGRESS_WITHIN_MS: u64 = 30_000;
const LOOK_EVERY_MS: u64 = 250;

/// A shard, or the directory.
type Group = Option<u32>;

/// The check of one stop. Its clones share their state.
#[derive(Clone, Default)]
pub(super) struct StopCheck(Rc<RefCell<Option<Stop>>>);

/// What has happened since a node stopped.
struct Stop {
    node: usize,
    /// Whether `can-stop` allowed the stop.
    was_allowed: bool,
    was_available: bool,
    /// The groups that have not written since, each with the last index that had been applied anywhere.
    waiting: BTreeMap<Group, Option<u64>>,
}

/// Why the latest status forbids the stop of a node. The result is `None` if the node is down or no status has come.
pub(super) fn obstacle(world: &World, node: usize) -> Option<Option<String>> {
    let node_id = world.nodes[node].running()?.info().node_id;
    Some(why_not_stop(&world.sabotage.latest_status()?, Some(node_id)))
}

impl StopCheck {
    /// Watches the cluster during this time, which counts from now.
    pub(super) fn watch(world: &mut World, during_ms: Range<u64>) -> Self {
        let check = Self::default();
        for after_ms in (during_ms.start + LOOK_EVERY_MS..during_ms.end).step_by(LOOK_EVERY_MS as usize) {
            let check = check.clone();
            world.later(after_ms, move |world| check.0.borrow_mut().iter_mut().for_each(|stop| stop.look(world)));
        }
        check
    }

    /// Stops a node, and then asks another one for the status. Returns false if the node is down, or if this check has
    /// stopped one before.
    pub(super) fn stop(&self, world: &mut World, node: usize, asked: usize) -> bool {
        if world.nodes[node].running().is_none() || self.0.borrow().is_some() {
            return false;
        }
        let obstacle = obstacle(world, node);
        world.monitor.line(world.now_ms(), &format!("`can-stop` has found {obstacle:?} for node-{}", node + 1));
        let mut waiting: BTreeMap<Group, Option<u64>> = [(None, None)].into();
        for (_, running) in world.running() {
            for shard in world.replicas_on(&running) {
                let last = waiting.entry(Some(shard.id.0)).or_default();
                *last = running.host().status(shard.id).applied.max(*last);
            }
        }
        self.0.replace(Some(Stop { node, was_allowed: obstacle == Some(None), was_available: false, waiting }));
        world.crash(node);
        // A status that was begun before the stop must not count.
        world.sabotage.ask_for_status(Some(asked));
        true
    }

    /// Judges the stop, and starts the node again. Returns whether the stop was allowed, or `None` if there was none.
    pub(super) fn judge(&self, world: &mut World) -> Option<bool> {
        let status = world.sabotage.latest_status();
        world.sabotage.ask_for_status(None);
        let stop = self.0.take()?;
        let after = format!("{PROGRESS_WITHIN_MS} ms after node-{} stopped", stop.node + 1);
        if stop.was_allowed && !stop.was_available {
            let verdict = status.map(|status| status.verdict).unwrap_or_default();
            let what = format!("`can-stop` said yes, but the cluster was still unavailable {after}: {verdict}");
            world.monitor.broken("can-stop", what, world.now_ms());
        } else if !stop.waiting.is_empty() {
            let name =
                |group: &Group| group.map_or_else(|| "the directory".to_owned(), |shard| format!("shard {shard}"));
            let groups: Vec<String> = stop.waiting.keys().map(name).collect();
            world.monitor.broken("progress", format!("{} had not written {after}", groups.join(", ")), world.now_ms());
        }
        world.start(stop.node);
        Some(stop.was_allowed)
    }
}

impl Stop {
    fn look(&mut self, world: &World) {
        let is_available = |status: GetClusterStatusResponse| status.health() != ClusterHealth::Unavailable;
        self.was_available |= world.sabotage.latest_status().is_some_and(is_available);
        for (_, running) in world.running() {
            // A leader counts as one only when it has applied an entry of its term.
            if matches!(*running.host().directory_leadership().borrow(), Leadership::Leader { .. }) {
                self.waiting.remove(&None);
            }
            for shard in world.replicas_on(&running).iter().filter(|shard| shard.role() == Role::Leading) {
                let applied = running.host().status(shard.id).applied;
                self.waiting.retain(|group, before| *group != Some(shard.id.0) || applied <= *before);
            }
        }
    }
}
