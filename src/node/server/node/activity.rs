//! Records the node's activity, keeps it in a file across restarts, and collects that of the other nodes.

use std::{
    collections::BTreeMap,
    fs,
    io::Read as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use andante_api::v1;
use andante_base::{
    metrics::{CallCounts, Metrics, Space},
    records::{
        ReadActivityRequest, ReadDiagnosticsRequest, ReadDiagnosticsResponse,
        activity_service_client::ActivityServiceClient,
        activity_service_server::{ActivityService, ActivityServiceServer},
    },
    settings::VersionedSettings,
    telemetry,
};
use andante_cluster::{
    NodeId,
    directory::OperationStep,
    env::{Blocking, Clock, Env},
    host::{Host, Leadership},
};
use andante_macros::{boxed, grpc_service};
use andante_router::topology::Topology;
use andante_status::activity::{self, Activity, PERIOD_MS, Recording, Sample, View};
use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::{Duration, Instant, sleep, timeout_at};
use tonic::{Code, Request, Response, Status, transport::Channel};

use super::{Node, NodeConfig, NodeInfo};

/// The file in the data directory. It is never synced, and a node does without it if it is missing or damaged.
const FILE: &str = "activity";
/// A record is far smaller, so a longer file is damaged.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// A node that takes longer counts as silent. It answers from its memory.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Records this node's activity, and answers other nodes.
pub(super) struct Recorder {
    clock: Arc<dyn Clock>,
    blocking: Arc<dyn Blocking>,
    metrics: Arc<Metrics>,
    configuration: BTreeMap<String, String>,
    /// The wall clock and the monotonic clock at the node's start.
    origin: (u64, u64),
    /// `None` until the node knows its id.
    recording: Mutex<Option<Recording>>,
    /// The lock is held while the file is written, so that an earlier record cannot replace a later one.
    file: Mutex<PathBuf>,
}

impl Recorder {
    pub(super) fn new(env: &Env, config: &NodeConfig, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            clock: env.clock.clone(),
            blocking: env.blocking.clone(),
            metrics,
            configuration: config.described.clone(),
            origin: (env.clock.now_ms(), env.clock.monotonic_micros()),
            recording: Mutex::default(),
            file: Mutex::new(config.data_dir.join(FILE)),
        })
    }

    pub(super) fn service(self: &Arc<Self>) -> ActivityServiceServer<Self> {
        ActivityServiceServer::from_arc(self.clone())
    }

    /// The time of the record, which does not step with the wall clock.
    fn now_ms(&self) -> u64 {
        self.origin.0 + self.clock.monotonic_micros().saturating_sub(self.origin.1) / 1_000
    }

    /// Continues the record in the file with this start of the node.
    pub(super) async fn begin(self: &Arc<Self>, info: &NodeInfo) {
        let file = self.file.lock().clone();
        let stored = self.blocking.call(move || load(&file)).await.flatten();
        let own = Activity {
            node_id: info.node_id,
            boot_id: info.boot_id,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: info.commit.to_owned(),
            started_ms: self.now_ms(),
            ..Activity::default()
        };
        *self.recording.lock() = Some(Recording::begin(own, stored, self.clock.cpu_micros()));
        self.store().await;
    }

    pub(super) fn sample(&self, topology: &Topology, settings: VersionedSettings, space: Space, clock_untrusted: bool) {
        let host = &topology.host;
        let directory = host.directory().borrow().clone();
        let away = |node: &NodeId| Some((*node, host.away(*node)?.as_millis() as u64));
        let shards = topology.shards.iter().map(|shard| (shard.id.0, host.leadership(shard.id)));
        let groups = shards.chain([(OperationStep::DIRECTORY, host.directory_leadership())]);
        let terms = groups.filter_map(|(shard, leadership)| match *leadership.borrow() {
            Leadership::Leader { term } => Some((shard, term)),
            Leadership::Follower { .. } => None,
        });
        let view = View {
            away_ms: directory.nodes.keys().filter_map(away).collect(),
            terms: terms.collect(),
            disk_low: host.disk_low(),
            clock_untrusted,
            actor_failures: self.metrics.actor_restarts.get(),
            directory,
            settings,
        };
        let calls = CallCounts::read(&self.metrics.rpc);
        let cpu_micros = self.clock.cpu_micros();
        if let Some(recording) = self.recording.lock().as_mut() {
            recording.add(Sample { now_ms: self.now_ms(), calls, cpu_micros, space, view });
        }
    }

    /// Writes the file once in each period, which is the most that a crash loses.
    pub(super) async fn keep_stored(self: &Arc<Self>) {
        loop {
            sleep(Duration::from_millis(PERIOD_MS)).await;
            self.store().await;
        }
    }

    /// Notes in the file that the node stops in an orderly way.
    pub(super) async fn stop(self: &Arc<Self>) {
        if let Some(recording) = self.recording.lock().as_mut() {
            recording.stop(self.now_ms());
        }
        self.store().await;
    }

    async fn store(self: &Arc<Self>) {
        let recorder = self.clone();
        let write = move || {
            let file = recorder.file.lock();
            let new = file.with_extension("new");
            let bytes = recorder.read().unwrap_or_default().encode_to_vec();
            fs::write(&new, bytes).and_then(|()| fs::rename(&new, &*file))
        };
        if let Some(Err(error)) = self.blocking.call(write).await {
            // A full or failing disk has warnings of its own.
            tracing::debug!(%error, "the recent activity could not be stored in the data directory");
        }
    }

    fn read(&self) -> Option<Activity> {
        Some(self.recording.lock().as_ref()?.read(self.now_ms(), self.clock.now_ms()))
    }

    fn diagnostics(&self) -> ReadDiagnosticsResponse {
        let metrics = self.metrics.encode().lines().map(str::to_owned).collect();
        ReadDiagnosticsResponse { configuration: self.configuration.clone(), log: telemetry::latest_lines(), metrics }
    }
}

fn load(file: &Path) -> Option<Activity> {
    let mut bytes = Vec::new();
    fs::File::open(file).ok()?.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Activity::decode(bytes.as_slice()).ok()
}

#[grpc_service]
impl ActivityService for Recorder {
    async fn read_activity(&self, _request: Request<ReadActivityRequest>) -> Result<Response<Activity>, Status> {
        self.read().map(Response::new).ok_or_else(|| Status::unavailable("the node is starting"))
    }

    async fn read_diagnostics(
        &self,
        _request: Request<ReadDiagnosticsRequest>,
    ) -> Result<Response<ReadDiagnosticsResponse>, Status> {
        Ok(Response::new(self.diagnostics()))
    }
}

/// Calls another node. The error is a sentence for operators.
async fn ask<T>(
    host: &Host,
    node: NodeId,
    deadline: Instant,
    call: impl AsyncFnOnce(ActivityServiceClient<Channel>) -> Result<Response<T>, Status>,
) -> Result<T, String> {
    let silent = || format!("node {node} did not answer");
    let client = ActivityServiceClient::new(host.peer(node).ok_or_else(silent)?);
    // The other half of the caller's time is left for the answer.
    let now = Instant::now();
    let until = now + NODE_TIMEOUT.min(deadline.saturating_duration_since(now) / 2);
    match timeout_at(until, call(client)).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) if status.code() == Code::Unimplemented => {
            Err(format!("node {node} runs an older version of Andante, which does not report this"))
        }
        Ok(Err(_)) | Err(_) => Err(silent()),
    }
}

impl Node {
    /// The last hour and the recent events, from all nodes that answer. It needs no majority.
    #[boxed]
    pub async fn activity(&self, deadline: Instant) -> v1::GetActivityResponse {
        let directory = self.host.directory().borrow().clone();
        let read = |&node: &NodeId| async move {
            let record = match self.recorder.read().filter(|own| own.node_id == node) {
                Some(own) => Ok(own),
                None => {
                    let call = |mut client: ActivityServiceClient<Channel>| async move {
                        client.read_activity(ReadActivityRequest {}).await
                    };
                    ask(&self.host, node, deadline, call).await
                }
            };
            (node, record.map(|record| activity::on_clock(record, self.wall_ms())))
        };
        let reads: Vec<_> = directory.members().map(|(node, _)| node).map(read).collect();
        let nodes = join_all(reads).await.into_iter().collect();
        activity::merge(&directory, &nodes, self.wall_ms())
    }

    /// The configuration, log and metrics of a node, or `None` if it is not a member.
    #[boxed]
    pub async fn diagnostics(&self, node: NodeId, deadline: Instant) -> Option<v1::GetDiagnosticsResponse> {
        let is_member = self.host.directory().borrow().member(node).is_some();
        let read = if node == self.info.node_id {
            Ok(self.recorder.diagnostics())
        } else if is_member {
            let call = |mut client: ActivityServiceClient<Channel>| async move {
                client.read_diagnostics(ReadDiagnosticsRequest {}).await
            };
            ask(&self.host, node, deadline, call).await
        } else {
            return None;
        };
        Some(match read {
            Ok(ReadDiagnosticsResponse { configuration, log, metrics }) => {
                v1::GetDiagnosticsResponse { error: String::new(), configuration, log, metrics }
            }
            Err(error) => v1::GetDiagnosticsResponse { error, ..Default::default() },
        })
    }
}
