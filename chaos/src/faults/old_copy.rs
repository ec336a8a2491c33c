//! A node starts with an old copy of its disks.

use super::{Dice, End, Fault, Injection, Plan, Shape, World, any_node};
use crate::world::node::Errand;

/// Time in which a node marks what it has written: a copy that lacks only later writes passes for its data.
const MARKED_WITHIN_MS: u64 = 2_000;

pub(super) struct OldCopy;

impl Fault for OldCopy {
    fn name(&self) -> &'static str {
        "old-copy"
    }

    /// `amount` 1: its latest data is lost, and it joins as a new node in its former self's place, if the shards
    /// survive that. Otherwise it gets its right disks back.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let amount = i64::from(dice.one_in(2));
        let shape = Shape { for_ms: dice.within(20_000..=25_000), on: vec![any_node(plan, dice)], amount };
        (plan.nodes >= 2).then_some(shape)
    }

    /// The node runs for the first quarter of the time: the copy is as old as that. If the node writes nothing meanwhile,
    /// because it has no replicas, its copy is as good as its data, and nothing happens.
    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let node = injection.on[0] as usize;
        let is_lost = injection.amount == 1;
        if world.nodes.len() < 2 || !world.is_whole() {
            return None;
        }
        let before = world.copies_refused(node);
        let image = world.copy_disks(node);
        world.later(injection.for_ms / 4 - MARKED_WITHIN_MS, move |world| {
            if !world.nodes[node].disks().has_more_than(&image) {
                return;
            }
            world.later(MARKED_WITHIN_MS, move |world| {
                let takes_over = is_lost && world.may_lose_disk();
                world.crash(node);
                if takes_over {
                    world.lose_disk(node);
                }
                world.nodes[node].send(Errand::OldCopy { image, takes_over });
                world.start(node);
            });
        });
        Some(Box::new(move |world| world.copies_refused(node) > before))
    }
}
