//! All nodes start with clocks that are days ahead, and later start again with the right time.

use std::collections::BTreeSet;

use super::{Dice, End, Fault, Injection, Plan, Shape, World};
use crate::workloads::campaigns::is_permanent;

const DAY_MS: u64 = 86_400_000;

pub(super) struct ClockWrongAtStart;

impl Fault for ClockWrongAtStart {
    fn name(&self) -> &'static str {
        "clock-wrong-at-start"
    }

    /// `amount` is the clocks' error in milliseconds. The nodes run with it until new leaders have begun to close
    /// allowances, which is also when they would purge.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let for_ms = plan.settings.close_grace_ms + dice.within(12_000..=15_000);
        Some(Shape { for_ms, on: (0..plan.nodes).collect(), amount: dice.within(DAY_MS..=400 * DAY_MS) as i64 })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        if !world.is_whole() {
            return None;
        }
        let before = permanent_campaigns(world);
        let newest = |world: &World| world.running().map(|(_, node)| node.info().node_id).max();
        let newest_before = newest(world);
        let by_ms = injection.amount;
        restart_all(world, by_ms);
        Some(Box::new(move |world| {
            // This is the oracle `purges`.
            if let Some(name) = before.difference(&permanent_campaigns(world)).next() {
                let what =
                    format!("{name} was purged during its flight, by a clock that jumped while the nodes were down");
                world.monitor.broken("purges", what, world.now_ms());
            }
            world.monitor.markers.hit("wrong-clocks-purged-nothing");
            if newest(world) > newest_before {
                world.monitor.markers.hit("joined-while-clocks-wrong");
            }
            restart_all(world, -by_ms);
            true
        }))
    }
}

/// The campaigns that some replica has and that no client ever ends or deletes.
fn permanent_campaigns(world: &World) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (_, shard) in world.replicas() {
        names.extend(shard.book().campaigns().map(|state| state.spec.name.clone()).filter(|name| is_permanent(name)));
    }
    names
}

fn restart_all(world: &mut World, step_ms: i64) {
    for node in 0..world.nodes.len() {
        world.crash(node);
        world.skew(node).step_ms(step_ms);
        world.start(node);
    }
}
