//! Score requests to whoever answers them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use andante_api::v1::{
    ImportCampaignsRequest, ScoreRequest, ScoreResponse, campaign_service_client::CampaignServiceClient,
    score_service_client::ScoreServiceClient,
};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::bench::Mix;
use anyhow::ensure;
use tokio::task::JoinSet;
use tonic::{
    Request,
    transport::{Channel, Endpoint},
};

use super::{
    cluster::Cluster,
    figures::{Figure, Meter},
};

/// Connections to each server.
const CONNECTIONS: usize = 4;
/// Different requests; they repeat.
const REQUESTS: u64 = 4_096;
/// Time before each measurement, with the same load.
pub(crate) const WARM_UP: Duration = Duration::from_secs(2);
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);
const HOUR_MS: u64 = 3_600_000;

/// The campaigns and requests of all comparisons: 50 candidates, of which 20 have a campaign.
pub(crate) fn mix(slots: u32) -> Mix {
    Mix { campaigns: 2_000, candidates: 50, promoted: 20, slots, reported: 0.5, name: "compare".into(), seed: 1 }
}

pub(crate) fn requests(slots: u32) -> Arc<[ScoreRequest]> {
    let mix = mix(slots);
    (0..REQUESTS).map(|number| mix.request(number)).collect()
}

/// Some connections to each server; they open with the first call.
pub(crate) fn connect(addresses: &[String]) -> anyhow::Result<Vec<Channel>> {
    let all = (0..CONNECTIONS).flat_map(|_| addresses);
    all.map(|address| Ok(Endpoint::from_shared(format!("http://{address}"))?.connect_lazy())).collect()
}

/// Servers that answer score requests.
pub(crate) struct Scored {
    pub(crate) channels: Vec<Channel>,
    pub(crate) pids: Vec<u32>,
}

impl Scored {
    pub(crate) fn new(addresses: &[String], pids: Vec<u32>) -> anyhow::Result<Self> {
        Ok(Self { channels: connect(addresses)?, pids })
    }

    /// A cluster, with the campaigns.
    pub(crate) async fn with_campaigns(cluster: &Cluster) -> anyhow::Result<Self> {
        let pids = cluster.members.iter().filter_map(|member| member.pid()).collect();
        let scored = Self::new(&cluster.addresses(), pids)?;
        let end_ms = SystemClock::default().now_ms() + HOUR_MS;
        let campaigns = mix(0).specs(end_ms).into_iter();
        let campaigns = campaigns.map(|spec| ImportCampaignsRequest { spec: Some(spec), ..Default::default() });
        let mut client = CampaignServiceClient::new(scored.channels[0].clone());
        let imported = client.import_campaigns(tokio_stream::iter(Vec::from_iter(campaigns))).await?.into_inner();
        ensure!(imported.failed == 0, "{:?}", imported.failures.first());
        Ok(scored)
    }

    /// One reply.
    pub(crate) async fn reply(&self, request: &ScoreRequest) -> anyhow::Result<ScoreResponse> {
        Ok(ScoreServiceClient::new(self.channels[0].clone()).score(deadlined(request.clone())).await?.into_inner())
    }

    /// Keeps so many requests under way, and measures after the warm-up.
    pub(crate) async fn measure(
        &self,
        requests: &Arc<[ScoreRequest]>,
        clients: usize,
        length: Duration,
    ) -> anyhow::Result<Figure> {
        let call = |i: usize| {
            let (client, requests) =
                (ScoreServiceClient::new(self.channels[i % self.channels.len()].clone()), requests.clone());
            move |number: usize| {
                let (mut client, request) = (client.clone(), requests[number % requests.len()].clone());
                async move {
                    client.score(deadlined(request)).await?;
                    anyhow::Ok(())
                }
            }
        };
        load(clients, length, &self.pids, call).await
    }
}

pub(crate) fn deadlined(request: ScoreRequest) -> Request<ScoreRequest> {
    let mut request = Request::new(request);
    request.set_timeout(DEADLINE);
    request
}

/// Each client makes one call after the other. `client`: makes the calls of a client, which get a number of their own.
pub(crate) async fn load<Call, Answered>(
    clients: usize,
    length: Duration,
    pids: &[u32],
    client: impl Fn(usize) -> Call,
) -> anyhow::Result<Figure>
where
    Call: Fn(usize) -> Answered + Send + 'static,
    Answered: Future<Output = anyhow::Result<()>> + Send,
{
    let (begun, done) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let until = Instant::now() + WARM_UP + length;
    let mut tasks = JoinSet::new();
    for i in 0..clients {
        let (call, begun, done) = (client(i), begun.clone(), done.clone());
        tasks.spawn(async move {
            while Instant::now() < until {
                call(begun.fetch_add(1, Ordering::Relaxed)).await?;
                done.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        });
    }
    tokio::time::sleep(WARM_UP).await;
    let (meter, before) = (Meter::start(pids), done.load(Ordering::Relaxed));
    tokio::time::sleep(length).await;
    let figure = meter.stop(done.load(Ordering::Relaxed) - before);
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(figure)
}
