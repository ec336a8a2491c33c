//! Most nodes are lost for good. One that had missed the last moments goes on without them, and new ones join it.

use andante_actor::shard::Role;
use andante_base::feature;

use super::{Dice, End, Fault, Injection, Plan, Shape, World, across, any_node, disturb};
use crate::{clock::epoch_ms, ledger::Loss};

/// In a calm cluster, every replica has an entry this long after it was acknowledged.
const REPLICATED_MS: u64 = 1_000;

pub(super) struct MajorityLost;

impl Fault for MajorityLost {
    fn name(&self) -> &'static str {
        "majority-lost"
    }

    fn disturbs_network(&self) -> bool {
        true
    }

    /// `amount`: how long the node is isolated before, milliseconds.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let isolated_ms = dice.within(3_000..=8_000);
        let for_ms = isolated_ms + dice.within(1_000..=5_000);
        let shape = Shape { for_ms, on: vec![any_node(plan, dice)], amount: isolated_ms as i64 };
        (plan.nodes == 3).then_some(shape)
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let left = injection.on[0] as usize;
        if world.nodes.len() != 3 || !world.is_whole() || !world.is_spread(3) {
            return None;
        }
        let has_led = world.replicas().iter().any(|(node, shard)| *node == left && shard.role() == Role::Leading);
        let complete_ms = epoch_ms() + world.now_ms() - REPLICATED_MS;
        let directory = world.nodes[left].running()?.host().directory().borrow().clone();
        let is_older_level = directory.cluster.as_ref()?.feature_level < feature::ARCHIVE;
        let links = across(world, &injection.on);
        let reconnect = disturb(
            world,
            links,
            |sim, one, other| sim.partition(one, other),
            |sim, one, other| sim.repair(one, other),
            |sent| sent > 0,
        );
        world.later(injection.amount.unsigned_abs(), move |world| world.lose_all_but(left));
        Some(Box::new(move |world| {
            reconnect(world);
            // The last answers of the lost nodes have arrived by now.
            if let Some(lost_ms) = world.majority_lost_ms() {
                let retry_window_ms = world.plan.settings.retry_window_ms;
                world.monitor.ledger.lock().lose(Loss { complete_ms, lost_ms, retry_window_ms, is_older_level });
            }
            (0..world.nodes.len()).for_each(|node| world.start(node));
            if has_led && world.is_majority_lost() {
                world.monitor.markers.hit("isolated-leader-recovered");
            }
            world.is_majority_lost()
        }))
    }
}
