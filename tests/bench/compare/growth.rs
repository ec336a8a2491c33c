//! How the cost of a request grows with campaigns that it has little to do with. Each program runs a small node and a
//! large one, which take turns.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use andante_api::v1::{
    CampaignSpec, GetReportRequest, ImportCampaignsRequest, ScoreRequest,
    campaign_service_client::CampaignServiceClient,
};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::{bench::Mix, load::Flow};
use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{
    Args,
    cluster::Cluster,
    figures::{Figure, Meter, Row, median},
    scores::{Scored, mix},
    turns,
};

const FLIGHT_MS: u64 = 30 * 24 * 3_600_000;
/// The campaigns that all have the same ten tracks.
const CROWDS: [usize; 2] = [500, 5_000];
const CROWDED_TRACKS: usize = 10;
/// The campaigns of the small and of the large node, and those of the small owner beside them.
const SIZES: [usize; 2] = [2_000, 200_000];
const SMALL_OWNER: usize = 20;
/// The rate at which latency is measured. In its warm-up, most campaigns become active.
const RATE_PER_S: u32 = 2_000;
const WARM_UP_S: u32 = 40;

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
    Mix { campaigns, name: name.into(), ..mix(Flow::Offers) }.specs(SystemClock::default().now_ms() + FLIGHT_MS)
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
            let (meter, started, mut calls) = (Meter::start(&scored.pids), Instant::now(), 0);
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

/// A request for offers whose tracks have ten times as many campaigns.
pub(crate) async fn crowded(args: &Args) -> anyhow::Result<Vec<Row>> {
    let track_ids: Vec<String> = (0..CROWDED_TRACKS).map(|track| format!("hit-{track}")).collect();
    let request = ScoreRequest {
        track_ids: track_ids.clone(),
        relevances: vec![1.0; CROWDED_TRACKS],
        candidates: Vec::new(),
        ..mix(Flow::Offers).request(0)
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
        rows.push(compare(args, what, &nodes, async |node| node.reply(&request).await.map(drop)).await?);
        for node in &nodes {
            ensure!(!node.scored.reply(&request).await?.offers.is_empty(), "no campaign made an offer");
        }
    }
    Ok(rows)
}

/// The report of a small owner beside a hundred times as many other campaigns.
pub(crate) async fn small_owner(args: &Args) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for program in &args.programs {
        let mut nodes = Vec::new();
        for others in SIZES {
            let own = specs(SMALL_OWNER, "own").into_iter().map(|spec| CampaignSpec { owner: "small".into(), ..spec });
            nodes.push(Node::start(program, own.chain(specs(others, "other")).collect()).await?);
        }
        let report = async |node: &Scored| {
            let request = GetReportRequest { owner: "small".into(), ..GetReportRequest::default() };
            let mut parts =
                CampaignServiceClient::new(node.channels[0].clone()).get_report(request).await?.into_inner();
            let mut rows = 0;
            while let Some(part) = parts.message().await? {
                rows += part.rows.len();
            }
            ensure!(rows > 0, "the report has no rows");
            Ok(())
        };
        let what = format!("a small owner's report beside 200,000 campaigns, beside 2,000: {}", program.display());
        rows.push(compare(args, what, &nodes, report).await?);
    }
    Ok(rows)
}

/// The latency of the recommended flow at a fixed rate, with a hundred times as many active campaigns. Only one node runs
/// at a time, because the steps of another one's campaigns would take a processor. The last program sends the load.
pub(crate) fn active(args: &Args) -> anyhow::Result<Vec<String>> {
    let driver = args.programs.last().context("there is no program")?;
    let mut p99s_micros = vec![[Vec::new(), Vec::new()]; args.programs.len()];
    for round in 1..=args.rounds {
        for (program, p99s_micros) in args.programs.iter().zip(&mut p99s_micros) {
            for (campaigns, p99s_micros) in SIZES.into_iter().zip(p99s_micros) {
                let node = turns::node(program);
                let (addr, seconds) = (&node.addresses()[0], args.seconds);
                let line = format!("bench --json --addr {addr} --rate {RATE_PER_S} --campaigns {campaigns}");
                let line = format!("{line} --warm-up {WARM_UP_S} --seconds {seconds}");
                let output = Command::new(driver).args(line.split(' ')).output()?;
                let printed: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
                let [latency, failed, cpu] =
                    ["latency", "failed", "cpu_micros_per_request"].map(|key| &printed["result"][key]);
                println!(
                    "round {round}: {}: {campaigns} campaigns: {latency}, {failed} failed, {cpu} us of CPU",
                    program.display()
                );
                p99s_micros.push(latency["p99_micros"].as_f64().context("the result has no latency")?);
            }
        }
    }
    let summary = |(program, p99s_micros): (&PathBuf, [Vec<f64>; 2])| {
        let [few, many] = p99s_micros.map(|rounds| median(rounds.into_iter()));
        let ratio = many / few;
        format!(
            "{}: p99 is {many:.0} us with 200,000 campaigns and {few:.0} us with 2,000: {ratio:.2} x",
            program.display()
        )
    };
    Ok(args.programs.iter().zip(p99s_micros).map(summary).collect())
}
