//! The operations part of the API.

use std::sync::Arc;

use andante_api::v1;
use andante_base::words;
use andante_campaign::token::campaign_key;
use andante_cluster::{
    NodeId, ShardId,
    directory::{Operation, OperationStep},
    host::{Begin, ChangeOperation, Leadership, OperationError},
    placement::plan::Goal,
};
use andante_macros::boxed;
use andante_status::operation::{self, Absence};
use tokio::time::{Duration, Instant};

use super::Node;

/// Timeout for a node's report.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// The goal of an operation, and how it gets its first steps.
fn begin(spec: &v1::OperationSpec, plan: Option<v1::OperationPlan>) -> (Option<Goal>, Begin) {
    let goal = operation::goal(spec);
    let begin = match (goal, plan) {
        (Some(goal), Some(plan)) => Begin::Plan(operation::plan_from_wire(goal, plan)),
        (Some(goal), None) => Begin::Goal(goal),
        (None, _) => Begin::Cordon,
    };
    (goal, begin)
}

impl Node {
    /// Plans an operation. Changes nothing.
    ///
    /// # Errors
    /// Those of [`Node::start_operation`].
    #[boxed]
    pub async fn plan_operation(
        &self,
        request: v1::PlanOperationRequest,
        deadline: Instant,
    ) -> Result<v1::PlanOperationResponse, OperationError> {
        let v1::PlanOperationRequest { spec, plan } = request;
        let spec = spec.unwrap_or_default();
        let (goal, begin) = begin(&spec, plan);
        let record = operation::record(&spec, String::new(), String::new());
        let Some(would) = self.host.try_operation(record, begin, deadline).await? else {
            self.check_there(goal)?;
            return Ok(v1::PlanOperationResponse { plan: Some(v1::OperationPlan::default()), ..Default::default() });
        };
        let at_it = would.operation.as_ref().map_or(0, |operation| operation.operation_id);
        let voters = self.host.directory_voters();
        let result = match at_it {
            0 => operation::would_be(&spec, &self.host.directory().borrow(), &voters),
            at_it => format!("operation {at_it} is already doing this"),
        };
        Ok(v1::PlanOperationResponse { plan: Some(operation::plan_to_wire(&would)), result })
    }

    /// Begins an operation for its owner; `None`: there is nothing to do.
    ///
    /// # Errors
    /// See [`OperationError`].
    #[boxed]
    pub async fn start_operation(
        &self,
        request: v1::StartOperationRequest,
        owner: String,
        deadline: Instant,
    ) -> Result<Option<v1::Operation>, OperationError> {
        let v1::StartOperationRequest { request_id, spec, plan } = request;
        let spec = spec.unwrap_or_default();
        let (goal, begin) = begin(&spec, plan);
        let record = operation::record(&spec, owner, request_id);
        match self.host.begin_operation(record, begin, deadline).await? {
            Some(begun) => Ok(Some(self.shown(&begun))),
            None => self.check_there(goal).map(|()| None),
        }
    }

    /// An operation, with what its steps wait for now.
    ///
    /// # Errors
    /// See [`OperationError`].
    #[boxed]
    pub async fn operation(&self, id: u64, deadline: Instant) -> Result<v1::Operation, OperationError> {
        let found = self.host.operation(id, deadline).await?;
        if !found.is_open() {
            return Ok(self.shown(&found));
        }
        let reports = self.host.reports_without_probes(deadline.min(Instant::now() + NODE_TIMEOUT)).await;
        let directory = self.host.directory().borrow().clone();
        // The operation may have advanced meanwhile.
        let latest = directory.operations.get(&id).unwrap_or(&found);
        Ok(operation::to_wire(latest, &directory, Some(&reports), self.now_ms()))
    }

    /// The recorded operations, the newest first.
    ///
    /// # Errors
    /// See [`OperationError`].
    #[boxed]
    pub async fn operations(&self, open_only: bool, deadline: Instant) -> Result<Vec<v1::Operation>, OperationError> {
        self.host.read_directory(deadline).await?;
        let directory = self.host.directory().borrow().clone();
        let wanted = directory.operations.values().rev().filter(|operation| operation.is_open() || !open_only);
        Ok(wanted.map(|operation| self.shown(operation)).collect())
    }

    /// Pauses, resumes, cancels or throttles an operation.
    ///
    /// # Errors
    /// See [`OperationError`].
    #[boxed]
    pub async fn change_operation(
        &self,
        request: &v1::UpdateOperationRequest,
        owner: String,
        expected_revision: u64,
        deadline: Instant,
    ) -> Result<v1::Operation, OperationError> {
        let change = ChangeOperation {
            operation_id: request.operation_id,
            expected_revision,
            state: request.state,
            cancel_shard: request.cancel_shard,
            moves_at_once: request.moves_at_once,
            bytes_per_second: request.bytes_per_second,
            now_ms: 0,
            owner,
            reason: request.reason.clone(),
        };
        let changed = match request.dry_run {
            true => self.host.try_change(change, deadline).await,
            false => self.host.change_operation(change, deadline).await,
        };
        changed.map(|operation| self.shown(&operation))
    }

    /// Without steps to take, the requested state may still be about to be reached.
    fn check_there(&self, goal: Option<Goal>) -> Result<(), OperationError> {
        let comes = |shard: &ShardId, to: &NodeId| {
            let directory = self.host.directory().borrow().clone();
            directory.replicas.get(shard).is_some_and(|here| !here.settled() && !here.nodes.contains(to))
        };
        match goal {
            Some(Goal::Lead { shard, .. }) if shard.0 == OperationStep::DIRECTORY => Ok(()),
            Some(Goal::Lead { shard, node }) if !self.leads(node, shard) => Err(OperationError::Refused(format!(
                "node {node} is the preferred leader of shard {} already; it takes over as soon as it can, \
                 but not while the disks are slow",
                shard.0
            ))),
            Some(Goal::Move { shard, to, .. }) if comes(&shard, &to) => {
                Err(OperationError::Refused(format!("shard {} is moving to node {to} already", shard.0)))
            }
            _ => Ok(()),
        }
    }

    /// Whether a node leads a shard, as far as is known here.
    fn leads(&self, node: NodeId, shard: ShardId) -> bool {
        match *self.host.leadership(shard).borrow() {
            Leadership::Leader { .. } => self.info.node_id == node,
            Leadership::Follower { leader } => leader == Some(node),
        }
    }

    fn shown(&self, found: &Arc<Operation>) -> v1::Operation {
        operation::to_wire(found, &self.host.directory().borrow(), None, self.now_ms())
    }

    /// Explains the state of a shard, node or campaign; `None`: there is none.
    #[boxed]
    pub async fn explain(&self, subject: &v1::explain_request::Subject, deadline: Instant) -> Option<Vec<String>> {
        use v1::explain_request::Subject;
        let (pacing, shard) = match subject {
            Subject::Campaign(name) => {
                // The other half of the time is for the nodes' reports.
                let half = deadline.saturating_duration_since(Instant::now()) / 2;
                let until = Instant::now() + half.min(NODE_TIMEOUT);
                let pacing = match self.management.campaigns.campaign(name, until).await {
                    Ok(view) => match view?.explanation {
                        nothing if nothing.is_empty() => "no reason for a delay is known".to_owned(),
                        why => why,
                    },
                    // The explanation of its shard says more.
                    Err(error) => format!("the campaign can't be read now: {error}"),
                };
                let checklist = self.management.diagnoses.checklist_of_leader(name, until).await.ok().flatten();
                let actor = checklist.and_then(|(checklist, _)| checklist.actor);
                (
                    Vec::from_iter([pacing].into_iter().chain(actor.as_ref().map(words::actor))),
                    self.host.shard_of(campaign_key(name)),
                )
            }
            Subject::Shard(shard) => (Vec::new(), ShardId(*shard)),
            Subject::NodeId(_) => (Vec::new(), ShardId(0)),
        };
        self.catch_up(deadline).await;
        let until = deadline.min(Instant::now() + NODE_TIMEOUT);
        let (reports, busiest) =
            tokio::join!(self.host.reports_without_probes(until), self.condition.busiest(&self.host, shard, until));
        let directory = self.host.directory().borrow().clone();
        if shard.0 == OperationStep::DIRECTORY {
            return Some(operation::explain_directory(&directory, &reports));
        }
        if let Subject::NodeId(node) = subject {
            // While shards move, plans may be refused for reasons that are over soon.
            let is_calm = directory.open_operations().next().is_none();
            let absence = self.host.away(*node).map(|lasts| Absence {
                lasts,
                heal_after: self.cluster_settings.get().heal_after(),
                obstacle: operation::leaderless(&reports)
                    .or_else(|| is_calm.then(|| self.host.why_not_healed(*node)).flatten()),
            });
            return operation::explain_node(*node, &directory, &reports, absence.as_ref(), self.now_ms());
        }
        let reasons = operation::explain_shard(shard, &directory, &reports)?;
        Some(pacing.into_iter().chain(reasons).chain(busiest).collect())
    }
}
