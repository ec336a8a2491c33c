//! How quickly the console answers, and what open pages cost the node.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use andante_tools::bench::Load;
use anyhow::ensure;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{interval, sleep},
};

use super::{
    Args, Column, archive,
    figures::Meter,
    live::{ms, options},
    one_node, pids,
};

const REFRESH: Duration = Duration::from_secs(5);
/// In each round, the load runs for one refresh with open pages and for one without. The order alternates.
const ROUNDS: usize = 15;
/// A shard writes the restored campaigns to sled within a minute, at an entry of its log such as the probe of a status.
const RESTORE_FLUSHED: Duration = Duration::from_secs(80);
/// The campaigns that the load asks for, beside those with a history.
const SCORED_CAMPAIGNS: usize = 200;
const TIMED: [(&str, &str); 6] = [
    ("the overview", "/overview"),
    ("the list", "/campaigns"),
    ("a search", "/campaigns?search=0042"),
    ("a campaign's page", "/campaign?name=release-0000001"),
    ("an owner's page", "/owner?name=label-1"),
    ("the cluster's page", "/cluster"),
];

pub(crate) async fn measure(size: usize, args: &Args) -> anyhow::Result<Column> {
    let (cluster, length) = (one_node(), Duration::from_secs(args.seconds));
    archive::restore(&cluster, &archive::templates(args.days), size).await?;
    let (node, mut column) = (cluster.members[0].grpc, Column::new());
    for (what, path) in TIMED {
        let mut micros = Vec::new();
        for _ in 0..5 {
            let begun = Instant::now();
            get(node, path).await?;
            micros.push(begun.elapsed().as_micros() as u64);
        }
        column.push((what, ms(median(micros))));
    }
    let core_share = async |are_open| {
        let meter = Meter::start(&pids(&cluster));
        with_pages(node, are_open, sleep(length)).await?;
        anyhow::Ok(format!("{:.1} %", meter.stop(1).cpu_micros / length.as_micros() as f64 * 100.0))
    };
    with_pages(node, true, sleep(RESTORE_FLUSHED)).await?;
    column.push(("of a core, with ten pages", core_share(true).await?));
    column.push(("of a core, without pages", core_share(false).await?));

    let options = options(&cluster.addresses(), SCORED_CAMPAIGNS, args.rate, REFRESH);
    let (load, mut p99s) = (Load::prepare(&options).await?, [Vec::new(), Vec::new()]);
    load.measure(options.rate_per_s, &|_| {}).await?;
    for are_open in [true, false, false, true].into_iter().cycle().take(2 * ROUNDS) {
        let trial = with_pages(node, are_open, load.measure(options.rate_per_s, &|_| {})).await??;
        p99s[usize::from(are_open)].push(trial.latency.p99_micros);
    }
    let [without, with] = p99s.map(|mut micros| {
        micros.sort_unstable();
        format!("{} ({} to {})", ms(micros[ROUNDS / 2]), ms(micros[0]), ms(micros[ROUNDS - 1]))
    });
    column.extend([("score p99 with ten pages", with), ("score p99 without pages", without)]);
    Ok(column)
}

/// Does the work while the pages of seven campaigns, two of the cluster and one of the operations refresh themselves.
async fn with_pages<T>(node: SocketAddr, are_open: bool, work: impl Future<Output = T>) -> anyhow::Result<T> {
    let campaigns = (0..7).map(|number| format!("/campaign?name=release-{number:07}"));
    let paths: Vec<String> = campaigns.chain(["/cluster", "/cluster", "/operations"].map(str::to_owned)).collect();
    let refresh = async {
        let mut ticks = interval(REFRESH / paths.len() as u32);
        for path in paths.iter().cycle() {
            ticks.tick().await;
            get(node, path).await?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        Err(error) = refresh, if are_open => Err(error),
        result = work => Ok(result),
    }
}

async fn get(node: SocketAddr, path: &str) -> anyhow::Result<()> {
    let (mut stream, mut reply) = (TcpStream::connect(node).await?, String::new());
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {node}\r\n\r\n").as_bytes()).await?;
    stream.read_to_string(&mut reply).await?;
    ensure!(reply.starts_with("HTTP/1.1 200"), "{path}: {reply}");
    Ok(())
}

fn median(mut values: Vec<u64>) -> u64 {
    values.sort_unstable();
    values[values.len() / 2]
}
