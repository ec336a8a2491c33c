//! A running node answers a request for a slate or for scores by its deadline, whatever other nodes do. Its reply says
//! what is missing.

use std::collections::BTreeMap;

use super::{Found, Oracle};
use crate::{
    events::{ClientEvent, NodeEvent},
    plan::Plan,
    world::World,
};

/// Time within which keepalive detects a connection that died in a disturbance, and the client reconnects.
const RECONNECTED_MS: u64 = 8_000;

/// A node answers this long before the deadline. In most plans request and answer take less time on the network.
const RESERVE_MS: u64 = 25;

/// Deadlines that are kept.
pub(super) struct Deadlines {
    /// Whether an answer that is sent in time arrives in time.
    is_fast: bool,
    /// Since when nodes run, by position.
    running: BTreeMap<usize, u64>,
    /// Requests that nodes left unanswered although they had been running for a while. The state of the links
    /// decides.
    pending: Vec<PendingCheck>,
    now_ms: u64,
}

struct PendingCheck {
    client: usize,
    node: usize,
    runs_since_ms: u64,
    called_ms: u64,
    returned_ms: u64,
}

impl Deadlines {
    pub(super) fn new(plan: &Plan) -> Self {
        let is_fast = 2 * plan.latency_ms.1 < RESERVE_MS;
        Self { is_fast, running: BTreeMap::new(), pending: Vec::new(), now_ms: 0 }
    }
}

impl Oracle for Deadlines {
    fn name(&self) -> &'static str {
        "deadlines"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        let ClientEvent::Unanswered { client, node, called_ms, returned_ms } = *event else { return Ok(()) };
        let Some(runs_since_ms) = self.running.get(&node).copied() else { return Ok(()) };
        if self.is_fast && runs_since_ms + RECONNECTED_MS < called_ms {
            self.pending.push(PendingCheck { client, node, runs_since_ms, called_ms, returned_ms });
        }
        Ok(())
    }

    fn node_event(&mut self, node: usize, event: &NodeEvent) -> Found {
        match event {
            NodeEvent::Started { .. } => drop(self.running.insert(node, self.now_ms)),
            NodeEvent::Ended(_) | NodeEvent::Crashed(_) | NodeEvent::DiskLost | NodeEvent::Removed => {
                self.running.remove(&node);
            }
            NodeEvent::Copied(_) => {}
        }
        Ok(())
    }

    fn tick(&mut self, world: &World) -> Found {
        self.now_ms = world.now_ms();
        for PendingCheck { client, node, runs_since_ms, called_ms, returned_ms } in self.pending.drain(..) {
            let sound_ms = world.link_sound_since_ms(client, node);
            // A node that has to stop accepts no connections. Calls then queue at the client, which tries them one
            // after the other.
            let has_failed = world.serving().any(|(at, one)| at == node && one.host().fatal().borrow().is_some());
            let stops = has_failed || world.slots().any(|slot| slot.position == node && slot.is_stopping());
            if sound_ms + RECONNECTED_MS < called_ms && !stops {
                let client = client + 1;
                let node = node + 1;
                return Err(format!(
                    "node-{node}, running since {runs_since_ms} ms, received a request of client-{client} at \
                     {called_ms} ms and did not answer by the deadline, at {returned_ms} ms; their connection has been \
                     undisturbed since {sound_ms} ms"
                ));
            }
        }
        Ok(())
    }
}
