//! What the loss of each zone would stop.

use std::collections::BTreeSet;

use andante_api::v1::{Remark, ReplicaStatus, ShardStatus, ZoneStatus};
use andante_cluster::directory::Directory;

use super::{count_of, is_in_step};

/// No placement of replicas survives the loss of any one of fewer zones.
const ZONES_NEEDED: usize = 3;

/// The zones of the cluster's nodes. `root` is the status of the directory's group.
pub(super) fn of(directory: &Directory, shards: &[ShardStatus], root: &ShardStatus) -> Vec<ZoneStatus> {
    let zones: BTreeSet<&String> =
        directory.nodes.values().map(|node| &node.zone).filter(|zone| !zone.is_empty()).collect();
    let status = |zone: &String| {
        let is_outside =
            |replica: &ReplicaStatus| directory.nodes.get(&replica.node_id).is_some_and(|node| node.zone != *zone);
        let stops = |group: &&ShardStatus| {
            let voters = || group.replicas.iter().filter(|replica| replica.voter);
            2 * voters().filter(|voter| is_outside(voter) && is_in_step(voter)).count() <= voters().count()
        };
        let stopped_shards: Vec<u32> = shards.iter().filter(stops).map(|shard| shard.shard).collect();
        let stops_directory = stops(&root);
        ZoneStatus {
            zone: zone.clone(),
            survives_loss: stopped_shards.is_empty() && !stops_directory,
            stopped_shards,
            stops_directory,
        }
    };
    zones.into_iter().map(status).collect()
}

/// The number of zones whose loss would stop something. Nobody expects a cluster in a single zone to survive it.
pub(super) fn critical(zones: &[ZoneStatus]) -> usize {
    zones.iter().filter(|zone| zones.len() > 1 && !zone.survives_loss).count()
}

/// Says which zones the cluster survives, and what the loss of each other one would stop.
pub(super) fn notes(zones: &[ZoneStatus]) -> Vec<Remark> {
    let note = |text: String| Remark { text, command: String::new() };
    let safe: Vec<&str> = zones.iter().filter(|zone| zone.survives_loss).map(|zone| &*zone.zone).collect();
    let safe = (!safe.is_empty()).then(|| note(format!("the cluster survives the loss of zone {}", safe.join(" or "))));
    let critical = zones.iter().filter(|zone| !zone.survives_loss).map(|zone| {
        let shards = count_of(zone.stopped_shards.len(), "shard", "shards");
        let stopped = match (zone.stopped_shards.is_empty(), zone.stops_directory) {
            (true, _) => "the directory".to_owned(),
            (false, true) => format!("{shards} and the directory"),
            (false, false) => shards,
        };
        let advice = if zones.len() < ZONES_NEEDED {
            ". Only a cluster in three zones survives the loss of any one"
        } else {
            ""
        };
        note(format!("the loss of zone {} would stop {stopped}{advice}", zone.zone))
    });
    safe.into_iter().chain(critical).collect()
}
