//! Links break at some messages and recover at others. A lost message is not sent again: its connection hangs until one
//! end closes it.

use super::{Dice, End, Fault, Injection, Plan, Shape, Targets, World, across, disturb, one_side};

pub(super) struct LostMessages;

impl Fault for LostMessages {
    fn name(&self) -> &'static str {
        "lost-messages"
    }

    fn disturbs_network(&self) -> bool {
        true
    }

    fn targets(&self) -> Targets {
        Targets::Hosts
    }

    /// `amount`: how many of 10,000 messages break their link.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let amount = dice.within(20..=500) as i64;
        Some(Shape { for_ms: dice.within(1_000..=12_000), on: one_side(plan, dice), amount })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let links = across(world, &injection.on);
        let rate = injection.amount as f64 / 10_000.0;
        Some(disturb(
            world,
            links,
            move |sim, one, other| sim.set_link_fail_rate(one, other, rate),
            |sim, one, other| {
                sim.set_link_fail_rate(one, other, 0.0);
                sim.repair(one, other);
            },
            // With this many messages a link breaks almost certainly.
            move |sent| sent as f64 * rate > 7.0,
        ))
    }
}
