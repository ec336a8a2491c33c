//! One run: the cluster forms, faults come and end, and then the cluster must recover.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Arc, atomic::Ordering},
};

use andante_actor::{
    cell::HolderState,
    shard::{Role, Shard},
};
use andante_campaign::book::CampaignState;
use andante_cluster::{ShardId, env::limit_queues, placement::REPLICATION};
use andante_server::node::Node;

use crate::{
    clock::{begin_before_month_end, epoch_ms},
    faults,
    oracles::{self, Oracles},
    plan::{Plan, ZONES},
    report::Report,
    witness::Witness,
    workloads::{self, campaigns, feed},
    world::{End, World, client::Stage},
};

/// Time limit for forming the cluster and creating all campaigns.
const SETUP_MS: u64 = 60_000;
/// Time limit, after the faults have ended, until every shard has a leader and every node is ready.
const RECOVERED_MS: u64 = 60_000;
/// Time limit until each kind of operation that the cluster has nodes for has succeeded once.
const OPERATED_MS: u64 = 90_000;
/// How long the cluster serves new work after that.
const WORK_MS: u64 = 8_000;
/// Time limit for everything that clients have under way. Clients report the latest outcomes a minute and a half after
/// their expiry, and each of these events a few times.
const CLIENTS_FINISHED_MS: u64 = 300_000;
/// Time until the effects of the last answer have reached all replicas.
const PROPAGATED_MS: u64 = 10_000;
/// With a longer healing delay, a run ends before the cluster heals.
const HEALS_WITHIN_RUN_MS: u64 = 10_000;
/// Time for ticks, elections and syncs, added to the longest lifetime of an allowance.
const SLACK_MS: u64 = 20_000;
/// The architecture page allows a quiet follower to report its last traffic 50 seconds late. The leader may then keep a
/// standby allowance for as long again. This is not the product's constant, so that a fault there cannot extend it.
const UNREPORTED_MS: u64 = 2 * 50_000;

/// Plays a plan. What nodes keep beside their disks lies below `root` meanwhile.
pub fn run(plan: &Plan, root: &Path) -> Report {
    oracles::watch_panics();
    if plan.queue_places != 0 {
        limit_queues(plan.queue_places as usize);
    }
    if plan.load.opt_ins {
        begin_before_month_end();
    }
    let mut run = Run::new(plan, root);
    let faults_ms = run.play();
    let world = &run.world;
    let witness = &world.witness;
    let (hash, events) = witness.trace.digest();
    let torn: u64 = world.nodes.iter().map(|node| node.disks().torn_tails_cut()).sum();
    (0..torn).for_each(|_| witness.markers.hit("torn-tail-cut"));
    Report {
        seed: plan.seed,
        violation: witness.violation(),
        simulated_ms: world.now_ms(),
        faults_ms,
        settles: witness.settles.load(Ordering::Relaxed),
        faults: world.faults.clone(),
        markers: witness.markers.counts(),
        rpcs: witness.rpcs(),
        trace: format!("{hash:016x}"),
        events,
        mutant_hits: None,
        plan: plan.clone(),
        timeline: witness.timeline(),
    }
}

struct Run {
    world: World,
    oracles: Arc<Oracles>,
    /// Faults that last, by the time they end.
    ends: Vec<(u64, String, End)>,
}

impl Run {
    fn new(plan: &Plan, root: &Path) -> Self {
        let markers = Arc::default();
        let oracles = Arc::new(Oracles::new(plan, &markers));
        let judges = oracles.clone();
        let witness = Witness::new(markers, move |event| judges.judge(event));
        let mut world = World::new(plan, root.to_owned(), witness);
        for client in &world.clients {
            world.sim.client(&*client.name, workloads::run(client.clone()));
        }
        Self { world, oracles, ends: Vec::new() }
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
        let began_ms = self.world.now_ms();
        self.world.enter(Stage::Faults);
        self.play_schedule(began_ms);
        let faults_ms = self.world.now_ms() - began_ms;
        self.heal();
        // More was destroyed than the shards can survive: only wrong answers count.
        if self.world.is_beyond() {
            self.world.witness.markers.hit("more-lost-than-survives");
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
        self.world.witness.violation().is_none()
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
                self.world.witness.broken("liveness", what, end_ms);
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
                let Some(fault) = faults::by_name(&injection.fault) else {
                    let what = format!("there is no fault named {}", injection.fault);
                    return self.world.witness.broken("plan", what, now_ms);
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
                    self.world
                        .witness
                        .line(now_ms, &format!("{} on {on:?}, {amount}, for {for_ms} ms", injection.fault));
                    self.ends.push((now_ms + injection.for_ms, injection.fault.clone(), end));
                }
            }
            self.end_faults(now_ms);
            if !self.step() {
                return;
            }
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
                .witness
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
        let only_standbys = |world: &World| only_standbys_open(world, traffic_ms);
        if self.until(returned_ms, "all operations had ended", no_operations)
            && self.until(returned_ms, "the replicas were spread over the zones again", is_spread_again)
            && self.until(returned_ms + UNREPORTED_MS, "all money that was set aside had returned", only_standbys)
            && self.until(returned_ms + UNREPORTED_MS + standby_ms, "the standby allowances had ended", nothing_open)
            && self.finish_clients()
            && self.until(RECOVERED_MS, "all readers had read the whole feed", is_feed_read)
            && self.until(PROPAGATED_MS, "all replicas of a shard had applied the same index", are_in_sync)
        {
            self.oracles.inspect(&self.world, |oracle, world| oracle.audit(world));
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
        self.world.witness.violation().is_none()
    }
}

/// How much a workload has done, on all clients.
fn done(world: &World, workload: &str) -> u64 {
    world.clients.iter().filter_map(|client| client.done.lock().get(workload).copied()).sum()
}

/// Whether each reader has read and acknowledged all its rows.
fn is_feed_read(world: &World) -> bool {
    world.plan.load.feed_limit_bytes == 0 || done(world, "feed") == feed::READERS.len() as u64
}

/// Whether every node runs and is ready, and every shard has one leader. If not, what is missing.
fn recovered(world: &World) -> Result<(), String> {
    let mut leaders: BTreeMap<ShardId, usize> = BTreeMap::new();
    for slot in &world.nodes {
        let Some(node) = slot.running() else { return Err(format!("{} is not running", slot.name)) };
        node.ready().map_err(|why| format!("{} is not ready: {why}", slot.name))?;
    }
    for (_, shard) in world.replicas() {
        *leaders.entry(shard.id).or_default() += usize::from(shard.role() == Role::Leading);
    }
    let count = leaders.values().filter(|leaders| **leaders == 1).count();
    if count == world.plan.shards as usize { Ok(()) } else { Err(format!("leaders by shard: {leaders:?}")) }
}

/// By shard, campaigns with the number of the next allowance of each.
type NextAllowances = BTreeMap<ShardId, BTreeMap<u64, u32>>;

/// The permanent campaigns that can deliver, according to the leaders of their shards.
fn deliverable(world: &World) -> NextAllowances {
    let mut deliverable = NextAllowances::new();
    for shard in leading(world) {
        for campaign in shard.book().campaigns() {
            if campaigns::is_permanent(&campaign.spec.name) && can_deliver(&shard, campaign) {
                deliverable.entry(shard.id).or_default().insert(campaign.key, campaign.next_allowance);
            }
        }
    }
    deliverable
}

/// Whether each of these shards has a leader, and one of these campaigns has received an allowance since. A shard whose
/// campaigns can't deliver any more needs no new allowance.
fn granted_since(world: &World, before: &NextAllowances) -> bool {
    let leading = leading(world);
    before.iter().all(|(id, campaigns)| {
        let Some(shard) = leading.iter().find(|shard| shard.id == *id) else { return false };
        let book = shard.book();
        let now = || campaigns.iter().filter_map(|(key, next)| Some((book.campaign(*key)?, *next)));
        now().any(|(campaign, next)| campaign.next_allowance > next)
            || !now().any(|(campaign, _)| can_deliver(shard, campaign))
    })
}

/// The replicas that lead their shards.
fn leading(world: &World) -> Vec<Arc<Shard>> {
    let replicas = world.replicas().into_iter().map(|(_, shard)| shard);
    replicas.filter(|shard| shard.role() == Role::Leading).collect()
}

/// Whether a campaign has money for a delivery and is not quarantined. A pause does not count: the client that paused
/// the campaign resumes it within moments. A campaign with a daily cap may have to wait for the next day. The reserve
/// for late plays is not available for deliveries.
fn can_deliver(shard: &Shard, campaign: &CampaignState) -> bool {
    campaign.free_micros() >= campaign.spec.price_micros
        && campaign.spec.daily_cap_micros == 0
        && shard.cell(campaign.key).is_none_or(|cell| cell.state() != HolderState::Quarantined)
}

/// The open allowances on the first replica that has any, for error messages.
fn describe_open(world: &World) -> String {
    let now_ms = epoch_ms() + world.now_ms();
    let describe = |shard: &Shard| {
        let book = shard.book();
        let described: Vec<_> = book
            .campaigns()
            .flat_map(|campaign| campaign.open.values().map(move |allowance| (campaign, allowance)))
            .take(5)
            .map(|(campaign, allowance)| {
                let name = &campaign.spec.name;
                let number = allowance.number;
                let granted_ms = now_ms as i64 - allowance.granted_ms as i64;
                let until_ms = allowance.issue_until_ms as i64 - now_ms as i64;
                let left = allowance.outstanding();
                let n = allowance.n;
                format!(
                    "{name}/{number} {left} of {n}, granted {granted_ms} ms ago, to be handed out for {until_ms} ms"
                )
            })
            .collect();
        (!described.is_empty()).then(|| format!("; open: {}", described.join("; ")))
    };
    world.replicas().iter().find_map(|(_, shard)| describe(shard)).unwrap_or_default()
}

/// Whether no running node knows of an open operation, no node is still to be taken out, and each shard has settled on
/// its target nodes, with as many replicas as the cluster allows.
fn no_operations(world: &World) -> bool {
    let most = REPLICATION.min(world.nodes.len());
    let is_over = |(_, node): (usize, Arc<Node>)| {
        let directory = node.host().directory().borrow().clone();
        let mut shards = directory.replicas.values();
        directory.open_operations().next().is_none() && shards.all(|here| here.settled() && here.nodes.len() >= most)
    };
    world.sabotage.leaving.lock().is_empty() && world.running().all(is_over)
}

/// Whether healing has spread each shard over all zones, if it can do so within a run.
fn is_spread_again(world: &World) -> bool {
    let Some((_, node)) = world.running().next() else { return false };
    let directory = node.host().directory().borrow().clone();
    let zones: BTreeSet<_> = directory.nodes.values().map(|node| &node.zone).collect();
    let can_heal = (1..=HEALS_WITHIN_RUN_MS).contains(&world.plan.settings.heal_after_ms)
        && zones.len() == ZONES as usize
        && directory.nodes.iter().all(|(id, info)| info.cordon.is_none() && node.host().away(*id).is_none());
    let is_spread = world.is_spread_over_zones();
    if can_heal && is_spread && world.plan.has_zone_outage() {
        world.witness.markers.hit("zones-spread-again");
    }
    is_spread || !can_heal
}

/// Whether no money is set aside on any replica. Allowances granted by a clock that was ahead do not count: a node
/// can't know at its start that its clock is ahead. Such an allowance stays valid until the clocks reach its time,
/// which may be an hour later. A cluster that has lost its majority holds money back until the flights end.
fn nothing_open(world: &World) -> bool {
    if world.is_majority_lost() {
        return true;
    }
    let now_ms = epoch_ms() + world.now_ms();
    let is_returned = |campaign: &CampaignState| {
        campaign.ledger.open_micros() == 0 || campaign.open.values().all(|allowance| allowance.granted_ms > now_ms)
    };
    world.replicas().iter().all(|(_, shard)| shard.book().campaigns().all(is_returned))
}

/// Whether all that is still open is unused, and was granted after the traffic had ended at this time.
fn only_standbys_open(world: &World, traffic_ms: u64) -> bool {
    let has_only_standbys = |campaign: &CampaignState| {
        campaign.open.values().all(|open| open.granted_ms > epoch_ms() + traffic_ms && open.outstanding() == open.n)
    };
    nothing_open(world) || world.replicas().iter().all(|(_, shard)| shard.book().campaigns().all(has_only_standbys))
}

/// Whether all replicas of each shard have applied the same commands. Replicas expire old state by commands, also
/// without load. The directory is small enough to be compared as a whole.
fn are_in_sync(world: &World) -> bool {
    let mut applied: BTreeMap<ShardId, Option<u64>> = BTreeMap::new();
    let directories: Vec<_> = world.running().map(|(_, node)| node.host().directory().borrow().clone()).collect();
    directories.windows(2).all(|pair| pair[0] == pair[1])
        && world.running().all(|(_, node)| {
            world.replicas_on(&node).iter().all(|shard| {
                let index = node.host().status(shard.id).applied;
                *applied.entry(shard.id).or_insert(index) == index
            })
        })
}
