//! Messages from one group of hosts to the others are lost; those the other way arrive.

use super::{Dice, End, Fault, Injection, Plan, Shape, Targets, World, across, disturb, one_side};

pub(super) struct OneWayPartition;

impl Fault for OneWayPartition {
    fn name(&self) -> &'static str {
        "one-way-partition"
    }

    fn disturbs_network(&self) -> bool {
        true
    }

    fn targets(&self) -> Targets {
        Targets::Hosts
    }

    /// `amount` 1: towards the group instead of from it.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let amount = i64::from(dice.one_in(2));
        Some(Shape { for_ms: dice.within(300..=15_000), on: one_side(plan, dice), amount })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let mut links = across(world, &injection.on);
        if injection.amount == 1 {
            links.iter_mut().for_each(|(one, other)| std::mem::swap(one, other));
        }
        Some(disturb(
            world,
            links,
            |sim, from, to| sim.partition_oneway(from, to),
            |sim, from, to| sim.repair_oneway(from, to),
            |sent| sent > 0,
        ))
    }
}
