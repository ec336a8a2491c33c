//! The directory's commands about operations.
//!
//! The machine accepts a change of a step only if it is true: a step is moving when its shard has the new target, and done
//! when the shard's leader has confirmed that the shard is there and nowhere else. An executor may die at any moment, or act
//! on an old state: the next one goes on from here.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    machine::{DirectoryMachine, done},
    operation::{
        BYTES_PER_SECOND_MIN, Cordon, MAX_CHANGES, MAX_MOVES_AT_ONCE, MAX_OPERATIONS_ENDED, MAX_OPERATIONS_OPEN,
        MAX_OWNER_BYTES, MAX_REASON_BYTES, MAX_REQUEST_ID_BYTES, MAX_STEPS, Operation, OperationKind, OperationState,
        OperationStep, STEP_TIMEOUT_MS, StepState,
    },
    placed::REPLICATION_FACTORS,
    state::{Directory, Key, Replicas},
};
use crate::{
    NodeId, ShardId, mutant,
    proto::{
        AdvanceStep, BeginOperation, ChangeOperation, DirectoryDone, EndOperation, ExtendOperation, RevisionMismatch,
        directory_reply::Reply,
    },
};

impl Directory {
    /// A machine in this state, without watchers.
    fn trial(&self) -> DirectoryMachine {
        let (mut machine, _) = DirectoryMachine::new();
        machine.state = Arc::new(self.clone());
        machine
    }

    /// The directory's answer to the beginning of an operation in this state. Changes nothing.
    pub(crate) fn would_begin(&self, command: BeginOperation) -> Reply {
        self.trial().begin_operation(0, command).unwrap_or_else(Reply::Refused)
    }

    /// The same for a change of an operation, with the operation as it would be.
    pub(crate) fn would_change(&self, command: &ChangeOperation) -> (Reply, Option<Arc<Operation>>) {
        let mut machine = self.trial();
        let reply = machine.change_operation(0, command).unwrap_or_else(Reply::Refused);
        (reply, machine.state.operations.get(&command.operation_id).cloned())
    }
}

/// Checks an operation's texts and limits.
fn check_limits(operation: &Operation) -> Result<(), String> {
    check_texts(&operation.owner, &operation.reason)?;
    if operation.request_id.len() > MAX_REQUEST_ID_BYTES {
        return Err(format!("request_id must have at most {MAX_REQUEST_ID_BYTES} bytes"));
    }
    check_throttle(operation)?;
    if !STEP_TIMEOUT_MS.contains(&operation.step_timeout_ms) {
        let min = *STEP_TIMEOUT_MS.start();
        let max = *STEP_TIMEOUT_MS.end();
        return Err(format!("a step's timeout must be from {min} to {max} ms, but is {}", operation.step_timeout_ms));
    }
    Ok(())
}

/// Checks the lengths of an owner and a reason.
fn check_texts(owner: &str, reason: &str) -> Result<(), String> {
    let texts = [("owner", owner, MAX_OWNER_BYTES), ("reason", reason, MAX_REASON_BYTES)];
    match texts.into_iter().find(|(_, text, max)| text.len() > *max) {
        Some((name, _, max)) => Err(format!("{name} must have at most {max} bytes")),
        None => Ok(()),
    }
}

fn check_throttle(operation: &Operation) -> Result<(), String> {
    let Operation { moves_at_once, bytes_per_second, .. } = *operation;
    if !(1..=MAX_MOVES_AT_ONCE).contains(&moves_at_once) {
        return Err(format!(
            "the number of concurrent moves must be from 1 to {MAX_MOVES_AT_ONCE}, not {moves_at_once}"
        ));
    }
    if (1..BYTES_PER_SECOND_MIN).contains(&bytes_per_second) {
        return Err(format!(
            "bytes_per_second must be 0 or at least {BYTES_PER_SECOND_MIN}, but is {bytes_per_second}"
        ));
    }
    Ok(())
}

impl DirectoryMachine {
    /// The answer to a plan of another generation than this one; `None`: the plan is current.
    pub(super) fn stale(&self, planned_from: u64) -> Result<Option<Reply>, String> {
        let revision = self.cluster()?.placement_generation;
        let is_stale = planned_from != revision && !mutant!(StalePlanAccepted);
        Ok(is_stale.then_some(Reply::Mismatch(RevisionMismatch { revision })))
    }

    /// The replicas of a step's shard. The directory does not record its own voters: its leader, which alone advances
    /// steps, knows them, and says only what is true.
    fn replicas_of(&self, step: &OperationStep) -> Result<Replicas, String> {
        if step.is_about_directory() && self.state.has_standbys() {
            let nodes = step.from_ids.clone();
            let target = step.from_ids.clone();
            return Ok(Replicas { nodes, target, ..Replicas::default() });
        }
        let replicas = self.state.replicas.get(&ShardId(step.shard)).cloned();
        replicas.ok_or_else(|| format!("there is no shard {}", step.shard))
    }

    /// Each step must begin at the target that its shard has by then.
    fn check_steps(&self, steps: &[OperationStep]) -> Result<(), String> {
        let mut wanted: BTreeMap<u32, &[NodeId]> = BTreeMap::new();
        for step in steps {
            let OperationStep { shard, from_ids, to_ids, .. } = step;
            let replicas = self.replicas_of(step)?;
            self.state.check_free(ShardId(*shard))?;
            self.check_nodes(*shard, to_ids)?;
            let here = wanted.insert(*shard, to_ids).unwrap_or(&replicas.target);
            if here != from_ids {
                return Err(format!("shard {shard} is assigned to nodes {here:?}, not {from_ids:?}"));
            }
            if from_ids == to_ids {
                return Err(format!("shard {shard} is already assigned to these nodes"));
            }
        }
        Ok(())
    }

    fn open_operation(&self, id: u64) -> Result<Operation, String> {
        let operation = self.state.operations.get(&id).ok_or_else(|| format!("there is no operation {id}"))?;
        if !operation.is_open() {
            return Err(format!("operation {id} has ended"));
        }
        Ok(Operation::clone(operation))
    }

    fn put_operation(&mut self, index: u64, operation: Operation) {
        let id = operation.operation_id;
        let state = Arc::make_mut(&mut self.state);
        state.operations.insert(id, Arc::new(Operation { revision: index, ..operation }));
        self.changed.insert(Key::Operation(id));
        let ended = state.operations.values().filter(|operation| !operation.is_open());
        let ended: Vec<u64> = ended.map(|operation| operation.operation_id).collect();
        for id in ended.iter().take(ended.len().saturating_sub(MAX_OPERATIONS_ENDED)) {
            state.operations.remove(id);
            self.changed.insert(Key::Operation(*id));
        }
    }

    fn set_cordon(&mut self, node: NodeId, cordon: Option<Cordon>) {
        if let Some(node_info) = Arc::make_mut(&mut self.state).nodes.get_mut(&node) {
            node_info.cordon = cordon;
            self.changed.insert(Key::Node(node));
        }
    }

    pub(super) fn begin_operation(&mut self, index: u64, command: BeginOperation) -> Result<Reply, String> {
        let mut operation = command.operation.ok_or("the operation is missing")?;
        let begun = |id| Reply::Done(DirectoryDone { revision: index, node_id: 0, operation_id: id });
        let mut known = self.state.operations.values().filter(|known| !known.request_id.is_empty());
        if let Some(known) = known.find(|known| known.request_id == operation.request_id) {
            return Ok(begun(known.operation_id));
        }
        check_limits(&operation)?;
        self.check_node_of(&operation)?;
        self.check_replication(&operation)?;
        if !operation.is_cordon() {
            if let Some(stale) = self.stale(command.placement_generation)? {
                return Ok(stale);
            }
            self.check_steps(&operation.steps)?;
            if operation.steps.len() > MAX_STEPS || self.state.open_operations().count() >= MAX_OPERATIONS_OPEN {
                return Err(format!(
                    "at most {MAX_OPERATIONS_OPEN} operations can be unfinished, each with at most {MAX_STEPS} steps"
                ));
            }
        }

        let cluster = Arc::make_mut(&mut self.state).cluster.as_mut().ok_or("there is no cluster yet")?;
        cluster.last_operation_id += 1;
        let id = cluster.last_operation_id;
        if operation.kind() == OperationKind::Replicate {
            operation.former_replication_factor = cluster.replication_factor;
            cluster.replication_factor = operation.replication_factor;
        }
        self.changed.insert(Key::Cluster);
        (operation.operation_id, operation.replanned, operation.ended_ms) = (id, 0, 0);
        operation.set_state(OperationState::Running);
        operation.steps.iter_mut().for_each(wait);
        self.cordon_for(&mut operation);
        if operation.is_cordon() {
            (operation.ended_ms, operation.steps) = (operation.begun_ms, Vec::new());
            operation.set_state(OperationState::Done);
        }
        self.put_operation(index, operation);
        // Plans that were made before do not include it.
        self.next_generation();
        Ok(begun(id))
    }

    /// Only one operation at a time changes the number of replicas, and only to a number that is allowed.
    fn check_replication(&self, operation: &Operation) -> Result<(), String> {
        if operation.kind() != OperationKind::Replicate {
            return Ok(());
        }
        if !REPLICATION_FACTORS.contains(&operation.replication_factor) {
            return Err(format!("the replication factor must be 3 or 5, not {}", operation.replication_factor));
        }
        match self.state.open_operations().find(|other| other.kind() == OperationKind::Replicate) {
            Some(other) => Err(format!("operation {} is changing the replication factor already", other.operation_id)),
            None => Ok(()),
        }
    }

    /// An operation names a node if, and only if, it is about one. No other open operation may be about that node.
    fn check_node_of(&self, operation: &Operation) -> Result<(), String> {
        let node = operation.node_id;
        let is_about_one =
            operation.is_cordon() || operation.empties_node() || operation.kind() == OperationKind::Maintain;
        if operation.kind() == OperationKind::Unspecified || is_about_one == (node == 0) {
            return Err("the operation lacks its kind or its node".into());
        }
        if !operation.others.is_empty() && !operation.empties_node() {
            return Err("only an operation that empties nodes can name several".into());
        }
        for node in operation.nodes() {
            self.check_known(node)?;
            self.state.check_only(node)?;
        }
        Ok(())
    }

    /// Cordons the node of an operation that begins, or lifts the node's cordon, according to its kind.
    fn cordon_for(&mut self, operation: &mut Operation) {
        let node = operation.node_id;
        let cordon = Cordon {
            owner: operation.owner.clone(),
            reason: operation.reason.clone(),
            until_ms: operation.until_ms,
            operation_id: 0,
            maintenance: false,
        };
        match operation.kind() {
            OperationKind::Cordon => self.set_cordon(node, Some(cordon)),
            OperationKind::Maintain => {
                operation.former_cordon = self.state.nodes.get(&node).and_then(|node| node.cordon.clone());
                let operation_id = operation.operation_id;
                self.set_cordon(node, Some(Cordon { operation_id, maintenance: true, ..cordon }));
            }
            OperationKind::Uncordon => self.set_cordon(node, None),
            // A node that comes back may get replicas again.
            OperationKind::Heal => {}
            _ if operation.empties_node() => {
                let cordon = Cordon { until_ms: 0, operation_id: operation.operation_id, ..cordon };
                for (node, former) in former_cordons(operation) {
                    let own = self.state.nodes.get(&node).and_then(|node| node.cordon.clone());
                    // An operator's cordon without an end stays.
                    if own.as_ref().is_none_or(|own| own.until_ms != 0) {
                        *former = own;
                        self.set_cordon(node, Some(cordon.clone()));
                    }
                }
            }
            _ => {}
        }
    }

    pub(super) fn advance_step(&mut self, index: u64, command: AdvanceStep) -> Result<Reply, String> {
        let AdvanceStep { operation_id, step: at, now_ms, .. } = command;
        let mut operation = self.open_operation(operation_id)?;
        let state = operation.state();
        let step = operation.steps.get_mut(at as usize);
        let step = step.ok_or_else(|| format!("operation {operation_id} has no step {at}"))?;
        let replicas = self.replicas_of(step)?;
        let before = step.state();
        let after = command.state();
        let mut aim = None;
        let may_be = match (before, after) {
            (StepState::Waiting, StepState::Moving) => {
                self.check_nodes(step.shard, &step.to_ids)?;
                aim = Some(step.to_ids.clone());
                state == OperationState::Running && replicas.settled() && replicas.target == step.from_ids
            }
            (StepState::Waiting, StepState::Failed) => true,
            (StepState::Moving, StepState::Done) => replicas.settled() || mutant!(DoneBeforeVerified),
            (StepState::Moving, StepState::Failing) => {
                aim = Some(step.from_ids.clone());
                true
            }
            (StepState::Cancelling, StepState::Cancelled) | (StepState::Failing, StepState::Failed) => {
                replicas.settled()
            }
            _ => false,
        };
        if !may_be {
            return Err(format!(
                "step {at} of operation {operation_id} is {before:?} and can't be {after:?} now: {} is on {:?} and \
                 wanted on {:?}",
                OperationStep::name_of(step.shard),
                replicas.nodes,
                replicas.target
            ));
        }
        if before == StepState::Waiting {
            step.begun_ms = now_ms;
        }
        step.set_state(after);
        if !step.is_open() {
            step.ended_ms = now_ms;
        }
        if !command.note.is_empty() {
            step.note = command.note;
        }
        let shard = ShardId(step.shard);
        if let Some(target) = aim {
            self.set_target(index, shard, target);
            self.next_generation();
        }
        self.put_operation(index, operation);
        Ok(done(index))
    }

    pub(super) fn change_operation(&mut self, index: u64, command: &ChangeOperation) -> Result<Reply, String> {
        check_texts(&command.owner, &command.reason)?;
        let mut operation = self.open_operation(command.operation_id)?;
        if command.expected_revision != 0 && command.expected_revision != operation.revision {
            return Ok(Reply::Mismatch(RevisionMismatch { revision: operation.revision }));
        }
        operation.moves_at_once = command.moves_at_once.unwrap_or(operation.moves_at_once);
        operation.bytes_per_second = command.bytes_per_second.unwrap_or(operation.bytes_per_second);
        check_throttle(&operation)?;
        let cancels = match (operation.state(), command.state()) {
            (_, OperationState::Unspecified) => false,
            (_, OperationState::Cancelling) => true,
            (OperationState::Running | OperationState::Paused, OperationState::Running | OperationState::Paused) => {
                false
            }
            _ => return Err(format!("operation {} is being cancelled", operation.operation_id)),
        };
        if command.state() != OperationState::Unspecified {
            operation.set_state(command.state());
        }
        let mut back = Vec::new();
        let of = |step: &OperationStep| cancels || command.cancel_shard == Some(step.shard);
        let mut cancelled = 0;
        for step in operation.steps.iter_mut().filter(|step| step.is_open() && of(step)) {
            cancelled += 1;
            match step.state() {
                StepState::Waiting => {
                    step.set_state(StepState::Cancelled);
                    step.ended_ms = command.now_ms;
                }
                StepState::Moving => {
                    step.set_state(StepState::Cancelling);
                    back.push((ShardId(step.shard), step.from_ids.clone()));
                }
                // The shard is on its way back already.
                _ => {}
            }
        }
        if let Some(shard) = command.cancel_shard.filter(|_| cancelled == 0) {
            return Err(format!("operation {} no longer works on shard {shard}", operation.operation_id));
        }
        for (shard, from) in back {
            self.set_target(index, shard, from);
            self.next_generation();
        }
        operation.changes.push(command.clone());
        let surplus = operation.changes.len().saturating_sub(MAX_CHANGES);
        operation.changes.drain(..surplus);
        self.put_operation(index, operation);
        Ok(done(index))
    }

    pub(super) fn extend_operation(&mut self, index: u64, command: ExtendOperation) -> Result<Reply, String> {
        let mut operation = self.open_operation(command.operation_id)?;
        if let Some(stale) = self.stale(command.placement_generation)? {
            return Ok(stale);
        }
        self.check_steps(&command.steps)?;
        if operation.state() != OperationState::Running || operation.steps.len() + command.steps.len() > MAX_STEPS {
            return Err(format!("operation {} accepts no more steps", command.operation_id));
        }
        // A shard that another operation worked on until now is planned for the first time.
        let has_failed = |new: &OperationStep| {
            operation.steps.iter().any(|step| step.shard == new.shard && step.state() == StepState::Failed)
        };
        operation.replanned += u32::from(command.steps.iter().any(has_failed));
        operation.steps.extend(command.steps.into_iter().map(|mut step| {
            wait(&mut step);
            step
        }));
        self.put_operation(index, operation);
        Ok(done(index))
    }

    pub(super) fn end_operation(&mut self, index: u64, command: EndOperation) -> Result<Reply, String> {
        let mut operation = self.open_operation(command.operation_id)?;
        let id = operation.operation_id;
        let state = command.state();
        if operation.steps.iter().any(OperationStep::is_open) {
            return Err(format!("operation {id} has steps left"));
        }
        let is_true = match state {
            OperationState::Done if operation.empties_node() => {
                operation.nodes().into_iter().all(|node| self.is_empty(node))
            }
            OperationState::Done => operation.is_made(),
            OperationState::Cancelled => {
                let mut steps = operation.steps.iter();
                operation.state() == OperationState::Cancelling
                    || steps.any(|step| step.state() == StepState::Cancelled)
            }
            OperationState::Failed => true,
            _ => false,
        };
        if !is_true {
            return Err(format!("operation {id} is not {state:?}"));
        }
        if state == OperationState::Done && operation.forgets_node() {
            operation.nodes().into_iter().try_for_each(|node| self.forget_node(node))?;
        }
        for (node, former) in former_cordons(&mut operation) {
            let cordon = self.state.nodes.get(&node).and_then(|node| node.cordon.as_ref());
            let is_its_own = cordon.is_some_and(|cordon| cordon.operation_id == id);
            if is_its_own && state != OperationState::Done && !mutant!(CordonLeftBehind) {
                self.set_cordon(node, former.take());
            }
        }
        if operation.kind() == OperationKind::Replicate
            && state != OperationState::Done
            && let Some(cluster) = &mut Arc::make_mut(&mut self.state).cluster
        {
            cluster.replication_factor = operation.former_replication_factor;
            self.next_generation();
        }
        operation.set_state(state);
        (operation.result, operation.ended_ms) = (command.result, command.now_ms);
        self.put_operation(index, operation);
        Ok(done(index))
    }

    /// Whether no shard is or will be on a node, nor may return there.
    fn is_empty(&self, node: NodeId) -> bool {
        !self.state.has_replicas_on(node) && !self.state.may_go_back_to(node)
    }

    fn forget_node(&mut self, node: NodeId) -> Result<(), String> {
        if self.state.nodes.len() == 1 {
            return Err(format!("node {node} is the last node of the cluster"));
        }
        Arc::make_mut(&mut self.state).nodes.remove(&node);
        self.changed.insert(Key::Node(node));
        self.next_generation();
        Ok(())
    }
}

/// Each node of an operation, with the cordon that it had before.
fn former_cordons(operation: &mut Operation) -> impl Iterator<Item = (NodeId, &mut Option<Cordon>)> {
    let others = operation.others.iter_mut().map(|other| (other.node_id, &mut other.former_cordon));
    std::iter::once((operation.node_id, &mut operation.former_cordon)).chain(others)
}

/// Resets a step to the state in which it waits for its turn.
fn wait(step: &mut OperationStep) {
    step.set_state(StepState::Waiting);
    (step.begun_ms, step.ended_ms) = (0, 0);
    step.note.clear();
}

#[cfg(test)]
mod tests;
