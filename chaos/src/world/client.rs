//! A client's process: its clock, its connections, and calls with deadlines.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering},
    },
    time::Duration,
};

use andante_cluster::env::Network as _;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Notify;
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use super::{
    desk::Desk,
    network::SimulatedNetwork,
    node::{API_PORT, LABEL_PORT, name_of},
    rpc::{self, Route, Rpc},
    traffic::Traffic,
};
use crate::{
    clock::{Skew, SkewedClock, epoch_ms, true_elapsed},
    dice::Dice,
    monitor::Monitor,
    plan::Plan,
};

const POLL_EVERY_MS: u64 = 200;
const KEEPALIVE: Duration = Duration::from_secs(2);
/// Longer than any run, and short enough that budgets are spent at a good pace.
pub const FLIGHT_MS: u64 = 600_000;

/// A stage of a run. Clients choose their work by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Stage {
    /// The cluster forms, campaigns are created.
    Setup = 0,
    /// Faults come.
    Faults = 1,
    /// Faults are over; work goes on.
    Healed = 2,
    /// The simulation has observed that the cluster has recovered.
    Recovered = 3,
    /// No new work: what is under way ends.
    Quiet = 4,
    /// Clients report nothing more, and readers read the rest of the feed.
    Finished = 5,
    /// The audit is over, and only the accountant works.
    Accounting = 6,
    /// The whole cluster is lost. This stage directly follows the faults, and only [`Client::survivor`] works in it.
    Disaster = 7,
}

impl Stage {
    /// Whether clients begin anything.
    pub fn has_new_work(self) -> bool {
        (Self::Faults..Self::Quiet).contains(&self)
    }
}

/// The current stage of a run, shared by all clients.
#[derive(Debug, Default)]
pub struct StageClock {
    stage: AtomicU8,
    is_set_up: AtomicBool,
    lost: Notify,
}

impl StageClock {
    /// Now.
    pub fn now(&self) -> Stage {
        match self.stage.load(Ordering::Relaxed) {
            0 => Stage::Setup,
            1 => Stage::Faults,
            2 => Stage::Healed,
            3 => Stage::Recovered,
            4 => Stage::Quiet,
            5 => Stage::Finished,
            6 => Stage::Accounting,
            _ => Stage::Disaster,
        }
    }

    /// From now on.
    pub fn set(&self, stage: Stage) {
        self.stage.store(stage as u8, Ordering::Relaxed);
        if stage == Stage::Disaster {
            self.lost.notify_waiters();
        }
    }

    /// Waits until the whole cluster is lost.
    pub async fn until_disaster(&self) {
        if self.now() != Stage::Disaster {
            self.lost.notified().await;
        }
    }

    /// Whether the cluster has the backup and the set-up with which it begins.
    pub fn is_set_up(&self) -> bool {
        self.is_set_up.load(Ordering::Relaxed)
    }

    /// From now on it has them.
    pub fn finish_set_up(&self) {
        self.is_set_up.store(true, Ordering::Relaxed);
    }
}

/// A client has one connection to a node for each purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Ordinary calls.
    Calls,
    /// The feed. The simulated network never sends a lost segment again, so only keepalive ends a connection that has
    /// lost a request. A stream of rows would keep it from noticing.
    Feed,
    /// Calls with a label's access token.
    Label,
}

/// A client's process.
pub struct Client {
    /// Position among the clients, from 0.
    pub position: usize,
    /// Its host's name.
    pub name: Arc<str>,
    /// Its clock's error.
    pub skew: Arc<Skew>,
    /// What it draws.
    pub dice: Dice,
    /// What is played.
    pub plan: Arc<Plan>,
    /// Receives the client's requests and replies.
    pub monitor: Arc<Monitor>,
    /// The run's stage.
    pub stage: Arc<StageClock>,
    /// Successful calls by workload: they show whether a run makes progress.
    pub done: Mutex<BTreeMap<&'static str, u64>>,
    /// Calls that it repeats, and why they fail, for error messages.
    pub failures: Arc<Mutex<BTreeMap<String, String>>>,
    under_way: Arc<()>,
    calls: AtomicU64,
    /// Whether it still makes calls after a disaster.
    survives: bool,
    /// The positions of the nodes that it calls.
    pub nodes: Vec<usize>,
    /// What it knows about the machines, and orders.
    pub desk: Arc<Desk>,
    traffic: Arc<Traffic>,
    channels: Mutex<BTreeMap<(usize, Purpose), Channel>>,
}

impl Client {
    /// The client at a position.
    pub fn new(
        position: usize,
        plan: Arc<Plan>,
        desk: Arc<Desk>,
        traffic: Arc<Traffic>,
        monitor: Arc<Monitor>,
        stage: Arc<StageClock>,
    ) -> Self {
        let name: Arc<str> = format!("client-{}", position + 1).into();
        let serve_only = plan.serve_only.then(|| plan.hosts() as usize - 1);
        let nodes = (0..plan.nodes as usize).chain(serve_only).collect();
        Self {
            position,
            dice: Dice::new(plan.seed, &name),
            name,
            skew: Arc::default(),
            plan,
            monitor,
            stage,
            done: Mutex::default(),
            failures: Arc::default(),
            under_way: Arc::default(),
            calls: AtomicU64::new(0),
            survives: false,
            channels: Mutex::default(),
            desk,
            nodes,
            traffic,
        }
    }

    /// Another process on the same host, which goes on after a disaster.
    pub fn survivor(&self) -> Self {
        let plan = self.plan.clone();
        let dice = Dice::new(plan.seed, "survivor");
        let traffic = self.traffic.clone();
        let other =
            Self::new(self.position, plan, self.desk.clone(), traffic, self.monitor.clone(), self.stage.clone());
        // No client makes this many calls, so the numbers of the two processes differ.
        let calls = AtomicU64::new(500_000_000);
        Self { dice, calls, skew: self.skew.clone(), failures: self.failures.clone(), survives: true, ..other }
    }

    /// What its own clock shows, UTC milliseconds.
    pub fn now_ms(&self) -> u64 {
        use andante_cluster::env::Clock as _;
        SkewedClock::new(self.skew.clone()).now_ms()
    }

    /// True time, simulated milliseconds.
    pub fn true_ms(&self) -> u64 {
        true_elapsed().as_millis() as u64
    }

    /// When all flights end, UTC milliseconds.
    pub fn flight_end_ms(&self) -> u64 {
        epoch_ms() + FLIGHT_MS
    }

    /// The position of a random node.
    pub fn any_node(&self) -> usize {
        *self.dice.pick(&self.nodes)
    }

    /// A number for a call, different for all calls of all clients.
    pub fn next_call(&self) -> u64 {
        self.position as u64 * 1_000_000_000 + self.calls.fetch_add(1, Ordering::Relaxed)
    }

    /// Counts a successful call of a workload.
    pub fn count(&self, workload: &'static str) {
        *self.done.lock().entry(workload).or_default() += 1;
    }

    /// Begins work that must end before the run does. It is under way until the returned value is dropped.
    pub fn begin(&self) -> Arc<()> {
        self.under_way.clone()
    }

    /// Whether everything that began has ended.
    pub fn is_idle(&self) -> bool {
        Arc::strong_count(&self.under_way) == 1
    }

    /// Waits for a time drawn around a mean.
    pub async fn pause(&self, mean_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.dice.within(mean_ms / 4..=mean_ms * 7 / 4).max(1))).await;
    }

    /// Waits until the run has reached a stage.
    pub async fn until(&self, stage: Stage) {
        while self.stage.now() < stage {
            self.pause(POLL_EVERY_MS).await;
        }
    }

    /// Tells the monitor if a check that the client has made itself has failed.
    pub fn judge(&self, oracle: &str, found: Result<(), String>) {
        if let Err(what) = found {
            self.monitor.broken(oracle, what, self.true_ms());
        }
    }

    /// The connection to a node; made when first used, and again when lost.
    pub fn channel(&self, node: usize, purpose: Purpose) -> Channel {
        let port = if purpose == Purpose::Label { LABEL_PORT } else { API_PORT };
        self.channels.lock().entry((node, purpose)).or_insert_with(|| self.connect(node, port)).clone()
    }

    fn connect(&self, node: usize, port: u16) -> Channel {
        let address = format!("{}:{port}", name_of(node));
        let host = self.name.clone();
        let traffic = self.traffic.clone();
        Endpoint::from_shared(format!("http://{address}"))
            .expect("a host's name and a port")
            // A node takes the default agent for that of an old program, and refuses its backups.
            .user_agent("andante-chaos")
            .expect("a valid header")
            .connect_timeout(Duration::from_secs(1))
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(tower::service_fn(move |_| {
                let network = SimulatedNetwork { host: host.clone(), traffic: traffic.clone() };
                let address = address.clone();
                async move { network.connect(&address).await.map(TokioIo::new) }
            }))
    }

    /// Calls a random node. The answer may be lost, which is an error with the code DEADLINE_EXCEEDED.
    pub async fn call<Q: Rpc>(&self, within: Duration, request: &Q) -> Result<Q::Response, Status> {
        self.call_node(self.any_node(), within, request).await
    }

    /// Calls the node at a position.
    pub async fn call_node<Q: Rpc>(&self, node: usize, within: Duration, request: &Q) -> Result<Q::Response, Status> {
        self.call_by(Route { channel: self.channel(node, Purpose::Calls), token: None }, within, request).await
    }

    /// Makes a call on a connection of the caller's choice.
    pub async fn call_by<Q: Rpc>(&self, route: Route, within: Duration, request: &Q) -> Result<Q::Response, Status> {
        if self.stage.now() == Stage::Disaster && !self.survives {
            // The ordinary workloads end with their cluster. A late write would keep the new one from being restored.
            std::future::pending::<()>().await;
        }
        let answer = rpc::send(route, Q::METHOD, within, request.encode_to_vec()).await?;
        self.monitor.answered(Q::METHOD);
        Ok(Q::Response::decode(&answer[..]).expect("a node sends valid messages"))
    }
}
