//! A cluster of three nodes shrinks to two and to one. Then it grows again.

use super::{Dice, End, Fault, Injection, Plan, Shape, World};

pub(super) struct Shrinking;

impl Fault for Shrinking {
    fn name(&self) -> &'static str {
        "shrinking"
    }

    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let shape = Shape { for_ms: dice.within(35_000..=40_000), on: dice.several(&[0, 1, 2], 2), amount: 0 };
        (plan.nodes == 3).then_some(shape)
    }

    /// The nodes leave one after the other, and stay away until the end.
    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let leaving: Vec<usize> = injection.on.iter().map(|node| *node as usize).collect();
        if world.nodes.len() != 3 || !world.is_whole() || !world.is_spread(3) {
            return None;
        }
        let ids = leaving.iter().filter_map(|node| Some(world.nodes[*node].running()?.info().node_id));
        world.sabotage.leaving.lock().extend(ids);
        leaving.iter().for_each(|node| world.keep_away(*node, true));
        Some(Box::new(move |world| {
            let left = leaving.iter().filter(|node| world.nodes[**node].running().is_none()).count();
            if left == 2 {
                world.monitor.markers.hit("cluster-shrunk-to-one");
            }
            leaving.iter().for_each(|node| world.keep_away(*node, false));
            left > 0
        }))
    }
}
