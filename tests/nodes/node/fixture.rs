//! A node on in-memory stores that survive its crashes.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use andante_api::v1::{self, OutcomeKind, OutcomeStatus};
use andante_base::settings::Settings;
use andante_campaign::{
    proto::{self, State},
    version::Version,
};
use andante_cluster::{
    env::{Clock, Env},
    storage::memory::MemoryStores,
};
use andante_management::{CampaignView, WriteError};
use andante_server::node::{Node, NodeConfig};
use andante_testkit::{campaign, slates};
use andante_virtual_time::{Inline, Pipes, SeededRng, VirtualClock};
use tokio::time::Instant;

pub(crate) use campaign::spec;

/// Interval of checks of a condition.
const CHECK_EVERY: Duration = Duration::from_millis(1);

/// Virtual time, moved by tests.
#[derive(Default)]
pub(crate) struct MovedClock {
    base: VirtualClock,
    /// Passed on both clocks.
    passed_ms: AtomicU64,
    /// Stepped on the wall clock only.
    stepped_ms: AtomicU64,
}

impl MovedClock {
    /// Advances both clocks.
    pub(crate) fn pass(&self, ms: u64) {
        self.passed_ms.fetch_add(ms, Ordering::SeqCst);
    }

    /// Back to the true time, as after a restart of the machine with its clock corrected.
    pub(crate) fn correct(&self) {
        self.passed_ms.store(0, Ordering::SeqCst);
    }

    /// Steps the wall clock forward.
    pub(crate) fn step(&self, ms: u64) {
        self.stepped_ms.fetch_add(ms, Ordering::SeqCst);
    }
}

impl Clock for MovedClock {
    fn now_ms(&self) -> u64 {
        self.base.now_ms() + self.passed_ms.load(Ordering::SeqCst) + self.stepped_ms.load(Ordering::SeqCst)
    }

    fn monotonic_micros(&self) -> u64 {
        self.base.monotonic_micros() + self.passed_ms.load(Ordering::SeqCst) * 1_000
    }
}

/// A node and its disk.
pub(crate) struct Fixture {
    pub(crate) node: Node,
    pub(crate) clock: Arc<MovedClock>,
    pub(crate) stores: Arc<MemoryStores>,
    dir: tempfile::TempDir,
}

impl Fixture {
    pub(crate) async fn start() -> Self {
        let stores = Arc::new(MemoryStores::default());
        let dir = tempfile::tempdir().expect("a temporary folder");
        let clock = Arc::new(MovedClock::default());
        let node = start(stores.clone(), clock.clone(), dir.path().into()).await;
        Self { node, clock, stores, dir }
    }

    /// Stops cleanly and starts again.
    pub(crate) async fn restart(self) -> Self {
        let Self { node, clock, stores, dir } = self;
        node.shutdown().await.expect("shuts down");
        drop(node);
        let node = start(stores.clone(), clock.clone(), dir.path().into()).await;
        Self { node, clock, stores, dir }
    }

    /// Loses the process and everything that was not synced, and starts again.
    pub(crate) async fn crash(self) -> Self {
        let Self { node, clock, stores, dir: before } = self;
        // The test process keeps the node's lock, unlike a crash: the remaining files move to another folder.
        let dir = tempfile::tempdir().expect("a temporary folder");
        for entry in std::fs::read_dir(before.path()).expect("lists") {
            let path = entry.expect("an entry").path();
            if path.is_file() {
                std::fs::copy(&path, dir.path().join(path.file_name().expect("a name"))).expect("copies");
            }
        }
        // Opening the stores again disables the old ones.
        let next = start(stores.clone(), clock.clone(), dir.path().into()).await;
        drop(node);
        Self { node: next, clock, stores, dir }
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_secs(10)
    }

    pub(crate) async fn create(&self, spec: proto::Spec) -> CampaignView {
        let id = format!("create {}", spec.name);
        self.node.campaigns().create(&id, spec, self.deadline()).await.expect("creates")
    }

    pub(crate) async fn set_state(&self, name: &str, state: State) -> Result<Option<CampaignView>, WriteError> {
        self.node.campaigns().set_state("", name, state, Version::ANY, self.deadline()).await
    }

    pub(crate) async fn set_currency(&self) {
        let euro = "EUR".to_owned().try_into().expect("a currency");
        self.node
            .change_cluster_settings(|settings| settings.currency = euro, None, self.deadline())
            .await
            .expect("changes");
    }

    /// The placements of one slate.
    pub(crate) async fn placements(&self, request: &v1::BuildSlateRequest) -> Vec<v1::Placement> {
        slates::placements(&self.node, request).await
    }

    pub(crate) async fn place(&self, request: &v1::BuildSlateRequest) -> v1::Placement {
        slates::place(&self.node, request).await
    }

    /// Lets a second pass at each check until the condition holds.
    pub(crate) async fn pass_until(&self, what: &str, condition: impl Fn() -> bool) {
        let passes = |_: &Node| {
            self.clock.pass(1_000);
            condition()
        };
        self.until(what, passes).await;
    }

    /// Money reserved in open allowances.
    pub(crate) fn open_micros(&self, name: &str) -> u64 {
        self.node.campaigns().campaign_here(name).expect("it is there").campaign.open_micros
    }

    /// Waits for a condition on the node.
    pub(crate) async fn until(&self, what: &str, condition: impl Fn(&Node) -> bool) {
        let waited = async {
            while !condition(&self.node) {
                tokio::time::sleep(CHECK_EVERY).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), waited).await.expect(what);
    }

    /// Ticks of the node's shards so far. With the number before a request, `tick_after` waits for a tick after it.
    pub(crate) fn ticks(&self) -> u64 {
        self.node.metrics().ticks.get()
    }

    /// Lets time pass until a tick after the first `ticks`. One comes only if a shard had a request since then, and the
    /// less it had the later.
    pub(crate) async fn tick_after(&self, ticks: u64) {
        let ticked = |node: &Node| {
            self.clock.pass(200);
            node.metrics().ticks.get() > ticks
        };
        self.until("a tick within 30 s", ticked).await;
    }

    pub(crate) async fn report(&self, token: &[u8], kind: OutcomeKind, stream_ms: u64) -> OutcomeStatus {
        let report = events(&[(token, kind, stream_ms)]);
        let results = self.node.router().report(&report, self.deadline()).await;
        assert_eq!(results.len(), 1);
        results[0].status()
    }
}

async fn start(stores: Arc<MemoryStores>, clock: Arc<MovedClock>, data_dir: PathBuf) -> Node {
    try_start(stores, clock, data_dir).await.expect("starts")
}

/// Starts a new node whose log fails for good after this many syncs.
pub(crate) async fn start_with_failing_log(syncs: u64) -> anyhow::Result<Node> {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let stores = Arc::new(MemoryStores::default());
    // Long enough for a check in between.
    stores.set_sync_time(4 * CHECK_EVERY, 4 * CHECK_EVERY, Arc::new(SeededRng));
    let fail = async {
        while stores.log.syncs() < syncs {
            tokio::time::sleep(CHECK_EVERY).await;
        }
        stores.log.fail_next_sync();
        std::future::pending::<std::convert::Infallible>().await
    };
    tokio::select! {
        started = try_start(stores.clone(), Arc::default(), dir.path().into()) => started,
        never = fail => match never {},
    }
}

/// Starts a node alone, with two shards.
async fn try_start(stores: Arc<MemoryStores>, clock: Arc<MovedClock>, data_dir: PathBuf) -> anyhow::Result<Node> {
    let env = Env { clock, network: Arc::new(Pipes), rng: Arc::new(SeededRng), blocking: Arc::new(Inline), stores };
    let settings = Settings { tick_ms: 10, ..Settings::default() };
    Node::start(env, NodeConfig { shards: Some(2), settings, ..NodeConfig::new(data_dir) }).await
}

/// A returning listener's request for a slate, which this track just misses.
pub(crate) fn request(track: &str) -> v1::BuildSlateRequest {
    v1::BuildSlateRequest { market: "DE".into(), ..slates::request_of("somebody", track) }
}

pub(crate) fn events(events: &[(&[u8], OutcomeKind, u64)]) -> v1::ReportRequest {
    let event = |(token, kind, stream_ms): &(&[u8], OutcomeKind, u64)| v1::OutcomeEvent {
        last: false,
        token: token.to_vec(),
        kind: (*kind).into(),
        stream_ms: *stream_ms,
        new_listener: false,
    };
    v1::ReportRequest { events: events.iter().map(event).collect(), ..Default::default() }
}
