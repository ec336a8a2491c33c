//! Measures the throughput of any server that answers score requests.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use andante_api::v1::{
    BuildSlateRequest, BuildSlateResponse, GetScoresRequest, GetScoresResponse, ImportCampaignsRequest,
    PromotionHistory, campaign_service_client::CampaignServiceClient, slate_service_client::SlateServiceClient,
};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::{
    bench::Mix,
    load::{CancellationToken, Flow, closed_loop, finish_request, own_slate_request},
};
use anyhow::ensure;
use futures::TryFutureExt as _;
use tokio::time::sleep;
use tonic::{
    Request,
    transport::{Channel, Endpoint},
};

use super::{
    cluster::{Cluster, Setup},
    figures::{Figure, Meter},
};

/// Connections to each server.
const CONNECTIONS: usize = 4;
/// Different requests; they repeat.
pub(crate) const REQUESTS: u64 = 4_096;
/// The number of requests whose replies are checked.
pub(crate) const SAMPLE: usize = 512;
/// Time before each measurement, with the same load.
pub(crate) const WARM_UP: Duration = Duration::from_secs(2);
/// After this much load, every campaign has an actor that knows the traffic of each node.
pub(crate) const AWAKE_AFTER: Duration = Duration::from_secs(5);
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);
pub(crate) const HOUR_MS: u64 = 3_600_000;
pub(crate) const SLATE_LENGTH: u32 = 10;
/// The highest daily frequency cap that the default terms allow.
pub(crate) const FREQUENCY_CAP: u32 = 3;
/// The default limits leave about one placement in a slate. A server that gives fewer than this would look fast.
pub(crate) const PLACEMENTS_MIN: f64 = 0.8;
const LABELS: usize = 20;
/// The promotions in each history. They are all within the cap's window, and all of different campaigns.
const HISTORY_ENTRIES: usize = 30;
const FLIGHT_MS: u64 = 7 * 24 * HOUR_MS;
/// It pays for more plays than a campaign can get here.
const BUDGET_MICROS: u64 = 100_000_000_000;

/// The campaigns and requests of all comparisons: 50 candidates, of which 20 have a campaign.
pub(crate) fn mix(flow: Flow) -> Mix {
    Mix::standard("compare", flow)
}

/// The flows that are compared with other servers, with their names.
pub(crate) const FLOWS: [(&str, Flow); 2] =
    [("a finished slate", Flow::Slate), ("scores and a proposal", Flow::Scores)];

pub(crate) fn start_cluster(nodes: usize) -> Cluster {
    let cluster = Cluster::start(Setup::new(andante_testkit::optimised_program(), nodes, 16));
    cluster.until_healthy();
    cluster
}

/// The usual mix with one call for each slate.
pub(crate) fn recommended() -> Mix {
    mix(Flow::Slate)
}

/// The first requests of a mix, each with a listener's history.
pub(crate) fn requests(mix: &Mix, count: u64) -> Arc<[BuildSlateRequest]> {
    let names: Vec<String> = mix.specs(0).into_iter().map(|spec| spec.name).collect();
    let times_ms = vec![SystemClock::default().now_ms() - HOUR_MS; HISTORY_ENTRIES];
    let mut requests = Vec::new();
    for number in 0..count {
        let campaigns =
            (0..HISTORY_ENTRIES).map(|at| names[(number as usize + 7 * at) % names.len()].clone()).collect();
        let history = PromotionHistory { campaigns, times_ms: times_ms.clone(), keeps_measured: true };
        requests.push(BuildSlateRequest { history: Some(history), ..mix.request(number) });
    }
    requests.into()
}

/// Some connections to each server; they open with the first call.
pub(crate) fn connect(addresses: &[String]) -> anyhow::Result<Vec<Channel>> {
    let all = (0..CONNECTIONS).flat_map(|_| addresses);
    all.map(|address| Ok(Endpoint::from_shared(format!("http://{address}"))?.connect_lazy())).collect()
}

/// Servers that answer score requests.
pub(crate) struct Scored {
    pub(crate) flow: Flow,
    pub(crate) channels: Vec<Channel>,
    pub(crate) pids: Vec<u32>,
}

impl Scored {
    pub(crate) fn new(addresses: &[String], pids: Vec<u32>) -> anyhow::Result<Self> {
        Ok(Self { flow: Flow::Slate, channels: connect(addresses)?, pids })
    }

    /// Books the campaigns of a mix under the default settings, for labels with credit limits and registered tracks.
    pub(crate) async fn with_campaigns(cluster: &Cluster, mix: &Mix) -> anyhow::Result<Self> {
        // An earlier release gets the same values from this command.
        cluster.command(0, &["cluster", "setup", "--yes", "--currency=EUR"]);
        for label in 0..LABELS {
            cluster.command(0, &["owner", "set-terms", &format!("label-{label}"), "--set=credit-limit=1000000000.00"]);
        }
        let mut specs = mix.specs(SystemClock::default().now_ms() + FLIGHT_MS);
        let mut register = String::from("track_id,owner\n");
        for (number, spec) in specs.iter_mut().enumerate() {
            spec.owner = format!("label-{}", number % LABELS);
            spec.budget_micros = BUDGET_MICROS;
            spec.frequency_cap = Some(FREQUENCY_CAP);
            for track in &spec.track_ids {
                register += &format!("{track},{}\n", spec.owner);
            }
        }
        let file = cluster.dir().join("register.csv");
        std::fs::write(&file, register)?;
        cluster.command(0, &["track", "import", &file.display().to_string()]);

        let pids = cluster.members.iter().filter_map(|member| member.pid()).collect();
        let scored = Self::new(&cluster.addresses(), pids)?;
        let campaigns = specs.into_iter().map(|spec| ImportCampaignsRequest { spec: Some(spec), ..Default::default() });
        let mut client = CampaignServiceClient::new(scored.channels[0].clone());
        let imported = client.import_campaigns(tokio_stream::iter(Vec::from_iter(campaigns))).await?.into_inner();
        ensure!(imported.failed == 0, "{:?}", imported.failures.first());
        Ok(scored)
    }

    /// Asks for the scores of one request.
    pub(crate) async fn scores(&self, request: &BuildSlateRequest) -> anyhow::Result<GetScoresResponse> {
        let asked = GetScoresRequest { slate: Some(own_slate_request(request)), explain: false };
        Ok(SlateServiceClient::new(self.channels[0].clone()).get_scores(deadlined(asked)).await?.into_inner())
    }

    /// Checks that the requests get their placements.
    pub(crate) async fn check(&self, requests: &[BuildSlateRequest]) -> anyhow::Result<()> {
        let mut placements = 0;
        for request in &requests[..SAMPLE] {
            placements += slate(self.flow, self.channels[0].clone(), request.clone()).await?.placements().count();
        }
        ensure!(
            placements as f64 >= PLACEMENTS_MIN * SAMPLE as f64,
            "{SAMPLE} requests got only {placements} placements"
        );
        Ok(())
    }

    /// Measures throughput after a warm-up, with `clients` concurrent callers. Each one gets a slate after the other.
    pub(crate) async fn measure(
        &self,
        requests: &Arc<[BuildSlateRequest]>,
        clients: usize,
        length: Duration,
    ) -> anyhow::Result<Figure> {
        let channels = self.channels.clone();
        let requests = requests.clone();
        let flow = self.flow;
        let call = move |client: usize, number: u64| {
            let request = requests[number as usize % requests.len()].clone();
            let channel = channels[client % channels.len()].clone();
            slate(flow, channel, request).map_ok(drop)
        };
        load(clients, length, &self.pids, call).await
    }
}

/// Gets the slate of a new listener.
pub(crate) async fn slate(
    flow: Flow,
    channel: Channel,
    request: BuildSlateRequest,
) -> anyhow::Result<BuildSlateResponse> {
    static LISTENERS: AtomicUsize = AtomicUsize::new(0);
    let listener_id = LISTENERS.fetch_add(1, Ordering::Relaxed).to_string();
    let request = BuildSlateRequest { listener_id, ..request };
    let mut client = SlateServiceClient::new(channel);
    if flow == Flow::Slate {
        return Ok(client.build_slate(deadlined(request)).await?.into_inner());
    }
    let own = own_slate_request(&request);
    let asked = GetScoresRequest { slate: Some(own.clone()), explain: false };
    let scores = client.get_scores(deadlined(asked)).await?.into_inner();
    let finished = client.finish_slate(deadlined(finish_request(own, &scores))).await?.into_inner();
    Ok(finished.slate.unwrap_or_default())
}

fn deadlined<Message>(message: Message) -> Request<Message> {
    let mut request = Request::new(message);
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
    let started = Arc::new(AtomicUsize::new(0));
    let stop = CancellationToken::new();
    let counter = started.clone();
    let calling = closed_loop(clients, u64::MAX, stop.clone(), move |client, number| {
        counter.fetch_add(1, Ordering::Relaxed);
        call(client, number)
    });
    let measuring = async {
        sleep(WARM_UP).await;
        let meter = Meter::start(pids);
        let before = started.load(Ordering::Relaxed);
        sleep(length).await;
        stop.cancel();
        Ok(meter.stop(started.load(Ordering::Relaxed) - before))
    };
    Ok(tokio::try_join!(calling, measuring)?.1)
}
