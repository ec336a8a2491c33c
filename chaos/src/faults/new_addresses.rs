//! Some nodes, or all of them at once, stop and restart at new peer addresses.

use super::{Dice, End, Fault, Injection, Plan, Shape, World};
use crate::world::addresses::Hints;

pub(super) struct NewAddresses;

impl Fault for NewAddresses {
    fn name(&self) -> &'static str {
        "new-addresses"
    }

    /// With `amount` 0, each node that moves is given the addresses of all others. With `amount` 1, all nodes move and
    /// each is given only the address of the previous one. A single node has no peer that would have to find it.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let all: Vec<u32> = (0..plan.nodes).collect();
        let (mut on, amount) = match dice.one_in(2) {
            true => (all, 1),
            false => (dice.several(&all, dice.within(1..=u64::from(plan.nodes)) as usize), 0),
        };
        on.sort_unstable();
        (plan.nodes >= 2).then(|| Shape { for_ms: dice.within(1..=5_000), on, amount })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        if world.nodes.len() < 2 {
            return None;
        }
        // Nobody looks for a node that is not a member, and it passes no addresses on. So if nodes may leave or lose
        // their disks, the operator restarts all of them with all addresses.
        let loses_disks = world.plan.has("disk-lost");
        let members_change = loses_disks || world.plan.load.forgets_nodes;
        let hints = if injection.amount == 1 && !members_change { Hints::Previous } else { Hints::All };
        let moves = |node: &usize| members_change || hints == Hints::Previous || injection.on.contains(&(*node as u32));
        let moved: Vec<usize> = (0..world.nodes.len()).filter(moves).collect();
        // A node that another fault keeps down starts at its new address when that fault ends.
        let stopped: Vec<usize> = moved.iter().copied().filter(|node| !world.is_down(*node)).collect();
        stopped.iter().for_each(|node| world.crash(*node));
        // The serve-only node needs the new addresses too.
        world.crash_serve_only();
        for node in moved {
            world.addresses.change_port(node, &world.dice);
            world.addresses.set_hints(node, hints);
        }
        Some(Box::new(move |world| {
            stopped.iter().for_each(|node| world.start(*node));
            if hints == Hints::Previous && world.nodes.len() >= 3 {
                world.monitor.markers.hit("all-moved-with-one-hint-each");
            }
            true
        }))
    }
}
