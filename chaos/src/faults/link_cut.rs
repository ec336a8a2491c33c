//! The link between two nodes is cut, while both still reach all other hosts.

use super::{Dice, End, Fault, Injection, Plan, Shape, World, disturb};

/// The two nodes must be connected through a third one this long after the cut.
const DETOUR_WITHIN_MS: u64 = 5_000;
/// The effects of another fault may last this long after its end.
const AFTER_EFFECTS_MS: u64 = 12_000;

pub(super) struct LinkCut;

impl Fault for LinkCut {
    fn name(&self) -> &'static str {
        "link-cut"
    }

    fn disturbs_network(&self) -> bool {
        true
    }

    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let on = dice.several(&(0..plan.nodes).collect::<Vec<_>>(), 2);
        (plan.nodes >= 3).then(|| Shape { for_ms: dice.within(8_000..=20_000), on, amount: 0 })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let &[one, other] = &injection.on[..] else { return None };
        let ends = [one as usize, other as usize];
        if is_alone(&world.plan, injection) && world.is_whole() {
            for after_ms in (DETOUR_WITHIN_MS..injection.for_ms).step_by(500) {
                world.later(after_ms, move |world| check_connected(world, ends));
            }
        }
        let link = (world.nodes[ends[0]].name.clone(), world.nodes[ends[1]].name.clone());
        Some(disturb(
            world,
            vec![link],
            |sim, one, other| sim.partition(one, other),
            |sim, one, other| sim.repair(one, other),
            |sent| sent > 0,
        ))
    }
}

/// Whether nothing else in the plan can keep the nodes from reaching each other during this fault.
fn is_alone(plan: &Plan, cut: &Injection) -> bool {
    let is_apart = |other: &Injection| {
        other.at_ms + other.for_ms + AFTER_EFFECTS_MS <= cut.at_ms || cut.at_ms + cut.for_ms <= other.at_ms
    };
    let removes_nodes = plan.load.operations && plan.load.forgets_nodes;
    !removes_nodes && plan.schedule.iter().all(|other| other == cut || is_apart(other))
}

/// The oracle `links`.
fn check_connected(world: &World, [one, other]: [usize; 2]) {
    for (from, to) in [(one, other), (other, one)] {
        let (Some(caller), Some(callee)) = (world.nodes[from].running(), world.nodes[to].running()) else { return };
        if caller.host().away(callee.info().node_id).is_some() {
            let what = format!("node-{} does not reach node-{}, although both reach a third node", from + 1, to + 1);
            world.monitor.broken("links", what, world.now_ms());
        }
    }
    world.monitor.markers.hit("cut-link-detoured");
}
