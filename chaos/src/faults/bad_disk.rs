//! One node's disk becomes slow, and cannot be repaired while it holds replicas. The operator is paged, and does only
//! what the status says. That must empty the node.

use std::sync::atomic::Ordering;

use super::{Dice, End, Fault, Injection, Plan, Shape, World, any_node, lasting::slow_down};

const EMPTIED_WITHIN_MS: u64 = 40_000;
/// A drain moves a few shards at a time.
const PER_SHARD_MS: u64 = 3_000;

pub(super) struct BadDisk;

impl Fault for BadDisk {
    fn name(&self) -> &'static str {
        "lasting-bad-disk"
    }

    /// `amount`: the time of a sync, milliseconds.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let for_ms = EMPTIED_WITHIN_MS + u64::from(plan.shards) * PER_SHARD_MS;
        (plan.nodes >= 3).then(|| Shape { for_ms, on: vec![any_node(plan, dice)], amount: *dice.pick(&[200, 400]) })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let node = injection.on[0] as usize;
        if !world.is_whole() || !world.is_spread(3) || replicas(world, node) == 0 {
            return None;
        }
        slow_down(world, injection);
        world.desk.is_paged.store(true, Ordering::Relaxed);
        Some(Box::new(move |world| {
            match replicas(world, node) {
                0 => world.monitor.markers.hit("advice-emptied-node"),
                left => {
                    let what = format!(
                        "the operator has followed all advice, but the slow disk of node-{} has {left} replicas",
                        node + 1
                    );
                    world.monitor.broken("advice", what, world.now_ms());
                }
            }
            world.desk.is_paged.store(false, Ordering::Relaxed);
            world.nodes[node].reset_speed();
            true
        }))
    }
}

fn replicas(world: &World, node: usize) -> usize {
    world.replicas().iter().filter(|(position, _)| *position == node).count()
}
