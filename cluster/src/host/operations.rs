//! The operations API for the layer above: begin, change, read. The directory's leader executes them.

use andante_macros::boxed;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::{Instant, timeout_at};

use super::{
    Host, ProposeError,
    begin::{Begin, Plan, absent, does, is_reached, named, under_way},
    report::{survey, survey_measured},
    shared::Shared,
};
use crate::{
    NodeId, ShardId,
    directory::{Directory, Operation, OperationKind, OperationState, OperationStep, SEVERAL_NODES},
    peer::DEFAULT_SNAPSHOT_RATE_BYTES,
    placement::{
        PlanInput, automatic,
        check::{check, check_maintenance},
        load::Loads,
        plan::{Goal, plan},
    },
    proto::{BeginOperation, ChangeOperation, directory_command::Command, directory_reply::Reply},
};

/// Applies the throttles of operations to snapshots, for ever. Several operations share the lowest rate.
pub(super) async fn follow_throttle(shared: Arc<Shared>) {
    let mut directory = shared.directory.clone();
    let mut known = BTreeMap::new();
    loop {
        let throttled = directory.borrow_and_update().throttled();
        if throttled != known {
            let lowest = throttled.values().min().copied().unwrap_or(DEFAULT_SNAPSHOT_RATE_BYTES);
            match throttled.is_empty() {
                true => tracing::info!("snapshots are sent at the default rate again"),
                false => tracing::info!(?throttled, "snapshots of these shards are throttled"),
            }
            shared.peers.set_throttle(throttled.keys().map(|shard| shard.group()).collect(), lowest);
            known = throttled;
        }
        if directory.changed().await.is_err() {
            return;
        }
    }
}

/// Adds to each step how much it copies, as far as that is known.
pub(super) fn note_sizes(steps: &mut [OperationStep], loads: &Loads) {
    for step in steps {
        let copies = step.to_ids.iter().filter(|node| !step.from_ids.contains(node)).count();
        step.copy_bytes = copies as u64 * loads.get(&ShardId(step.shard)).map_or(0, |load| load.bytes);
    }
}

/// Most attempts to plan when the state changes in between.
const TRIES: u32 = 5;
/// Timeout for the sizes of shards. Without an answer they are unknown.
pub(super) const SIZES_TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout for the load of nodes. A node that does not answer counts as idle.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// An operation waits for an automatic rebalance no longer than this.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why an operation was not begun or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OperationError {
    /// The operation is impossible: why, in words. Nothing changed.
    #[error("{0}")]
    Refused(String),
    /// The state that it was planned from, or its own, has changed since. Nothing changed.
    #[error("{0}")]
    Stale(String),
    /// There is no operation with this number, or no longer.
    #[error("there is no operation {0}")]
    Unknown(u64),
    /// Its subject does not exist: what, in words.
    #[error("there is no {0}")]
    Absent(String),
    /// The directory did not apply it, or the outcome is unknown.
    #[error(transparent)]
    Directory(#[from] ProposeError),
}

/// How to begin an operation, decided from the present state.
enum Next {
    /// The same request has begun it before.
    Known(Arc<Operation>),
    /// Another request has begun it, and it is not over yet.
    UnderWay(Arc<Operation>),
    /// The goal is reached already.
    Nothing,
    /// Send this command, planned from this state.
    Tell(Box<BeginOperation>, Arc<Directory>),
}

fn has_changed() -> OperationError {
    OperationError::Stale("the plan is stale: something has changed since it was made".into())
}

/// The operation that the same request id has begun before. It must do the same.
fn again(known: Arc<Operation>, asked: &Operation, begin: &Begin) -> Result<Arc<Operation>, OperationError> {
    if does(&known, asked, begin) {
        return Ok(known);
    }
    let why = format!("the request id was already used for operation {}, with a different request", known.operation_id);
    Err(OperationError::Refused(why))
}

/// Whether a goal is about the directory's voters or leader.
fn is_about_directory(goal: Goal) -> bool {
    matches!(goal, Goal::Move { shard, .. } | Goal::Lead { shard, .. } if shard.0 == OperationStep::DIRECTORY)
}

/// Refuses a shard that an operation works on, and says what to do.
fn check_free(directory: &Directory, shard: ShardId) -> Result<(), OperationError> {
    let refused = |why| OperationError::Refused(format!("{why}; wait until it has ended, or cancel it first"));
    directory.check_free(shard).map_err(refused)
}

/// Whether an operation that empties a node leaves a shard for later: an automatic rebalance moves it now.
fn is_later(directory: &Directory, goal: Goal, shard: ShardId) -> bool {
    let holder = directory.operation_on(shard);
    let empties = matches!(goal, Goal::Empty(_) | Goal::Remove(_));
    empties && holder.is_some_and(|(operation, _)| operation.is_automatic_rebalance())
}

impl Host {
    /// The input of a plan.
    fn observed(&self, directory: &Directory, goal: Goal) -> PlanInput {
        let seen = self.shared.seen(directory);
        if is_about_directory(goal) {
            seen.observed_voters(directory, matches!(goal, Goal::Lead { .. }))
        } else {
            seen.observed(directory)
        }
    }

    /// The voters of the directory, as far as this node knows.
    pub fn directory_voters(&self) -> BTreeSet<NodeId> {
        self.shared.directory_voters().pop().unwrap_or_default()
    }

    fn plan_from(
        &self,
        directory: &Directory,
        goal: Goal,
        nodes: &[NodeId],
        loads: &Loads,
    ) -> Result<Plan, OperationError> {
        if is_about_directory(goal) && !directory.has_standbys() {
            let why = "the directory can be moved once every node runs this version".to_owned();
            return Err(OperationError::Refused(why));
        }
        let observed = PlanInput { loads: loads.clone(), ..self.observed(directory, goal).with_leaving(nodes) };
        let mut steps = plan(&observed, goal).map_err(OperationError::Refused)?;
        check(&observed, goal, &steps)
            .map_err(|why| OperationError::Refused(format!("the plan failed the safety check: {why}")))?;
        steps.retain(|step| !is_later(directory, goal, step.shard));
        steps.iter().try_for_each(|step| check_free(directory, step.shard))?;
        let placement_generation = directory.cluster.as_ref().map_or(0, |cluster| cluster.placement_generation);
        Ok(Plan { goal, placement_generation, steps })
    }

    /// Whether a plan that was made before is still valid.
    fn judge(&self, directory: &Directory, plan: &Plan, nodes: &[NodeId], loads: &Loads) -> Result<(), OperationError> {
        let mut observed =
            PlanInput { loads: loads.clone(), ..self.observed(directory, plan.goal).with_leaving(nodes) };
        observed.replicas.retain(|shard, _| !is_later(directory, plan.goal, *shard));
        check(&observed, plan.goal, &plan.steps)
            .map_err(|why| OperationError::Stale(format!("the plan is stale: {why}")))
    }

    /// Waits for the end of an automatic rebalance, or for a time: when nodes have just joined it holds shards for moments.
    async fn let_rebalance_end(&self, deadline: Instant) {
        let mut directory = self.shared.directory.clone();
        let moves = |operation: &Arc<Operation>| {
            let is_running = operation.is_automatic_rebalance() && operation.state() == OperationState::Running;
            is_running && operation.steps.iter().any(OperationStep::is_open)
        };
        let is_over = |now: &Arc<Directory>| !now.open_operations().any(moves);
        // What goes on after that is dealt with by the plan.
        let _ = timeout_at(deadline, directory.wait_for(is_over)).await;
    }

    /// Decides how to begin an operation, from a state that includes everything acknowledged before the call.
    async fn prepare(&self, operation: &Operation, begin: &Begin, deadline: Instant) -> Result<Next, OperationError> {
        let soon = |limit| deadline.min(Instant::now() + limit);
        let loads = match begin {
            // Any node that has the data may lead, whatever its load.
            Begin::Cordon | Begin::Goal(Goal::Lead { .. }) => Default::default(),
            Begin::Goal(Goal::Balance | Goal::Leaders) | Begin::Plan(Plan { goal: Goal::Balance, .. }) => {
                survey_measured(&self.shared, SURVEY_TIMEOUT, deadline).await
            }
            // The operator has chosen the nodes: only the sizes are needed, for display.
            Begin::Plan(_) | Begin::Goal(Goal::Move { .. }) => survey(&self.shared, soon(SIZES_TIMEOUT)).await,
            Begin::Goal(Goal::Empty(_) | Goal::Remove(_) | Goal::Replicate | Goal::Spread | Goal::Replicas(_)) => {
                survey(&self.shared, soon(SURVEY_TIMEOUT)).await
            }
        };
        if !matches!(begin, Begin::Cordon) {
            self.let_rebalance_end(soon(REBALANCE_TIMEOUT)).await;
        }
        self.read_directory(deadline).await?;
        // One state for all checks: if the same request begins its operation a moment later, the directory notices.
        let directory = self.shared.directory.borrow().clone();
        let mut known = directory.operations.values().filter(|known| !known.request_id.is_empty());
        if let Some(known) = known.find(|known| known.request_id == operation.request_id) {
            return again(known.clone(), operation, begin).map(Next::Known);
        }
        if let Some(node) = named(operation, begin).1.into_iter().find(|node| directory.serve_only.contains_key(node)) {
            let why = format!("node {node} is serve-only, so it never holds a shard. To remove it, stop its process");
            return Err(OperationError::Refused(why));
        }
        // The directory is no shard, and the planner knows which nodes there are.
        let is_shard = !matches!(begin, Begin::Goal(goal) if is_about_directory(*goal));
        if let Some(absent) = absent(&directory, operation, begin).filter(|_| is_shard) {
            return Err(OperationError::Absent(absent));
        }
        if let Some(at_it) = under_way(&directory, operation, begin) {
            return Ok(Next::UnderWay(at_it));
        }
        // Checked before planning: a plan from a half-finished state would be refused with a less helpful reason.
        match begin {
            Begin::Goal(Goal::Move { shard, .. } | Goal::Lead { shard, .. }) => check_free(&directory, *shard)?,
            _ => operation
                .nodes()
                .into_iter()
                .try_for_each(|node| directory.check_only(node))
                .map_err(OperationError::Refused)?,
        }
        if !operation.others.is_empty() {
            directory.check_level(SEVERAL_NODES).map_err(OperationError::Refused)?;
        }
        let now_ms = self.shared.env.clock.now_ms();
        if (1..=now_ms).contains(&operation.until_ms) {
            return Err(OperationError::Refused("a cordon can't end in the past".into()));
        }
        let gone = operation.node_id;
        let answers = gone == self.shared.node_id || self.shared.peers.is_linked(gone);
        if operation.kind() == OperationKind::Replace && answers {
            return Err(OperationError::Refused(format!("node {gone} answers; decommission it instead")));
        }
        let transfers_directory = matches!(begin, Begin::Goal(goal @ Goal::Lead { .. }) if is_about_directory(*goal));
        if transfers_directory || matches!(operation.kind(), OperationKind::Maintain | OperationKind::Replicate) {
            directory.check_has_maintenance().map_err(OperationError::Refused)?;
        }
        if operation.kind() == OperationKind::Maintain {
            let seen = self.shared.seen(&directory);
            check_maintenance(&directory, &seen, operation.node_id).map_err(OperationError::Refused)?;
        }
        let (placement_generation, steps) = match begin {
            Begin::Goal(goal) => {
                let plan = self.plan_from(&directory, *goal, &operation.nodes(), &loads)?;
                (plan.placement_generation, plan.steps)
            }
            Begin::Plan(plan) => {
                self.judge(&directory, plan, &operation.nodes(), &loads)?;
                (plan.placement_generation, plan.steps.clone())
            }
            Begin::Cordon => (directory.cluster.as_ref().map_or(0, |cluster| cluster.placement_generation), Vec::new()),
        };
        if steps.is_empty() && is_reached(&directory, operation) {
            return Ok(Next::Nothing);
        }
        let mut operation = operation.clone();
        operation.begun_ms = now_ms;
        operation.steps = steps.into_iter().map(OperationStep::from).collect();
        note_sizes(&mut operation.steps, &loads);
        let command = BeginOperation { operation: Some(operation), placement_generation };
        Ok(Next::Tell(Box::new(command), directory))
    }

    /// Why the replicas of a node that is away can't be rebuilt elsewhere, as the directory's leader would report it;
    /// `None`: they can.
    pub fn why_not_healed(&self, node: NodeId) -> Option<String> {
        let directory = self.shared.directory.borrow().clone();
        automatic::heal(&directory, &self.shared.seen(&directory), node).err()
    }

    /// Begins an operation and returns it; `None`: there is nothing to do.
    ///
    /// # Errors
    /// See [`OperationError`].
    #[boxed]
    pub async fn begin_operation(
        &self,
        operation: Operation,
        begin: Begin,
        deadline: Instant,
    ) -> Result<Option<Arc<Operation>>, OperationError> {
        for _ in 0..TRIES {
            let command = match self.prepare(&operation, &begin, deadline).await? {
                Next::Known(known) | Next::UnderWay(known) => return Ok(Some(known)),
                Next::Nothing => return Ok(None),
                Next::Tell(command, _) => command,
            };
            match self.shared.tell_directory(Command::BeginOperation(*command), deadline).await? {
                Reply::Done(done) => {
                    let begun = self.changed(done.operation_id, deadline).await?;
                    return again(begun, &operation, &begin).map(Some);
                }
                Reply::Refused(why) => return Err(OperationError::Refused(why)),
                Reply::Mismatch(_) if matches!(begin, Begin::Plan(_)) => break,
                Reply::Mismatch(_) => {}
            }
        }
        Err(has_changed())
    }

    /// What [`Host::begin_operation`] would do just now: the operation with its steps, and the generation that they are planned
    /// from. Changes nothing.
    ///
    /// # Errors
    /// The same.
    #[boxed]
    pub async fn try_operation(
        &self,
        operation: Operation,
        begin: Begin,
        deadline: Instant,
    ) -> Result<Option<BeginOperation>, OperationError> {
        let (command, directory) = match self.prepare(&operation, &begin, deadline).await? {
            Next::Tell(command, directory) => (command, directory),
            Next::UnderWay(at_it) => {
                let left = at_it.steps.iter().filter(|step| step.is_open()).cloned().collect();
                let operation = Some(Operation { steps: left, ..Operation::clone(&at_it) });
                // As a plan it is stale: nothing can do the same beside it.
                return Ok(Some(BeginOperation { operation, placement_generation: 0 }));
            }
            Next::Known(_) | Next::Nothing => return Ok(None),
        };
        match directory.would_begin(BeginOperation::clone(&command)) {
            Reply::Done(_) => Ok(Some(*command)),
            Reply::Refused(why) => Err(OperationError::Refused(why)),
            Reply::Mismatch(_) => Err(has_changed()),
        }
    }

    /// An operation after a change that was applied: if it can't be read now, the change still holds.
    async fn changed(&self, id: u64, deadline: Instant) -> Result<Arc<Operation>, OperationError> {
        let operation = self.operation(id, deadline).await;
        operation.map_err(|_| ProposeError::Unknown("the operation has changed, but can't be read now").into())
    }

    /// Pauses, resumes, cancels or throttles an operation, and returns it as it is then.
    ///
    /// # Errors
    /// See [`OperationError`].
    #[boxed]
    pub async fn change_operation(
        &self,
        change: ChangeOperation,
        deadline: Instant,
    ) -> Result<Arc<Operation>, OperationError> {
        let id = change.operation_id;
        let change = ChangeOperation { now_ms: self.shared.env.clock.now_ms(), ..change };
        match self.shared.tell_directory(Command::ChangeOperation(change), deadline).await? {
            Reply::Done(_) => self.changed(id, deadline).await,
            refused => Err(self.not_changed(id, refused, deadline).await),
        }
    }

    /// The operation as [`Host::change_operation`] would make it. Changes nothing.
    ///
    /// # Errors
    /// The same.
    #[boxed]
    pub async fn try_change(
        &self,
        change: ChangeOperation,
        deadline: Instant,
    ) -> Result<Arc<Operation>, OperationError> {
        let id = change.operation_id;
        self.read_directory(deadline).await?;
        let directory = self.shared.directory.borrow().clone();
        match directory.would_change(&change) {
            (Reply::Done(_), Some(changed)) => Ok(changed),
            (refused, _) => Err(self.not_changed(id, refused, deadline).await),
        }
    }

    async fn not_changed(&self, id: u64, reply: Reply, deadline: Instant) -> OperationError {
        match (reply, self.operation(id, deadline).await) {
            (_, Err(OperationError::Unknown(id))) => OperationError::Unknown(id),
            (Reply::Refused(why), _) => OperationError::Refused(why),
            _ => OperationError::Stale(format!("operation {id} has changed since it was read")),
        }
    }

    /// An operation, read linearizably.
    ///
    /// # Errors
    /// [`OperationError::Unknown`] if there is none, or no longer.
    #[boxed]
    pub async fn operation(&self, id: u64, deadline: Instant) -> Result<Arc<Operation>, OperationError> {
        self.read_directory(deadline).await?;
        let found = self.shared.directory.borrow().operations.get(&id).cloned();
        found.ok_or(OperationError::Unknown(id))
    }
}
