//! Sees everything that happens in a run and hands it to the oracles; keeps the timeline and the first broken promise.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use andante_actor::shard::BookObserver;
use andante_base::rpc::Method;
use andante_campaign::{book::Book, proto};
use andante_cluster::{
    GroupId, ShardId,
    raft::codec,
    storage::{
        LogEntry, SnapshotInfo,
        memory::{Crash, DiskObserver, LogOp, StateOp, Unsynced},
    },
};
use parking_lot::Mutex;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    clock::true_elapsed,
    events::{Appended, Applied, ClientEvent, Copied, Event, Measured, NodeEvent, Stored, Write},
    ledger::Ledger,
    markers::Markers,
    report::Violation,
    trace::Trace,
};

/// Interval, in log indices, at which a book's digest is taken.
const DIGEST_EVERY: u64 = 8;
/// Lines of a timeline; what comes later is only counted.
const LINES_MAX: usize = 20_000;

/// Nothing is wrong, or the oracle of this name has found a broken promise.
pub type Verdict = Result<(), (&'static str, String)>;

type Judge = Box<dyn Fn(Event<'_>) -> Verdict + Send + Sync>;

/// Observes a run on behalf of all oracles.
pub struct Monitor {
    /// The hash of everything.
    pub trace: Arc<Trace>,
    /// Situations that came up.
    pub markers: Arc<Markers>,
    /// What clients were told about their plays.
    pub ledger: Arc<Mutex<Ledger>>,
    judge: Judge,
    /// The highest index that any node has applied, by shard.
    applied: Mutex<BTreeMap<ShardId, u64>>,
    violation: Mutex<Option<Violation>>,
    timeline: Mutex<Vec<String>>,
    left_out: AtomicU64,
    rpcs: Mutex<BTreeSet<&'static str>>,
    /// Settles that were acknowledged to clients.
    pub settles: AtomicU64,
    /// When a node's process last started, in milliseconds of the run.
    pub latest_start_ms: AtomicU64,
}

impl Monitor {
    /// A monitor that shows every event to `judge`.
    pub fn new(
        markers: Arc<Markers>,
        ledger: Arc<Mutex<Ledger>>,
        judge: impl Fn(Event<'_>) -> Verdict + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            trace: Arc::default(),
            judge: Box::new(judge),
            markers,
            ledger,
            applied: Mutex::default(),
            violation: Mutex::default(),
            timeline: Mutex::default(),
            left_out: AtomicU64::new(0),
            rpcs: Mutex::default(),
            settles: AtomicU64::new(0),
            latest_start_ms: AtomicU64::new(0),
        })
    }

    /// The broken promise, once there is one.
    pub fn violation(&self) -> Option<Violation> {
        self.violation.lock().clone()
    }

    /// Records a broken promise that an oracle has found. Only the first one counts.
    pub fn broken(&self, oracle: &str, what: String, at_ms: u64) {
        let mut violation = self.violation.lock();
        if violation.is_none() {
            self.line(at_ms, &format!("BROKEN ({oracle}): {what}"));
            *violation = Some(Violation { oracle: oracle.to_owned(), what, at_ms });
        }
    }

    /// Adds to the timeline.
    pub fn line(&self, at_ms: u64, text: &str) {
        let mut timeline = self.timeline.lock();
        if timeline.len() < LINES_MAX {
            timeline.push(format!("{:>4}.{:03} s  {text}", at_ms / 1_000, at_ms % 1_000));
        } else {
            self.left_out.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The timeline.
    pub fn timeline(&self) -> Vec<String> {
        let mut lines = self.timeline.lock().clone();
        let left_out = self.left_out.load(Ordering::Relaxed);
        if left_out > 0 {
            lines.push(format!("({left_out} more lines were left out)"));
        }
        lines
    }

    /// A call of this RPC has succeeded.
    pub fn answered(&self, method: Method) {
        self.rpcs.lock().insert(method.name());
    }

    /// The names of the RPCs that have succeeded.
    pub fn rpcs(&self) -> BTreeSet<String> {
        self.rpcs.lock().iter().map(ToString::to_string).collect()
    }

    fn observe(&self, at_ms: u64, event: Event<'_>) {
        if let Err((oracle, what)) = (self.judge)(event) {
            self.broken(oracle, what, at_ms);
        }
    }

    /// A client has received a reply, or is about to send a request.
    pub fn client_event(&self, event: &ClientEvent<'_>) {
        let at_ms = true_elapsed().as_millis() as u64;
        self.observe(at_ms, Event::Client(event));
    }

    /// A node's process has started or ended, or its data was lost.
    pub fn node_event(&self, node: usize, event: &NodeEvent, at_ms: u64) {
        if let NodeEvent::Crashed(Crash { log_batch, state_lost, .. }) = event {
            match log_batch {
                Some((Unsynced::Written, _)) => self.markers.hit("unacknowledged-write-survived"),
                Some(_) => self.markers.hit("unsynced-write-lost"),
                None if *state_lost > 0 => self.markers.hit("unsynced-write-lost"),
                None => {}
            }
        }
        if matches!(event, NodeEvent::Started { .. }) {
            self.latest_start_ms.store(at_ms, Ordering::Relaxed);
        }
        if matches!(event, NodeEvent::Copied(Copied::Refused(_))) {
            self.markers.hit("copy-refused");
        }
        self.line(at_ms, &format!("node-{}: {event}", node + 1));
        self.observe(at_ms, Event::Node(node, event));
    }

    /// A node's meter of listener cost was read.
    pub fn measured(&self, measured: &Measured) {
        self.observe(measured.at_ms, Event::Measured(measured));
    }

    /// Most nodes are lost for good. Oracles whose promises need a majority end here.
    pub fn majority_lost(&self, at_ms: u64) {
        self.line(at_ms, "most nodes are lost for good");
        self.observe(at_ms, Event::MajorityLost);
    }
}

/// Sees what one node applies and stores.
pub struct NodeMonitor {
    /// Position of the node.
    pub node: usize,
    /// Receives the observations.
    pub monitor: Arc<Monitor>,
}

impl std::fmt::Debug for NodeMonitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeWitness").field("node", &self.node).finish_non_exhaustive()
    }
}

impl NodeMonitor {
    /// A process with a copy of the node's disks has ended, runs, or writes.
    pub fn copied(&self, what: Copied) {
        self.monitor.node_event(self.node, &NodeEvent::Copied(what), true_elapsed().as_millis() as u64);
    }

    fn stored(&self, group: GroupId, write: Write<'_>) {
        let at = true_elapsed();
        let stored = Stored { node: self.node, group, write };
        self.monitor.observe(at.as_millis() as u64, Event::Stored(&stored));
    }
}

impl BookObserver for NodeMonitor {
    fn applied(&self, shard: ShardId, index: u64, command: &proto::Command, reply: &proto::Reply, book: &Book) {
        let at = true_elapsed();
        let digest = index.is_multiple_of(DIGEST_EVERY).then(|| book.digest());
        let state = digest.unwrap_or_default().to_le_bytes();
        let bytes = [&command.encode_to_vec()[..], &reply.encode_to_vec(), &state].concat();
        self.monitor.trace.add("applied", &format!("{}/{shard}/{index}", self.node), at.as_micros() as u64, &bytes);
        let at_ms = at.as_millis() as u64;
        let is_first = {
            let mut applied = self.monitor.applied.lock();
            let last = applied.entry(shard).or_default();
            let is_first = index > *last;
            *last = index.max(*last);
            is_first
        };
        let applied = Applied { node: self.node, shard, index, is_first, command, reply, book, digest, at_ms };
        self.monitor.observe(at_ms, Event::Applied(&applied));
    }

    fn restored(&self, shard: ShardId, book: &Book) {
        let at_ms = true_elapsed().as_millis() as u64;
        self.monitor.observe(at_ms, Event::Restored(self.node, shard, book));
    }
}

/// The bytes that identify this log write in the trace.
fn log_bytes(op: &LogOp) -> Vec<u8> {
    match op {
        LogOp::Append(entries) => entries
            .iter()
            .flat_map(|entry| entry.index.to_le_bytes().into_iter().chain(entry.data.iter().copied()))
            .collect(),
        LogOp::Vote(bytes) | LogOp::Committed(bytes) => bytes.to_vec(),
        LogOp::TruncateAfter(last) => last.unwrap_or(u64::MAX).to_le_bytes().to_vec(),
        LogOp::Purge { index, .. } => index.to_le_bytes().to_vec(),
        LogOp::Remove => Vec::new(),
    }
}

fn appended(entry: &LogEntry) -> io::Result<Appended> {
    Ok(Appended { entry: codec::decode_entry(entry.data.clone())?, hash: xxh3_64(&entry.data) })
}

/// The bytes that identify this state write in the trace.
fn state_bytes(op: &StateOp) -> Vec<u8> {
    match op {
        StateOp::Write { changes, applied } => {
            let records = changes.iter().flat_map(|change| change.key.iter().chain(change.value.iter().flatten()));
            applied.iter().chain(records).copied().collect()
        }
        StateOp::Remove => Vec::new(),
    }
}

impl DiskObserver for NodeMonitor {
    fn log(&self, group: GroupId, op: &LogOp) {
        let at_micros = true_elapsed().as_micros() as u64;
        self.monitor.trace.add("log", &format!("{}/{group}", self.node), at_micros, &log_bytes(op));
        let LogOp::Append(entries) = op else { return self.stored(group, Write::Log(op)) };
        match entries.iter().map(appended).collect::<io::Result<Vec<_>>>() {
            Ok(entries) => self.stored(group, Write::Entries(&entries)),
            Err(error) => {
                let what = format!("{group}: node-{} stored entries that can't be decoded: {error}", self.node + 1);
                self.monitor.broken("raft", what, at_micros / 1_000);
            }
        }
    }

    fn state(&self, group: GroupId, op: &StateOp) {
        let at_micros = true_elapsed().as_micros() as u64;
        self.monitor.trace.add("state", &format!("{}/{group}", self.node), at_micros, &state_bytes(op));
        self.stored(group, Write::State(op));
    }

    fn snapshot(&self, group: GroupId, published: Option<&SnapshotInfo>) {
        let at_micros = true_elapsed().as_micros() as u64;
        let meta = published.map(|info| info.meta.to_vec()).unwrap_or_default();
        self.monitor.trace.add("snapshot", &format!("{}/{group}", self.node), at_micros, &meta);
        self.stored(group, Write::Snapshot(published));
    }
}
