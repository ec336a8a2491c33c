//! What the loss of each zone would stop.

use andante_api::v1::{Remark, ZoneStatus};
use andante_base::finding::Kind;

use super::count_of;

/// No placement of replicas survives the loss of any one of fewer zones.
const ZONES_NEEDED: usize = 3;

/// The number of zones whose loss would stop something. Nobody expects a cluster in a single zone to survive it.
pub fn critical_zones(zones: &[ZoneStatus]) -> usize {
    zones.iter().filter(|zone| zones.len() > 1 && !zone.survives_loss).count()
}

/// Says which zones the cluster survives, and what the loss of each other one would stop.
pub(super) fn notes(zones: &[ZoneStatus]) -> Vec<Remark> {
    let safe: Vec<&str> = zones.iter().filter(|zone| zone.survives_loss).map(|zone| &*zone.zone).collect();
    let safe = (!safe.is_empty())
        .then(|| Kind::ZoneSurvived.remark(format!("the cluster survives the loss of zone {}", safe.join(" or ")), ""));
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
        Kind::ZoneCritical.remark(format!("the loss of zone {} would stop {stopped}{advice}", zone.zone), "")
    });
    safe.into_iter().chain(critical).collect()
}
