//! Reads a node's meter of listener cost. This happens inside the node's process, because the meter reads its clock.

use std::time::Duration;

use andante_server::node::Node;

use crate::{
    clock::true_elapsed,
    events::{Measured, RETURNING_SURFACE},
    monitor::Monitor,
};

const READ_EVERY: Duration = Duration::from_secs(2);

/// Shows the readings to the monitor for as long as the node runs.
pub(super) async fn watch(position: usize, node: &Node, monitor: &Monitor) {
    let started_ms = true_elapsed().as_millis() as u64;
    loop {
        tokio::time::sleep(READ_EVERY).await;
        let costs = node.router().sample_listener_costs();
        let shown = costs.into_iter().find(|cost| cost.surface == RETURNING_SURFACE).unwrap_or_default();
        let at_ms = true_elapsed().as_millis() as u64;
        monitor.measured(&Measured { node: position, started_ms, at_ms, slates: shown.slates, cost: shown.cost });
    }
}
