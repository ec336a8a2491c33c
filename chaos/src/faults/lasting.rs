//! Disks or links that are slow and do not heal, on one node or on all. A node stops meanwhile.
//!
//! The other faults end before the run checks progress. These have checks of their own, which pass while they last: a
//! majority elects and writes, and a stop that `can-stop` has allowed leaves the cluster available.

use std::time::Duration;

use super::{
    Dice, End, Fault, Injection, Link, Plan, Shape, World, any_node, disturb,
    stop_check::{PROGRESS_WITHIN_MS, StopCheck},
};

/// The cluster has this time to notice the fault before the node stops.
const STOP_AFTER_MS: u64 = 12_000;
/// In half of the runs, the node starts again after this time.
const RESTART_AFTER_MS: u64 = 3_000;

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
        let check = plan_stop(world)?;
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
        let check = plan_stop(world)?;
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

/// Plans the stop, if the cluster can do without any one node. Returns what judges the result at the end.
fn plan_stop(world: &mut World) -> Option<impl FnOnce(&mut World) + use<>> {
    if !world.is_whole() || !world.is_spread(3) {
        return None;
    }
    let check = StopCheck::watch(world, STOP_AFTER_MS..STOP_AFTER_MS + PROGRESS_WITHIN_MS);
    let node = world.dice.below(world.nodes.len());
    let asked = (node + 1) % world.nodes.len();
    world.sabotage.ask_for_status(Some(asked));
    let stopping = check.clone();
    world.later(STOP_AFTER_MS, move |world| {
        if stopping.stop(world, node, asked) && world.dice.one_in(2) {
            world.later(RESTART_AFTER_MS, move |world| world.start(node));
        }
    });
    Some(move |world: &mut World| {
        if let Some(was_allowed) = check.judge(world) {
            world.monitor.markers.hit(if was_allowed { "slow-stop-allowed" } else { "slow-stop-refused" });
        }
    })
}
