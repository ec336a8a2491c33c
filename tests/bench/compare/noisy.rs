//! The noisy label: scores at half of the highest rate, while a label with many campaigns makes ten bulk calls at a
//! time and another label asks for its small report.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use andante_api::v1::{CampaignOrder, CampaignSpec, GetReportRequest, ListCampaignsRequest, ReportDimension};
use andante_base::rpc::Method;
use futures::future::{join, join_all};
use tokio::time::{Instant, sleep};

use super::{
    Args,
    tenants::{Caller, Node, Sent, WARM_UP, encode, median},
};

const SCORED_CAMPAIGNS: usize = 2_000;
const SMALL_CAMPAIGNS: u64 = 20;
/// The calls that the noisy label has under way. Four are reports, three are searches and three are imports.
const NOISY_CALLS: u64 = 10;
/// An import changes the budgets of this many campaigns, and creates a twentieth as many.
const IMPORTED: u64 = 500;
/// The pause between two small reports, and after a failed call.
const PAUSE: Duration = Duration::from_millis(200);

struct Side {
    node: Node,
    noisy: Caller,
    small: Caller,
    campaigns: u64,
    rate_per_s: f64,
    imports: AtomicU64,
    rounds: Vec<Round>,
}

struct Round {
    quiet_p99_ms: f64,
    noisy_p99_ms: f64,
    failed: usize,
    /// The longest time until the small label had a report, including its retries.
    small_report_ms: f64,
    /// The calls of the noisy label that succeeded.
    noisy_calls: u64,
}

pub(crate) async fn compare(args: &Args) -> anyhow::Result<Vec<String>> {
    let mut sides = Vec::new();
    let length = Duration::from_secs(args.seconds.into());
    for program in &args.programs {
        let node = Node::start(program, SCORED_CAMPAIGNS.min(args.label_campaigns as usize)).await?;
        let noisy = node.label("noisy").await?;
        let small = node.label("small").await?;
        noisy.import((0..args.label_campaigns).map(|number| spec(&node, "noisy", number, 0))).await?;
        small.import((0..SMALL_CAMPAIGNS).map(|number| spec(&node, "small", number, 0))).await?;
        let rate_per_s = node.highest_rate(args.clients, length).await? / 2.0;
        let campaigns = args.label_campaigns;
        let imports = AtomicU64::new(0);
        sides.push(Side { node, noisy, small, campaigns, rate_per_s, imports, rounds: Vec::new() });
    }
    for number in 1..=args.rounds {
        for (side, program) in sides.iter_mut().zip(&args.programs) {
            let round = side.round(length).await?;
            let Round { quiet_p99_ms, noisy_p99_ms, failed, small_report_ms, noisy_calls } = round;
            println!(
                "round {number}: {}: p99 {quiet_p99_ms:.1} ms alone and {noisy_p99_ms:.1} ms beside {noisy_calls} bulk \
                 calls, {failed} scores failed, small report in {small_report_ms:.0} ms",
                program.display()
            );
            side.rounds.push(round);
        }
    }
    let summary = |(Side { rounds, rate_per_s, .. }, program): (&Side, &std::path::PathBuf)| {
        format!(
            "{}, the noisy label, at {rate_per_s:.0} scores a second:\n  p99 of scores against that without it: {}\n  \
             failed scores: {}\n  another label's slowest report in ms: {}",
            program.display(),
            median(rounds.iter().map(|round| round.noisy_p99_ms / round.quiet_p99_ms), 2),
            rounds.iter().map(|round| round.failed).sum::<usize>(),
            median(rounds.iter().map(|round| round.small_report_ms), 0),
        )
    };
    Ok(sides.iter().zip(&args.programs).map(summary).collect())
}

fn spec(node: &Node, owner: &str, number: u64, raise_micros: u64) -> CampaignSpec {
    CampaignSpec {
        name: format!("{owner}-{number:06}"),
        owner: owner.into(),
        track_ids: (0..5).map(|track| format!("{owner}-{number}-{track}")).collect(),
        end_ms: node.end_ms,
        budget_micros: 100_000_000 + raise_micros,
        price_micros: 10_000,
        ..CampaignSpec::default()
    }
}

fn p99_ms(mut sent: Sent) -> f64 {
    sent.latencies.sort_unstable();
    sent.latencies[sent.latencies.len() * 99 / 100].as_secs_f64() * 1e3
}

async fn report(label: &Caller, by: ReportDimension) -> bool {
    let request = GetReportRequest { group_by: vec![by.into()], ..Default::default() };
    label.call(Method::GetReport, vec![encode(&request)]).await.is_ok()
}

impl Side {
    async fn round(&self, length: Duration) -> anyhow::Result<Round> {
        let quiet = self.node.send(self.rate_per_s, length).await?;
        let noisy_calls = AtomicU64::new(0);
        let until = Instant::now() + WARM_UP + length;
        let noise = join_all((0..NOISY_CALLS).map(|caller| self.make_noise(caller, &noisy_calls)));
        // The calls of the noisy label are cancelled at the end.
        let (noisy, small_report) = tokio::select! {
            measured = join(self.node.send(self.rate_per_s, length), self.slowest_report(until)) => measured,
            _ = noise => unreachable!("the noise has no end"),
        };
        let noisy = noisy?;
        Ok(Round {
            quiet_p99_ms: p99_ms(quiet),
            failed: noisy.failed,
            noisy_p99_ms: p99_ms(noisy),
            small_report_ms: small_report.as_secs_f64() * 1e3,
            noisy_calls: noisy_calls.into_inner(),
        })
    }

    async fn make_noise(&self, caller: u64, succeeded: &AtomicU64) {
        loop {
            let is_done = match caller % 3 {
                0 if caller.is_multiple_of(2) => report(&self.noisy, ReportDimension::Campaign).await,
                0 => report(&self.noisy, ReportDimension::Day).await,
                1 => {
                    let search = "77".into();
                    let order = CampaignOrder::Behind.into();
                    let request = ListCampaignsRequest { search, order, ..Default::default() };
                    self.noisy.call(Method::ListCampaigns, vec![encode(&request)]).await.is_ok()
                }
                _ => {
                    let import = self.imports.fetch_add(1, Relaxed);
                    let created = IMPORTED / 20;
                    let old = (0..IMPORTED.min(self.campaigns)).map(|at| (import * IMPORTED + at) % self.campaigns);
                    let numbers = (0..created).map(|at| self.campaigns + import * created + at).chain(old);
                    self.noisy.import(numbers.map(|number| spec(&self.node, "noisy", number, import + 1))).await.is_ok()
                }
            };
            if is_done {
                succeeded.fetch_add(1, Relaxed);
            } else {
                sleep(PAUSE).await;
            }
        }
    }

    /// Asks for the small label's report again and again. One that still fails at the end counts with its time so far.
    async fn slowest_report(&self, until: Instant) -> Duration {
        sleep(WARM_UP).await;
        let mut slowest = Duration::ZERO;
        while Instant::now() < until {
            let asked = Instant::now();
            while !report(&self.small, ReportDimension::Campaign).await && Instant::now() < until {
                sleep(PAUSE).await;
            }
            slowest = slowest.max(asked.elapsed());
            sleep(PAUSE).await;
        }
        slowest
    }
}
