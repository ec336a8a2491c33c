//! Overload: three nodes get a multiple of their capacity, while plays are reported beside the slates.
//!
//! The driver could not overload nodes that have the machine to themselves. The nodes are therefore bound to one core, and
//! each is stopped for most of the time.

use std::{path::Path, sync::Arc, thread, time::Duration};

use andante_api::v1::{
    BuildSlateRequest, ClusterHealth, GetClusterStatusResponse, ImportCampaignsRequest, OutcomeStatus,
    campaign_service_client::CampaignServiceClient,
};
use andante_base::rpc::Method;
use andante_client::{Client, ClientConfig, Deadlines, event};
use andante_cluster::env::{Clock as _, SystemClock, lower_thread_priority};
use andante_tools::{
    bench::Mix,
    load::{CancellationToken, Flow, at_rate, open_loop},
};
use anyhow::{Context as _, ensure};
use futures::future::join_all;
use parking_lot::Mutex;
use prost::bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tonic::{
    Request,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Channel, Endpoint},
};

use super::{
    Args,
    cluster::{Cluster, Setup},
    encoded::Unchanged,
    scores::{HOUR_MS, connect, mix},
    tenants::{SCORE_DEADLINE, encode, median},
};

const NODES: usize = 3;
/// The actors of more campaigns would use up the nodes' part of the core by themselves.
const CAMPAIGNS: usize = 100;
/// With smaller requests, the driver could not send ten times the capacity.
const CANDIDATES: usize = 200;
/// The capacity is the best rate with one of these numbers of slates in flight.
const IN_FLIGHT: [usize; 3] = [144, 288, 432];
const PERIOD: Duration = Duration::from_millis(20);
/// The number of different requests. They repeat.
const REQUESTS: u64 = 2_048;
/// The start of an overload, whose slates do not count. Its reports and elections do.
const ONSET: Duration = Duration::from_secs(2);
/// After an overload, half of the capacity is offered for this time.
const AFTERWARDS: Duration = Duration::from_secs(5);
/// The slates are counted in spans of this length.
const SPAN: Duration = Duration::from_millis(250);
const REPORT_EVERY: Duration = Duration::from_millis(200);
const BILLED_WITHIN: Duration = Duration::from_secs(2);

/// Who sends the slates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Through {
    Clients,
    /// They neither retry nor back off, and use the nodes in turn.
    Stubs,
}

/// The kind and the number of callers, and the multiple of the capacity that they send.
const SITUATIONS: [(Through, usize, f64); 8] = [
    (Through::Clients, 3, 3.0),
    (Through::Clients, 100, 3.0),
    (Through::Clients, 3, 10.0),
    (Through::Clients, 100, 10.0),
    (Through::Stubs, 3, 4.0),
    (Through::Stubs, 32, 4.0),
    (Through::Stubs, 3, 10.0),
    (Through::Stubs, 32, 10.0),
];

/// Limits the CPU time of each node by stopping and continuing its process, until this is dropped.
struct Confined {
    stop: CancellationToken,
    threads: Vec<thread::JoinHandle<()>>,
}

impl Confined {
    fn new(cluster: &Cluster, share: f64) -> anyhow::Result<Self> {
        let stop = CancellationToken::new();
        let start = std::time::Instant::now();
        let mut threads = Vec::new();
        for (position, member) in (0..).zip(&cluster.members) {
            let pid = member.pid().and_then(|pid| Pid::from_raw(pid.cast_signed())).context("a node does not run")?;
            let stop = stop.clone();
            // The nodes share a core, so each runs in another part of the period.
            let mut runs_from = start + PERIOD * position / NODES as u32;
            threads.push(thread::spawn(move || {
                while !stop.is_cancelled() {
                    runs_from += PERIOD;
                    kill_process(pid, Signal::STOP).expect("the node runs");
                    thread::sleep(runs_from.saturating_duration_since(std::time::Instant::now()));
                    kill_process(pid, Signal::CONT).expect("the node runs");
                    thread::sleep(PERIOD.mul_f64(share));
                }
            }));
        }
        Ok(Self { stop, threads })
    }
}

impl Drop for Confined {
    fn drop(&mut self) {
        self.stop.cancel();
        // A panic of a thread has been printed already.
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

enum Caller {
    Client(Client),
    Stub(Channel),
}

impl Caller {
    /// A stub has one caller for each node.
    fn connect(through: Through, count: usize, addresses: &[String]) -> anyhow::Result<Arc<[Self]>> {
        let mut callers = Vec::new();
        for _ in 0..count {
            if through == Through::Clients {
                let deadlines = Deadlines { slate: SCORE_DEADLINE, ..Deadlines::default() };
                callers.push(Self::Client(Client::production(ClientConfig {
                    deadlines,
                    ..ClientConfig::new(addresses)
                })?));
                continue;
            }
            for address in addresses {
                callers.push(Self::Stub(Endpoint::from_shared(format!("http://{address}"))?.connect_lazy()));
            }
        }
        Ok(callers.into())
    }

    async fn gets_slate(&self, (request, encoded): &(BuildSlateRequest, Bytes)) -> bool {
        match self {
            Self::Client(client) => client.request_slate(request).await.is_ok(),
            Self::Stub(channel) => {
                let mut stub = Grpc::new(channel.clone());
                let mut request = Request::new(encoded.clone());
                request.set_timeout(SCORE_DEADLINE);
                let path = PathAndQuery::from_static(Method::BuildSlate.path());
                stub.ready().await.is_ok() && stub.unary(request, path, Unchanged).await.is_ok()
            }
        }
    }
}

/// The slates that were due in one span.
#[derive(Debug, Clone, Copy, Default)]
struct Span {
    offered: u32,
    used: u32,
    /// The driver itself began them too late, which makes the figures meaningless.
    begun_late: u32,
}

fn used_share(spans: &[Span]) -> f64 {
    let sum = |count: fn(&Span) -> u32| f64::from(spans.iter().map(count).sum::<u32>());
    sum(|span| span.used) / sum(|span| span.offered)
}

/// The result of one overload.
struct Figures {
    capacity: f64,
    /// The slates that were used in time, as a share of the capacity.
    goodput: f64,
    elections: u64,
    late_reports: usize,
    /// It is the whole time afterwards if the rate has not come back.
    recovery_s: f64,
}

struct Trio {
    cluster: Cluster,
    /// It reports the plays, over connections of its own.
    reporter: Client,
    requests: Arc<[(BuildSlateRequest, Bytes)]>,
}

impl Trio {
    async fn start(program: &Path) -> anyhow::Result<Self> {
        let mut cluster = Cluster::start(Setup::new(program, NODES, 16));
        cluster.until_healthy();
        for node in 0..NODES {
            cluster.members[node].wrapper = ["taskset", "--cpu-list", "0"].map(String::from).into();
            cluster.terminate(node);
            cluster.run(node);
            cluster.until_ready(node);
        }
        cluster.until_healthy();
        cluster.command(0, &["cluster", "rebalance", "--wait"]);
        let mix = Mix { campaigns: CAMPAIGNS, candidates: CANDIDATES, promoted: CAMPAIGNS, ..mix(Flow::Slate) };
        let specs = mix.specs(SystemClock::default().now_ms() + 24 * HOUR_MS);
        let rows = specs.into_iter().map(|spec| ImportCampaignsRequest { spec: Some(spec), ..Default::default() });
        let mut campaigns = CampaignServiceClient::new(connect(&cluster.addresses())?.swap_remove(0));
        let imported = campaigns.import_campaigns(tokio_stream::iter(rows)).await?.into_inner();
        ensure!(imported.failed == 0, "{:?}", imported.failures.first());
        let requests =
            (0..REQUESTS).map(|number| mix.request(number)).map(|request| (request.clone(), encode(&request)));
        let reporter = Client::production(ClientConfig::new(cluster.addresses()))?;
        Ok(Self { cluster, reporter, requests: requests.collect() })
    }

    /// Sends slates at each of these rates for its time, without a pause between them.
    async fn offer(&self, callers: &Arc<[Caller]>, phases: &[(f64, Duration)]) -> anyhow::Result<Vec<Span>> {
        let start = Instant::now();
        let mut end = start;
        let mut schedule = Vec::new();
        for (rate_per_s, length) in phases {
            let begin = end;
            end += *length;
            schedule.extend(at_rate(begin, *rate_per_s).take_while(|due| *due < end));
        }
        let position_of = move |at: Instant| (at - start).div_duration_f64(SPAN) as usize;
        let spans = Arc::new(Mutex::new(vec![Span::default(); position_of(end)]));
        let callers = callers.clone();
        let requests = self.requests.clone();
        let counted = spans.clone();
        let slate = move |number: u64, due: Instant| {
            let callers = callers.clone();
            let requests = requests.clone();
            let spans = counted.clone();
            async move {
                let is_late = due.elapsed() > SCORE_DEADLINE / 2;
                let caller = &callers[number as usize % callers.len()];
                let asked = caller.gets_slate(&requests[(number % REQUESTS) as usize]);
                let is_used = timeout_at(due + SCORE_DEADLINE, asked).await == Ok(true);
                let span = &mut spans.lock()[position_of(due)];
                span.offered += 1;
                span.used += u32::from(is_used);
                span.begun_late += u32::from(is_late);
                Ok(())
            }
        };
        open_loop(schedule.into_iter(), usize::MAX, CancellationToken::new(), slate).await?;
        let spans = std::mem::take(&mut *spans.lock());
        if let late @ 1.. = spans.iter().map(|span| span.begun_late).sum::<u32>() {
            println!("warning: the driver began {late} slates late");
        }
        Ok(spans)
    }

    /// The slates a second that the nodes answer in time while each of them always has some to work on. It depends on the
    /// callers, because a node reads and writes the slates of one connection together.
    async fn capacity(&self, callers: &[Caller]) -> f64 {
        let mut best: f64 = 0.0;
        for in_flight in IN_FLIGHT {
            best = best.max(self.rate_with(in_flight, callers).await);
        }
        best
    }

    async fn rate_with(&self, in_flight: usize, callers: &[Caller]) -> f64 {
        let counted = Instant::now() + ONSET / 2..Instant::now() + ONSET / 2 + ONSET;
        let keep_busy = async |first: usize| {
            let mut used = 0;
            for (turn, request) in self.requests.iter().cycle().enumerate().skip(first * 7) {
                let asked = callers[turn % callers.len()].gets_slate(request);
                let is_used = timeout_at(Instant::now() + SCORE_DEADLINE, asked).await == Ok(true);
                used += u32::from(is_used && counted.contains(&Instant::now()));
                if !is_used {
                    // A client that backs off returns at once.
                    sleep(PERIOD).await;
                }
                if Instant::now() >= counted.end {
                    break;
                }
            }
            used
        };
        let used: u32 = join_all((0..in_flight).map(keep_busy)).await.into_iter().sum();
        f64::from(used) / ONSET.as_secs_f64()
    }

    /// The sum of the Raft terms, which every election raises.
    fn terms(&self) -> u64 {
        let has_leaders = |status: &GetClusterStatusResponse| status.health() != ClusterHealth::Unavailable;
        let status = self.cluster.until_status("every shard to have a leader", has_leaders);
        status.shards.iter().chain(&status.directory).map(|group| group.term).sum()
    }

    /// Gets placements for this many plays.
    async fn tokens(&self, count: usize) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut tokens = Vec::new();
        for (number, (request, _)) in self.requests.iter().enumerate() {
            let listener_id = format!("reporter-{}-{number}", SystemClock::default().now_ms());
            let slate = self.reporter.request_slate(&BuildSlateRequest { listener_id, ..request.clone() }).await;
            tokens.extend(slate.iter().flat_map(|slate| slate.placements()).map(|placement| placement.token.to_vec()));
            if tokens.len() >= count {
                tokens.truncate(count);
                return Ok(tokens);
            }
        }
        anyhow::bail!("the slates have too few placements")
    }

    /// Reports one play after the other, and returns the number of those that were not billed in time.
    async fn report(&self, tokens: &[Vec<u8>]) -> usize {
        let start = Instant::now();
        let plays = (0..).zip(tokens).map(async |(number, token): (u32, &Vec<u8>)| {
            let due = start + number * REPORT_EVERY;
            sleep_until(due).await;
            let played = vec![event::played(token, Duration::from_secs(187))];
            let reported = timeout_at(due + BILLED_WITHIN, self.reporter.report(played)).await;
            matches!(reported, Ok(Ok(results)) if results[0].status == OutcomeStatus::Billed)
        });
        join_all(plays).await.into_iter().filter(|is_billed| !is_billed).count()
    }

    async fn overload(&self, situation: (Through, usize, f64), length: Duration) -> anyhow::Result<Figures> {
        let (through, count, multiple) = situation;
        let callers = Caller::connect(through, count, &self.cluster.addresses())?;
        let capacity = self.capacity(&callers).await;
        let tokens = self.tokens((ONSET + length).div_duration_f64(REPORT_EVERY) as usize).await?;
        let terms_before = self.terms();
        let phases = [(multiple * capacity, ONSET + length), (capacity / 2.0, AFTERWARDS)];
        let (spans, late_reports) = tokio::join!(self.offer(&callers, &phases), self.report(&tokens));
        let spans = spans?;
        let (during, afterwards) = spans.split_at((ONSET + length).div_duration_f64(SPAN) as usize);
        let last_bad = afterwards.iter().rposition(|span| used_share(&[*span]) < 0.95);
        Ok(Figures {
            capacity,
            goodput: multiple * used_share(&during[ONSET.div_duration_f64(SPAN) as usize..]),
            elections: self.terms() - terms_before,
            late_reports,
            recovery_s: last_bad.map_or(0.0, |position| (position + 1) as f64 * SPAN.as_secs_f64()),
        })
    }
}

pub(crate) fn compare(args: &Args) -> anyhow::Result<Vec<String>> {
    // The driver needs the rest of the nodes' core too, but must not take their part of it.
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.enable_all().on_thread_start(lower_thread_priority).build()?.block_on(overload_each(args))
}

async fn overload_each(args: &Args) -> anyhow::Result<Vec<String>> {
    ensure!(args.core_share > 0.0 && args.core_share <= 0.3, "--core-share must be above 0 and at most 0.3");
    let length = Duration::from_secs(args.seconds.into());
    let mut lines = Vec::new();
    for program in &args.programs {
        let trio = Trio::start(program).await?;
        let _confined = Confined::new(&trio.cluster, args.core_share)?;
        // The campaigns' actors first have to learn the traffic.
        trio.capacity(&Caller::connect(Through::Stubs, 1, &trio.cluster.addresses())?).await;
        lines.push(format!("{}, under overload:", program.display()));
        for situation @ (through, count, multiple) in SITUATIONS {
            let mut rounds = Vec::new();
            for _ in 0..args.rounds {
                rounds.push(trio.overload(situation, length).await?);
            }
            lines.push(format!(
                "  {count} {}, {multiple} times {:.0} slates a second: used in time {}, {} elections, {} late reports, full rate after {} s",
                if through == Through::Clients { "clients" } else { "stubs" },
                rounds[0].capacity,
                median(rounds.iter().map(|round| round.goodput), 2),
                rounds.iter().map(|round| round.elections).sum::<u64>(),
                rounds.iter().map(|round| round.late_reports).sum::<usize>(),
                median(rounds.iter().map(|round| round.recovery_s), 2),
            ));
            println!("{}", lines[lines.len() - 1]);
        }
    }
    Ok(lines)
}
