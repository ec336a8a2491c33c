//! What the whole flow costs with the default settings: the finished slate of a new listener, and the last report of each
//! placement. Two programs take turns, so that neither makes the machine busy for the other.
//!
//! At the highest rate, batches form by themselves. Clusters run far below it, where each log entry and each sync counts.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use andante_api::v1::{
    BuildSlateRequest, OptInTrack, OutcomeEvent, OutcomeStatus, Placement, SelectionAction, SelectionChange,
};
use andante_client::{BatcherConfig, Client, ClientConfig, Deadlines, OutcomeBatcher, Reported, SendError, event};
use andante_tools::{
    bench::Mix,
    load::{CancellationToken, at_rate, closed_loop, latency_histogram, open_loop},
};
use anyhow::{Context as _, ensure};
use comfy_table::{Table, presets::ASCII_MARKDOWN};
use futures::FutureExt as _;
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::time::{Instant, sleep};

use super::{
    Args,
    cluster::Cluster,
    figures::{Meter, median, ratios},
    scores::{DEADLINE, REQUESTS, Scored, recommended, requests},
    turns,
};

/// The length of the warm-up, as a multiple of `--seconds`.
const WARM_UP: u32 = 3;
const IN_FLIGHT_MAX: usize = 20_000;
/// The callers of a cluster at its highest rate.
const PEAK_CALLERS: usize = 128;
/// A dense request has this many candidates. Of them, some belong to opted-in artists and some to paid campaigns.
const DENSE: (usize, usize, usize) = (500, 240, 10);
/// The opted-in artists, and the tracks of each.
const ARTISTS: (usize, usize) = (5_000, 5);
/// The programs must agree on the number of placements within this share. One that placed fewer would look cheap.
const PLACEMENTS_APART_MAX: f64 = 0.1;

/// How many slates a cluster gets.
#[derive(Clone, Copy)]
enum Rate {
    Idle,
    PerSecond(u32),
    /// Each caller asks for the next slate as soon as it has one.
    Peak,
}

/// One situation.
#[derive(Clone, Copy)]
struct Flow {
    name: &'static str,
    nodes: usize,
    shards: u32,
    rate: Rate,
    /// The clients, each with its own connections and its own batcher.
    clients: usize,
    /// The share of the listeners that is held out to measure lift.
    hold_out_share: f64,
    /// Whether requests are long, their relevances fall with the rank, and most promoted candidates are opted in.
    is_dense: bool,
    /// Whether a batcher reports the outcomes. Otherwise each slate has a call of its own, which is not patient.
    is_batched: bool,
}

const USUAL: Flow = Flow {
    name: "",
    nodes: 3,
    shards: 16,
    rate: Rate::PerSecond(400),
    clients: 4,
    hold_out_share: 0.0,
    is_dense: false,
    is_batched: true,
};
const FLOWS: [Flow; 10] = [
    Flow { name: "idle", rate: Rate::Idle, ..USUAL },
    Flow { name: "usual", ..USUAL },
    Flow { name: "one-node", nodes: 1, ..USUAL },
    Flow { name: "peak", rate: Rate::Peak, ..USUAL },
    Flow { name: "peak-one-node", nodes: 1, rate: Rate::Peak, ..USUAL },
    Flow { name: "many-shards", shards: 64, ..USUAL },
    Flow { name: "many-clients", clients: 50, ..USUAL },
    Flow { name: "lift", hold_out_share: 0.05, ..USUAL },
    Flow { name: "dense", nodes: 1, is_dense: true, ..USUAL },
    Flow { name: "unbatched", is_batched: false, ..USUAL },
];

/// The names of the situations.
pub(crate) fn names() -> [&'static str; FLOWS.len()] {
    FLOWS.map(|flow| flow.name)
}

/// Compares the second program with the first one, and returns the tables.
pub(crate) async fn compare(args: &Args) -> anyhow::Result<Vec<String>> {
    let table = |header: &[&str]| {
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN);
        table.set_header(header);
        table
    };
    let mut costs = table(&[
        "flow",
        "program",
        "cores",
        "per second",
        "CPU us",
        "p50 ms",
        "p99 ms",
        "placements",
        "entries",
        "syncs",
        "disk bytes",
    ]);
    let mut compared = table(&["flow", "CPU time", "rate", "99th percentile of scores", "disk bytes"]);
    for flow in FLOWS.iter().filter(|flow| args.flows.is_empty() || args.flows.iter().any(|name| name == flow.name)) {
        let length = Duration::from_secs(args.seconds.into());
        let mut sides = Vec::new();
        for program in &args.programs[..2] {
            let side = Side::start(program, *flow).await?;
            side.round(WARM_UP * length).await?;
            sides.push(side);
        }
        // Records are written seldom, so the counts cover all rounds and the pauses between them.
        let before = [sides[0].counts()?, sides[1].counts()?];
        let mut rounds = Vec::new();
        for _ in 0..args.rounds {
            rounds.push([sides[0].round(length).await?, sides[1].round(length).await?]);
        }
        let mut each = Vec::new();
        for (at, side) in sides.iter().enumerate() {
            let counts = side.counts()?.since(before[at]);
            let median = |of: fn(&Round) -> f64| median(rounds.iter().map(|round| of(&round[at])));
            let row = [
                flow.name.to_owned(),
                args.programs[at].display().to_string(),
                format!("{:.3}", median(|round| round.cpu_micros * round.per_s / 1e6)),
                format!("{:.0}", median(|round| round.per_s)),
                format!("{:.0}", median(|round| round.cpu_micros)),
                format!("{:.2}", median(|round| round.p50_micros) / 1e3),
                format!("{:.1}", median(|round| round.p99_micros) / 1e3),
                format!("{:.2}", counts.placements / counts.requests.max(1.0)),
                format!("{:.3}", counts.per_billing(counts.entries)),
                format!("{:.3}", counts.per_billing(counts.syncs)),
                format!("{:.0}", counts.per_billing(counts.disk_bytes)),
            ];
            println!("{}", row.join("  "));
            costs.add_row(row);
            each.push(counts);
        }
        let old = each[0].placements / each[0].requests;
        let new = each[1].placements / each[1].requests;
        let is_alike = matches!(flow.rate, Rate::Idle) || (new / old - 1.0).abs() <= PLACEMENTS_APART_MAX;
        ensure!(is_alike, "in {}, the slates have {old:.2} and {new:.2} placements", flow.name);
        let ratio = |of: fn(&Round) -> f64| ratios(rounds.iter().map(|[old, new]| of(new) / of(old)));
        let disk = each[1].per_billing(each[1].disk_bytes) / each[0].per_billing(each[0].disk_bytes).max(1.0);
        let cpu = ratio(|round| round.cpu_micros);
        let rate = ratio(|round| round.per_s);
        let p99 = ratio(|round| round.p99_micros.max(1.0));
        compared.add_row([flow.name.to_owned(), cpu, rate, p99, format!("{disk:.2} x")]);
    }
    let units = "CPU time and placements are those of a request. Entries, syncs and disk bytes are those of a billing.";
    Ok(vec![format!("{costs}\n\n{units}\n\n{compared}")])
}

/// One cluster with its rankers.
struct Side {
    cluster: Cluster,
    pids: Vec<u32>,
    rankers: Arc<Rankers>,
}

struct Round {
    per_s: f64,
    cpu_micros: f64,
    p50_micros: f64,
    p99_micros: f64,
}

/// The totals of a cluster and its rankers. A log entry counts once, although every replica writes it.
#[derive(Clone, Copy)]
struct FlowCounts {
    requests: f64,
    placements: f64,
    billings: f64,
    entries: f64,
    syncs: f64,
    disk_bytes: f64,
}

impl FlowCounts {
    /// Divides a count by the billings. An idle cluster has none, so it gets the whole count.
    fn per_billing(&self, count: f64) -> f64 {
        count / self.billings.max(1.0)
    }

    fn since(self, before: Self) -> Self {
        Self {
            requests: self.requests - before.requests,
            placements: self.placements - before.placements,
            billings: self.billings - before.billings,
            entries: self.entries - before.entries,
            syncs: self.syncs - before.syncs,
            disk_bytes: self.disk_bytes - before.disk_bytes,
        }
    }
}

impl Side {
    async fn start(program: &Path, flow: Flow) -> anyhow::Result<Self> {
        let cluster = turns::cluster(program, flow.nodes, flow.shards);
        cluster.until_balanced();
        let Scored { pids, .. } = Scored::with_campaigns(&cluster, &recommended()).await?;
        let connect = |_| {
            let client = Client::production(ClientConfig::new(cluster.addresses()))?;
            let client = client.with_deadlines(Deadlines { slate: DEADLINE, ..Deadlines::default() });
            anyhow::Ok((OutcomeBatcher::new(client.clone(), BatcherConfig::default()), client))
        };
        let clients: Vec<_> = (0..flow.clients).map(connect).collect::<anyhow::Result<_>>()?;
        let mut requests = requests(&recommended(), REQUESTS).to_vec();
        if flow.is_dense {
            opt_in(&cluster, &clients[0].1).await?;
            for (number, request) in (0..).zip(&mut requests) {
                *request = BuildSlateRequest { history: request.history.take(), ..dense_request(number) };
            }
        }
        let rankers = Rankers {
            flow,
            clients,
            requests,
            latency_micros: Mutex::new(latency_histogram()),
            sent: AtomicU64::new(0),
            placements: AtomicU64::new(0),
            billings: AtomicU64::new(0),
        };
        Ok(Self { cluster, pids, rankers: Arc::new(rankers) })
    }

    async fn round(&self, length: Duration) -> anyhow::Result<Round> {
        let rankers = self.rankers.clone();
        let sent_before = self.rankers.sent.load(Ordering::Relaxed);
        let meter = Meter::start(&self.pids);
        match self.rankers.flow.rate {
            Rate::Idle => sleep(length).await,
            Rate::PerSecond(rate) => {
                let count = (length.as_secs_f64() * f64::from(rate)) as usize;
                let schedule = at_rate(Instant::now(), rate.into()).take(count);
                let send = move |_, due| rankers.clone().request(due);
                let skipped = open_loop(schedule, IN_FLIGHT_MAX, CancellationToken::new(), send).await?;
                ensure!(skipped == 0, "the cluster cannot answer {rate} requests a second on this machine");
            }
            Rate::Peak => {
                let stop = CancellationToken::new();
                let send = move |_, _| rankers.clone().request(Instant::now());
                let timer = sleep(length).map(|()| stop.cancel());
                tokio::join!(closed_loop(PEAK_CALLERS, u64::MAX, stop.clone(), send), timer).0?;
            }
        }
        for (batcher, _) in &self.rankers.clients {
            batcher.flush().await;
        }
        // An idle round counts as one request, so that its ratios are those of the CPU times.
        let figure = meter.stop((self.rankers.sent.load(Ordering::Relaxed) - sent_before).max(1) as usize);
        let latency_micros = std::mem::replace(&mut *self.rankers.latency_micros.lock(), latency_histogram());
        Ok(Round {
            per_s: figure.per_s,
            cpu_micros: figure.cpu_micros,
            p50_micros: latency_micros.value_at_quantile(0.5) as f64,
            p99_micros: latency_micros.value_at_quantile(0.99) as f64,
        })
    }

    fn counts(&self) -> anyhow::Result<FlowCounts> {
        let metric = |name| {
            let values = self.cluster.members.iter().map(|member| member.metric(name));
            values.sum::<Option<f64>>().with_context(|| format!("a node lacks {name}"))
        };
        let counted = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
        Ok(FlowCounts {
            requests: counted(&self.rankers.sent),
            placements: counted(&self.rankers.placements),
            billings: counted(&self.rankers.billings),
            entries: metric("andante_log_entries_total")? / self.pids.len() as f64,
            syncs: metric("andante_log_syncs_total")?,
            disk_bytes: self.pids.iter().map(|pid| written_bytes(*pid)).sum::<anyhow::Result<f64>>()?,
        })
    }
}

/// The bytes that a process has sent to its disks.
fn written_bytes(pid: u32) -> anyhow::Result<f64> {
    let counts = std::fs::read_to_string(format!("/proc/{pid}/io"))?;
    let bytes = counts.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    Ok(bytes.context("the kernel does not count written bytes")?.parse()?)
}

fn opted_in_track(artist: usize, track: usize) -> String {
    format!("artist-{artist}-{track}")
}

async fn opt_in(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    let (artists, each) = ARTISTS;
    let mut tracks = Vec::new();
    let mut register = String::from("track_id,artist,owner\n");
    for at in 0..artists * each {
        let track = opted_in_track(at / each, at % each);
        let artist = format!("Artist {}", at / each);
        register += &format!("{track},{artist},label\n");
        tracks.push(OptInTrack { track, artist });
    }
    let file = cluster.dir().join("catalogue.csv");
    std::fs::write(&file, register)?;
    cluster.command(0, &["track", "import", &file.display().to_string()]);
    cluster.command(0, &["owner", "set-terms", "label", "--set=max-opt-in-tracks=100000"]);
    let change =
        SelectionChange { action: SelectionAction::Replace.into(), owner: "label".into(), ..Default::default() };
    client.change_selection(change, tracks.into()).await?;
    Ok(())
}

/// A request whose relevances fall with the square root of the rank.
fn dense_request(number: u64) -> BuildSlateRequest {
    let (candidates, opted_in, paid) = DENSE;
    let mut request = Mix { candidates, promoted: paid, ..recommended() }.request(number);
    let mut rng = StdRng::seed_from_u64(number);
    for track in &mut request.track_ids[paid..paid + opted_in] {
        *track = opted_in_track(rng.random_range(0..ARTISTS.0), rng.random_range(0..ARTISTS.1));
    }
    request.track_ids.shuffle(&mut rng);
    request.relevances = (1..=candidates).map(|rank| (rank as f64).powf(-0.5)).collect();
    request
}

/// The callers of one cluster.
struct Rankers {
    flow: Flow,
    clients: Vec<(OutcomeBatcher, Client)>,
    requests: Vec<BuildSlateRequest>,
    latency_micros: Mutex<Histogram<u64>>,
    sent: AtomicU64,
    placements: AtomicU64,
    billings: AtomicU64,
}

impl Rankers {
    async fn request(self: Arc<Self>, due: Instant) -> anyhow::Result<()> {
        let number = self.sent.fetch_add(1, Ordering::Relaxed);
        let (batcher, client) = &self.clients[number as usize % self.clients.len()];
        let request = &self.requests[(number % REQUESTS) as usize];
        let listener_id = format!("listener-{number}");
        let hold_out_share = self.flow.hold_out_share;
        let reply = client.request_slate(&BuildSlateRequest { listener_id, hold_out_share, ..request.clone() }).await?;
        *self.latency_micros.lock() += due.elapsed().as_micros() as u64;
        let events: Vec<OutcomeEvent> = reply.placements().chain(&reply.held_out).map(|one| self.play(one)).collect();
        if !self.flow.is_batched {
            client.report(events).await?.iter().for_each(|reported| self.count(reported));
            return Ok(());
        }
        for mut event in events {
            let receipt = loop {
                match batcher.send(event) {
                    Err(SendError::Full(refused)) => event = refused,
                    sent => break sent?,
                }
                batcher.flush().await;
            };
            let rankers = self.clone();
            tokio::spawn(receipt.map(move |reported| rankers.count(&reported.expect("the event is valid"))));
        }
        Ok(())
    }

    fn count(&self, reported: &Reported) {
        self.billings.fetch_add(u64::from(reported.status == OutcomeStatus::Billed), Ordering::Relaxed);
    }

    /// Every second play is long enough to bill.
    fn play(&self, placement: &Placement) -> OutcomeEvent {
        if self.placements.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
            return event::played(&placement.token, Duration::from_secs(180));
        }
        event::skipped(&placement.token, Duration::from_secs(5))
    }
}
