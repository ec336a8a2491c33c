//! What the feed and the decision log cost, and how far a reader is behind. The reader shares the machine with the
//! nodes.

use std::time::Duration;

use andante_api::v1::{CreateFeedReaderRequest, ReadFeedRequest, WatchDecisionsRequest};
use andante_client::{Client, ClientConfig};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::load::CancellationToken;
use anyhow::ensure;
use hdrhistogram::Histogram;
use tokio::{runtime::Runtime, task::JoinHandle, time::interval};

use super::{
    Args,
    cluster::{Cluster, Setup},
    figures::Row,
    programs,
    settles::{self, Settled},
    turns,
};

const NAME: &str = "bench";
const SAMPLE_SHARE: f64 = 0.01;
/// The length of the load on three nodes during which the lag is measured.
const LAG_LOAD: Duration = Duration::from_secs(10);

pub(crate) fn compare(args: &Args, runtime: &Runtime, one_thread: &Runtime) -> anyhow::Result<Vec<Row>> {
    let program = andante_testkit::optimised_program();
    let mut rows = one_thread.block_on(programs::logged(args, &program))?;
    rows.extend(runtime.block_on(async {
        let nodes = [(); 2].map(|()| turns::node(&program));
        let reader = Reader::start(&nodes[0]).await?;
        let sides = [Settled::new(&nodes[0]).await?, Settled::new(&nodes[1]).await?];
        let mut rows = settles::beside(args, "settles with a reader", &sides).await?;
        reader.stop().await?.print("one node");
        rows.extend(settles::beside(args, "settles with a stopped reader", &sides).await?);
        anyhow::Ok(rows)
    })?);
    runtime.block_on(async {
        let cluster = Cluster::start(Setup::new(&program, 3, 16));
        cluster.until_balanced();
        let settled = Settled::new(&cluster).await?;
        let reader = Reader::start(&cluster).await?;
        let figure = settled.measure(10, 3_000_000, args.clients, LAG_LOAD).await?;
        reader.stop().await?.print(&format!("three nodes at {:.0} billings a second", figure.per_s));
        anyhow::Ok(())
    })?;
    Ok(rows)
}

/// Follows the feed and the decision log, and acknowledges once a second.
pub(crate) struct Reader {
    stop: CancellationToken,
    task: JoinHandle<anyhow::Result<Read>>,
}

/// What a reader has received.
pub(crate) struct Read {
    /// The time from each row's command until its arrival.
    lags_ms: Histogram<u64>,
    pub(crate) decisions: usize,
}

impl Reader {
    pub(crate) async fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let client = Client::production(ClientConfig::new(cluster.addresses()))?;
        let stop = CancellationToken::new();
        client.create_feed_reader(&CreateFeedReaderRequest { name: NAME.into(), ..Default::default() }).await?;
        Ok(Self { task: tokio::spawn(follow(client, stop.clone())), stop })
    }

    pub(crate) async fn stop(self) -> anyhow::Result<Read> {
        self.stop.cancel();
        self.task.await?
    }
}

async fn follow(client: Client, stop: CancellationToken) -> anyhow::Result<Read> {
    let mut feed = client.read_feed(ReadFeedRequest { reader: NAME.into(), follow: true, ..Default::default() });
    let mut log = client.watch_decisions(WatchDecisionsRequest { reader: NAME.into(), sample_share: SAMPLE_SHARE });
    let mut read = Read { lags_ms: Histogram::new(3)?, decisions: 0 };
    let mut seconds = interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            message = feed.next() => {
                let now_ms = SystemClock::default().now_ms();
                for row in message?.unwrap_or_default().rows {
                    ensure!(row.until_position == 0, "the reader has lost rows");
                    read.lags_ms.record(now_ms.saturating_sub(row.at_ms))?;
                }
            }
            message = log.next() => read.decisions += message?.decisions.len(),
            _ = seconds.tick(), if !feed.cursors().is_empty() => client.acknowledge_feed(NAME, feed.cursors()).await?,
            () = stop.cancelled() => return Ok(read),
        }
    }
}

impl Read {
    fn print(&self, what: &str) {
        let [p50, p99] = [0.5, 0.99].map(|quantile| self.lags_ms.value_at_quantile(quantile));
        println!("lag of {} rows from {what}: p50 {p50} ms, p99 {p99} ms", self.lags_ms.len());
    }
}
