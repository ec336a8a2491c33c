//! How the cost of a request grows with campaigns that it has little to do with. Each program runs a small node and a
//! large one, which take turns.

use std::{path::Path, time::Instant};

use andante_api::v1::{
    BuildSlateRequest, CampaignSpec, ImportCampaignsRequest, campaign_service_client::CampaignServiceClient,
};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::{bench::Mix, load::Flow};
use anyhow::ensure;

use super::{
    Args,
    cluster::Cluster,
    figures::{Figure, Meter, Row},
    scores::{SLATE_LENGTH, Scored, mix},
    turns,
};

const FLIGHT_MS: u64 = 30 * 24 * 3_600_000;
/// The campaigns that all have the same ten tracks.
const CROWDS: [usize; 2] = [100, 1_000];
const CROWDED_TRACKS: usize = 10;

struct Node {
    scored: Scored,
    _cluster: Cluster,
}

impl Node {
    async fn start(program: &Path, specs: Vec<CampaignSpec>) -> anyhow::Result<Self> {
        let cluster = turns::node(program);
        let scored = Scored::new(&cluster.addresses(), cluster.members[0].pid().into_iter().collect())?;
        let rows = specs.into_iter().map(|spec| ImportCampaignsRequest { spec: Some(spec), ..Default::default() });
        let mut client = CampaignServiceClient::new(scored.channels[0].clone());
        let imported = client.import_campaigns(tokio_stream::iter(rows)).await?.into_inner();
        ensure!(imported.failed == 0, "{:?}", imported.failures.first());
        Ok(Self { scored, _cluster: cluster })
    }
}

fn specs(campaigns: usize, name: &str) -> Vec<CampaignSpec> {
    Mix { campaigns, name: name.into(), ..mix(Flow::Scores) }.specs(SystemClock::default().now_ms() + FLIGHT_MS)
}

/// Sends one call after the other to each node in turn, after a round of warm-up. The small node is the baseline.
async fn compare(
    args: &Args,
    what: String,
    nodes: &[Node],
    call: impl AsyncFn(&Scored) -> anyhow::Result<()>,
) -> anyhow::Result<Row> {
    let mut row = Row::new(what);
    for round in 0..=args.rounds {
        let mut figures: Vec<Figure> = Vec::new();
        for Node { scored, .. } in nodes {
            let meter = Meter::start(&scored.pids);
            let started = Instant::now();
            let mut calls = 0;
            while started.elapsed().as_secs() < args.seconds.into() {
                call(scored).await?;
                calls += 1;
            }
            figures.push(meter.stop(calls));
        }
        if round > 0 {
            row.add(figures[1], figures[0]);
        }
    }
    Ok(row)
}

/// A request for scores whose tracks have ten times as many campaigns.
pub(crate) async fn crowded(args: &Args) -> anyhow::Result<Vec<Row>> {
    let track_ids: Vec<String> = (0..CROWDED_TRACKS).map(|track| format!("hit-{track}")).collect();
    let request = BuildSlateRequest {
        // The crowded tracks just miss the slate.
        track_ids: (0..SLATE_LENGTH).map(|rank| format!("organic-{rank}")).chain(track_ids.clone()).collect(),
        relevances: [vec![1.0; SLATE_LENGTH as usize], vec![0.99; CROWDED_TRACKS]].concat(),
        ..mix(Flow::Scores).request(0)
    };
    let mut rows = Vec::new();
    for program in &args.programs {
        let mut nodes = Vec::new();
        for campaigns in CROWDS {
            let crowd = specs(campaigns, "crowd").into_iter();
            let crowd = crowd.map(|spec| CampaignSpec { track_ids: track_ids.clone(), ..spec });
            nodes.push(Node::start(program, crowd.collect()).await?);
        }
        let what = format!("5,000 campaigns on its tracks, beside 500: {}", program.display());
        rows.push(compare(args, what, &nodes, async |node| node.scores(&request).await.map(drop)).await?);
        for node in &nodes {
            let scores = node.scored.scores(&request).await?.scores;
            ensure!(scores.iter().any(|score| *score > 0.0), "no track has a score");
        }
    }
    Ok(rows)
}
