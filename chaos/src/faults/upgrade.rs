//! A node stops in good order, and starts with another program.

use andante_base::feature::FEATURE_LEVEL;

use super::{Dice, End, Fault, Injection, Plan, Shape, World, any_node};
use crate::plan::UPGRADE;

pub(super) struct Upgrade;

impl Fault for Upgrade {
    fn name(&self) -> &'static str {
        UPGRADE
    }

    /// With `amount` 0 the node gets the new program, and with 1 it goes back to the previous one.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        Some(Shape { for_ms: 10_000, on: vec![any_node(plan, dice)], amount: 0 })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        world.plan.upgrade?;
        let node = injection.on[0] as usize;
        let was_running = world.nodes[node].running().is_some();
        world.install(node, FEATURE_LEVEL - u32::from(injection.amount == 1));
        Some(Box::new(move |_| was_running))
    }
}
