//! What small budgets and further nodes cost in the recommended flow: a score with a slate length, a claim of its offers,
//! and the last report of each placement.
//!
//! Much of a cluster's work follows the clock and not the requests. The clusters of a comparison therefore run at the same
//! time, and each gets the same steady rate. Three nodes and one are also compared at their highest rates, in turns.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use andante_api::v1::{CampaignSpec, ClaimRequest, ClaimResponse, OutcomeEvent, OutcomeKind, ReportRequest};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::{
    bench::Mix,
    load::{CancellationToken, closed_loop},
};
use anyhow::{Context as _, ensure};
use comfy_table::{Table, presets::ASCII_MARKDOWN};
use futures::future::try_join_all;
use prost::{Message as _, bytes::Bytes};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::transport::Channel;

use super::{
    Args,
    cluster::Cluster,
    encoded::{CLAIM, REPORT, SCORE, call, quotes},
    figures::{Figure, Meter, median, ratios},
    scores::{DEADLINE, Scored, load, recommended},
    turns,
};

const FLIGHT_MS: u64 = 30 * 86_400_000;
/// The number of different requests. They repeat.
const REQUESTS: u64 = 8_192;
/// The lengths of the warm-up and of a round at the steady rate, as multiples of `--seconds`.
const WARM_UP: u32 = 9;
const STEADY_ROUND: u32 = 3;
/// A new campaign places several plays at once, which a flight of a month takes hours to reach. Requests at the highest
/// rate use these up, for at most this many rounds or until the placements of a request have fallen to this number.
const START_ROUNDS_MAX: usize = 6;
const STARTED_PLACEMENTS: f64 = 0.03;
/// A round in which more requests fail is no measurement.
const FAILURES_MAX: u64 = 20;

/// The budgets of the campaigns, in plays.
#[derive(Clone, Copy)]
enum Budgets {
    /// Every campaign has this many.
    Each(u64),
    /// They range from 30 to 300,000, with equally many campaigns in each power of ten.
    Mixed,
}

impl Budgets {
    fn plays(self, campaign: usize) -> u64 {
        match self {
            Self::Each(plays) => plays,
            // Popularity falls with a campaign's position, so this gives every size some popular campaigns.
            Self::Mixed => (30.0 * 10f64.powf((campaign % 41) as f64 / 10.0)) as u64,
        }
    }
}

/// Runs the comparisons and prints their tables.
pub(crate) async fn compare(args: &Args) -> anyhow::Result<()> {
    let mut tables = Tables::new();
    let steady = format!("{} requests a second", args.rate);

    let sides = start(args, [(3, Budgets::Each(300)), (3, Budgets::Each(3_000))]).await?;
    tables.add(&steady, &sides, &at_steady_rate(args, &sides).await?);
    drop(sides);

    let sides = start(args, [(3, Budgets::Mixed), (1, Budgets::Mixed)]).await?;
    tables.add(&steady, &sides, &at_steady_rate(args, &sides).await?);
    tables.add("the highest rate", &sides, &at_highest_rate(args, &sides).await?);
    println!("\n{}\n\n{}", tables.costs, tables.ratios);
    Ok(())
}

/// Starts both clusters of a comparison for each program.
async fn start(args: &Args, pair: [(usize, Budgets); 2]) -> anyhow::Result<Vec<Side>> {
    let mix = Mix { candidates: 100, promoted: 40, ..recommended() };
    let request = |number| mix.request(number).encode_to_vec().into();
    let requests: Arc<[Bytes]> = (0..REQUESTS).map(request).collect();
    let mut sides = Vec::new();
    for program in &args.programs {
        for (nodes, budgets) in pair {
            sides.push(Side::start(program, nodes, budgets, &mix, requests.clone()).await?);
        }
    }
    Ok(sides)
}

/// Returns the rounds, each with the cost of every side.
async fn at_steady_rate(args: &Args, sides: &[Side]) -> anyhow::Result<Vec<Vec<Cost>>> {
    let round = |multiple: u32, failures_max| {
        try_join_all(sides.iter().map(move |side| side.steady(args, multiple * args.seconds, failures_max)))
    };
    for side in sides {
        for _ in 0..START_ROUNDS_MAX {
            if side.highest(args).await?.placements < STARTED_PLACEMENTS {
                break;
            }
        }
    }
    // Meanwhile the campaigns of most sides have had no traffic, so some of the first claims may miss their deadline.
    round(WARM_UP, u64::MAX).await?;
    let mut rounds = Vec::new();
    for _ in 0..args.rounds {
        rounds.push(round(STEADY_ROUND, FAILURES_MAX).await?);
    }
    for side in sides {
        ensure!(side.caller.placements.load(Ordering::Relaxed) > 0, "{} placed nothing: {}", side.program, side.name);
    }
    Ok(rounds)
}

async fn at_highest_rate(args: &Args, sides: &[Side]) -> anyhow::Result<Vec<Vec<Cost>>> {
    let mut rounds = Vec::new();
    for _ in 0..args.rounds {
        let mut costs = Vec::new();
        for side in sides {
            costs.push(side.highest(args).await?);
        }
        rounds.push(costs);
    }
    Ok(rounds)
}

/// One cluster with its campaigns.
struct Side {
    program: String,
    name: String,
    cluster: Cluster,
    pids: Vec<u32>,
    caller: Arc<Caller>,
}

/// What a cluster and its caller have counted.
#[derive(Clone, Copy)]
struct Counts {
    requests: f64,
    placements: f64,
    peer_bytes: f64,
    /// The calls in which a follower asked a leader for tokens.
    takes: f64,
}

/// One measurement. The counts are those of an average request.
#[derive(Clone, Copy)]
struct Cost {
    figure: Figure,
    placements: f64,
    peer_bytes: f64,
    takes: f64,
}

impl Side {
    async fn start(
        program: &Path,
        nodes: usize,
        budgets: Budgets,
        mix: &Mix,
        requests: Arc<[Bytes]>,
    ) -> anyhow::Result<Self> {
        let cluster = turns::cluster(program, nodes, 16);
        cluster.until_balanced();
        let specs = mix.specs(SystemClock::default().now_ms() + FLIGHT_MS).into_iter().enumerate().map(|(at, spec)| {
            // A hold time of 0 selects the default.
            CampaignSpec { budget_micros: budgets.plays(at) * spec.price_micros, hold_ms: 0, ..spec }
        });
        let Scored { mut channels, pids } = Scored::with_specs(&cluster, specs.collect()).await?;
        channels.truncate(nodes);
        let name = match budgets {
            Budgets::Each(plays) => format!("{plays} plays on {nodes}"),
            Budgets::Mixed => format!("mixed on {nodes}"),
        };
        let caller = Arc::new(Caller { channels, requests, sent: AtomicU64::new(0), placements: AtomicU64::new(0) });
        Ok(Self { program: program.display().to_string(), name, cluster, pids, caller })
    }

    async fn steady(&self, args: &Args, seconds: u32, failures_max: u64) -> anyhow::Result<Cost> {
        let (before, meter) = (self.counts()?, Meter::start(&self.pids));
        let (caller, began, gap) = (self.caller.clone(), Instant::now(), Duration::from_secs(1) / args.rate);
        let failures = Arc::new(AtomicU64::new(0));
        let send = move |_, number: u64| {
            let (caller, failures) = (caller.clone(), failures.clone());
            async move {
                sleep_until(began + gap * number as u32).await;
                let may_fail = || failures.fetch_add(1, Ordering::Relaxed) < failures_max;
                caller.request().await.or_else(|error| if may_fail() { Ok(()) } else { Err(error) })
            }
        };
        let count = u64::from(seconds) * u64::from(args.rate);
        let sending = closed_loop(args.clients, count, CancellationToken::new(), send);
        let too_slow = || format!("{} cannot answer {} requests a second; lower --rate", self.program, args.rate);
        timeout(Duration::from_secs(seconds.into()) * 2 + DEADLINE, sending).await.with_context(too_slow)??;
        self.cost(before, meter.stop(count as usize))
    }

    async fn highest(&self, args: &Args) -> anyhow::Result<Cost> {
        let (before, caller) = (self.counts()?, self.caller.clone());
        let send = move |_, _| {
            let caller = caller.clone();
            async move { caller.request().await }
        };
        // Each node has as many clients as a single one, because a request costs less if others arrive with it.
        let (clients, length) = (args.clients * self.pids.len(), Duration::from_secs(args.seconds.into()));
        self.cost(before, load(clients, length, &self.pids, send).await?)
    }

    fn cost(&self, before: Counts, figure: Figure) -> anyhow::Result<Cost> {
        let after = self.counts()?;
        let each = |of: fn(Counts) -> f64| (of(after) - of(before)) / (after.requests - before.requests);
        let (placements, peer_bytes) = (each(|counts| counts.placements), each(|counts| counts.peer_bytes));
        println!("{}, {}: {figure}, {peer_bytes:.0} peer bytes, {placements:.3} placements", self.program, self.name);
        Ok(Cost { figure, placements, peer_bytes, takes: each(|counts| counts.takes) })
    }

    fn counts(&self) -> anyhow::Result<Counts> {
        let pages = self.cluster.members.iter().map(|member| member.get("/metrics").context("a node has no metrics"));
        let pages = pages.collect::<anyhow::Result<String>>()?;
        let sum = |prefix: &str| {
            let lines = pages.lines().filter(|line| line.starts_with(prefix));
            lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).fold(0.0, |sum, value| sum + value)
        };
        Ok(Counts {
            requests: self.caller.sent.load(Ordering::Relaxed) as f64,
            placements: self.caller.placements.load(Ordering::Relaxed) as f64,
            peer_bytes: sum("andante_transport_sent_bytes_total"),
            takes: sum("andante_peer_calls_total{call=\"take\""),
        })
    }
}

/// A ranker that sends its requests to the nodes in turn.
struct Caller {
    channels: Vec<Channel>,
    requests: Arc<[Bytes]>,
    sent: AtomicU64,
    placements: AtomicU64,
}

impl Caller {
    /// Scores, claims all offers, and reports every second placement as a stream and the others as skips.
    async fn request(&self) -> anyhow::Result<()> {
        let number = self.sent.fetch_add(1, Ordering::Relaxed);
        let channel = &self.channels[number as usize % self.channels.len()];
        let quotes =
            quotes(call(channel, SCORE, self.requests[(number % REQUESTS) as usize].clone()).await?, usize::MAX)?;
        if quotes.is_empty() {
            return Ok(());
        }
        let claim = ClaimRequest { quotes, ..ClaimRequest::default() };
        let claimed = ClaimResponse::decode(call(channel, CLAIM, claim.encode_to_vec().into()).await?)?;
        let events = claimed.results.into_iter().filter_map(|result| result.placement).map(|placement| {
            let is_stream = self.placements.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
            let (kind, stream_ms) = if is_stream { (OutcomeKind::Stream, 180_000) } else { (OutcomeKind::Skip, 5_000) };
            OutcomeEvent { token: placement.token, kind: kind.into(), stream_ms, last: true, new_listener: false }
        });
        let report = ReportRequest { events: events.collect(), ..Default::default() };
        if !report.events.is_empty() {
            call(channel, REPORT, report.encode_to_vec().into()).await?;
        }
        Ok(())
    }
}

/// The medians of each cluster, and the ratios between the two clusters of each program.
struct Tables {
    costs: Table,
    ratios: Table,
}

impl Tables {
    fn new() -> Self {
        let table = |header: &[&str]| {
            let mut table = Table::new();
            table.load_style(ASCII_MARKDOWN);
            table.set_header(header);
            table
        };
        let costs =
            ["program", "budgets and nodes", "per second", "CPU us", "peer bytes", "placements", "calls for tokens"];
        Self { costs: table(&costs), ratios: table(&["program", "ratio", "at", "CPU time", "peer bytes"]) }
    }

    fn add(&mut self, rate: &str, sides: &[Side], rounds: &[Vec<Cost>]) {
        for (at, side) in sides.iter().enumerate() {
            let median = |of: fn(Cost) -> f64| median(rounds.iter().map(|round| of(round[at])));
            self.costs.add_row([
                side.program.clone(),
                side.name.clone(),
                format!("{:.0}", median(|cost| cost.figure.per_s)),
                format!("{:.0}", median(|cost| cost.figure.cpu_micros)),
                format!("{:.0}", median(|cost| cost.peer_bytes)),
                format!("{:.3}", median(|cost| cost.placements)),
                format!("{:.3}", median(|cost| cost.takes)),
            ]);
        }
        for (first, pair) in (0..).step_by(2).zip(sides.chunks(2)) {
            let ratio =
                |of: fn(Cost) -> f64| ratios(rounds.iter().map(|round| of(round[first]) / of(round[first + 1])));
            self.ratios.add_row([
                pair[0].program.clone(),
                format!("{} against {}", pair[0].name, pair[1].name),
                rate.to_owned(),
                ratio(|cost| cost.figure.cpu_micros),
                if pair[1].pids.len() > 1 { ratio(|cost| cost.peer_bytes) } else { String::new() },
            ]);
        }
    }
}
