//! The nodes beyond those that a plan counts: the serve-only node, and those that the operator adds. They begin each process
//! with empty disks, and no fault changes their disks or clocks.

use std::sync::Arc;

use andante_server::node::Node;

use super::{
    RESTART_MS, World,
    node::{NodeSlot, name_of},
};
use crate::events::NodeEvent;

/// One such node.
pub(super) struct Extra {
    pub(super) slot: Arc<NodeSlot>,
    /// When its process starts again.
    restart_ms: Option<u64>,
}

impl World {
    /// Starts a node on a new host.
    pub fn add_node(&mut self) {
        let position = self.hosts().len();
        let addresses = self.addresses.clone();
        let traffic = self.traffic.clone();
        let monitor = self.monitor.clone();
        let sabotage = self.sabotage.clone();
        let slot = Arc::new(NodeSlot::new(position, addresses, &self.plan, &self.root, traffic, monitor, sabotage));
        self.extras.push(Extra { slot: slot.clone(), restart_ms: None });
        self.sim.host(&*name_of(position), move || slot.clone().run_process());
    }

    /// All nodes.
    pub fn slots(&self) -> impl Iterator<Item = &Arc<NodeSlot>> {
        self.nodes.iter().chain(self.extras.iter().map(|extra| &extra.slot))
    }

    /// The nodes that can hold shards.
    pub fn members(&self) -> impl Iterator<Item = &Arc<NodeSlot>> {
        self.slots().filter(|slot| !slot.is_serve_only)
    }

    /// The running nodes with their positions, including the serve-only node.
    pub fn serving(&self) -> impl Iterator<Item = (usize, Arc<Node>)> {
        self.slots().filter_map(|slot| Some((slot.position, slot.running()?)))
    }

    /// Stops the machine of the serve-only node, if there is one. Another one starts a few seconds later.
    pub fn crash_serve_only(&mut self) {
        let found = self.slots().find(|slot| slot.is_serve_only).cloned();
        if let Some(slot) = found {
            self.cut_power(&slot);
        }
    }

    pub(super) fn restart_extras(&mut self) {
        let now_ms = self.now_ms();
        for Extra { slot, restart_ms } in &mut self.extras {
            if self.sim.is_host_running(&*slot.name) {
                continue;
            }
            if *restart_ms.get_or_insert_with(|| now_ms + self.dice.within(RESTART_MS)) <= now_ms {
                *restart_ms = None;
                slot.lose_disks();
                self.monitor.node_event(slot.position, &NodeEvent::Removed, now_ms);
                self.sim.bounce(&*slot.name);
            }
        }
    }
}
