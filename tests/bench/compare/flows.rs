//! What the whole flow costs at a steady rate: the finished slate of a new listener, and the last report of each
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
    BuildSlateRequest, CampaignSpec, OptInTrack, OutcomeEvent, OutcomeStatus, Placement, SelectionAction,
    SelectionChange,
};
use andante_client::{BatcherConfig, Client, ClientConfig, Deadlines, OutcomeBatcher, event};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::{
    bench::Mix,
    load::{CancellationToken, at_rate, latency_histogram, open_loop},
};
use anyhow::{Context as _, ensure};
use comfy_table::{Table, presets::ASCII_MARKDOWN};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::time::Instant;

use super::{
    Args,
    cluster::Cluster,
    figures::{Meter, median, ratios},
    scores::{DEADLINE, FREQUENCY_CAP, Scored, recommended},
    turns,
};

/// The number of different requests. They repeat.
const REQUESTS: u64 = 4_096;
/// The length of the warm-up, as a multiple of `--seconds`.
const WARM_UP: u32 = 3;
const IN_FLIGHT_MAX: usize = 20_000;
const FLIGHT_MS: u64 = 7 * 86_400_000;
/// A dense request has this many candidates. Of them, some belong to opted-in artists and some to paid campaigns.
const DENSE: (usize, usize, usize) = (500, 240, 10);
/// The opted-in artists, and the tracks of each.
const ARTISTS: (usize, usize) = (5_000, 5);
/// The programs must agree on the number of placements within this share. One that placed fewer would look cheap.
const PLACEMENTS_APART_MAX: f64 = 0.1;

/// One situation.
#[derive(Clone, Copy)]
struct Flow {
    name: &'static str,
    nodes: usize,
    shards: u32,
    rate: u32,
    /// The clients, each with its own connections and its own batcher.
    clients: usize,
    /// The share of the listeners that is held out to measure lift.
    hold_out_share: f64,
    /// Whether requests are long, their relevances fall with the rank, and most promoted candidates are opted in.
    is_dense: bool,
    /// Whether a batcher reports the outcomes. Otherwise each slate has a call of its own, which is not patient.
    is_batched: bool,
    /// Whether the cluster has the recommended settings.
    is_recommended: bool,
}

const USUAL: Flow = Flow {
    name: "",
    nodes: 3,
    shards: 16,
    rate: 200,
    clients: 4,
    hold_out_share: 0.0,
    is_dense: false,
    is_batched: true,
    is_recommended: false,
};
const FLOWS: [Flow; 10] = [
    Flow { name: "slates-one-node", nodes: 1, rate: 1_000, is_recommended: true, ..USUAL },
    Flow { name: "slates", rate: 1_000, is_recommended: true, ..USUAL },
    Flow { name: "light", ..USUAL },
    Flow { name: "busy", rate: 1_000, ..USUAL },
    Flow { name: "many-shards", shards: 64, rate: 125, ..USUAL },
    Flow { name: "many-clients", clients: 50, ..USUAL },
    Flow { name: "lift", hold_out_share: 0.05, ..USUAL },
    Flow { name: "dense", nodes: 1, rate: 1_000, is_dense: true, ..USUAL },
    Flow { name: "light-urgent", is_batched: false, ..USUAL },
    Flow { name: "busy-urgent", rate: 600, is_batched: false, ..USUAL },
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
        "CPU us",
        "p50 ms",
        "p99 ms",
        "placements",
        "entries",
        "syncs",
        "disk bytes",
    ]);
    let mut compared = table(&["flow", "CPU time", "99th percentile of scores", "disk bytes"]);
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
            let cpu_micros = median(|round| round.cpu_micros);
            let row = [
                flow.name.to_owned(),
                args.programs[at].display().to_string(),
                format!("{:.2}", cpu_micros * f64::from(flow.rate) / 1e6),
                format!("{cpu_micros:.0}"),
                format!("{:.2}", median(|round| round.p50_micros) / 1e3),
                format!("{:.1}", median(|round| round.p99_micros) / 1e3),
                format!("{:.2}", counts.placements / counts.requests),
                format!("{:.3}", counts.entries / counts.billings),
                format!("{:.3}", counts.syncs / counts.billings),
                format!("{:.0}", counts.disk_bytes / counts.billings),
            ];
            println!("{}", row.join("  "));
            costs.add_row(row);
            each.push(counts);
        }
        let apart = (each[1].placements / each[0].placements - 1.0).abs();
        ensure!(apart <= PLACEMENTS_APART_MAX, "in {}, the placements differ by {:.0} %", flow.name, 100.0 * apart);
        let ratio = |of: fn(&Round) -> f64| ratios(rounds.iter().map(|[old, new]| of(new) / of(old)));
        let disk = (each[1].disk_bytes / each[1].billings) / (each[0].disk_bytes / each[0].billings);
        let cpu = ratio(|round| round.cpu_micros);
        compared.add_row([flow.name.to_owned(), cpu, ratio(|round| round.p99_micros), format!("{disk:.2} x")]);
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
    cpu_micros: f64,
    p50_micros: f64,
    p99_micros: f64,
}

/// The totals of a cluster and its rankers. A log entry counts once, although every replica writes it.
#[derive(Clone, Copy)]
struct Counts {
    requests: f64,
    placements: f64,
    billings: f64,
    entries: f64,
    syncs: f64,
    disk_bytes: f64,
}

impl Counts {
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
        let mut specs = recommended().specs(SystemClock::default().now_ms() + FLIGHT_MS);
        if flow.is_recommended {
            // A released program may lack these defaults.
            cluster.command(0, &["cluster", "settings", "--set=listener_cost_limit=0.01", "--set=late_window_ms=7d"]);
            specs = specs.into_iter().map(|spec| CampaignSpec { frequency_cap: Some(FREQUENCY_CAP), ..spec }).collect();
        }
        let Scored { pids, .. } = Scored::with_specs(&cluster, specs).await?;
        let connect = |_| {
            let client = Client::production(ClientConfig::new(cluster.addresses()))?;
            let client = client.with_deadlines(Deadlines { slate: DEADLINE, ..Deadlines::default() });
            anyhow::Ok((OutcomeBatcher::new(client.clone(), BatcherConfig::default()), client))
        };
        let clients: Vec<_> = (0..flow.clients).map(connect).collect::<anyhow::Result<_>>()?;
        if flow.is_dense {
            cluster.command(0, &["cluster", "settings", "--set=listener_cost_limit=0.01"]);
            opt_in(&clients[0].1).await?;
        }
        let request = |number| if flow.is_dense { dense_request(number) } else { recommended().request(number) };
        let rankers = Rankers {
            flow,
            clients,
            requests: (0..REQUESTS).map(request).collect(),
            latency_micros: Mutex::new(latency_histogram()),
            sent: AtomicU64::new(0),
            placements: AtomicU64::new(0),
            billings: AtomicU64::new(0),
        };
        Ok(Self { cluster, pids, rankers: Arc::new(rankers) })
    }

    async fn round(&self, length: Duration) -> anyhow::Result<Round> {
        let rankers = self.rankers.clone();
        let rate = f64::from(self.rankers.flow.rate);
        let count = (length.as_secs_f64() * rate) as usize;
        let meter = Meter::start(&self.pids);
        let schedule = at_rate(Instant::now(), rate).take(count);
        let send = move |_, due| rankers.clone().request(due);
        let skipped = open_loop(schedule, IN_FLIGHT_MAX, CancellationToken::new(), send).await?;
        ensure!(skipped == 0, "the cluster cannot answer {rate} requests a second on this machine");
        let latency_micros = std::mem::replace(&mut *self.rankers.latency_micros.lock(), latency_histogram());
        Ok(Round {
            cpu_micros: meter.stop(count).cpu_micros,
            p50_micros: latency_micros.value_at_quantile(0.5) as f64,
            p99_micros: latency_micros.value_at_quantile(0.99) as f64,
        })
    }

    fn counts(&self) -> anyhow::Result<Counts> {
        let metric = |name| {
            let values = self.cluster.members.iter().map(|member| member.metric(name));
            values.sum::<Option<f64>>().with_context(|| format!("a node lacks {name}"))
        };
        let counted = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
        Ok(Counts {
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

async fn opt_in(client: &Client) -> anyhow::Result<()> {
    let (artists, each) = ARTISTS;
    let track =
        |at: usize| OptInTrack { track: opted_in_track(at / each, at % each), artist: format!("Artist {}", at / each) };
    let change =
        SelectionChange { action: SelectionAction::Replace.into(), owner: "label".into(), ..Default::default() };
    client.change_selection(change, (0..artists * each).map(track).collect()).await?;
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
        let mut reported = Vec::new();
        if self.flow.is_batched {
            let receipts = events.into_iter().map(|event| batcher.send(event)).collect::<Result<Vec<_>, _>>()?;
            for receipt in receipts {
                reported.push(receipt.await?);
            }
        } else {
            reported = client.report(events).await?;
        }
        let billed = reported.iter().filter(|one| one.status == OutcomeStatus::Billed).count();
        self.billings.fetch_add(billed as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Every second play is long enough to bill.
    fn play(&self, placement: &Placement) -> OutcomeEvent {
        if self.placements.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
            return event::played(&placement.token, Duration::from_secs(180));
        }
        event::skipped(&placement.token, Duration::from_secs(5))
    }
}
