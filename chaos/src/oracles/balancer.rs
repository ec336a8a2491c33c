//! The balancer waits while a node is down, and it comes to rest.

use std::{collections::BTreeMap, sync::Arc};

use andante_cluster::{NodeId, directory::Directory};

use super::{Found, Oracle};
use crate::{
    clock::epoch_ms,
    markers::Markers,
    plan::Plan,
    workloads::BALANCE_AFTER_MS,
    world::{World, client::Stage},
};

const CHECK_EVERY_MS: u64 = 20;
/// The most operations of the balancer once the clients have stopped. One may even out replicas, and one leaders.
const WHILE_QUIET_MAX: u32 = 2;

/// The state of the oracle.
pub(super) struct Balancer {
    markers: Arc<Markers>,
    /// Whether the times of operations are close to the true ones.
    are_clocks_right: bool,
    /// When each node was last running.
    running_ms: BTreeMap<NodeId, u64>,
    /// The newest operation that was checked.
    checked: u64,
    while_quiet: u32,
}

impl Balancer {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        let are_clocks_right = !plan.has_wrong_clocks();
        Self { markers, are_clocks_right, running_ms: BTreeMap::new(), checked: 0, while_quiet: 0 }
    }

    fn check(&mut self, world: &World, directory: &Directory) -> Found {
        for (&id, operation) in directory.operations.range(self.checked + 1..) {
            self.checked = id;
            if !operation.is_by_balancer() {
                continue;
            }
            if !world.plan.load.balances {
                return Err(format!("automatic balancing is off, but it began {operation:?}"));
            }
            self.markers.hit("balancer-moved");
            let calm_from_ms = operation.begun_ms.saturating_sub(epoch_ms() + BALANCE_AFTER_MS);
            let was_down = |node: &&NodeId| self.running_ms.get(node).is_some_and(|at_ms| *at_ms < calm_from_ms);
            if let Some(node) = directory.nodes.keys().find(was_down).filter(|_| self.are_clocks_right) {
                return Err(format!("node {node} is down, but the balancer began {operation:?}"));
            }
            self.while_quiet += u32::from(world.stage.now() >= Stage::Quiet);
            if self.while_quiet > WHILE_QUIET_MAX {
                return Err(format!("the balancer does not come to rest: {:?}", directory.operations));
            }
        }
        Ok(())
    }
}

impl Oracle for Balancer {
    fn name(&self) -> &'static str {
        "balancer"
    }

    fn tick(&mut self, world: &World) -> Found {
        if !world.now_ms().is_multiple_of(CHECK_EVERY_MS) {
            return Ok(());
        }
        self.running_ms.extend(world.running().map(|(_, node)| (node.info().node_id, world.now_ms())));
        world.running().try_for_each(|(_, node)| {
            let directory = node.host().directory().borrow().clone();
            self.check(world, &directory)
        })
    }
}
