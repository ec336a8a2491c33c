//! An autoscaler stops the serve-only node, and starts another one.

use super::{Dice, End, Fault, Injection, Plan, Shape, Targets, World};

pub(super) struct ServeOnlyStop;

impl Fault for ServeOnlyStop {
    fn name(&self) -> &'static str {
        "serve-only-stop"
    }

    fn targets(&self) -> Targets {
        Targets::OwnChoice
    }

    /// With `amount` 0 the machine stops at once, and with 1 the node leaves in good order.
    fn draw(&self, _plan: &Plan, dice: &Dice) -> Option<Shape> {
        Some(Shape { for_ms: 5_000, on: Vec::new(), amount: i64::from(dice.one_in(2)) })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let slot = world.slots().find(|slot| slot.is_serve_only && slot.running().is_some())?.clone();
        if injection.amount == 1 {
            slot.stop();
        } else {
            world.crash_serve_only();
        }
        Some(Box::new(|_| true))
    }
}
