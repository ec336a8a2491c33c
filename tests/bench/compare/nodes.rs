//! Clusters of three and five nodes beside one node, and beside as many single nodes, each a cluster of its own. On one machine
//! more processes cost more by themselves: the second comparison shows what it costs that the nodes belong together.

use std::time::Duration;

use tokio::runtime::Runtime;

use super::{
    Args,
    cluster::{Cluster, Setup},
    figures::{Figure, Row},
    scores::{Scored, requests},
};

/// Placements that a request asks for; none: scores only.
const SLOTS: [u32; 2] = [0, 5];
/// By then all campaigns are awake, and their owners know the traffic of each node.
const AWAKE_AFTER: Duration = Duration::from_secs(5);

pub(crate) fn compare(args: &Args, runtime: &Runtime) -> anyhow::Result<Vec<Row>> {
    let row =
        |nodes, singles, slots| Row::new(format!("a cluster of {nodes} beside {singles} single, {slots} placements"));
    let mut rows = [3, 5].map(|nodes| (nodes, [1, nodes].map(|singles| SLOTS.map(|slots| row(nodes, singles, slots)))));
    for _ in 0..args.rounds {
        let one = measure(args, runtime, 1, 1)?;
        for (nodes, rows) in &mut rows {
            let together = measure(args, runtime, 1, *nodes)?;
            let apart = measure(args, runtime, *nodes, 1)?;
            for (rows, singles) in rows.iter_mut().zip([one, apart]) {
                rows.iter_mut().enumerate().for_each(|(at, row)| row.add(together[at], singles[at]));
            }
        }
    }
    Ok(rows.into_iter().flat_map(|(_, rows)| rows).flatten().collect())
}

/// Started for each measurement: idle nodes would take part of the machine. Each node has as many clients as a single one:
/// what a request costs depends on how many come together.
fn measure(args: &Args, runtime: &Runtime, clusters: usize, nodes: usize) -> anyhow::Result<[Figure; 2]> {
    let start = |_| Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), nodes, 16));
    let clusters: Vec<Cluster> = (0..clusters).map(start).collect();
    let clients = args.clients * clusters.len() * nodes;
    runtime.block_on(async {
        let mut all = Scored { channels: Vec::new(), pids: Vec::new() };
        for cluster in &clusters {
            cluster.until_healthy();
            let Scored { channels, pids } = Scored::with_campaigns(cluster).await?;
            all.channels.extend(channels);
            all.pids.extend(pids);
        }
        all.measure(&requests(SLOTS[1]), clients, AWAKE_AFTER).await?;
        let length = Duration::from_secs(args.seconds.into());
        let scores = all.measure(&requests(SLOTS[0]), clients, length).await?;
        let placements = all.measure(&requests(SLOTS[1]), clients, length).await?;
        Ok([scores, placements])
    })
}
