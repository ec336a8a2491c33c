//! The node that executes operations stops right after a step of one of them has begun, completed or been reverted,
//! and restarts.

use super::{Dice, End, Fault, Injection, Plan, Shape, Targets, World};

pub(super) struct ExecutorCrash;

impl Fault for ExecutorCrash {
    fn name(&self) -> &'static str {
        "executor-crash"
    }

    fn targets(&self) -> Targets {
        Targets::OwnChoice
    }

    /// Its duration covers the wait until an operation makes progress, and the outage after that.
    fn draw(&self, _plan: &Plan, dice: &Dice) -> Option<Shape> {
        Some(Shape { for_ms: dice.within(3_000..=12_000), on: Vec::new(), amount: 0 })
    }

    fn begin(&self, world: &mut World, _injection: &Injection) -> Option<End> {
        if !world.set_executor_trap() {
            return None;
        }
        Some(Box::new(|world| {
            let Some(node) = world.clear_executor_trap() else { return false };
            world.start(node);
            true
        }))
    }
}
