//! One run: the cluster forms, faults come and end, and then the cluster must recover.

mod accounting;
mod conditions;
mod disaster;

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
};

use andante_cluster::env::limit_queues;

use self::conditions::{
    are_in_sync, deliverable, describe_open, done, granted_since, is_feed_read, is_play_log_audited, is_spread_again,
    no_operations, nothing_open, only_standbys_open, recovered,
};
use crate::{
    clock::begin_before_month_end,
    faults,
    monitor::Monitor,
    oracles::{self, Oracles},
    plan::{Injection, Plan},
    report::Report,
    workloads,
    world::{End, World, client::Stage},
};

/// Time limit for forming the cluster and creating all campaigns.
const SETUP_MS: u64 = 60_000;
/// Time limit, after the faults have ended, until every shard has a leader and every node is ready.
const RECOVERED_MS: u64 = 60_000;
/// Time limit until each kind of operation that the cluster has nodes for has succeeded once.
const OPERATED_MS: u64 = 90_000;
/// Time limit until the status is healthy. A node that was cut off repeatedly stays out of service for up to 90 seconds.
const HEALTHY_MS: u64 = 180_000;
/// How long the cluster serves new work after that.
const WORK_MS: u64 = 8_000;
/// Time limit for everything that clients have under way. Clients report the latest outcomes a minute and a half after
/// their expiry, and each of these events a few times.
const CLIENTS_FINISHED_MS: u64 = 300_000;
/// Time until the effects of the last answer have reached all replicas.
const PROPAGATED_MS: u64 = 10_000;
/// Time for ticks, elections and syncs, added to the longest lifetime of an allowance.
const SLACK_MS: u64 = 20_000;
/// The router's README allows a quiet follower to report its last traffic 50 seconds late. The leader may then keep a
/// standby allowance for as long again. This is not the product's constant, so that a fault there cannot extend it.
const UNREPORTED_MS: u64 = 2 * 50_000;

/// Plays a plan. What nodes keep beside their disks lies below `root` meanwhile.
pub fn run(plan: &Plan, root: &Path) -> Report {
    oracles::watch_panics();
    if plan.queue_capacity != 0 {
        limit_queues(plan.queue_capacity as usize);
    }
    if plan.load.opt_ins {
        begin_before_month_end();
    }
    let mut run = Run::new(plan, root);
    let faults_ms = run.play();
    let world = &run.world;
    let monitor = &world.monitor;
    let (hash, events) = monitor.trace.digest();
    let torn: u64 = world.nodes.iter().map(|node| node.disks().torn_tails_cut()).sum();
    (0..torn).for_each(|_| monitor.markers.hit("torn-tail-cut"));
    Report {
        seed: plan.seed,
        violation: monitor.violation(),
        simulated_ms: world.now_ms(),
        faults_ms,
        settles: monitor.settles.load(Ordering::Relaxed),
        faults: world.faults.clone(),
        markers: monitor.markers.counts(),
        rpcs: monitor.rpcs(),
        trace: format!("{hash:016x}"),
        events,
        mutant_hits: None,
        plan: plan.clone(),
        timeline: monitor.timeline(),
    }
}

struct Run {
    world: World,
    oracles: Arc<Oracles>,
    /// Faults that last, by the time they end.
    ends: Vec<(u64, String, End)>,
    watch: disaster::Watch,
}

impl Run {
    fn new(plan: &Plan, root: &Path) -> Self {
        let markers = Arc::default();
        let ledger = Arc::default();
        let oracles = Arc::new(Oracles::new(plan, &markers, &ledger));
        let judges = oracles.clone();
        let monitor = Monitor::new(markers, ledger, move |event| judges.judge(event));
        let mut world = World::new(plan, root.to_owned(), monitor);
        for client in &world.clients {
            world.sim.client(&*client.name, workloads::run(client.clone()));
        }
        Self { world, oracles, ends: Vec::new(), watch: disaster::Watch::default() }
    }

    /// Plays all stages, or up to the first broken promise. Returns the time with faults, milliseconds.
    fn play(&mut self) -> u64 {
        let campaigns = u64::from(self.world.plan.load.campaigns);
        let has_campaigns = |world: &World| done(world, "campaigns") == campaigns;
        // A backup is restored while faults come.
        if !self.until(SETUP_MS, "the cluster formed and had all campaigns", |world| {
            (has_campaigns(world) || world.plan.load.restores) && recovered(world).is_ok()
        }) {
            return 0;
        }
        let disaster = self.world.plan.disaster;
        let is_prepared = |world: &World| disaster.is_none() || world.desk.disaster.lock().has_backup;
        if !self.until(SETUP_MS, "the first backup was made", is_prepared) {
            return 0;
        }
        let began_ms = self.world.now_ms();
        self.world.enter(Stage::Faults);
        self.play_schedule(began_ms);
        let faults_ms = self.world.now_ms() - began_ms;
        if let Some(disaster) = disaster {
            self.suffer(disaster);
            return faults_ms;
        }
        self.heal();
        // More was destroyed than the shards can survive: only wrong answers count.
        if self.world.is_beyond() {
            self.world.monitor.markers.hit("more-lost-than-survives");
            if self.advance(WORK_MS) {
                self.world.enter(Stage::Quiet);
                self.finish_clients();
            }
            return faults_ms;
        }
        if self.until(RECOVERED_MS, "each shard had a leader and each node was ready", |world| recovered(world).is_ok())
            && self.until(RECOVERED_MS, "all campaigns existed", has_campaigns)
        {
            self.world.enter(Stage::Recovered);
            self.serve_and_settle();
        }
        faults_ms
    }

    /// Advances the simulation by one tick; false: a promise is broken.
    fn step(&mut self) -> bool {
        self.world.step();
        self.oracles.inspect(&self.world, |oracle, world| oracle.tick(world));
        self.world.monitor.violation().is_none()
    }

    /// Advances the simulation by a time; false: a promise is broken.
    fn advance(&mut self, ms: u64) -> bool {
        let end_ms = self.world.now_ms() + ms;
        while self.world.now_ms() < end_ms {
            if !self.step() {
                return false;
            }
        }
        true
    }

    /// Waits for a condition, which must come true within a time.
    fn until(&mut self, within_ms: u64, what: &str, condition: impl Fn(&World) -> bool) -> bool {
        let end_ms = self.world.now_ms() + within_ms;
        while !condition(&self.world) {
            if !self.step() {
                return false;
            }
            if self.world.now_ms() >= end_ms {
                let failures = self.world.clients.iter().flat_map(|client| client.failures.lock().clone());
                let why = recovered(&self.world)
                    .err()
                    .into_iter()
                    .chain(failures.map(|(what, why)| format!("{what}: {why}")));
                let why = why.collect::<Vec<_>>().join("; ");
                let what = format!(
                    "timed out after {within_ms} ms, waiting until {what}; {why}{}",
                    describe_open(&self.world)
                );
                self.world.monitor.broken("liveness", what, end_ms);
                return false;
            }
        }
        true
    }

    fn play_schedule(&mut self, began_ms: u64) {
        let plan = self.world.plan.clone();
        let mut schedule = plan.schedule.iter().peekable();
        while self.world.now_ms() < began_ms + plan.faults_ms {
            let now_ms = self.world.now_ms();
            while let Some(injection) = schedule.next_if(|next| began_ms + next.at_ms <= now_ms) {
                self.inject(injection);
            }
            if let Some(disaster) = plan.disaster {
                self.watch_archive(disaster, began_ms + plan.faults_ms - now_ms);
            }
            self.end_faults(now_ms);
            if !self.step() {
                return;
            }
        }
    }

    fn inject(&mut self, injection: &Injection) {
        let now_ms = self.world.now_ms();
        let Some(fault) = faults::by_name(&injection.fault) else {
            let what = format!("there is no fault named {}", injection.fault);
            return self.world.monitor.broken("plan", what, now_ms);
        };
        if let Some(end) = fault.begin(&mut self.world, injection) {
            let end = match fault.disturbs_network() {
                true => self.world.disturb_links(&injection.on, end),
                false => end,
            };
            self.world.faults.entry(injection.fault.clone()).or_default().begun += 1;
            let on = &injection.on;
            let amount = injection.amount;
            let for_ms = injection.for_ms;
            self.world.monitor.line(now_ms, &format!("{} on {on:?}, {amount}, for {for_ms} ms", injection.fault));
            self.ends.push((now_ms + injection.for_ms, injection.fault.clone(), end));
        }
    }

    /// Ends the faults whose time is over.
    fn end_faults(&mut self, until_ms: u64) {
        let now_ms = self.world.now_ms();
        let (over, last): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.ends).into_iter().partition(|(end_ms, ..)| *end_ms <= until_ms);
        self.ends = last;
        for (_, fault, end) in over {
            let had_effect = end(&mut self.world);
            self.world
                .monitor
                .line(now_ms, &format!("{fault} has ended{}", if had_effect { "" } else { ", without effect" }));
            self.world.faults.entry(fault).or_default().seen += u64::from(had_effect);
        }
    }

    fn heal(&mut self) {
        self.end_faults(u64::MAX);
        self.world.heal();
        self.world.sabotage.confirms_clocks.store(true, Ordering::Relaxed);
        self.world.enter(Stage::Healed);
    }

    /// New work is served, then all work ends, and the money that was set aside returns.
    fn serve_and_settle(&mut self) {
        let deliverable = deliverable(&self.world);
        if !self.until(RECOVERED_MS, "each shard granted allowances again", |world| granted_since(world, &deliverable))
        {
            return;
        }
        let shards = u64::from(self.world.plan.shards);
        let served = move |world: &World| done(world, "fresh") == shards;
        if !self.advance(WORK_MS) || !self.until(RECOVERED_MS, "each shard served new work", served) {
            return;
        }
        let operated = |world: &World| !world.plan.load.operations || done(world, "operations succeeded") == 1;
        if !self.until(OPERATED_MS, "operations succeeded", operated) {
            return;
        }
        let is_healthy = |world: &World| done(world, "healthy") == 1;
        if !self.until(HEALTHY_MS, "the advice of the status had made the cluster healthy", is_healthy) {
            return;
        }
        self.world.enter(Stage::Quiet);
        let plan = self.world.plan.clone();
        let settings = &plan.settings;
        let returned_ms = settings.allowance_life_max_ms
            + plan.load.hold_ms
            + settings.skew_margin_ms
            + settings.close_grace_ms
            + SLACK_MS;
        // A campaign with rare traffic renews its standby allowance for ten of its usual gaps between opportunities. No
        // gap is longer than the time with traffic.
        let traffic_ms = self.world.now_ms();
        let standby_ms = 10 * traffic_ms;
        let spread_ms = returned_ms + conditions::rebalance_pause_ms(&self.world);
        let only_standbys = |world: &World| only_standbys_open(world, traffic_ms);
        if self.until(returned_ms, "all operations had ended", no_operations)
            && self.until(spread_ms, "the replicas were spread over the zones again", is_spread_again)
            && self.until(returned_ms + UNREPORTED_MS, "all money that was set aside had returned", only_standbys)
            && self.until(returned_ms + UNREPORTED_MS + standby_ms, "the standby allowances had ended", nothing_open)
            && self.finish_clients()
            && self.until(RECOVERED_MS, "the books were compared with the play log", is_play_log_audited)
            && self.until(RECOVERED_MS, "all readers had read the whole feed", is_feed_read)
            && self.until(PROPAGATED_MS, "all replicas of a shard had applied the same index", are_in_sync)
        {
            self.oracles.inspect(&self.world, |oracle, world| oracle.audit(world));
            self.let_accountant_work();
        }
    }

    /// Lets clients wait for what they have under way; false: a promise is broken.
    fn finish_clients(&mut self) -> bool {
        let idle = |world: &World| world.clients.iter().all(|client| client.is_idle());
        if !self.until(CLIENTS_FINISHED_MS, "clients had all their answers", idle) {
            return false;
        }
        self.world.enter(Stage::Finished);
        if !self.advance(PROPAGATED_MS) {
            return false;
        }
        self.oracles.inspect(&self.world, |oracle, _| oracle.clients_finished());
        self.world.monitor.violation().is_none()
    }
}
