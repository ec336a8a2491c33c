//! Clusters of three and five nodes beside one node. On one machine more processes cost more by themselves: they take turns
//! and lose their caches. Two more comparisons leave that out: with as many single nodes, each a cluster of its own, and with
//! requests for only one node of the cluster, while the time of all counts.

use std::time::Duration;

use super::{
    Args,
    cluster::{Cluster, Setup},
    figures::{Figure, Row},
    scores::{AWAKE_AFTER, Scored, connect, requests, with_slots},
};

/// Placements that a request asks for; none: scores only.
const SLOTS: [u32; 2] = [0, 5];

/// Clusters are started for each measurement: idle nodes would take part of the machine.
pub(crate) async fn compare(args: &Args) -> anyhow::Result<Vec<Row>> {
    let rows_of = |nodes| {
        let beside = [
            "beside one node".into(),
            format!("beside {nodes} single nodes"),
            "with one asked, beside one node".into(),
        ];
        beside.map(|beside: String| {
            SLOTS.map(|slots| Row::new(format!("a cluster of {nodes} {beside}, {slots} placements")))
        })
    };
    let mut rows = [3, 5].map(|nodes| (nodes, rows_of(nodes)));
    for _ in 0..args.rounds {
        let one = Running::start(args, 1, 1).await?.measure(args).await?;
        for (nodes, rows) in &mut rows {
            let mut cluster = Running::start(args, 1, *nodes).await?;
            let together = cluster.measure(args).await?;
            cluster.ask_one()?;
            let one_asked = cluster.measure(args).await?;
            drop(cluster);
            let apart = Running::start(args, *nodes, 1).await?.measure(args).await?;
            for (rows, (ours, theirs)) in rows.iter_mut().zip([(together, one), (together, apart), (one_asked, one)]) {
                rows.iter_mut().enumerate().for_each(|(at, row)| row.add(ours[at], theirs[at]));
            }
        }
    }
    Ok(rows.into_iter().flat_map(|(_, rows)| rows).flatten().collect())
}

/// Clusters whose campaigns are awake.
struct Running {
    clusters: Vec<Cluster>,
    scored: Scored,
    /// Nodes that get requests. Each has as many clients as a single one: what a request costs depends on how many come
    /// together.
    asked: usize,
}

impl Running {
    async fn start(args: &Args, clusters: usize, nodes: usize) -> anyhow::Result<Self> {
        let asked = clusters * nodes;
        let start = |_| Cluster::start(Setup::new(andante_testkit::optimised_program(), nodes, 16));
        let clusters: Vec<Cluster> = (0..clusters).map(start).collect();
        let mut scored = Scored { channels: Vec::new(), pids: Vec::new() };
        for cluster in &clusters {
            cluster.until_healthy();
            let Scored { channels, pids } = Scored::with_campaigns(cluster).await?;
            scored.channels.extend(channels);
            scored.pids.extend(pids);
        }
        scored.measure(&requests(&with_slots(SLOTS[1])), args.clients * asked, AWAKE_AFTER).await?;
        Ok(Self { clusters, scored, asked })
    }

    fn ask_one(&mut self) -> anyhow::Result<()> {
        (self.scored.channels, self.asked) = (connect(&self.clusters[0].addresses()[..1])?, 1);
        Ok(())
    }

    async fn measure(&self, args: &Args) -> anyhow::Result<[Figure; 2]> {
        let (clients, length) = (args.clients * self.asked, Duration::from_secs(args.seconds.into()));
        let scores = self.scored.measure(&requests(&with_slots(SLOTS[0])), clients, length).await?;
        let placements = self.scored.measure(&requests(&with_slots(SLOTS[1])), clients, length).await?;
        Ok([scores, placements])
    }
}
