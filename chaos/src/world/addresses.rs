//! The nodes' peer addresses, which can change, and the addresses that an operator gives each node for finding the
//! others.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::dice::Dice;

const FIRST_PORT: u16 = 7500;
/// Each node uses one of this many ports. They are few, so that a node sometimes returns to an earlier address.
const PORTS: u16 = 3;

/// The addresses of the nodes that the plan counts. A process reads them once, when it starts. Any further node keeps its
/// port, and is given all of them.
#[derive(Debug)]
pub struct Addresses(Mutex<Vec<Entry>>);

#[derive(Debug)]
struct Entry {
    host: Arc<str>,
    port: u16,
    hints: Hints,
}

/// The addresses in a node's `join` setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hints {
    /// Those of all other nodes.
    All,
    /// Only that of the previous node. The first node has none.
    Previous,
}

impl Addresses {
    /// The addresses of a new cluster. The first node gets no hints, so it forms the cluster and the others join it.
    pub fn new(hosts: &[Arc<str>]) -> Self {
        let entry = |(node, host): (usize, &Arc<str>)| Entry {
            host: host.clone(),
            port: FIRST_PORT,
            hints: if node == 0 { Hints::Previous } else { Hints::All },
        };
        Self(Mutex::new(hosts.iter().enumerate().map(entry).collect()))
    }

    /// The port on which a node listens for its peers.
    pub fn port(&self, node: usize) -> u16 {
        self.0.lock().get(node).map_or(FIRST_PORT, |entry| entry.port)
    }

    /// Gives a node another port.
    pub fn change_port(&self, node: usize, dice: &Dice) {
        let step = 1 + dice.below(usize::from(PORTS - 1)) as u16;
        let port = &mut self.0.lock()[node].port;
        *port = FIRST_PORT + (*port - FIRST_PORT + step) % PORTS;
    }

    /// Chooses the hints for a node's next starts.
    pub fn set_hints(&self, node: usize, hints: Hints) {
        if let Some(entry) = self.0.lock().get_mut(node) {
            entry.hints = hints;
        }
    }

    /// The addresses for a node's `join` setting. `None` means that the node does not have this setting.
    pub fn join(&self, node: usize) -> Option<Vec<String>> {
        let entries = self.0.lock();
        let address = |other: usize| format!("{}:{}", entries[other].host, entries[other].port);
        match entries.get(node).map_or(Hints::All, |entry| entry.hints) {
            Hints::All => Some((0..entries.len()).filter(|other| *other != node).map(address).collect()),
            Hints::Previous => node.checked_sub(1).map(|previous| vec![address(previous)]),
        }
    }
}
