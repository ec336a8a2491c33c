//! The state of nodes and shards in words.

use super::{
    look::{counted, percent},
    time,
};
use andante_api::v1::{
    BackupStatus, Cordon, Funnel, GetClusterStatusResponse, NodeStatus, ReplicaStatus, ShardStatus, SurfaceCost,
};
use andante_formats::value::money_text;
use andante_status::{by, operation::because};

/// How one node reaches another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Both ends are the same node.
    Itself,
    /// The node has not reported this link.
    Unknown,
    /// The nodes do not reach each other.
    Broken,
    /// The node with this id relays their messages.
    Through(u64),
    /// The nodes are connected to each other.
    Direct,
}

impl Reach {
    /// The link as the first node reports it.
    pub fn of(from: &NodeStatus, to: &NodeStatus) -> Self {
        match from.links.iter().find(|link| link.node_id == to.node_id) {
            _ if from.node_id == to.node_id => Self::Itself,
            None => Self::Unknown,
            Some(link) if !link.up => Self::Broken,
            Some(link) if link.via_node_id != 0 => Self::Through(link.via_node_id),
            Some(_) => Self::Direct,
        }
    }
}

/// The nodes that can hold shards.
pub fn with_shards(nodes: &[NodeStatus]) -> impl Iterator<Item = &NodeStatus> {
    nodes.iter().filter(|node| !node.serve_only)
}

/// How current a node's catalog is, for a table.
pub fn catalog(node: &NodeStatus) -> String {
    match node.catalog_shards_behind {
        _ if !node.error.is_empty() => "unknown".to_owned(),
        0 => "in sync".to_owned(),
        // Without a leader, nobody knows by how much.
        shards if node.catalog_lag_entries == 0 => format!("behind on {}", counted(u64::from(shards), "shard")),
        shards => {
            let shards = counted(u64::from(shards), "shard");
            format!("behind on {shards}, by up to {} log entries", node.catalog_lag_entries)
        }
    }
}

/// Who has cordoned a node, until when and why.
pub fn cordoned(cordon: &Cordon) -> String {
    let until = if cordon.until_ms == 0 { String::new() } else { format!(" until {}", time::show(cordon.until_ms)) };
    let state = if cordon.maintenance { "put into maintenance" } else { "cordoned" };
    format!("{state} by {}{until}{}", by(&cordon.owner), because(&cordon.reason))
}

/// What a node without replicas still does for the directory. Such a node would otherwise look as if it held nothing.
pub fn directory_duty(node: &NodeStatus, status: &GetClusterStatusResponse) -> Option<&'static str> {
    let directory = status.directory.as_ref().filter(|_| node.replicas == 0)?;
    if directory.leader == node.node_id {
        return Some("leads the directory");
    }
    let votes = directory.replicas.iter().any(|replica| replica.node_id == node.node_id && replica.voter);
    votes.then_some("votes for the directory")
}

/// A surface's name, its listener cost, its limit, its displaced share, and the effect of the limits.
pub fn listener_cost(surface: &SurfaceCost) -> [String; 5] {
    let opt_ins = (surface.opt_in_ceiling > 0.0).then(|| {
        format!("opt-ins use {} with a boost of {:.3}", percent::<2>(surface.opt_in_cost), surface.opt_in_ceiling)
    });
    let effect = match (surface.limit > 0.0, surface.is_limiting, opt_ins) {
        (false, ..) => String::new(),
        (true, false, opt_ins) => opt_ins.unwrap_or_else(|| "not reached".into()),
        (true, true, None) => "lowers boosts".into(),
        (true, true, Some(opt_ins)) => format!("lowers boosts, and {opt_ins}"),
    };
    let effect = match &*surface.binding_limit {
        limit if !limit.is_empty() && (surface.is_limiting || surface.opt_in_ceiling > 0.0) => {
            format!("{limit} binds: {effect}")
        }
        _ => effect,
    };
    let limit = if surface.limit > 0.0 { percent::<2>(surface.limit) } else { "none".into() };
    let mut cost = percent::<2>(surface.cost);
    if !surface.model_costs.is_empty() {
        let models = surface.model_costs.iter().map(|(model, cost)| format!("{model:?}: {}", percent::<2>(*cost)));
        cost += &format!(" ({})", Vec::from_iter(models).join(", "));
    }
    [surface.surface.clone(), cost, limit, percent::<0>(surface.displaced_share), effect]
}

/// The headers of the funnel's table.
pub const FUNNEL_HEADERS: [&str; 7] = [
    "last ten minutes",
    "requests",
    "valid requests",
    "candidates with a campaign",
    "placements",
    "reports",
    "billed plays",
];

/// Why a surface has more reports than placements, if one has.
pub fn surplus_reports(status: &GetClusterStatusResponse) -> Option<&'static str> {
    let why =
        "reports exceed placements, because they also count for earlier placements and for those of missing nodes";
    status.funnels.iter().any(|funnel| funnel.reports > funnel.placements).then_some(why)
}

/// A surface's name and the counts of its steps.
pub fn funnel(funnel: &Funnel) -> (&str, [u64; 6]) {
    let Funnel { ref surface, requests, valid_requests, candidates, placements, reports, billed_plays } = *funnel;
    (surface, [requests, valid_requests, candidates, placements, reports, billed_plays])
}

/// How much of the booked budgets is projected to stay unspent, if any.
pub fn unspent(status: &GetClusterStatusResponse) -> Option<String> {
    const CENT_MICROS: u64 = 10_000;
    let [unspent, booked] =
        [status.unspent_micros, status.booked_micros].map(|micros| money_text(micros / CENT_MICROS * CENT_MICROS));
    let share = percent::<0>(status.unspent_micros as f64 / status.booked_micros.max(1) as f64);
    (status.unspent_micros >= CENT_MICROS)
        .then(|| format!("at least {unspent} of the booked {booked} ({share}) is projected to stay unspent"))
}

/// Says how far the archive of a schedule is behind.
pub fn archive(backup: &BackupStatus) -> String {
    match backup.archived_ms {
        0 => "there is no archive, so a restore lacks everything since the latest backup".to_owned(),
        _ => format!("the archive is {} behind", time::length(backup.archive_lag_ms.next_multiple_of(1_000))),
    }
}

/// A shard's leader, for a table.
pub fn leader(shard: &ShardStatus) -> String {
    if shard.leader == 0 { "none".to_owned() } else { format!("{} (term {})", shard.leader, shard.term) }
}

/// The nodes with a shard's replicas, for a table.
pub fn replicas(shard: &ShardStatus) -> String {
    let replica = |replica: &ReplicaStatus| {
        let lag = match replica {
            ReplicaStatus { stuck: true, lag_entries, .. } => format!("{lag_entries}, stuck"),
            ReplicaStatus { follows: true, lag_entries, .. } => lag_entries.to_string(),
            _ => "no reply".to_owned(),
        };
        let learner = if replica.voter { "" } else { ", learner" };
        format!("{} ({lag}{learner})", replica.node_id)
    };
    shard.replicas.iter().map(replica).collect::<Vec<_>>().join(" ")
}

/// The result of a shard's trial write, for a table.
pub fn probe(shard: &ShardStatus) -> String {
    if shard.probe_error.is_empty() {
        format!("{:.1} ms", shard.probe_micros as f64 / 1_000.0)
    } else {
        format!("FAILED: {}", shard.probe_error)
    }
}

/// What is unusual about a shard, for a table.
pub fn remarks(shard: &ShardStatus) -> String {
    let mut remarks = Vec::new();
    if shard.under_replicated {
        remarks.push("under-replicated".to_owned());
    }
    // The second of two nodes only copies.
    let is_pair = shard.target.len() == 2;
    let is_there =
        |node: &u64| shard.replicas.iter().any(|replica| (replica.voter || is_pair) && replica.node_id == *node);
    if shard.leader == 0 && !shard.target.is_empty() {
        // Only a leader says where the shard is.
        remarks.push(format!("assigned to nodes {:?}", shard.target));
    } else if !shard.target.iter().all(is_there) {
        remarks.push(format!("moving to nodes {:?}", shard.target));
    }
    if shard.operation_id != 0 {
        remarks.push(format!("operation {}", shard.operation_id));
    }
    remarks.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_does_not_get_on_and_one_that_only_copies_are_told_apart() {
        let replica = |node_id, voter, stuck: bool| ReplicaStatus {
            node_id,
            voter,
            lag_entries: 7,
            follows: !stuck,
            stuck,
            unfit: false,
        };
        let of = |replicas, target| ShardStatus { leader: 1, replicas, target, ..Default::default() };
        let shown = |shard: &ShardStatus| (replicas(shard), remarks(shard));
        let stuck = of(vec![replica(1, true, false), replica(2, true, true)], vec![1, 2, 3]);
        assert_eq!(shown(&stuck), ("1 (7) 2 (7, stuck)".to_owned(), "moving to nodes [1, 2, 3]".to_owned()));
        let pair = of(vec![replica(1, true, false), replica(2, false, false)], vec![1, 2]);
        assert_eq!(shown(&pair), ("1 (7) 2 (7, learner)".to_owned(), String::new()));
    }
}
