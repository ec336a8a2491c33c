//! A node crashes, and an operator who does not know it waits for `can-stop` to allow the stop of another one.

use super::{
    Dice, End, Fault, Injection, Plan, Shape, World,
    stop_check::{PROGRESS_WITHIN_MS, StopCheck, obstacle},
};

/// The operator gives up this long after the crash.
const GIVES_UP_MS: u64 = 12_000;
/// The operator begins to ask within this time after the crash. A leader has not missed a follower by then.
const BEGINS_WITHIN_MS: u64 = 3_500;
const LOOK_EVERY_MS: usize = 50;

pub(super) struct StopAfterCrash;

impl Fault for StopAfterCrash {
    fn name(&self) -> &'static str {
        "stop-after-crash"
    }

    /// `on`: the node that crashes, the one that the operator wants to stop, and the one that is asked. `amount`: the time
    /// after which the first one starts again, milliseconds. With 0 it stays down.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        // An operation can rightly withdraw a permission.
        if plan.nodes < 3 || plan.load.operations {
            return None;
        }
        let on = dice.several(&Vec::from_iter(0..plan.nodes), 3);
        let amount = if dice.one_in(2) { 0 } else { dice.within(100..=5_000) as i64 };
        Some(Shape { for_ms: GIVES_UP_MS + PROGRESS_WITHIN_MS, on, amount })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let &[crashed, wanted, asked] = injection.on.as_slice() else { return None };
        let [crashed, wanted, asked] = [crashed, wanted, asked].map(|position| position as usize);
        if !world.is_whole() || !world.is_spread(3) {
            return None;
        }
        world.crash(crashed);
        if injection.amount > 0 {
            world.later(injection.amount as u64, move |world| world.start(crashed));
        }
        let begins_ms = world.dice.within(0..=BEGINS_WITHIN_MS);
        world.later(begins_ms, move |world| world.sabotage.ask_for_status(Some(asked)));
        let check = StopCheck::watch(world, begins_ms..injection.for_ms);
        for after_ms in (begins_ms..GIVES_UP_MS).step_by(LOOK_EVERY_MS) {
            let check = check.clone();
            world.later(after_ms, move |world| match obstacle(world, wanted) {
                Some(None) => drop(check.stop(world, wanted, asked)),
                Some(Some(_)) => world.monitor.markers.hit("stop-refused-after-crash"),
                None => {}
            });
        }
        Some(Box::new(move |world| {
            if check.judge(world).is_some() {
                world.monitor.markers.hit("stop-allowed-after-crash");
            }
            world.start(crashed);
            true
        }))
    }
}
