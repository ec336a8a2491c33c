//! `andante cluster` status, nodes, shards.

use std::{process::ExitCode, time::Duration};

use comfy_table::Table;

use super::{
    connect::Common,
    failure::{DEGRADED, SHARDS_UNAVAILABLE},
    json,
    look::{counted, mb, table},
    output::Output,
    time, typed,
};
use andante_api::v1::{ClusterHealth, GetClusterStatusResponse, Load, NodeStatus, Remark, ReplicaStatus, ShardStatus};
use andante_server::{operation::because, status::by};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Repeat the status until you press Ctrl-C. The exit code is that of the last status shown.
    #[arg(long)]
    watch: bool,
    /// Time between updates with --watch, from 1s to 60s. A number without a unit means milliseconds.
    #[arg(long, default_value_t = 2_000, value_parser = typed::milliseconds_within::<1_000, 60_000>)]
    every_ms: u64,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(super) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let client = args.common.client()?;
    let mut interrupt = std::pin::pin!(super::node::signal());
    let mut exit;
    loop {
        match client.cluster_status().await {
            Ok(status) => {
                exit = exit_code(status.health());
                if !args.watch {
                    output.result(&status, describe)?;
                } else if !output.again(&status, describe)? {
                    return Ok(ExitCode::SUCCESS);
                }
            }
            // A watch goes on until the cluster answers again.
            Err(error) if args.watch => {
                exit = ExitCode::from(SHARDS_UNAVAILABLE);
                if !output.complain(&error.into()) {
                    return Ok(ExitCode::SUCCESS);
                }
            }
            Err(error) => return Err(error.into()),
        }
        if !args.watch {
            return Ok(exit);
        }
        tokio::select! {
            _ = &mut interrupt => return Ok(exit),
            () = tokio::time::sleep(Duration::from_millis(args.every_ms)) => {}
        }
    }
}

fn exit_code(health: ClusterHealth) -> ExitCode {
    match health {
        ClusterHealth::Healthy => ExitCode::SUCCESS,
        ClusterHealth::Degraded => ExitCode::from(DEGRADED),
        ClusterHealth::Unavailable | ClusterHealth::Unspecified => ExitCode::from(SHARDS_UNAVAILABLE),
    }
}

pub(super) async fn nodes(common: &Common) -> anyhow::Result<ExitCode> {
    let status = common.client()?.cluster_status().await?;
    Output::new(common.json).result(&status.nodes, |nodes| node_table(nodes, true).to_string())?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn shards(common: &Common) -> anyhow::Result<ExitCode> {
    let status = common.client()?.cluster_status().await?;
    Output::new(common.json).result(&status.shards, |_| shard_table(&status, true).to_string())?;
    Ok(ExitCode::SUCCESS)
}

fn describe(status: &GetClusterStatusResponse) -> String {
    let (nodes, shards) = (node_table(&status.nodes, false), shard_table(status, false));
    let verdict = format!("{nodes}\n{shards}\n{}: {}", json::name(status.health()), status.verdict);
    status.troubles.iter().chain(&status.notes).fold(verdict, |said, Remark { text, command }| {
        let next = if command.is_empty() { String::new() } else { format!("\nnext: {command}") };
        format!("{said}\n{text}{next}")
    })
}

/// Header of a column of loads.
const LOAD: &str = "candidates/s, writes/s, MB";

fn load(load: Option<Load>) -> String {
    let Some(Load { candidates_per_second, writes_per_second, bytes }) = load else {
        return "not known yet".to_owned();
    };
    format!("{candidates_per_second}, {writes_per_second}, {}", mb(bytes))
}

fn node_table(nodes: &[NodeStatus], has_loads: bool) -> Table {
    // Most clusters have no zones.
    let has_zones = nodes.iter().any(|node| !node.zone.is_empty());
    let row = |cells: [String; 6], zone: &str, load: String| {
        let mut cells = Vec::from(cells);
        if has_loads {
            cells.insert(4, load);
        }
        if has_zones {
            cells.insert(2, zone.to_owned());
        }
        cells
    };
    let header = ["node", "address", "leads", "replicas", "catalog", "status"].map(str::to_owned);
    let mut table = table(row(header, "zone", LOAD.to_owned()));
    for node in nodes {
        let catalog = match node.catalog_shards_behind {
            0 => "in sync".to_owned(),
            shards => {
                let shards = counted(u64::from(shards), "shard");
                format!("behind on {shards}, by up to {} log entries", node.catalog_lag_entries)
            }
        };
        let mut status = if node.error.is_empty() { "up".to_owned() } else { format!("DOWN: {}", node.error) };
        for flaw in &node.flaws {
            status = format!("{status}, {flaw}");
        }
        if let Some(cordon) = &node.cordon {
            let why = because(&cordon.reason);
            let until =
                if cordon.until_ms == 0 { String::new() } else { format!(" until {}", time::show(cordon.until_ms)) };
            status = format!("{status}, cordoned by {}{until}{why}", by(&cordon.owner));
        }
        let [leads, replicas] = [node.leads.to_string(), node.replicas.to_string()];
        let cells = [node.node_id.to_string(), node.address.clone(), leads, replicas, catalog, status];
        table.add_row(row(cells, &node.zone, load(node.load)));
    }
    table
}

fn shard_table(status: &GetClusterStatusResponse, has_loads: bool) -> Table {
    let row = |cells: [String; 5], load: String| {
        let mut cells = Vec::from(cells);
        if has_loads {
            cells.insert(3, load);
        }
        cells
    };
    let header = ["shard", "leader", "replicas (entries behind)", "probe", "remarks"].map(str::to_owned);
    let mut table = table(row(header, LOAD.to_owned()));
    let numbered = status.shards.iter().map(|shard| (shard.shard.to_string(), shard));
    for (name, shard) in numbered.chain(status.directory.iter().map(|shard| ("directory".to_owned(), shard))) {
        let cells = [name, leader(shard), replicas(shard), probe(shard), remarks(shard)];
        table.add_row(row(cells, load(shard.load)));
    }
    table
}

fn leader(shard: &ShardStatus) -> String {
    if shard.leader == 0 { "none".to_owned() } else { format!("{} (term {})", shard.leader, shard.term) }
}

fn replicas(shard: &ShardStatus) -> String {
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

fn probe(shard: &ShardStatus) -> String {
    if shard.probe_error.is_empty() {
        format!("{:.1} ms", shard.probe_micros as f64 / 1_000.0)
    } else {
        format!("FAILED: {}", shard.probe_error)
    }
}

fn remarks(shard: &ShardStatus) -> String {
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
    use andante_api::v1::Cordon;

    fn status() -> GetClusterStatusResponse {
        let replica = |node_id, lag_entries, follows| ReplicaStatus {
            node_id,
            voter: true,
            lag_entries,
            follows,
            ..Default::default()
        };
        let shard = ShardStatus {
            leader: 1,
            term: 4,
            last_log: 120,
            replicas: vec![replica(1, 0, true), replica(2, 3, true), replica(3, 120, false)],
            target: vec![1, 2, 3],
            probe_micros: 1_234,
            under_replicated: true,
            load: Some(Load { candidates_per_second: 1_200, writes_per_second: 34, bytes: 5_000_000 }),
            ..Default::default()
        };
        let cordon = Cordon { owner: "anna".into(), reason: "new disks".into(), until_ms: 1_500, ..Default::default() };
        let node = NodeStatus {
            node_id: 3,
            address: "c:7402".into(),
            error: "connection refused".into(),
            cordon: Some(cordon),
            ..Default::default()
        };
        let full = NodeStatus { node_id: 2, flaws: vec!["disk nearly full".into()], ..Default::default() };
        let remark = |text: &str, command: &str| Remark { text: text.into(), command: command.into() };
        GetClusterStatusResponse {
            health: ClusterHealth::Degraded.into(),
            verdict: "every shard answers, but node 3 does not answer; survives no further failure".into(),
            nodes: vec![node, full],
            shards: vec![shard],
            troubles: vec![
                remark("node 3 (c:7402) does not answer", "andante cluster replace 3"),
                remark("the state store of node 2 hangs: restart the node", ""),
            ],
            notes: vec![remark("node 3 is cordoned", "andante cluster uncordon 3")],
            ..Default::default()
        }
    }

    #[test]
    fn people_see_what_is_wrong_the_verdict_and_what_comes_next() {
        let text = describe(&status());
        for part in [
            "DOWN: connection refused, cordoned by anna until 1970-01-01T00:00:01.5",
            ": new disks",
            "up, disk nearly full",
            "1 (0) 2 (3) 3 (no reply)",
            "1.2 ms",
            "under-replicated",
            "1 (term 4)",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        let (_, said) = text.split_once("\ndegraded: ").expect("a verdict");
        let lines: Vec<&str> = said.lines().collect();
        assert_eq!(
            lines,
            [
                "every shard answers, but node 3 does not answer; survives no further failure",
                "node 3 (c:7402) does not answer",
                "next: andante cluster replace 3",
                "the state store of node 2 hangs: restart the node",
                "node 3 is cordoned",
                "next: andante cluster uncordon 3",
            ]
        );
    }

    #[test]
    fn a_replica_that_does_not_get_on_and_one_that_only_copies_are_told_apart() {
        let replica =
            |node_id, voter, stuck: bool| ReplicaStatus { node_id, voter, lag_entries: 7, follows: !stuck, stuck };
        let of = |replicas, target| ShardStatus { leader: 1, replicas, target, ..Default::default() };
        let shown = |shard: &ShardStatus| (replicas(shard), remarks(shard));
        let stuck = of(vec![replica(1, true, false), replica(2, true, true)], vec![1, 2, 3]);
        assert_eq!(shown(&stuck), ("1 (7) 2 (7, stuck)".to_owned(), "moving to nodes [1, 2, 3]".to_owned()));
        let pair = of(vec![replica(1, true, false), replica(2, false, false)], vec![1, 2]);
        assert_eq!(shown(&pair), ("1 (7) 2 (7, learner)".to_owned(), String::new()));
    }

    #[test]
    fn tables_of_nodes_or_shards_alone_show_their_load() {
        let status = status();
        let shards = shard_table(&status, true).to_string();
        assert!(shards.contains("1200, 34, 5.0"), "{shards}");
        let nodes = node_table(&status.nodes, true).to_string();
        assert!(nodes.contains("not known yet"), "{nodes}");
    }

    #[test]
    fn scripts_see_the_same() {
        let json = serde_json::to_value(status()).expect("serializes");
        assert_eq!(json["health"], "degraded");
        assert_eq!(json["nodes"][0]["node"], 3);
        assert_eq!(json["nodes"][0]["up"], false);
        assert_eq!(json["shards"][0]["replicas"][2]["follows"], false);
        assert_eq!(json["shards"][0]["load"]["writes_per_second"], 34);
        assert!(json["nodes"][0]["load"].is_null());
        assert_eq!(json["directory"]["shard"], 0, "as if it were empty, if a server leaves it out");
        assert_eq!(json["troubles"][0]["command"], "andante cluster replace 3");
        assert_eq!(json["notes"][0]["text"], "node 3 is cordoned");
    }
}
