//! One process for each node. One that starts with a copy of a node's disks is refused, and has voted for nobody and
//! acknowledged nothing. A node whose data is lost comes back as a new one: it has forgotten its votes.

use std::collections::{BTreeMap, BTreeSet};

use andante_cluster::NodeId;

use super::{Found, Oracle};
use crate::events::{Copied, NodeEvent};

/// Who is who.
#[derive(Default)]
pub(super) struct Identities {
    /// The id of the node whose data is on each machine's disks, by position.
    ids: BTreeMap<usize, NodeId>,
    /// The ids whose latest data is lost.
    lost: BTreeSet<NodeId>,
}

impl Oracle for Identities {
    fn name(&self) -> &'static str {
        "identities"
    }

    fn node_event(&mut self, node: usize, event: &NodeEvent) -> Found {
        let name = node + 1;
        match event {
            NodeEvent::Started { node_id, .. } => {
                if self.lost.contains(node_id) {
                    return Err(format!("node-{name} runs as node {node_id}, whose latest data is lost"));
                }
                if let Some((other, _)) = self.ids.iter().find(|(at, id)| **at != node && *id == node_id) {
                    return Err(format!("node-{name} and node-{} both run as node {node_id}", other + 1));
                }
                self.ids.insert(node, *node_id);
                Ok(())
            }
            NodeEvent::DiskLost | NodeEvent::Removed => {
                self.lost.extend(self.ids.remove(&node));
                Ok(())
            }
            NodeEvent::Copied(Copied::Refused(_)) | NodeEvent::Ended(_) | NodeEvent::Crashed(_) => Ok(()),
            NodeEvent::Copied(_) => Err(format!("node-{name}: {event}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use andante_cluster::GroupId;

    use super::*;

    #[test]
    fn each_identity_has_one_machine_and_ends_with_its_data() {
        let started = |node_id| NodeEvent::Started { node_id, boot_id: 1 };
        let mut oracle = Identities::default();
        for (node, event, holds, what) in [
            (0, started(1), true, "it starts"),
            (0, started(1), true, "it starts again"),
            (1, started(1), false, "another machine has its disks"),
            (1, started(2), true, "another node"),
            (1, NodeEvent::DiskLost, true, "its disks are lost"),
            (1, started(2), false, "it has forgotten its votes"),
            (1, started(3), true, "it has joined as a new one"),
            (0, NodeEvent::Copied(Copied::Refused("why".to_owned())), true, "a clone was refused"),
            (0, NodeEvent::Copied(Copied::Wrote(GroupId(1))), false, "a clone has voted"),
        ] {
            assert_eq!(oracle.node_event(node, &event).is_ok(), holds, "{what}");
        }
    }
}
