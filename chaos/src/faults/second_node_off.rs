//! A second node is tried out and switched off: the first one goes on without it.

use andante_actor::shard::Role;

use super::{Dice, End, Fault, Injection, Plan, Shape, World};

pub(super) struct SecondNodeOff;

/// Shards that a node leads.
fn led(world: &World, node: usize) -> usize {
    world.replicas().iter().filter(|(at, shard)| *at == node && shard.role() == Role::Leading).count()
}

impl Fault for SecondNodeOff {
    fn name(&self) -> &'static str {
        "second-node-off"
    }

    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let shape = Shape { for_ms: dice.within(8_000..=15_000), on: vec![0, 1], amount: 0 };
        (plan.nodes == 2).then_some(shape)
    }

    /// Of these two nodes the one that has joined later stops.
    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        if world.nodes.len() != 2 || !world.is_whole() || !world.is_spread(2) {
            return None;
        }
        let running = world.running().filter(|(at, _)| injection.on.contains(&(*at as u32)));
        let mut by_age: Vec<(u64, usize)> = running.map(|(at, node)| (node.info().node_id, at)).collect();
        by_age.sort_unstable();
        let [(_, first), (_, second)] = by_age[..] else { return None };
        world.crash(second);
        Some(Box::new(move |world| {
            let led = led(world, first);
            let shards = world.plan.shards as usize;
            if led < shards {
                let what = format!("node-{} leads only {led} of {shards} shards without the second node", first + 1);
                world.monitor.broken("liveness", what, world.now_ms());
            }
            world.monitor.markers.hit("standby-switched-off");
            world.start(second);
            true
        }))
    }
}
