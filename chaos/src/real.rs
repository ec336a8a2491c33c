//! Runs the real program on a network with real faults, and judges money and availability from outside.
//!
//! The seed decides the faults and their order. The kernel decides the timing, so two runs of one seed differ in
//! detail.

mod disaster;
mod flood;
mod load;
pub mod machine;
mod nodes;
mod operator;
mod page;
mod probes;
pub mod schedule;
mod setup;
pub mod verdict;
mod wait;

use std::{ops::Range, sync::atomic::Ordering, time::Duration};

use andante_client::{ClientConfig, Deadlines};
use andante_tools::verify::{MeteredClient, Timeouts};
use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep};

use self::{
    load::Load,
    machine::Machine,
    nodes::Nodes,
    operator::Operator,
    probes::Probes,
    schedule::{Fault, Kind},
    verdict::{Period, Verdict},
    wait::{WAIT_MAX, until},
};
pub use self::{load::Played, setup::Setup};

/// The load runs this long before the first fault.
const WARM_UP: Duration = Duration::from_secs(3);
/// On slow disks or links, the cluster has this many times its usual time to react.
const PROGRESS_IN_SETTLE_TIMES: u32 = 3;

/// Plays one run, and writes its timeline.
///
/// # Errors
/// The machine or the cluster could not be set up, so there is no verdict.
pub async fn run(setup: &Setup) -> anyhow::Result<Verdict> {
    let machine = Machine::set_up(&setup.out, setup.hosts(), setup.isolated).await?;
    let verdict = Box::pin(play(setup, &machine)).await;
    machine.tear_down().await;
    verdict
}

async fn play(setup: &Setup, machine: &Machine) -> anyhow::Result<Verdict> {
    let seed = setup.seed;
    let layout = setup.layout;
    let impossible: Vec<_> = machine.impossible().into_iter().filter(|(kind, _)| setup.kinds.contains(kind)).collect();
    let left_out: Vec<String> = impossible
        .iter()
        .map(|(kind, needs)| format!("The fault {kind} was left out, because it needs {needs}."))
        .collect();
    let mut kinds: Vec<Kind> =
        setup.kinds.iter().copied().filter(|k| impossible.iter().all(|(kind, _)| kind != k)).collect();
    ensure!(!kinds.is_empty(), "{}", left_out.join(" "));
    let has_disaster = kinds.contains(&Kind::Disaster);
    kinds.retain(|kind| *kind != Kind::Disaster);

    let mut nodes = Nodes::new(setup, machine);
    let operator = Operator::form(&mut nodes, layout).await.context("the cluster did not form")?;
    let mut config = ClientConfig { deadlines: Deadlines::each(setup.deadline), ..operator.config.clone() };
    let serve_only = setup.serve_only();
    nodes.start(serve_only)?;
    config.addresses.push(nodes.address(serve_only));
    let probes = Probes::new(&config)?;
    let load = Box::pin(Load::start(config, serve_only, setup.settle)).await.context("the load could not start")?;

    let mut course = Course {
        setup,
        machine,
        operator: &operator,
        zero: Instant::now(),
        periods: vec![],
        forgotten: vec![],
        broken: vec![],
    };
    tokio::select! {
        () = course.upgrade_and_rebalance(&mut nodes, &probes) => {}
        () = probes.run() => {}
    }
    load.use_newest_level();
    tokio::select! {
        result = course.follow_schedule(&mut nodes, kinds) => result?,
        () = probes.run() => {}
        () = operator.keep_moving(seed) => {}
        () = operator.keep_creating_campaigns() => {}
    }
    tokio::select! {
        moved = operator.let_balancer_move_leaders() => {
            course.broken.extend(moved.err().map(|error| format!("balancing: {error}")));
        }
        () = probes.run() => {}
    }
    if let Err(error) = until(async || load.played().check()).await {
        course.broken.push(format!("flow: {error}"));
    }
    course.end_period(&[], None, None);
    load.stop().await;
    course.heal(&mut nodes, &[]).await?;
    let Course { zero, periods, forgotten, mut broken, .. } = course;
    let played = load.played();
    probes.add(serve_only, load.take_serve_only_plays());
    probes.excuse(serve_only, &forgotten);

    // The audit reads what is on the disks, and not what the processes remember.
    for node in 0..setup.hosts() {
        nodes.kill(node).await?;
    }
    nodes.heal(&[]).await?;
    let mut auditor = MeteredClient::new(operator.config.clone(), Timeouts { call: WAIT_MAX, outage: WAIT_MAX })?;
    match Box::pin(load.audit(&mut auditor)).await {
        Ok(findings) => broken.extend(verdict::money(&findings)),
        Err(error) => broken.push(format!("recovery: the cluster did not answer the audit: {error:#}")),
    }

    let plays: Vec<_> = load.take_plays().into_iter().chain(probes.into_plays(&periods)).collect();
    let periods =
        periods.iter().map(|period| verdict::judge(period, &plays, zero, setup.settle, &mut broken)).collect();
    let moves = operator.moves.load(Ordering::Relaxed);
    let transfers = operator.transfers.load(Ordering::Relaxed);
    if moves + transfers == 0 {
        broken.push("operations: no move and no transfer succeeded".into());
    }
    if operator.large_campaigns.load(Ordering::Relaxed) == 0 {
        broken.push("operations: no large campaign was created".into());
    }
    let mut disaster = None;
    if has_disaster && broken.is_empty() {
        match Box::pin(disaster::play(setup, &mut nodes, &operator)).await {
            Ok(sentence) => disaster = Some(sentence),
            Err(error) => broken.push(format!("disaster: {error:#}")),
        }
    }
    let billed = load.billed();
    let verdict = Verdict { seed, layout, played, broken, left_out, billed, moves, transfers, disaster, periods };
    std::fs::write(setup.out.join("timeline.html"), page::render(&verdict, &plays, zero, &setup.command)?)?;
    Ok(verdict)
}

/// The course of a run so far.
struct Course<'a> {
    setup: &'a Setup,
    machine: &'a Machine,
    operator: &'a Operator,
    /// When the load began.
    zero: Instant,
    periods: Vec<Period>,
    /// The times in which the serve-only node was restarted, for an upgrade or because the cluster had forgotten it.
    forgotten: Vec<Range<Instant>>,
    broken: Vec<String>,
}

impl Course<'_> {
    /// Does what an operator does before the faults. No request may fail meanwhile, except on a node that is restarting.
    async fn upgrade_and_rebalance(&mut self, nodes: &mut Nodes<'_>, probes: &Probes) {
        if let Err(error) = self.operator.rebalance().await {
            self.broken.push(format!("balancing: {error:#}"));
        }
        if self.setup.upgrade_from.is_none() {
            return;
        }
        sleep(self.setup.settle).await;
        for node in 0..self.setup.hosts() {
            let begun = Instant::now();
            if let Err(error) = self.upgrade_next(nodes, node).await {
                return self.broken.push(format!("upgrade: node {}: {error:#}", node + 1));
            }
            // A request that began just before the signal may still have been on its way.
            let restart = begun - self.setup.deadline..Instant::now();
            if self.setup.serve_only() == node {
                self.forgotten.push(restart);
            } else {
                probes.excuse(node, &[restart]);
            }
        }
        if let Err(error) = self.operator.until_upgraded().await {
            self.broken.push(format!("upgrade: {error:#}"));
        }
        // The new level reaches every node in this time, and requests are judged at that level too.
        sleep(WARM_UP).await;
    }

    async fn upgrade_next(&mut self, nodes: &mut Nodes<'_>, node: usize) -> anyhow::Result<()> {
        let is_serve_only = self.setup.serve_only() == node;
        let may_stop = async || {
            ensure!(is_serve_only || self.operator.can_stop(node).await, "can-stop did not allow it");
            Ok(())
        };
        until(may_stop).await?;
        nodes.upgrade_next().await?;
        let config = ClientConfig { addresses: vec![nodes.address(node)], ..self.operator.config.clone() };
        let probe = Probes::new(&config)?;
        until(async || probe.score(0).await.map_err(anyhow::Error::msg)).await?;
        self.operator.until_healthy().await
    }

    async fn follow_schedule(&mut self, nodes: &mut Nodes<'_>, kinds: Vec<Kind>) -> anyhow::Result<()> {
        let first_begun = Instant::now();
        sleep(WARM_UP).await;
        if kinds.is_empty() {
            // The run has only a disaster. The load and the operator still need their time.
            sleep(self.setup.settle).await;
            return Ok(());
        }
        for episode in schedule::episodes(self.setup.seed, self.setup.layout, kinds) {
            self.end_period(&[], None, None);
            let begun = Instant::now();
            let times_forgotten = nodes.times_forgotten;
            nodes.inject(&episode.faults).await?;
            let overload = episode.faults.iter().find(|fault| fault.kind == Kind::Overload);
            let flood = overload.map(|fault| flood::start(&self.operator.config, fault.amount as usize)).transpose()?;
            // The time includes one deadline, so that a request that hangs has failed before the faults end.
            sleep(self.setup.settle + episode.judged + self.setup.deadline).await;
            if episode.faults.iter().any(|fault| fault.kind == Kind::Zone)
                && let Err(error) = self.operator.write_to_directory().await
            {
                self.broken.push(format!("availability: the directory took no change without one zone: {error}"));
            }
            if flood.is_some()
                && let Err(error) = self.operator.until_available(self.setup.settle).await
            {
                self.broken.push(format!("availability: an overload kept a shard from writing: {error}"));
            }
            let mut killed = None;
            if let Some(slow) = episode.faults.iter().find(|fault| fault.kind.is_slow()) {
                killed = self.kill_while_slow(nodes, slow).await?;
            }
            let filtered = episode.faults.iter().any(|fault| fault.kind.drops_packets());
            let dropped_packets = if filtered { Some(self.machine.dropped_packets().await?) } else { None };
            self.end_period(&episode.faults, dropped_packets, killed);
            drop(flood);
            self.heal(nodes, &episode.faults).await?;
            if let Err(error) = self.operator.until_healthy().await {
                self.broken.push(format!("recovery: the cluster was not healthy {WAIT_MAX:?} after a fault: {error}"));
                break;
            }
            if let Err(error) = self.until_serve_only_answers(nodes).await {
                self.broken.push(format!("recovery: {error} {WAIT_MAX:?} after a fault"));
                break;
            }
            if nodes.times_forgotten > times_forgotten {
                self.forgotten.push(begun..Instant::now());
            }
            sleep(episode.pause).await;
            if first_begun.elapsed() >= self.setup.length {
                sleep(self.setup.settle).await;
                break;
            }
        }
        Ok(())
    }

    /// Ends the faults, and starts the nodes that do not run.
    async fn heal(&mut self, nodes: &mut Nodes<'_>, faults: &[Fault]) -> anyhow::Result<()> {
        for (node, status) in nodes.heal(faults).await? {
            self.broken.push(format!("endings: node {} ended by itself ({status})", node + 1));
        }
        Ok(())
    }

    async fn until_serve_only_answers(&mut self, nodes: &mut Nodes<'_>) -> anyhow::Result<()> {
        until(async || {
            // The node may learn only after the fault that it was forgotten, and end then.
            self.heal(nodes, &[]).await?;
            self.operator.find_serve_only().await
        })
        .await
    }

    /// Kills a node, and checks that the others elect and write although the fault lasts. Returns the time of the kill.
    async fn kill_while_slow(&mut self, nodes: &mut Nodes<'_>, fault: &Fault) -> anyhow::Result<Option<Instant>> {
        let is_allowed = self.operator.can_stop(fault.other).await;
        let mut killed = None;
        // A majority that needs the one slow link cannot carry the load.
        if is_allowed || fault.kind != Kind::SlowLink {
            killed = Some(Instant::now());
            nodes.kill(fault.other).await?;
        }
        let limit = PROGRESS_IN_SETTLE_TIMES * self.setup.settle;
        if let Err(error) = self.operator.until_available(limit).await {
            let promise = if is_allowed { "can-stop" } else { "progress" };
            self.broken.push(format!("{promise}: {fault}, and the cluster was unavailable for {limit:?}: {error}"));
        }
        Ok(killed)
    }

    fn end_period(&mut self, faults: &[Fault], dropped_packets: Option<u64>, killed: Option<Instant>) {
        let begun = self.periods.last().map_or(self.zero, |period| period.ended);
        self.periods.push(Period { begun, ended: Instant::now(), faults: faults.to_vec(), dropped_packets, killed });
    }
}
