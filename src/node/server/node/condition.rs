//! What each node knows of its own condition, for the cluster's status.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, Weak},
};

use andante_actor::shard::Role;
use andante_base::{
    metrics::{CallWindow, Metrics},
    records::{
        ReadConditionRequest, ReadConditionResponse, Verdict,
        condition_service_client::ConditionServiceClient,
        condition_service_server::{ConditionService, ConditionServiceServer},
    },
};
use andante_cluster::{NodeId, ShardId, env::Clock, host::Host};
use andante_macros::grpc_service;
use andante_router::topology::Topology;
use andante_status::{Condition, Difference, agrees, differences};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Duration, Instant, timeout_at};
use tonic::{Request, Response, Status};

/// A verdict outlasts an election and the new leader's first two rounds.
const VERDICT_LASTS: Duration = Duration::from_secs(60);

/// The condition of this node, as the sampler saw it last. Clones share it.
#[derive(Clone)]
pub(super) struct OwnCondition {
    sampled: Arc<Mutex<Condition>>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    calls: Arc<Mutex<CallWindow>>,
    /// The latest verdict of the directory's leader, and when it came.
    told: Arc<Mutex<Option<(Instant, Verdict)>>>,
    /// It is set once the node has started.
    topology: Arc<OnceLock<Weak<Topology>>>,
}

impl OwnCondition {
    /// All is well until the first sample.
    pub(super) fn new(clock: Arc<dyn Clock>, metrics: Arc<Metrics>, supported_level: u32) -> Self {
        let sampled = Arc::new(Mutex::new(Condition { supported_level, ..Condition::default() }));
        Self {
            sampled,
            clock,
            metrics,
            told: Arc::default(),
            topology: Arc::default(),
            calls: Arc::new(Mutex::new(CallWindow::new(Instant::now()))),
        }
    }

    pub(super) fn attach(&self, topology: &Arc<Topology>) {
        self.topology.get_or_init(|| Arc::downgrade(topology));
    }

    /// Stores the latest sample. The CPU time, the recent calls and the state of a restore are read anew for each request.
    pub(super) fn set(&self, condition: Condition) {
        *self.sampled.lock() = condition;
    }

    /// The CPU time that the process has used.
    pub(super) fn cpu_micros(&self) -> u64 {
        self.clock.cpu_micros()
    }

    /// The resident memory of the process.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.clock.memory_bytes()
    }

    /// Its limit, if that is known.
    pub(super) fn memory_limit_bytes(&self) -> Option<u64> {
        self.clock.memory_limit_bytes()
    }

    /// What the directory's leader has found lately, together with this node's own findings.
    pub(super) fn known_verdict(&self) -> Verdict {
        let mut verdict = match &*self.told.lock() {
            Some((at, verdict)) if at.elapsed() < VERDICT_LASTS => verdict.clone(),
            _ => Verdict::default(),
        };
        for finding in &self.sampled.lock().findings {
            if !verdict.kinds.contains(&finding.kind) {
                verdict.kinds.push(finding.kind.clone());
            }
        }
        verdict
    }

    fn now(&self, asked: ReadConditionRequest) -> Condition {
        if let Some(verdict) = asked.verdict {
            *self.told.lock() = Some((Instant::now(), verdict));
        }
        let topology = self.topology.get().and_then(Weak::upgrade);
        let describe = |shard| Some(super::busiest::describe(topology.as_ref()?.shards.get(ShardId(shard))?));
        let busiest = asked.busiest_of_shard.and_then(describe).unwrap_or_default();
        let calls = self.calls.lock().read(&self.metrics.rpc, Instant::now());
        // A script checks the status as soon as its restore has ended, so the last sample would be too old.
        let restoring = topology.is_some_and(|topology| {
            topology.shards.iter().any(|shard| shard.role() == Role::Leading && shard.book().is_restoring())
        });
        Condition { cpu_micros: self.cpu_micros(), calls, busiest, restoring, ..self.sampled.lock().clone() }
    }

    /// Tells it to other nodes.
    pub(super) fn service(&self) -> ConditionServiceServer<Self> {
        ConditionServiceServer::new(self.clone())
    }

    /// The conditions of all nodes that answer in time, this one included.
    pub(super) async fn and_others(&self, host: &Host, deadline: Instant) -> BTreeMap<NodeId, Condition> {
        self.ask_all(host, ReadConditionRequest::default(), deadline).await
    }

    /// The same, and gives this verdict to those nodes.
    pub(super) async fn and_others_told(
        &self,
        host: &Host,
        verdict: Option<Verdict>,
        deadline: Instant,
    ) -> BTreeMap<NodeId, Condition> {
        self.ask_all(host, ReadConditionRequest { verdict, ..ReadConditionRequest::default() }, deadline).await
    }

    /// What the leader of a shard says about its busiest campaigns and owners.
    pub(super) async fn busiest(&self, host: &Host, shard: ShardId, deadline: Instant) -> Vec<String> {
        let question = ReadConditionRequest { busiest_of_shard: Some(shard.0), verdict: None };
        let conditions = self.ask_all(host, question, deadline).await;
        conditions.into_values().flat_map(|condition| condition.busiest).collect()
    }

    async fn ask_all(
        &self,
        host: &Host,
        question: ReadConditionRequest,
        deadline: Instant,
    ) -> BTreeMap<NodeId, Condition> {
        let question = &question;
        let asked = host.nodes_to_ask().into_iter().map(|node| async move {
            if node == host.identity().node_id {
                return Some((node, self.now(question.clone())));
            }
            let mut client = ConditionServiceClient::new(host.peer(node)?);
            let mut request = Request::new(question.clone());
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
            let answer = timeout_at(deadline, client.read_condition(request)).await.ok()?.ok()?;
            Some((node, answer.into_inner()))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

/// Compares the digests in these conditions, and tells the host which replicas are damaged.
///
/// A replica stays damaged until it is removed, or until its digest agrees. Each node adopts the marks of the others,
/// so that they outlast restarts.
pub(super) fn note_differences(host: &Host, conditions: &BTreeMap<NodeId, Condition>) -> Vec<Difference> {
    let found = differences(conditions);
    let directory = host.directory().borrow().clone();
    let mut damaged = host.differing();
    damaged.retain(|(node, shard)| {
        let holders = directory.replicas.get(shard).map_or(&[][..], |here| &here.nodes);
        holders.contains(node) && !agrees(conditions, *node, shard.0)
    });
    for difference in &found {
        damaged.extend(difference.damaged().iter().map(|node| (*node, ShardId(difference.shard))));
    }
    host.set_differing(&damaged);
    found
}

#[grpc_service]
impl ConditionService for OwnCondition {
    async fn read_condition(
        &self,
        request: Request<ReadConditionRequest>,
    ) -> Result<Response<ReadConditionResponse>, Status> {
        Ok(Response::new(self.now(request.into_inner())))
    }
}
