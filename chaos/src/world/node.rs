//! A node as the simulation runs it: the real one, over the simulated environment, through many restarts.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use andante_backup::recover::{Options, Recovery};
use andante_base::{feature::FEATURE_LEVEL, settings::Settings};
use andante_cluster::{
    env::Env,
    host::{FatalReason, Join},
    storage::Stores,
};
use andante_server::{
    handlers::{Listeners, ServeConfig, serve},
    node::{Node, NodeConfig, PeerConfig},
};
use anyhow::Context as _;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::sleep};

use super::{
    addresses::{Addresses, Hints},
    disks::{Disks, Image, Recovering},
    meter,
    network::SimulatedNetwork,
    sabotage::Sabotage,
    threads::{Pace, Tasks},
    traffic::Traffic,
};
use crate::{
    clock::{Skew, SkewedClock, true_elapsed},
    dice::Dice,
    events::{Copied, NodeEvent},
    monitor::{Monitor, NodeMonitor},
    plan::{Plan, Upgrade},
};

/// Where nodes serve clients.
pub const API_PORT: u16 = 7400;
/// In plans with an accountant, nodes also serve on this port, where each call needs an access token.
pub const LABEL_PORT: u16 = 7410;
/// The reason with which a process ends after it was asked to.
pub const STOPPED: &str = "an operator has stopped it";
const HTTP_PORT: u16 = 7480;
const DRAIN: Duration = Duration::from_secs(5);
const CONNECTIONS_MAX: u32 = 256;
/// Time until a process with a copy of a running node's disks starts: by then the others have heard of everything that
/// the copy has.
const COPY_DELAY: Duration = Duration::from_millis(100);
/// Time to change a machine's disks.
const DISKS_CHANGED: Duration = Duration::from_secs(1);

/// What happens to a stopped node's disks before the node starts again.
pub enum Errand {
    /// An old copy is in their place. The node starts with it, and is refused.
    OldCopy {
        /// The copy.
        image: Image,
        /// The node's latest data is lost: it joins as a new node in its former self's place. Otherwise it gets its
        /// right disks back.
        takes_over: bool,
    },
    /// All other nodes are lost for good, and it goes on without them.
    GoOn,
}

/// The part of a node that outlives its process, and access to the running process.
pub struct NodeSlot {
    /// Position among the hosts, from 0.
    pub position: usize,
    /// Whether it holds no shards.
    pub is_serve_only: bool,
    /// The feature level of the program that it starts next.
    pub program_level: AtomicU32,
    /// The feature level of the program that it started last.
    pub running_level: AtomicU32,
    holds_upgrade: bool,
    serves_labels: bool,
    is_metered: bool,
    is_stopping: AtomicBool,
    stop: Notify,
    /// Its host's name.
    pub name: Arc<str>,
    /// Its clock's error.
    pub skew: Arc<Skew>,
    /// How long its blocking work takes.
    pub pace: Arc<Pace>,
    disks: Mutex<Arc<Disks>>,
    /// Shortest and longest time of a sync and of other blocking work, microseconds.
    speed_micros: [(u64, u64); 2],
    addresses: Arc<Addresses>,
    /// Settings of its configuration.
    pub settings: Settings,
    /// Shards of the cluster.
    pub shards: AtomicU32,
    /// Its failure domain, if it has one.
    pub zone: String,
    /// Its source of randomness.
    pub dice: Arc<Dice>,
    /// Counts its messages.
    pub traffic: Arc<Traffic>,
    /// Observes it.
    pub monitor: Arc<Monitor>,
    /// Below it lies a directory for each of its disks.
    root: PathBuf,
    /// How many disks it has lost.
    pub lost_disks: AtomicU32,
    /// How often its process has ended by itself, although it belonged to the cluster.
    pub exits: AtomicU64,
    /// The cluster has removed it, and its data still exists.
    pub is_removed: AtomicBool,
    /// How many processes with a copy of its disks were refused.
    pub copies_refused: AtomicU64,
    errand: Mutex<Option<Errand>>,
    /// It has an old copy of its data, and is to join as a new node.
    takes_over: AtomicBool,
    sabotage: Arc<Sabotage>,
    running: Mutex<Option<Arc<Node>>>,
    /// The node while it shuts down. It no longer answers clients, but still answers its peers.
    closing: Mutex<Option<Arc<Node>>>,
}

impl NodeSlot {
    /// The node at a position, which has never run.
    pub fn new(
        position: usize,
        addresses: Arc<Addresses>,
        plan: &Plan,
        root: &Path,
        traffic: Arc<Traffic>,
        monitor: Arc<Monitor>,
        sabotage: Arc<Sabotage>,
    ) -> Self {
        let name = name_of(position);
        let is_old = plan.upgrade.is_some() && position < plan.nodes as usize;
        let level = FEATURE_LEVEL - u32::from(is_old);
        let root = root.join(&*name);
        let disks = Disks::new(root.join("disk-0"), NodeMonitor { node: position, monitor: monitor.clone() });
        let slot = Self {
            position,
            is_serve_only: plan.serve_only && position + 1 == plan.hosts() as usize,
            program_level: AtomicU32::new(level),
            running_level: AtomicU32::new(level),
            holds_upgrade: plan.upgrade == Some(Upgrade::Held),
            serves_labels: plan.accounting.visits > 0,
            is_metered: plan.load.returning_pause_ms > 0,
            is_stopping: AtomicBool::new(false),
            stop: Notify::new(),
            dice: Arc::new(Dice::new(plan.seed, &name)),
            root,
            name,
            skew: Arc::default(),
            pace: Arc::default(),
            disks: Mutex::new(Arc::new(disks)),
            speed_micros: [plan.sync_micros, plan.blocking_micros],
            addresses,
            settings: plan.settings.clone(),
            shards: AtomicU32::new(plan.shards),
            zone: plan.zone(position),
            traffic,
            monitor,
            lost_disks: AtomicU32::new(0),
            exits: AtomicU64::new(0),
            is_removed: AtomicBool::new(false),
            copies_refused: AtomicU64::new(0),
            errand: Mutex::default(),
            takes_over: AtomicBool::new(false),
            sabotage,
            running: Mutex::default(),
            closing: Mutex::default(),
        };
        slot.reset_speed();
        slot
    }

    /// The node, if it runs.
    pub fn running(&self) -> Option<Arc<Node>> {
        self.running.lock().clone()
    }

    /// The node, if it runs or is shutting down.
    pub fn alive(&self) -> Option<Arc<Node>> {
        self.running().or_else(|| self.closing.lock().clone())
    }

    /// Drops the reference to the node: its process has ended, or is about to be stopped from outside.
    pub fn release(&self) {
        *self.running.lock() = None;
        *self.closing.lock() = None;
    }

    /// Asks the running process to stop, as SIGTERM does.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.stop.notify_waiters();
    }

    /// Whether its latest process was asked to stop.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Its disks.
    pub fn disks(&self) -> Arc<Disks> {
        self.disks.lock().clone()
    }

    /// Puts other disks into the machine. What is still open on the former ones fails.
    fn mount(&self, disks: Arc<Disks>) {
        let former = std::mem::replace(&mut *self.disks.lock(), disks);
        former.wipe();
        self.reset_speed();
    }

    /// Loses its disks, and gets empty ones with the new program. It will need the addresses of all other nodes to join them.
    pub fn lose_disks(&self) {
        self.addresses.set_hints(self.position, Hints::All);
        self.program_level.store(FEATURE_LEVEL, Ordering::Relaxed);
        let lost = self.lost_disks.fetch_add(1, Ordering::Relaxed) + 1;
        self.mount(Arc::new(Disks::new(self.root.join(format!("disk-{lost}")), self.observer())));
    }

    /// Sets the speed of its disks to that of the plan.
    pub fn reset_speed(&self) {
        let micros = |(min, max): (u64, u64)| (Duration::from_micros(min), Duration::from_micros(max));
        let [(sync_min, sync_max), (min, max)] = self.speed_micros.map(micros);
        self.disks().set_sync_time(sync_min, sync_max, self.dice.clone());
        self.pace.set(min, max);
    }

    /// Something happens to its disks before its next start.
    pub fn send(&self, errand: Errand) {
        *self.errand.lock() = Some(errand);
    }

    fn observer(&self) -> NodeMonitor {
        NodeMonitor { node: self.position, monitor: self.monitor.clone() }
    }

    /// The environment of a process on a host.
    fn env(&self, host: &Arc<str>, stores: Arc<dyn Stores>) -> Env {
        Env {
            clock: Arc::new(SkewedClock::new(self.skew.clone())),
            network: Arc::new(SimulatedNetwork { host: host.clone(), traffic: self.traffic.clone() }),
            rng: self.dice.clone(),
            blocking: Arc::new(Tasks { pace: self.pace.clone(), dice: self.dice.clone() }),
            stores,
        }
    }

    /// The configuration of a process on a host.
    fn config(&self, host: &str, data_dir: &Path) -> NodeConfig {
        let port = self.addresses.port(self.position);
        let feature_level = self.program_level.load(Ordering::Relaxed);
        NodeConfig {
            feature_level,
            hold_upgrade: self.holds_upgrade && feature_level == FEATURE_LEVEL,
            serve_only: self.is_serve_only,
            client_port: API_PORT,
            shards: Some(self.shards.load(Ordering::Relaxed)),
            settings: self.settings.clone(),
            peers: PeerConfig {
                addr: any(port),
                advertise: Some(format!("{host}:{port}")),
                zone: self.zone.clone(),
                join: self.addresses.join(self.position).map(|addresses| Join { addresses, token: String::new() }),
                plaintext: true,
            },
            take_over: self.takes_over.load(Ordering::Relaxed),
            ..NodeConfig::new(data_dir)
        }
    }

    /// A process with a copy of this node's disks, on another host. It starts as soon as the node itself runs.
    ///
    /// # Errors
    /// The copy can't be written.
    pub async fn run_copy(self: Arc<Self>, host: Arc<str>, image: Arc<Image>) -> turmoil::Result {
        while self.running().is_none() {
            sleep(COPY_DELAY).await;
        }
        sleep(COPY_DELAY).await;
        self.try_copy(&host, &image).await?;
        Ok(())
    }

    /// Starts a process with a copy of this node's disks. The other nodes have to refuse it.
    async fn try_copy(&self, host: &Arc<str>, image: &Image) -> anyhow::Result<Arc<Disks>> {
        let disks = Arc::new(Disks::of_copy(image, self.observer())?);
        let started = Node::start(self.env(host, disks.clone()), self.config(host, &disks.dir)).await;
        let what = match started {
            Ok(_) => Copied::Runs,
            Err(error) => match error.chain().find_map(|cause| cause.downcast_ref::<FatalReason>()) {
                Some(why @ (FatalReason::Superseded(_) | FatalReason::TakenOut)) => Copied::Refused(why.to_string()),
                _ => Copied::Ended(format!("{error:#}")),
            },
        };
        self.copies_refused.fetch_add(u64::from(matches!(what, Copied::Refused(_))), Ordering::Relaxed);
        self.observer().copied(what);
        Ok(disks)
    }

    /// Makes the node the only one of its cluster, with what its disks have.
    fn go_on(&self) -> anyhow::Result<()> {
        let old = self.disks();
        let new = Arc::new(Disks::new(old.dir.clone(), self.observer()));
        let env = self.env(&self.name, Arc::new(Recovering { old: old.clone(), new: new.clone() }));
        let options = Options { data_dir: old.dir.clone(), others: Vec::new(), may_be_old: false, preferred: None };
        Recovery::inspect(&env, options, || ())?.force_single_node(false)?;
        self.mount(new);
        self.monitor.markers.hit("recovered-without-majority");
        Ok(())
    }

    /// Runs the process until it ends or the machine stops.
    ///
    /// # Errors
    /// None: a process that ends is no error of the simulation.
    pub async fn run_process(self: Arc<Self>) -> turmoil::Result {
        self.is_stopping.store(false, Ordering::Relaxed);
        let ended = self.run().await;
        self.release();
        let is_removed_from_cluster =
            |error: &anyhow::Error| error.chain().any(|cause| cause.downcast_ref() == Some(&FatalReason::TakenOut));
        let is_removed = ended.as_ref().is_err_and(is_removed_from_cluster);
        let ended = ended.map_or_else(|error| format!("{error:#}"), |()| "it stopped serving".to_owned());
        self.is_removed.store(is_removed, Ordering::Relaxed);
        self.exits.fetch_add(u64::from(!is_removed && ended != STOPPED), Ordering::Relaxed);
        self.monitor.node_event(self.position, &NodeEvent::Ended(ended), true_elapsed().as_millis() as u64);
        Ok(())
    }

    async fn run(&self) -> anyhow::Result<()> {
        let errand = self.errand.lock().take();
        match errand {
            None => {}
            Some(Errand::GoOn) => self.go_on().context("the node can't go on alone")?,
            Some(Errand::OldCopy { image, takes_over }) => {
                let disks = self.try_copy(&self.name, &image).await?;
                if takes_over {
                    self.takes_over.store(true, Ordering::Relaxed);
                    self.mount(disks);
                }
                sleep(DISKS_CHANGED).await;
            }
        }
        let disks = self.disks();
        let env = self.env(&self.name, disks.clone());
        let listeners = Listeners::bind(&env, any(API_PORT), any(HTTP_PORT)).await?;
        let config = NodeConfig { observer: Some(Arc::new(self.observer())), ..self.config(&self.name, &disks.dir) };
        self.running_level.store(config.feature_level, Ordering::Relaxed);
        let node = Arc::new(Node::start(env.clone(), config).await.context("the node can't start")?);
        self.takes_over.store(false, Ordering::Relaxed);
        let node_id = node.info().node_id;
        let boot_id = node.info().boot_id;
        self.monitor.node_event(
            self.position,
            &NodeEvent::Started { node_id, boot_id },
            true_elapsed().as_millis() as u64,
        );
        *self.running.lock() = Some(node.clone());
        let (send_reason, reason) = tokio::sync::oneshot::channel();
        let stop = async {
            tokio::select! {
                reason = node.fatal() => drop(send_reason.send(reason)),
                () = self.stop.notified() => {}
            }
        };
        let serving = serve(node.clone(), &env, listeners, ServeConfig::plain(CONNECTIONS_MAX, DRAIN), Box::pin(stop));
        let served = tokio::select! {
            served = serving => served,
            served = serve_labels(&node, &env), if self.serves_labels => served,
            () = meter::watch(self.position, &node, &self.monitor), if self.is_metered => Ok(()),
            () = self.sabotage.apply_to(&node) => Ok(()),
            () = self.sabotage.report_status(self.position, &node) => Ok(()),
        };
        if let Ok(reason) = reason.await {
            return Err(anyhow::Error::new(reason).context("the node had to stop"));
        }
        served?;
        if self.is_stopping() {
            *self.closing.lock() = self.running.lock().take();
            node.shutdown().await?;
            anyhow::bail!(STOPPED);
        }
        Ok(())
    }
}

async fn serve_labels(node: &Arc<Node>, env: &Env) -> anyhow::Result<()> {
    let listeners = Listeners::bind(env, any(LABEL_PORT), any(LABEL_PORT + 1)).await?;
    let config = ServeConfig { auth: true, ..ServeConfig::plain(CONNECTIONS_MAX, DRAIN) };
    serve(node.clone(), env, listeners, config, Box::pin(std::future::pending())).await
}

/// The name of the node's host at this position.
pub fn name_of(position: usize) -> Arc<str> {
    format!("node-{}", position + 1).into()
}

/// A port on all addresses of a host.
fn any(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))
}
