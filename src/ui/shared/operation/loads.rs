//! Shows what a plan does to the load of each node, or why a rebalance has nothing to do.

use std::collections::BTreeMap;

use andante_api::v1::GetClusterStatusResponse;
use andante_cluster::placement::{load::bytes_limit, work::Busiest};

use crate::{
    look::{counted, mb, table},
    status::with_shards,
};

#[derive(Debug, Clone, Copy, Default)]
struct NodeLoad {
    leads: u64,
    replicas: u64,
    work_per_s: u64,
    bytes: u64,
}

/// The load of each node. A shard whose load is not known yet counts as empty and idle.
fn loads(status: &GetClusterStatusResponse) -> BTreeMap<u64, NodeLoad> {
    let mut loads: BTreeMap<u64, NodeLoad> =
        with_shards(&status.nodes).map(|node| (node.node_id, NodeLoad::default())).collect();
    for shard in &status.shards {
        let load = shard.load.unwrap_or_default();
        for node in &shard.target {
            let sum = loads.entry(*node).or_default();
            let leads = u64::from(*node == shard.leader);
            sum.leads += leads;
            sum.replicas += 1;
            sum.work_per_s += leads * load.leader_work_per_second;
            sum.bytes += load.bytes;
        }
    }
    loads
}

/// A table with each node's load before and after a plan.
pub fn changes(before: &GetClusterStatusResponse, after: &GetClusterStatusResponse) -> String {
    let undecided = after.shards.iter().filter(|shard| shard.leader == 0).count();
    let after = loads(after);
    let mut table = table(["node", "leads", "replicas", "leader work/s", "MB"]);
    for (node, now) in &loads(before) {
        let figures = |load: &NodeLoad| {
            [load.leads.to_string(), load.replicas.to_string(), load.work_per_s.to_string(), mb(load.bytes)]
        };
        let pairs = figures(now).into_iter().zip(figures(&after.get(node).copied().unwrap_or_default()));
        let cells = pairs.map(|(now, then)| if now == then { now } else { format!("{now} → {then}") });
        table.add_row(std::iter::once(node.to_string()).chain(cells));
    }
    match undecided {
        0 => table.to_string(),
        count => format!("{table}\nthe next leader of {} is not known yet", counted(count as u64, "shard")),
    }
}

/// Two sentences that compare the busiest and the largest node with the limits at which a rebalance acts.
pub fn thresholds(status: &GetClusterStatusResponse) -> String {
    let loads = loads(status);
    let busiest = Busiest::among(&loads.iter().map(|(node, load)| (*node, load.work_per_s)).collect());
    let Busiest { node, work, mean } = busiest;
    let sizes = || loads.values().map(|load| load.bytes);
    let limit = busiest.limit();
    let most = sizes().max().unwrap_or(0);
    let average = sizes().sum::<u64>() / loads.len().max(1) as u64;
    let beyond = |is_beyond: bool| if is_beyond { ", but no move that is allowed would help enough" } else { "" };
    format!(
        "node {node} has the most leader work, {work}/s against a mean of {mean}. A rebalance acts above {limit}{}\n\
         the largest node holds {} MB against a mean of {}. A rebalance acts above {}{}",
        beyond(busiest.is_too_busy()),
        mb(most),
        mb(average),
        mb(bytes_limit(average)),
        beyond(most > bytes_limit(average)),
    )
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{Load, NodeStatus, ShardStatus};

    use super::*;

    fn status(works: [u64; 3]) -> GetClusterStatusResponse {
        let shard = |(shard, work): (u32, u64)| ShardStatus {
            shard,
            leader: if shard == 2 { 2 } else { 1 },
            target: if shard == 2 { vec![2, 1] } else { vec![1, 2] },
            load: Some(Load { leader_work_per_second: work, bytes: 2_000_000, ..Load::default() }),
            ..ShardStatus::default()
        };
        GetClusterStatusResponse {
            nodes: (1..=3).map(|node_id| NodeStatus { node_id, ..NodeStatus::default() }).collect(),
            shards: (0..).zip(works).map(shard).collect(),
            ..GetClusterStatusResponse::default()
        }
    }

    #[test]
    fn a_plan_shows_each_load_before_and_after() {
        let before = status([50, 39, 54]);
        let mut after = before.clone();
        after.shards[1].target = vec![3, 2];
        after.shards[1].leader = 3;
        let text = changes(&before, &after);
        let rows: Vec<String> =
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        for row in ["1 2 → 1 3 → 2 89 → 50 6.0 → 4.0", "2 1 3 54 6.0", "3 0 → 1 0 → 1 0 → 39 0.0 → 2.0"]
        {
            assert!(rows.iter().any(|shown| shown.contains(row)), "{row} is not in\n{text}");
        }
    }

    #[test]
    fn nothing_to_do_names_the_threshold() {
        let calm = thresholds(&status([50, 39, 54]));
        assert!(
            calm.starts_with(
                "node 1 has the most leader work, 89/s against a mean of 47. A rebalance acts above 147\n"
            )
        );
        assert!(thresholds(&status([900, 0, 0])).contains("above 400, but no move"));
    }
}
