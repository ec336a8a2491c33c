//! A node that needs tokens, with a ranker and labels as its callers.

use std::{path::Path, sync::Arc, time::Duration};

use andante_api::v1::{
    CampaignSpec, CreateTokenRequest, CreateTokenResponse, ImportCampaignsRequest, ImportCampaignsResponse, Role,
};
use andante_base::{access::OPERATOR_TOKEN_FILE, rpc::Method};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::{
    bench::Mix,
    load::{CancellationToken, Flow, at_rate, closed_loop, open_loop},
};
use anyhow::{bail, ensure};
use parking_lot::Mutex;
use prost::{Message, bytes::Bytes};
use tokio::time::{Instant, timeout_at};
use tonic::{
    Request, Status,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    metadata::{Ascii, MetadataValue},
    transport::Channel,
};

use super::{
    cluster::{Cluster, Setup},
    encoded::Unchanged,
    scores::{connect, mix},
};

/// The deadline of a score, as the clients set it. A later reply is useless.
pub(crate) const SCORE_DEADLINE: Duration = Duration::from_millis(250);
/// The deadline of all other calls.
const CALL_DEADLINE: Duration = Duration::from_secs(60);
/// The time before each measurement, with the same load.
pub(crate) const WARM_UP: Duration = Duration::from_millis(1_500);
/// The number of different score requests. They repeat.
const REQUESTS: u64 = 2_048;
const DAY_MS: u64 = 86_400_000;

/// A connection with a token. Messages stay encoded, so that the caller needs little CPU time.
#[derive(Clone)]
pub(crate) struct Caller {
    channel: Channel,
    authorization: MetadataValue<Ascii>,
}

impl Caller {
    /// Makes a call of any kind, and returns the last message of its reply.
    pub(crate) async fn call(&self, method: Method, messages: Vec<Bytes>) -> Result<Bytes, Status> {
        self.call_until(method, messages, Instant::now() + CALL_DEADLINE).await
    }

    async fn call_until(&self, method: Method, messages: Vec<Bytes>, deadline: Instant) -> Result<Bytes, Status> {
        let mut client = Grpc::new(self.channel.clone());
        let mut request = Request::new(tokio_stream::iter(messages));
        request.metadata_mut().insert("authorization", self.authorization.clone());
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        let call = async {
            client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            let path = PathAndQuery::from_static(method.path());
            let mut replies = client.streaming(request, path, Unchanged).await?.into_inner();
            let mut last = Bytes::new();
            while let Some(reply) = replies.message().await? {
                last = reply;
            }
            Ok(last)
        };
        timeout_at(deadline, call).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("the reply came too late")))
    }

    /// Creates or changes campaigns.
    pub(crate) async fn import(&self, specs: impl Iterator<Item = CampaignSpec>) -> anyhow::Result<()> {
        let record = |spec| encode(&ImportCampaignsRequest { spec: Some(spec), update: true, ..Default::default() });
        let reply = self.call(Method::ImportCampaigns, specs.map(record).collect()).await?;
        let imported = ImportCampaignsResponse::decode(reply)?;
        ensure!(imported.failed == 0, "{:?}", imported.failures.first());
        Ok(())
    }
}

pub(crate) fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// What has become of score requests that were sent at a fixed rate.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    /// The latency of each request from the time at which it was due. A failed one counts with its deadline.
    pub(crate) latencies: Vec<Duration>,
    pub(crate) failed: usize,
    /// The requests that the driver itself started too late. They make the figures meaningless.
    pub(crate) started_late: usize,
}

/// One node with the campaigns that its ranker asks for.
pub(crate) struct Node {
    pub(crate) cluster: Cluster,
    pub(crate) end_ms: u64,
    /// The ranker's connections. It uses the operator's token.
    rankers: Arc<[Caller]>,
    requests: Arc<[Bytes]>,
}

impl Node {
    pub(crate) async fn start(program: &Path, campaigns: usize) -> anyhow::Result<Self> {
        // The load does not repeat a call that meets a closing connection.
        let setup = Setup::new(program, 1, 16).with_args(&["--auth", "on", "--set", "max_connection_age_ms=0"]);
        let mut cluster = Cluster::stopped(setup);
        cluster.run(0);
        cluster.until_ready(0);
        let token = std::fs::read_to_string(cluster.members[0].data_dir.join(OPERATOR_TOKEN_FILE))?;
        let authorization: MetadataValue<Ascii> = format!("Bearer {}", token.trim()).parse()?;
        let ranker = |channel| Caller { channel, authorization: authorization.clone() };
        let rankers: Arc<[Caller]> = connect(&cluster.addresses())?.into_iter().map(ranker).collect();
        let mix = Mix { campaigns, ..mix(Flow::Slate) };
        let end_ms = SystemClock::default().now_ms() + DAY_MS;
        rankers[0].import(mix.specs(end_ms).into_iter()).await?;
        let requests = (0..REQUESTS).map(|number| encode(&mix.request(number))).collect();
        Ok(Self { cluster, end_ms, rankers, requests })
    }

    /// A label with enough credit, and with a token and a connection of its own.
    pub(crate) async fn label(&self, owner: &str) -> anyhow::Result<Caller> {
        let roles = vec![Role::Campaign.into()];
        let owners = vec![owner.to_owned()];
        let request = CreateTokenRequest { name: owner.into(), roles, owners, ..Default::default() };
        let created = self.rankers[0].call(Method::CreateToken, vec![encode(&request)]).await?;
        let token_file =
            format!("--token-file={}", self.cluster.members[0].data_dir.join(OPERATOR_TOKEN_FILE).display());
        let terms = ["--set=credit-limit=1000000000.00", "--set=max-campaigns=100000"];
        self.cluster.command(0, &[&["owner", "set-terms", owner, &token_file], &terms[..]].concat());
        let authorization = format!("Bearer {}", CreateTokenResponse::decode(created)?.token).parse()?;
        Ok(Caller { channel: connect(&self.cluster.addresses())?.swap_remove(0), authorization })
    }

    /// Returns a function that sends the score request with a number, and says whether it was answered in time.
    fn scorer(&self) -> impl Fn(u64, Instant) -> futures::future::BoxFuture<'static, bool> + Send + Sync + use<> {
        let rankers = self.rankers.clone();
        let requests = self.requests.clone();
        move |number, deadline| {
            let ranker = rankers[number as usize % rankers.len()].clone();
            let request = requests[number as usize % requests.len()].clone();
            Box::pin(async move { ranker.call_until(Method::BuildSlate, vec![request], deadline).await.is_ok() })
        }
    }

    /// The replies a second while `clients` requests are in flight. A node that refuses some of them gets fewer at a
    /// time, because the refusals would lower its rate.
    pub(crate) async fn highest_rate(&self, mut clients: usize, length: Duration) -> anyhow::Result<f64> {
        while clients > 0 {
            if let [0, answered @ (1..)] = self.keep_busy(clients, length).await? {
                return Ok(f64::from(answered) / length.as_secs_f64());
            }
            clients /= 4;
        }
        bail!("the node fails even if it gets one score request at a time")
    }

    /// Returns the failed and the answered requests after a warm-up.
    async fn keep_busy(&self, clients: usize, length: Duration) -> anyhow::Result<[u32; 2]> {
        let score = self.scorer();
        let stop = CancellationToken::new();
        let from = Instant::now() + WARM_UP;
        let counts = Arc::new(Mutex::new([0; 2]));
        let counter = counts.clone();
        let stopper = stop.clone();
        let request = move |_, number| {
            let scored = score(number, Instant::now() + CALL_DEADLINE);
            let counter = counter.clone();
            let stop = stopper.clone();
            async move {
                let is_answered = scored.await;
                match Instant::now().checked_duration_since(from) {
                    Some(since) if since < length => counter.lock()[usize::from(is_answered)] += 1,
                    Some(_) => stop.cancel(),
                    None => {}
                }
                Ok(())
            }
        };
        closed_loop(clients, u64::MAX, stop, request).await?;
        Ok(*counts.lock())
    }

    /// Sends score requests at a fixed rate. Those of the warm-up do not count.
    pub(crate) async fn send(&self, rate_per_s: f64, length: Duration) -> anyhow::Result<Sent> {
        let score = self.scorer();
        let start = Instant::now();
        let sent = Arc::new(Mutex::new(Sent::default()));
        let from = start + WARM_UP;
        let record = sent.clone();
        let request = move |number, due: Instant| {
            let scored = score(number, due + SCORE_DEADLINE);
            let sent = record.clone();
            async move {
                let is_late = due.elapsed() > SCORE_DEADLINE / 2;
                let is_answered = scored.await && due.elapsed() <= SCORE_DEADLINE;
                if due >= from {
                    let mut sent = sent.lock();
                    sent.latencies.push(if is_answered { due.elapsed() } else { SCORE_DEADLINE });
                    sent.failed += usize::from(!is_answered);
                    sent.started_late += usize::from(is_late);
                }
                Ok(())
            }
        };
        let schedule = at_rate(start, rate_per_s).take_while(move |due| *due < from + length);
        open_loop(schedule, usize::MAX, CancellationToken::new(), request).await?;
        let sent = std::mem::take(&mut *sent.lock());
        if sent.started_late > 0 {
            println!("warning: the driver started {} of {} requests late", sent.started_late, sent.latencies.len());
        }
        Ok(sent)
    }
}

/// The median of the rounds, with their range.
pub(crate) fn median(rounds: impl Iterator<Item = f64>, decimals: usize) -> String {
    let mut all: Vec<f64> = rounds.collect();
    all.sort_by(f64::total_cmp);
    format!("{:.decimals$} ({:.decimals$} to {:.decimals$})", all[all.len() / 2], all[0], all[all.len() - 1])
}
