//! The one order in which plans choose the node that receives a replica or inherits a leadership.

use std::collections::BTreeMap;

use super::observed::Place;
use crate::NodeId;

type Places = BTreeMap<NodeId, Place>;

/// The candidate with the lowest rank wins. Earlier fields count more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Whether the shard would no longer survive the loss of the node's zone.
    endangers_zone: bool,
    is_unfit: bool,
    /// A receiver's neighbours in its zone. For an heir, it is 1 outside the preferred zones.
    zone_cost: usize,
    /// The node's replicas or leaderships.
    count: usize,
}

impl Rank {
    /// The rank of a node that would join the `kept` nodes of a shard that was on the nodes `before`.
    pub(super) fn of_receiver(nodes: &Places, before: &[NodeId], kept: &[NodeId], node: NodeId, count: usize) -> Self {
        let zone_cost = neighbours(nodes, kept, node);
        let is_critical = |replicas: usize| 2 * replicas >= before.len().max(kept.len() + 1);
        let was_critical = is_critical(neighbours(nodes, before, node));
        let endangers_zone = zone_cost > 0 && is_critical(zone_cost + 1) && !was_critical;
        Self { endangers_zone, is_unfit: nodes[&node].unfit.is_some(), zone_cost, count }
    }

    /// The rank of a node that has a replica, as the shard's next leader.
    pub(super) fn of_heir(place: &Place, count: usize) -> Self {
        Self { endangers_zone: false, is_unfit: place.unfit.is_some(), zone_cost: (!place.is_preferred).into(), count }
    }
}

/// The number of other nodes among these that share a node's zone.
pub(super) fn neighbours(nodes: &Places, target: &[NodeId], node: NodeId) -> usize {
    let zone = |node: &NodeId| nodes.get(node).map(|place| place.zone.as_str()).filter(|zone| !zone.is_empty());
    let own = zone(&node);
    target.iter().filter(|other| **other != node && own.is_some() && zone(other) == own).count()
}
