//! All disks are slow, and two of them are repaired one after the other. No repair may withdraw a permission of `can-stop`.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use andante_cluster::NodeId;
use andante_status::why_not_stop;

use super::{Dice, End, Fault, Injection, Plan, Shape, World, lasting::slow_down};

const REPAIRS: usize = 2;
/// Each state of the disks lasts this long, plus the time for the hand-overs.
const ROUND_MS: u64 = 15_000;
/// A node with a slower disk than others hands over one shard after the other. Meanwhile `can-stop` rightly says to wait.
const HAND_OVER_MS: u64 = 1_500;
/// The cluster has this time to notice a change.
const NOTICED_MS: u64 = 8_000;
const LOOK_EVERY_MS: usize = 500;

pub(super) struct RollingRepair;

/// For each node, and for any one node, why it was never allowed to stop during a round.
type Obstacles = BTreeMap<Option<NodeId>, Option<String>>;

impl Fault for RollingRepair {
    fn name(&self) -> &'static str {
        "rolling-repair"
    }

    /// `amount`: the time of a sync, milliseconds. The disks are repaired in the order of `on`.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let on = dice.several(&Vec::from_iter(0..plan.nodes), plan.nodes as usize);
        let for_ms = (REPAIRS as u64 + 1) * (ROUND_MS + u64::from(plan.shards) * HAND_OVER_MS);
        // An operation can rightly withdraw a permission.
        (plan.nodes >= 3 && !plan.load.operations).then(|| Shape { for_ms, on, amount: *dice.pick(&[200, 400]) })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        if !world.is_whole() || !world.is_spread(3) {
            return None;
        }
        slow_down(world, injection);
        world.sabotage.ask_for_status(Some(0));
        let rounds: Rc<RefCell<[Obstacles; REPAIRS + 1]>> = Rc::default();
        let round_ms = injection.for_ms / (REPAIRS as u64 + 1);
        for (round, &node) in (0..=REPAIRS).zip(&injection.on) {
            let begins_ms = round as u64 * round_ms;
            for after_ms in (NOTICED_MS..round_ms).step_by(LOOK_EVERY_MS) {
                let rounds = rounds.clone();
                world.later(begins_ms + after_ms, move |world| look(world, &mut rounds.borrow_mut()[round]));
            }
            world.later(begins_ms + round_ms, move |world| world.nodes[node as usize].reset_speed());
        }
        Some(Box::new(move |world| {
            rounds.borrow().windows(2).for_each(|pair| compare(world, &pair[0], &pair[1]));
            world.sabotage.ask_for_status(None);
            world.nodes.iter().for_each(|slot| slot.reset_speed());
            true
        }))
    }
}

fn look(world: &World, obstacles: &mut Obstacles) {
    let Some(status) = world.sabotage.latest_status() else { return };
    let members = status.nodes.iter().filter(|node| !node.serve_only);
    for node in members.map(|node| Some(node.node_id)).chain([None]) {
        if obstacles.get(&node) != Some(&None) {
            obstacles.insert(node, why_not_stop(&status, node));
        }
    }
}

fn compare(world: &World, before: &Obstacles, after: &Obstacles) {
    for (node, obstacle) in after.iter().filter(|(node, _)| before.get(node) == Some(&None)) {
        match obstacle {
            None => world.monitor.markers.hit("stop-allowed-after-repair"),
            Some(why) => {
                let who = node.map_or_else(|| "any node".to_owned(), |node| format!("node {node}"));
                let what = format!("{who} was allowed to stop until a disk was repaired. Now {why}");
                world.monitor.broken("can-stop", what, world.now_ms());
            }
        }
    }
}
