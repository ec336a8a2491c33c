//! Measures the throughput of any server that answers score requests.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use andante_api::v1::{
    CampaignSpec, ImportCampaignsRequest, ScoreRequest, ScoreResponse, campaign_service_client::CampaignServiceClient,
    score_service_client::ScoreServiceClient,
};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::{
    bench::Mix,
    load::{CancellationToken, Flow, closed_loop},
};
use anyhow::ensure;
use tokio::time::sleep;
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
pub(crate) fn mix(flow: Flow) -> Mix {
    Mix::standard("compare", flow)
}

pub(crate) fn requests(slots: u32) -> Arc<[ScoreRequest]> {
    let mix = Mix { placements: slots, ..mix(Flow::Slots) };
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

    /// Imports the campaigns of the usual mix into a cluster.
    pub(crate) async fn with_campaigns(cluster: &Cluster) -> anyhow::Result<Self> {
        Self::with_specs(cluster, mix(Flow::Slots).specs(SystemClock::default().now_ms() + HOUR_MS)).await
    }

    /// Imports these campaigns into a cluster.
    pub(crate) async fn with_specs(cluster: &Cluster, specs: Vec<CampaignSpec>) -> anyhow::Result<Self> {
        let pids = cluster.members.iter().filter_map(|member| member.pid()).collect();
        let scored = Self::new(&cluster.addresses(), pids)?;
        let campaigns = specs.into_iter().map(|spec| ImportCampaignsRequest { spec: Some(spec), ..Default::default() });
        let mut client = CampaignServiceClient::new(scored.channels[0].clone());
        let imported = client.import_campaigns(tokio_stream::iter(Vec::from_iter(campaigns))).await?.into_inner();
        ensure!(imported.failed == 0, "{:?}", imported.failures.first());
        Ok(scored)
    }

    /// Sends one request.
    pub(crate) async fn reply(&self, request: &ScoreRequest) -> anyhow::Result<ScoreResponse> {
        Ok(ScoreServiceClient::new(self.channels[0].clone()).score(deadlined(request.clone())).await?.into_inner())
    }

    /// Keeps `clients` requests in flight, and measures after the warm-up.
    pub(crate) async fn measure(
        &self,
        requests: &Arc<[ScoreRequest]>,
        clients: usize,
        length: Duration,
    ) -> anyhow::Result<Figure> {
        let requests = requests.clone();
        self.measure_with(move |number| requests[number as usize % requests.len()].clone(), clients, length).await
    }

    /// Like [`Self::measure`], but `request` makes each request from its number.
    pub(crate) async fn measure_with(
        &self,
        request: impl Fn(u64) -> ScoreRequest + Send + Sync + 'static,
        clients: usize,
        length: Duration,
    ) -> anyhow::Result<Figure> {
        let channels = self.channels.clone();
        let call = move |client: usize, number| {
            let mut client = ScoreServiceClient::new(channels[client % channels.len()].clone());
            let request = deadlined(request(number));
            async move { Ok(client.score(request).await.map(drop)?) }
        };
        load(clients, length, &self.pids, call).await
    }
}

fn deadlined(request: ScoreRequest) -> Request<ScoreRequest> {
    let mut request = Request::new(request);
    request.set_timeout(DEADLINE);
    request
}

/// Measures the throughput and the CPU time of the processes `pids` under a closed loop, after a warm-up. `call` gets
/// the index of the client and the number of the call.
pub(crate) async fn load<Call: Future<Output = anyhow::Result<()>> + Send + 'static>(
    clients: usize,
    length: Duration,
    pids: &[u32],
    call: impl Fn(usize, u64) -> Call + Send + Sync + 'static,
) -> anyhow::Result<Figure> {
    // A client starts a call whenever it finishes one, so counting the starts counts the finished calls.
    let (started, stop) = (Arc::new(AtomicUsize::new(0)), CancellationToken::new());
    let counter = started.clone();
    let calling = closed_loop(clients, u64::MAX, stop.clone(), move |client, number| {
        counter.fetch_add(1, Ordering::Relaxed);
        call(client, number)
    });
    let measuring = async {
        sleep(WARM_UP).await;
        let (meter, before) = (Meter::start(pids), started.load(Ordering::Relaxed));
        sleep(length).await;
        stop.cancel();
        Ok(meter.stop(started.load(Ordering::Relaxed) - before))
    };
    Ok(tokio::try_join!(calling, measuring)?.1)
}
