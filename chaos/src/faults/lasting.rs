//! Disks or links that are slow and do not heal, on one node or on all. A node stops meanwhile.
//!
//! The other faults end before the run checks progress. These have checks of their own, which pass while they last: a
//! majority elects and writes, and a stop that `can-stop` has allowed leaves the cluster available.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use andante_actor::shard::Role;
use andante_api::v1::{ClusterHealth, GetClusterStatusResponse};
use andante_cluster::host::Leadership;
use andante_status::why_not_stop;

use super::{Dice, End, Fault, Injection, Link, Plan, Shape, World, any_node, disturb};

/// The cluster has this time to notice the fault before the node stops.
const STOP_AFTER_MS: u64 = 12_000;
/// In half of the runs, the node starts again after this time.
const RESTART_AFTER_MS: u64 = 3_000;
/// After the stop, every group must have a leader and write within this time.
const PROGRESS_WITHIN_MS: u64 = 30_000;
const LOOK_EVERY_MS: u64 = 250;

pub(super) struct SlowDisks;

impl Fault for SlowDisks {
    fn name(&self) -> &'static str {
        "lasting-slow-disks"
    }

    /// `amount`: the time of a sync, milliseconds.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        shape(plan, dice, &[200, 400, 1_000])
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let check = Check::begin(world)?;
        slow_down(world, injection);
        let nodes = injection.on.clone();
        Some(Box::new(move |world| {
            check(world);
            nodes.iter().for_each(|node| world.nodes[*node as usize].reset_speed());
            true
        }))
    }
}

/// Lets each sync on the affected nodes take `amount` milliseconds.
pub(super) fn slow_down(world: &World, injection: &Injection) {
    let sync = Duration::from_millis(injection.amount.unsigned_abs());
    for slot in injection.on.iter().map(|node| &world.nodes[*node as usize]) {
        // A real log takes one sync for a batch, or three if the batch has a vote.
        slot.disks().set_sync_time(sync, 3 * sync, slot.dice.clone());
        slot.pace.set(sync / 4, sync);
    }
}

pub(super) struct SlowLinks;

impl Fault for SlowLinks {
    fn name(&self) -> &'static str {
        "lasting-slow-links"
    }

    /// `amount`: the time of a round trip between two nodes, milliseconds.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        shape(plan, dice, &[150, 150, 300])
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let check = Check::begin(world)?;
        let is_slow = |one: usize, other: usize| [one, other].iter().any(|node| injection.on.contains(&(*node as u32)));
        let pairs = (0..world.nodes.len()).flat_map(|one| (0..one).map(move |other| (one, other)));
        let names = |(one, other): (usize, usize)| (world.nodes[one].name.clone(), world.nodes[other].name.clone());
        let links: Vec<Link> = pairs.filter(|(one, other)| is_slow(*one, *other)).map(names).collect();
        let one_way = Duration::from_millis(injection.amount.unsigned_abs() / 2);
        let [least, most] = <[u64; 2]>::from(world.plan.latency_ms).map(Duration::from_millis);
        let end = disturb(
            world,
            links,
            move |sim, one, other| sim.set_link_latency(one, other, one_way),
            move |sim, one, other| {
                sim.set_link_latency(one, other, least);
                sim.set_link_max_message_latency(one, other, most);
            },
            |sent| sent > 0,
        );
        Some(Box::new(move |world| {
            check(world);
            end(world)
        }))
    }
}

fn shape(plan: &Plan, dice: &Dice, amounts: &[i64]) -> Option<Shape> {
    let on = if dice.one_in(3) { vec![any_node(plan, dice)] } else { (0..plan.nodes).collect() };
    (plan.nodes >= 3).then(|| Shape { for_ms: STOP_AFTER_MS + PROGRESS_WITHIN_MS, on, amount: *dice.pick(amounts) })
}

/// A shard, or the directory.
type Group = Option<u32>;

/// What has happened since the node stopped.
#[derive(Default)]
struct Check {
    stopped: Option<usize>,
    /// Whether `can-stop` allowed the stop.
    was_allowed: bool,
    was_available: bool,
    /// The groups that have not written since, each with the last index that had been applied anywhere.
    waiting: BTreeMap<Group, Option<u64>>,
}

impl Check {
    /// Plans the stop, if the cluster can do without any one node. Returns what judges the result at the end.
    fn begin(world: &mut World) -> Option<impl FnOnce(&mut World) + use<>> {
        if !world.is_whole() || !world.is_spread(3) {
            return None;
        }
        let check = Rc::new(RefCell::new(Self::default()));
        let node = world.dice.below(world.nodes.len());
        world.sabotage.ask_for_status(Some((node + 1) % world.nodes.len()));
        let stopping = check.clone();
        world.later(STOP_AFTER_MS, move |world| stopping.borrow_mut().stop(world, node));
        for after_ms in
            (STOP_AFTER_MS + LOOK_EVERY_MS..STOP_AFTER_MS + PROGRESS_WITHIN_MS).step_by(LOOK_EVERY_MS as usize)
        {
            let check = check.clone();
            world.later(after_ms, move |world| check.borrow_mut().look(world));
        }
        Some(move |world: &mut World| check.borrow().judge(world))
    }

    fn stop(&mut self, world: &mut World, node: usize) {
        let Some(node_id) = world.nodes[node].running().map(|running| running.info().node_id) else { return };
        let obstacle = world.sabotage.latest_status().map(|status| why_not_stop(&status, Some(node_id)));
        world.witness.line(world.now_ms(), &format!("`can-stop {node_id}` has found {obstacle:?}"));
        self.was_allowed = obstacle == Some(None);
        self.waiting.insert(None, None);
        for (_, running) in world.running() {
            for shard in world.replicas_on(&running) {
                let last = self.waiting.entry(Some(shard.id.0)).or_default();
                *last = running.host().status(shard.id).applied.max(*last);
            }
        }
        self.stopped = Some(node);
        world.crash(node);
        // A status that was begun before the stop must not count.
        world.sabotage.ask_for_status(Some((node + 1) % world.nodes.len()));
        if world.dice.one_in(2) {
            world.later(RESTART_AFTER_MS, move |world| world.start(node));
        }
    }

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

    fn judge(&self, world: &mut World) {
        let status = world.sabotage.latest_status();
        world.sabotage.ask_for_status(None);
        let Some(node) = self.stopped else { return };
        let after = format!("{PROGRESS_WITHIN_MS} ms after node-{} stopped", node + 1);
        if self.was_allowed && !self.was_available {
            let verdict = status.map(|status| status.verdict).unwrap_or_default();
            let what = format!("`can-stop` said yes, but the cluster was still unavailable {after}: {verdict}");
            world.witness.broken("can-stop", what, world.now_ms());
        } else if !self.waiting.is_empty() {
            let name =
                |group: &Group| group.map_or_else(|| "the directory".to_owned(), |shard| format!("shard {shard}"));
            let groups: Vec<String> = self.waiting.keys().map(name).collect();
            world.witness.broken("progress", format!("{} had not written {after}", groups.join(", ")), world.now_ms());
        }
        world.witness.markers.hit(if self.was_allowed { "slow-stop-allowed" } else { "slow-stop-refused" });
        world.start(node);
    }
}
