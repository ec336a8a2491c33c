//! A host's clock runs too fast or too slow.

use super::{Dice, End, Fault, Injection, Plan, Shape, Targets, World};

pub(super) struct ClockDrift;

impl Fault for ClockDrift {
    fn name(&self) -> &'static str {
        "clock-drift"
    }

    fn targets(&self) -> Targets {
        Targets::Hosts
    }

    /// `amount`: parts per million.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let ppm = dice.within(100..=50_000) as i64;
        let on = vec![dice.below((plan.nodes + plan.load.clients) as usize) as u32];
        Some(Shape { for_ms: dice.within(5_000..=30_000), on, amount: if dice.one_in(2) { ppm } else { -ppm } })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let host = injection.on[0] as usize;
        let ppm = injection.amount;
        let begun = world.sim.elapsed();
        world.skew(host).drift(begun, ppm);
        Some(Box::new(move |world| {
            let skew = world.skew(host);
            skew.drift(world.sim.elapsed(), 0);
            // By the last reading it was wrong by a millisecond, the least that a clock shows.
            skew.read_after(begun).as_micros() * u128::from(ppm.unsigned_abs()) >= 1_000 * 1_000_000
        }))
    }
}
