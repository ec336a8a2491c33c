//! `andante cluster` status, nodes, shards.

use std::{collections::BTreeSet, process::ExitCode, time::Duration};

use andante_api::v1::{ClusterHealth, GetClusterStatusResponse, Load, NodeStatus, Remark};
use andante_base::finding::Kind;
use andante_client::{CallError, Client};
use andante_status::RECOVER;
use andante_ui_shared::{
    connect::Common,
    failure::{DEGRADED, SHARDS_UNAVAILABLE},
    json,
    look::{mb, table},
    output::Output,
    status::{
        FUNNEL_HEADERS, Reach, archive, catalog, cordoned, directory_duty, funnel, leader, probe, remarks, replicas,
        surplus_reports, with_shards,
    },
    typed,
};
use comfy_table::Table;
use futures::{StreamExt as _, stream::FuturesUnordered};

use super::strangers::Clusters;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Repeat the status until you press Ctrl-C. The exit code is that of the last status shown.
    #[arg(long)]
    watch: bool,
    /// Time between updates with --watch, from 1s to 60s. A number without a unit means milliseconds.
    #[arg(long = "every", value_name = "TIME")]
    #[arg(default_value_t = 2_000, value_parser = typed::milliseconds_within::<1_000, 60_000>)]
    every_ms: u64,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(super) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let clients = args.common.clients()?;
    let mut interrupt = std::pin::pin!(super::node::signal());
    let mut exit;
    loop {
        match ask_all(&clients, &args.common.addresses()).await {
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

/// The status of the cluster to which most addresses belong. There is one client for each address.
pub(super) async fn ask_all(clients: &[Client], addresses: &[String]) -> Result<GetClusterStatusResponse, CallError> {
    let clusters = Clusters::ask(clients).await;
    let members = clients.iter().enumerate().filter(|(position, _)| !clusters.is_stranger(*position));
    let mut status = ask_members(members.map(|(_, client)| client).collect()).await?;
    clusters.add_to(&mut status, addresses);
    Ok(status)
}

/// Asks all clients at once, and returns the first status in which every shard answers. A node that is cut off from the
/// others cannot tell that from their failure, so "unavailable" is returned only after all have answered.
async fn ask_members(clients: Vec<&Client>) -> Result<GetClusterStatusResponse, CallError> {
    let mut answers: FuturesUnordered<_> = clients.into_iter().map(Client::cluster_status).collect();
    let mut unavailable = Vec::new();
    let mut errors = Vec::new();
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(status) if status.health() != ClusterHealth::Unavailable => return Ok(status),
            Ok(status) => unavailable.push(status),
            Err(error) => errors.push(error),
        }
    }
    // An error such as an invalid token is more useful than "connection refused", so it is sorted last and returned.
    errors.sort_by_key(|error| !error.transient());
    merged(unavailable).ok_or_else(|| errors.pop().expect("there is at least one address"))
}

/// Returns the status of the node that reaches the most nodes, completed with what the others say about their own
/// links. It suggests no recovery if a majority has answered to anybody.
fn merged(statuses: Vec<GetClusterStatusResponse>) -> Option<GetClusterStatusResponse> {
    let answering =
        |status: &GetClusterStatusResponse| with_shards(&status.nodes).filter(|node| node.error.is_empty()).count();
    let mut best = statuses.iter().max_by_key(|status| answering(status))?.clone();
    let others: Vec<&NodeStatus> = statuses
        .iter()
        .flat_map(|status| &status.nodes)
        .filter(|node| node.error.is_empty() && !node.serve_only)
        .collect();
    for node in best.nodes.iter_mut().filter(|node| !node.error.is_empty()) {
        if let Some(own) = others.iter().find(|own| own.node_id == node.node_id) {
            node.links.clone_from(&own.links);
            node.error = "it answers you, but not the other nodes".to_owned();
        }
    }
    if 2 * others.iter().map(|node| node.node_id).collect::<BTreeSet<_>>().len() > with_shards(&best.nodes).count() {
        let text =
            "most nodes are running, but they cannot reach each other. Repair the network between them".to_owned();
        for trouble in best.troubles.iter_mut().filter(|trouble| trouble.command == RECOVER) {
            *trouble = Kind::LinkBroken.remark(text.clone(), "");
        }
    }
    Some(best)
}

fn exit_code(health: ClusterHealth) -> ExitCode {
    match health {
        ClusterHealth::Healthy => ExitCode::SUCCESS,
        ClusterHealth::Degraded => ExitCode::from(DEGRADED),
        ClusterHealth::Unavailable | ClusterHealth::Unspecified => ExitCode::from(SHARDS_UNAVAILABLE),
    }
}

pub(super) async fn nodes(common: &Common) -> anyhow::Result<ExitCode> {
    let status = ask_all(&common.clients()?, &common.addresses()).await?;
    Output::new(common.json).result(&status.nodes, |_| node_table(&status, true).to_string())?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn shards(common: &Common) -> anyhow::Result<ExitCode> {
    let status = ask_all(&common.clients()?, &common.addresses()).await?;
    Output::new(common.json).result(&status.shards, |_| shard_table(&status, true).to_string())?;
    Ok(ExitCode::SUCCESS)
}

fn describe(status: &GetClusterStatusResponse) -> String {
    let nodes = node_table(status, false);
    let shards = shard_table(status, false);
    let links = link_table(&status.nodes).map(|table| format!("{table}\n")).unwrap_or_default();
    let mut funnels = table(FUNNEL_HEADERS);
    for (surface, counts) in status.funnels.iter().map(funnel) {
        funnels.add_row(std::iter::once(surface.to_owned()).chain(counts.map(|count| count.to_string())));
    }
    let surplus = surplus_reports(status).map(|line| format!("{line}\n")).unwrap_or_default();
    let funnels = if funnels.is_empty() { String::new() } else { format!("{funnels}\n{surplus}") };
    let mut costs = table(["surface", "listener cost", "limit", "displaced share", "effect"]);
    costs.add_rows(status.listener_costs.iter().map(andante_ui_shared::status::listener_cost));
    let costs = if costs.is_empty() { String::new() } else { format!("{costs}\n") };
    let unspent = andante_ui_shared::status::unspent(status).map(|line| format!("{line}\n")).unwrap_or_default();
    let backups: String =
        status.backups.iter().map(|backup| format!("backups in {}: {}\n", backup.target, archive(backup))).collect();
    // Scripts take the verdict of a cluster without problems from the last line.
    let verdict = format!(
        "{nodes}\n{links}{shards}\n{funnels}{costs}{unspent}{backups}{}: {}",
        json::name(status.health()),
        status.verdict
    );
    status.troubles.iter().chain(&status.notes).fold(verdict, |said, Remark { text, command, .. }| {
        let next = if command.is_empty() { String::new() } else { format!("\nnext: {command}") };
        format!("{said}\n{text}{next}")
    })
}

/// Shows who reaches whom. Returns `None` if all links that the nodes report are direct.
fn link_table(nodes: &[NodeStatus]) -> Option<Table> {
    nodes.iter().flat_map(|node| &node.links).find(|link| !link.up || link.via_node_id != 0)?;
    let header = with_shards(nodes).map(|node| format!("reaches {}", node.node_id));
    let mut table = table(std::iter::once("node".to_owned()).chain(header).collect::<Vec<_>>());
    for from in with_shards(nodes) {
        let cell = |to: &NodeStatus| match Reach::of(from, to) {
            Reach::Itself => "-".to_owned(),
            Reach::Unknown => "unknown".to_owned(),
            Reach::Broken => "NO".to_owned(),
            Reach::Through(node) => format!("through {node}"),
            Reach::Direct => "yes".to_owned(),
        };
        table.add_row(std::iter::once(from.node_id.to_string()).chain(with_shards(nodes).map(cell)));
    }
    Some(table)
}

/// The headers of the columns of loads. Scores stay with the node that clients send them to, and leader work moves with
/// a shard's leadership.
const NODE_LOAD: [&str; 3] = ["scores/s", "leader work/s", "MB"];
const SHARD_LOAD: [&str; 4] = ["candidates/s", "writes/s", "leader work/s", "MB"];
const UNKNOWN: &str = "-";

fn node_load(node: &NodeStatus) -> [String; 3] {
    let work = node.load.map(|load| load.leader_work_per_second.to_string());
    let size = node.load.map(|load| mb(load.bytes));
    [node.scores_per_second.map(|scores| scores.to_string()), work, size]
        .map(|known| known.unwrap_or_else(|| UNKNOWN.into()))
}

fn shard_load(load: Option<Load>) -> [String; 4] {
    let Some(Load { candidates_per_second, writes_per_second, leader_work_per_second, bytes }) = load else {
        return [UNKNOWN; 4].map(str::to_owned);
    };
    [candidates_per_second.to_string(), writes_per_second.to_string(), leader_work_per_second.to_string(), mb(bytes)]
}

fn node_table(cluster: &GetClusterStatusResponse, has_loads: bool) -> Table {
    // Most clusters have no zones.
    let has_zones = cluster.nodes.iter().any(|node| !node.zone.is_empty());
    let row = |cells: [String; 6], zone: &str, load: [String; 3]| {
        let mut cells = Vec::from(cells);
        if has_loads {
            cells.splice(4..4, load);
        }
        if has_zones {
            cells.insert(2, zone.to_owned());
        }
        cells
    };
    let header = ["node", "address", "leads", "replicas", "catalog", "status"].map(str::to_owned);
    let mut table = table(row(header, "zone", NODE_LOAD.map(str::to_owned)));
    for node in &cluster.nodes {
        let mut status = if node.error.is_empty() { "up".to_owned() } else { format!("DOWN: {}", node.error) };
        if node.serve_only {
            status.push_str(", serve-only");
        }
        if let Some(duty) = directory_duty(node, cluster) {
            status = format!("{status}, {duty}");
        }
        for flaw in &node.flaws {
            status = format!("{status}, {flaw}");
        }
        if let Some(cordon) = &node.cordon {
            status = format!("{status}, {}", cordoned(cordon));
        }
        let [leads, replicas] = [node.leads.to_string(), node.replicas.to_string()];
        let cells = [node.node_id.to_string(), node.address.clone(), leads, replicas, catalog(node), status];
        table.add_row(row(cells, &node.zone, node_load(node)));
    }
    table
}

fn shard_table(status: &GetClusterStatusResponse, has_loads: bool) -> Table {
    let row = |cells: [String; 5], load: [String; 4]| {
        let mut cells = Vec::from(cells);
        if has_loads {
            cells.splice(3..3, load);
        }
        cells
    };
    let header = ["shard", "leader", "replicas (entries behind)", "probe", "remarks"].map(str::to_owned);
    let mut table = table(row(header, SHARD_LOAD.map(str::to_owned)));
    let numbered = status.shards.iter().map(|shard| (shard.shard.to_string(), shard));
    for (name, shard) in numbered.chain(status.directory.iter().map(|shard| ("directory".to_owned(), shard))) {
        let cells = [name, leader(shard), replicas(shard), probe(shard), remarks(shard)];
        table.add_row(row(cells, shard_load(shard.load)));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::{Cordon, Funnel, ReplicaStatus, ShardStatus};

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
            load: Some(Load {
                candidates_per_second: 1_200,
                writes_per_second: 34,
                leader_work_per_second: 60,
                bytes: 5_000_000,
            }),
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
        let remark =
            |text: &str, command: &str| Remark { text: text.into(), command: command.into(), kind: String::new() };
        GetClusterStatusResponse {
            health: ClusterHealth::Degraded.into(),
            verdict: "every shard answers, but node 3 does not answer; survives no further failure".into(),
            nodes: vec![node, full],
            shards: vec![shard],
            troubles: vec![
                remark("node 3 (c:7402) does not answer", "andante cluster replace 3"),
                remark("the state store of node 2 hangs: restart the node", ""),
            ],
            funnels: vec![Funnel { surface: "radio".into(), requests: 600, billed_plays: 387, ..Default::default() }],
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
            "billed plays",
            "387",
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
    fn tables_of_nodes_or_shards_alone_show_their_load() {
        let status = status();
        let cells = |table: Table| table.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        let shards = cells(shard_table(&status, true));
        assert!(shards.contains(" 1200 34 60 5.0 "), "{shards}");
        let nodes = cells(node_table(&status, true));
        assert!(nodes.contains(" - - - "), "{nodes}");
        let busy = NodeStatus { scores_per_second: Some(900), load: status.shards[0].load, ..Default::default() };
        assert_eq!(node_load(&busy), ["900", "60", "5.0"]);
    }

    #[test]
    fn no_recovery_is_suggested_if_most_nodes_answer_although_they_do_not_reach_each_other() {
        let alone = |own: u64| {
            let error = |node_id| if node_id == own { String::new() } else { "no link".to_owned() };
            let node = |node_id| NodeStatus { node_id, error: error(node_id), ..Default::default() };
            let troubles = vec![Kind::MajorityLost.remark("recover", RECOVER)];
            GetClusterStatusResponse { nodes: (1..=3).map(node).collect(), troubles, ..Default::default() }
        };
        let command = |statuses| merged(statuses).expect("a status").troubles.remove(0).command;
        assert_eq!(command(vec![alone(1), alone(1)]), RECOVER);
        assert_eq!(command(vec![alone(1), alone(2)]), "");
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
