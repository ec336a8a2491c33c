//! The simulated world: hosts, their clocks and disks, and the network between them.

pub mod addresses;
pub mod client;
pub mod desk;
pub mod disks;
mod extras;
mod meter;
pub mod network;
pub mod node;
pub mod rpc;
pub mod sabotage;
pub mod threads;
pub mod traffic;
pub mod trap;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_actor::shard::Shard;
use andante_base::feature::FEATURE_LEVEL;
use andante_cluster::{
    NodeId, ShardId,
    directory::{Directory, StepState},
    host::Leadership,
};
use andante_server::node::Node;
use turmoil::Sim;

use self::{
    addresses::{Addresses, Hints},
    client::{Client, Stage, StageClock},
    desk::{Desk, Order},
    disks::Image,
    extras::Extra,
    node::{Errand, NodeSlot, name_of},
    sabotage::Sabotage,
    traffic::Traffic,
    trap::ExecutorTrap,
};
use crate::{
    clock::{Skew, epoch_ms},
    dice::Dice,
    events::NodeEvent,
    monitor::Monitor,
    plan::{Plan, ZONES},
    report::FaultCount,
};

/// A run ends long before.
const SIMULATED_MAX: Duration = Duration::from_secs(3_600);
/// Simulated time of one step. Messages arrive, and oracles check, only between steps. Half of it makes a run a third
/// more expensive.
pub const TICK: Duration = Duration::from_millis(2);
/// How long it takes until a process that ended by itself is started again.
const RESTART_MS: std::ops::RangeInclusive<u64> = 500..=5_000;
/// The interval at which the world informs the operator and takes its orders.
const DESK_EVERY_MS: u64 = 100;
/// Bytes of a TCP connection under way.
const TCP_CAPACITY: usize = 65_536;

/// From one host to another, by their names.
pub type Link = (Arc<str>, Arc<str>);

/// What a fault does to links.
pub type LinkChange = Box<dyn Fn(&mut Sim<'_>)>;

/// What a fault does some time after its beginning.
pub type Action = Box<dyn FnOnce(&mut World)>;

/// Ends a fault that has begun. Returns whether it had a visible effect: a fault without one does not count as
/// injected.
pub type End = Box<dyn FnOnce(&mut World) -> bool>;

/// Everything there is in a run.
pub struct World {
    /// The plan of the run.
    pub plan: Arc<Plan>,
    /// Observes everything.
    pub monitor: Arc<Monitor>,
    /// Counts the messages between hosts.
    pub traffic: Arc<Traffic>,
    /// The nodes that the plan counts.
    pub nodes: Vec<Arc<NodeSlot>>,
    extras: Vec<Extra>,
    /// What the clients know about the machines, and order.
    pub desk: Arc<Desk>,
    /// The nodes' peer addresses.
    pub addresses: Arc<Addresses>,
    /// The clients.
    pub clients: Vec<Arc<Client>>,
    /// The current stage.
    pub stage: Arc<StageClock>,
    /// Actions inside the nodes' processes.
    pub sabotage: Arc<Sabotage>,
    /// Faults so far, by name.
    pub faults: BTreeMap<String, FaultCount>,
    /// When a node last crashed as the leader of a shard. Oracles inspect the nodes only between ticks, so they need
    /// this record if a node becomes the leader and crashes within one tick.
    pub led_at_crash_ms: BTreeMap<(NodeId, ShardId), u64>,
    /// What faults draw while they last.
    pub dice: Dice,
    /// The network and the hosts' runtimes.
    pub sim: Sim<'static>,
    /// When a node's process starts again; `None`: it runs, or a fault keeps it down.
    restart_ms: Vec<Option<u64>>,
    /// How many nodes have lost their disks.
    disks_lost: u32,
    /// When most nodes were lost for good, so that one goes on, in UTC milliseconds.
    majority_lost_ms: Option<u64>,
    /// How many copies of disks were made.
    copies: u32,
    /// What faults are about to do, and when, simulated milliseconds.
    agenda: Vec<(u64, Action)>,
    /// Kept down by a fault.
    down: Vec<bool>,
    /// A node's machine stops shortly after the node has begun more snapshots than this number.
    snapshot_traps: Vec<Option<u64>>,
    /// How often that has happened to each node.
    snapshot_crashes: Vec<u64>,
    /// The machine of the node that executes operations stops as soon as one of them has made progress.
    executor_trap: Option<ExecutorTrap>,
    /// What faults do to links now, in the order in which they began.
    link_changes: BTreeMap<u64, LinkChange>,
    /// How many have begun.
    link_changes_begun: u64,
    /// Groups of hosts that a fault separates from the others now.
    disturbed_groups: Vec<Vec<u32>>,
    /// When a link was last disturbed that is not now, simulated milliseconds; by the positions of its ends.
    disturbed_ms: BTreeMap<(u32, u32), u64>,
    root: PathBuf,
}

impl World {
    /// The world of a plan, at its first moment. Its clients have no work yet.
    pub fn new(plan: &Plan, root: PathBuf, monitor: Arc<Monitor>) -> Self {
        let plan = Arc::new(plan.clone());
        let traffic = Arc::new(Traffic::new(monitor.trace.clone()));
        let (latency_min, latency_max) = plan.latency_ms;
        let mut sim = turmoil::Builder::new()
            .rng_seed(plan.seed)
            .simulation_duration(SIMULATED_MAX)
            .tick_duration(TICK)
            // Turmoil never frees the port of a refused connection, and a node keeps calling a peer that is gone.
            .ephemeral_ports(8_000..=u16::MAX)
            .min_message_latency(Duration::from_millis(latency_min))
            .max_message_latency(Duration::from_millis(latency_max))
            .tcp_capacity(TCP_CAPACITY)
            // The probability that a message on a broken link repairs it.
            .repair_rate(0.05)
            .enable_random_order()
            .build();
        let names: Vec<Arc<str>> = (0..plan.nodes as usize).map(name_of).collect();
        let sabotage = Arc::new(Sabotage::default());
        let addresses = Arc::new(Addresses::new(&names));
        let nodes: Vec<_> = (0..names.len())
            .map(|position| {
                let traffic = traffic.clone();
                let monitor = monitor.clone();
                let sabotage = sabotage.clone();
                Arc::new(NodeSlot::new(position, addresses.clone(), &plan, &root, traffic, monitor, sabotage))
            })
            .collect();
        let stage = Arc::new(StageClock::default());
        let desk = Arc::new(Desk::default());
        let clients: Vec<_> = (0..plan.load.clients as usize)
            .map(|position| {
                let traffic = traffic.clone();
                let monitor = monitor.clone();
                Arc::new(Client::new(position, plan.clone(), desk.clone(), traffic, monitor, stage.clone()))
            })
            .collect();
        let skews = nodes.iter().map(|node| &node.skew).chain(clients.iter().map(|client| &client.skew));
        for (skew, by_ms) in skews.zip(&plan.skews_ms) {
            skew.step_ms(*by_ms);
        }
        for node in &nodes {
            let node = node.clone();
            sim.host(&*node.name.clone(), move || node.clone().run_process());
        }
        let mut world = Self {
            extras: Vec::new(),
            desk,
            dice: Dice::new(plan.seed, "faults at work"),
            restart_ms: vec![None; nodes.len()],
            disks_lost: 0,
            majority_lost_ms: None,
            copies: 0,
            agenda: Vec::new(),
            faults: BTreeMap::new(),
            led_at_crash_ms: BTreeMap::new(),
            down: vec![false; nodes.len()],
            snapshot_traps: vec![None; nodes.len()],
            snapshot_crashes: vec![0; nodes.len()],
            executor_trap: None,
            plan,
            monitor,
            traffic,
            nodes,
            addresses,
            clients,
            stage,
            sabotage,
            sim,
            link_changes: BTreeMap::new(),
            link_changes_begun: 0,
            disturbed_groups: Vec::new(),
            disturbed_ms: BTreeMap::new(),
            root,
        };
        if world.plan.serve_only {
            world.add_node();
        }
        world
    }

    /// Simulated milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.sim.elapsed().as_millis() as u64
    }

    /// Applies a change to links. Returns its number, for [`World::restore_links`].
    pub fn change_links(&mut self, change: LinkChange) -> u64 {
        change(&mut self.sim);
        self.link_changes_begun += 1;
        self.link_changes.insert(self.link_changes_begun, change);
        self.link_changes_begun
    }

    /// Undoes a change. A link has only one state, so the changes of other faults are applied again.
    pub fn restore_links(&mut self, change: u64, undo: impl FnOnce(&mut Sim<'_>)) {
        self.link_changes.remove(&change);
        undo(&mut self.sim);
        self.link_changes.values().for_each(|change| change(&mut self.sim));
    }

    /// A fault has begun that disturbs the links between a group of hosts and the others, until its end.
    pub fn disturb_links(&mut self, group: &[u32], end: End) -> End {
        let group = group.to_vec();
        self.disturbed_groups.push(group.clone());
        Box::new(move |world| {
            let had_effect = end(world);
            if let Some(at) = world.disturbed_groups.iter().position(|other| *other == group) {
                world.disturbed_groups.swap_remove(at);
            }
            let now_ms = world.now_ms();
            for one in &group {
                let others = (0..world.hosts().len() as u32).filter(|other| !group.contains(other));
                world.disturbed_ms.extend(others.flat_map(|other| [((*one, other), now_ms), ((other, *one), now_ms)]));
            }
            had_effect
        })
    }

    /// Since when no message between a client and a node has been late or lost while both ran; simulated milliseconds.
    pub fn link_sound_since_ms(&self, client: usize, node: usize) -> u64 {
        let ends = ((self.nodes.len() + client) as u32, node as u32);
        if self.disturbed_groups.iter().any(|group| group.contains(&ends.0) != group.contains(&ends.1)) {
            return self.now_ms();
        }
        self.disturbed_ms.get(&ends).copied().unwrap_or_default()
    }

    /// Whether all nodes run and no fault disturbs the network.
    pub fn is_calm(&self) -> bool {
        self.disturbed_groups.is_empty() && self.slots().all(|slot| slot.running().is_some())
    }

    /// Advances the simulation by one tick.
    pub fn step(&mut self) {
        if let Err(error) = self.sim.step() {
            // Clients never end and nodes never fail: a task has panicked.
            self.monitor.broken("endings", format!("a task panicked: {error}"), self.now_ms());
            return;
        }
        let now_ms = self.now_ms();
        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.agenda).into_iter().partition(|(at_ms, _)| *at_ms <= now_ms);
        self.agenda = later;
        for (_, action) in due {
            action(self);
        }
        self.check_executor_trap();
        self.restart_extras();
        if now_ms.is_multiple_of(DESK_EVERY_MS) {
            self.attend_desk();
        }
        for node in 0..self.nodes.len() {
            self.check_snapshot_trap(node);
            let runs = self.sim.is_host_running(&*self.nodes[node].name);
            match self.restart_ms[node] {
                None if !runs && !self.down[node] => {
                    self.restart_ms[node] = Some(now_ms + self.dice.within(RESTART_MS));
                }
                Some(at_ms) if at_ms <= now_ms => {
                    self.restart_ms[node] = None;
                    if !runs {
                        if self.nodes[node].is_removed.swap(false, Ordering::Relaxed) {
                            // The node has reported that its data can be deleted. It comes back as a new node.
                            self.monitor.markers.hit("node-forgotten-and-rejoined");
                            self.wipe(node, &NodeEvent::Removed);
                        }
                        self.sim.bounce(&*self.nodes[node].name);
                    }
                }
                _ => {}
            }
        }
    }

    fn attend_desk(&mut self) {
        *self.desk.node_ids.lock() = self.members().map(|slot| Some(slot.running()?.info().node_id)).collect();
        let order = self.desk.order.lock().take_if(|order| *order == Order::AddNode);
        if order.is_some() {
            self.add_node();
        }
    }

    /// Does something after a time, unless all faults end before.
    pub fn later(&mut self, after_ms: u64, action: impl FnOnce(&mut Self) + 'static) {
        self.agenda.push((self.now_ms() + after_ms, Box::new(action)));
    }

    /// The names of hosts, nodes first.
    pub fn hosts(&self) -> Vec<Arc<str>> {
        let clients = self.clients.iter().map(|client| client.name.clone());
        let extras = self.extras.iter().map(|extra| extra.slot.name.clone());
        self.nodes.iter().map(|node| node.name.clone()).chain(clients).chain(extras).collect()
    }

    /// The running nodes that can hold shards, with their positions.
    pub fn running(&self) -> impl Iterator<Item = (usize, Arc<Node>)> {
        self.members().filter_map(|slot| Some((slot.position, slot.running()?)))
    }

    /// The nodes that can lead a shard now. One that is shutting down still does if nobody could take over.
    pub fn alive(&self) -> impl Iterator<Item = Arc<Node>> {
        self.members().filter_map(|slot| slot.alive())
    }

    /// The replicas of all shards on running nodes, with the nodes' positions.
    pub fn replicas(&self) -> Vec<(usize, Arc<Shard>)> {
        let on = |(position, node): (usize, Arc<Node>)| {
            self.replicas_on(&node).into_iter().map(move |shard| (position, shard))
        };
        self.running().flat_map(on).collect()
    }

    /// The replicas on one node.
    pub fn replicas_on(&self, node: &Node) -> Vec<Arc<Shard>> {
        node.shards().filter(|shard| node.host().has_replica(shard.id)).cloned().collect()
    }

    /// By how much the clocks of any two hosts differ, milliseconds.
    pub fn clocks_differ_ms(&self) -> u64 {
        let elapsed = self.sim.elapsed();
        let skews = self.nodes.iter().map(|node| &node.skew).chain(self.clients.iter().map(|client| &client.skew));
        let mut min = 0;
        let mut max = 0;
        for skew in skews {
            let ahead = skew.ahead_ms(elapsed);
            (min, max) = (ahead.min(min), ahead.max(max));
        }
        max.abs_diff(min)
    }

    /// The clock's error of a host; nodes first.
    pub fn skew(&self, host: usize) -> &Arc<Skew> {
        match self.nodes.get(host) {
            Some(node) => &node.skew,
            None => &self.clients[host - self.nodes.len()].skew,
        }
    }

    /// How often a node's process has ended by itself, although it belonged to the cluster.
    pub fn exits(&self, node: usize) -> u64 {
        self.nodes[node].exits.load(Ordering::Relaxed)
    }

    /// How many processes with a copy of a node's disks were refused.
    pub fn copies_refused(&self, node: usize) -> u64 {
        self.nodes[node].copies_refused.load(Ordering::Relaxed)
    }

    /// Whether all nodes run, are ready, and reach each other.
    pub fn is_whole(&self) -> bool {
        let running: Vec<_> = self.running().map(|(_, node)| node).collect();
        let reaches_all =
            |node: &Arc<Node>| running.iter().all(|other| node.host().away(other.info().node_id).is_none());
        running.len() == self.members().count() && running.iter().all(|node| node.ready().is_ok() && reaches_all(node))
    }

    /// Whether each shard is on this many nodes at least, and stays so, as far as every running node knows.
    pub fn is_spread(&self, replicas: usize) -> bool {
        let mut directories = self.running().map(|(_, node)| node.host().directory().borrow().clone()).peekable();
        let is_spread = |directory: Arc<Directory>| {
            directory.replicas.values().all(|here| here.nodes.len().min(here.target.len()) >= replicas)
        };
        directories.peek().is_some() && directories.all(is_spread)
    }

    /// Whether each shard has settled on nodes in all zones, as far as every running node knows.
    pub fn is_spread_over_zones(&self) -> bool {
        self.running().all(|(_, node)| {
            let directory = node.host().directory().borrow().clone();
            directory.replicas.values().all(|here| {
                let zones: BTreeSet<_> = here.nodes.iter().map(|node| &directory.nodes[node].zone).collect();
                here.settled() && zones.len() == ZONES as usize
            })
        })
    }

    /// Whether every shard survives that a disk is lost: none was before, and each shard has grown to three replicas.
    pub fn may_lose_disk(&self) -> bool {
        self.disks_lost == 0 && self.is_spread(3)
    }

    /// Whether a node is kept down by a fault.
    pub fn is_down(&self, node: usize) -> bool {
        self.down[node]
    }

    /// Stops a node's machine at once and keeps it down.
    pub fn crash(&mut self, node: usize) {
        self.down[node] = true;
        self.restart_ms[node] = None;
        let slot = self.nodes[node].clone();
        self.cut_power(&slot);
    }

    fn cut_power(&mut self, slot: &NodeSlot) {
        let now_ms = self.now_ms();
        if let Some(node) = slot.running() {
            for shard in node.shards() {
                if matches!(*node.host().leadership(shard.id).borrow(), Leadership::Leader { .. }) {
                    self.led_at_crash_ms.insert((node.info().node_id, shard.id), now_ms);
                }
            }
        }
        slot.release();
        let crash = slot.disks().crash(&self.dice);
        self.sim.crash(&*slot.name);
        self.monitor.node_event(slot.position, &NodeEvent::Crashed(crash), now_ms);
    }

    /// Stops a node's machine, once, shortly after the node has next written a snapshot or begun to receive one, and
    /// keeps it down.
    pub fn set_snapshot_trap(&mut self, node: usize) {
        self.snapshot_traps[node] = Some(self.nodes[node].disks().snapshots_begun());
    }

    /// Removes the trap.
    pub fn clear_snapshot_trap(&mut self, node: usize) {
        self.snapshot_traps[node] = None;
    }

    /// How often the trap has stopped the node.
    pub fn snapshot_crashes(&self, node: usize) -> u64 {
        self.snapshot_crashes[node]
    }

    fn check_snapshot_trap(&mut self, node: usize) {
        let begun = self.snapshot_traps[node].is_some_and(|before| self.nodes[node].disks().snapshots_begun() > before);
        // By then the node has published its own snapshot, or is receiving or installing another node's.
        if begun && !self.down[node] && self.dice.one_in(4) {
            self.snapshot_traps[node] = None;
            self.snapshot_crashes[node] += 1;
            self.crash(node);
        }
    }

    /// Stops the machine of the node that executes operations, once, right after one of its steps has made progress,
    /// and keeps it down. False: the trap is already set.
    pub fn set_executor_trap(&mut self) -> bool {
        let is_free = self.executor_trap.is_none();
        self.executor_trap.get_or_insert_default();
        is_free
    }

    /// Removes the trap. Returns the node that it has stopped.
    pub fn clear_executor_trap(&mut self) -> Option<usize> {
        self.executor_trap.take().and_then(|trap| trap.caught)
    }

    fn check_executor_trap(&mut self) {
        let Some(mut trap) = self.executor_trap.take_if(|trap| trap.caught.is_none()) else { return };
        // Not always the first step: a move goes through several.
        if let Some((node, state)) = trap.check(self.running()).filter(|_| self.dice.one_in(2)) {
            self.monitor.markers.hit(match state {
                StepState::Moving => "executor-crashed-as-a-step-began",
                StepState::Done => "executor-crashed-as-a-step-arrived",
                _ => "executor-crashed-as-a-step-went-back",
            });
            trap.caught = Some(node);
            self.crash(node);
        }
        self.executor_trap = Some(trap);
    }

    /// Loses the disks of a node that is down.
    pub fn lose_disk(&mut self, node: usize) {
        self.disks_lost += 1;
        self.wipe(node, &NodeEvent::DiskLost);
    }

    fn wipe(&mut self, node: usize, why: &NodeEvent) {
        self.nodes[node].lose_disks();
        self.monitor.node_event(node, why, self.now_ms());
    }

    /// Stops all machines. The disks of all nodes but one are lost for good, and that one is to go on without the
    /// others.
    pub fn lose_all_but(&mut self, left: usize) {
        self.crash_all();
        self.majority_lost_ms = Some(epoch_ms() + self.now_ms());
        self.monitor.majority_lost(self.now_ms());
        (0..self.nodes.len()).filter(|node| *node != left).for_each(|node| self.wipe(node, &NodeEvent::DiskLost));
        self.nodes[left].send(Errand::GoOn);
    }

    /// Stops all machines and loses all disks. At their next start, the nodes form a new cluster.
    pub fn lose_cluster(&mut self) {
        self.crash_all();
        (0..self.nodes.len()).for_each(|node| self.wipe(node, &NodeEvent::DiskLost));
        self.addresses.set_hints(0, Hints::Previous);
        // The new cluster gives the same ids to other nodes.
        self.sabotage.leaving.lock().clear();
    }

    /// The number of shards in the nodes' configuration.
    pub fn shards(&self) -> u32 {
        self.nodes[0].shards.load(Ordering::Relaxed)
    }

    /// Changes that number for the next cluster.
    pub fn set_shards(&self, shards: u32) {
        for slot in self.slots() {
            slot.shards.store(shards, Ordering::Relaxed);
        }
    }

    fn crash_all(&mut self) {
        for node in 0..self.nodes.len() {
            if !self.down[node] {
                self.crash(node);
            }
        }
        let extras: Vec<_> = self.slots().skip(self.nodes.len()).cloned().collect();
        for slot in extras {
            self.cut_power(&slot);
        }
    }

    /// Gives a node the program of this feature level, and restarts the node unless it is down.
    pub fn install(&mut self, node: usize, level: u32) {
        let slot = self.nodes[node].clone();
        if slot.program_level.swap(level, Ordering::Relaxed) == level {
            return;
        }
        if slot.running().is_some() {
            slot.stop();
        } else if self.sim.is_host_running(&*slot.name) && !slot.is_stopping() {
            self.crash(node);
            self.start(node);
        }
    }

    /// Whether most nodes were lost for good, so that one went on.
    pub fn is_majority_lost(&self) -> bool {
        self.majority_lost_ms.is_some()
    }

    /// When that happened, in UTC milliseconds.
    pub fn majority_lost_ms(&self) -> Option<u64> {
        self.majority_lost_ms
    }

    /// Copies a node's disks, as they are at this moment.
    ///
    /// # Panics
    /// If the node has never run.
    pub fn copy_disks(&mut self, node: usize) -> Image {
        self.copies += 1;
        let dir = self.root.join(format!("copy-{}", self.copies));
        self.nodes[node].disks().copy_to(dir).expect("the disks of a node can be copied")
    }

    /// Starts a process with a copy of a node's disks on a host of its own. Returns the host's name.
    pub fn start_copy(&mut self, node: usize, image: Image) -> Arc<str> {
        let name: Arc<str> = format!("copy-{}", self.copies).into();
        let slot = self.nodes[node].clone();
        let host = name.clone();
        let image = Arc::new(image);
        self.sim.host(&*name, move || slot.clone().run_copy(host.clone(), image.clone()));
        name
    }

    /// Whether a node whose process ends stays away.
    pub fn keep_away(&mut self, node: usize, stays: bool) {
        self.down[node] = stays;
    }

    /// Whether more disks were lost than every shard is sure to survive.
    pub fn is_beyond(&self) -> bool {
        self.disks_lost > u32::from(self.nodes.len() >= 3)
    }

    /// Starts a node that was kept down.
    pub fn start(&mut self, node: usize) {
        if self.down[node] {
            self.down[node] = false;
            self.sim.bounce(&*self.nodes[node].name);
        }
    }

    /// Ends all remaining faults: resets links, clocks and disks, and starts all nodes with the new program.
    pub fn heal(&mut self) {
        let hosts = self.hosts();
        for (at, one) in hosts.iter().enumerate() {
            for other in &hosts[at + 1..] {
                self.sim.set_link_fail_rate(&**one, &**other, 0.0);
                self.sim.release(&**one, &**other);
                self.sim.repair(&**one, &**other);
                self.sim.set_link_max_message_latency(&**one, &**other, Duration::from_millis(self.plan.latency_ms.1));
            }
        }
        self.agenda.clear();
        for node in 0..self.nodes.len() {
            self.nodes[node].skew.heal();
            self.nodes[node].disks().set_full(false);
            self.nodes[node].reset_speed();
            self.install(node, FEATURE_LEVEL);
            self.start(node);
        }
        for client in &self.clients {
            client.skew.heal();
        }
    }

    /// Begins a stage.
    pub fn enter(&self, stage: Stage) {
        self.monitor.line(self.now_ms(), &format!("--- {stage:?}"));
        self.stage.set(stage);
    }
}

impl Drop for World {
    fn drop(&mut self) {
        // The folder contains only the nodes' identities; a leftover does no harm.
        let _ = std::fs::remove_dir_all(&self.root);
    }
}
