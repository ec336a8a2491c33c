//! Operations: the first client moves shards, hands leaderships over, drains and uncordons nodes, removes and replaces
//! them, and cancels what it has begun. Impossible requests and stale plans must be refused; nothing that has begun may
//! hang.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_api::v1::{self, OperationKind, OperationSpec, OperationState};
use andante_cluster::directory::BYTES_PER_SECOND_MIN;
use tonic::Status;

use crate::world::client::{Client, Stage};

/// Mean pause between two requests.
const PAUSE_MS: u64 = 1_500;
/// Mean time until an operation that has just begun is cancelled: a move takes some hundred milliseconds.
const CANCEL_AFTER_MS: u64 = 150;
/// Attempts with other requests after a refusal.
const TRIES: u32 = 6;
const DEADLINE: Duration = Duration::from_secs(3);
/// Timeouts of steps: short, so that some steps are reverted.
const STEP_TIMEOUT_MS: std::ops::RangeInclusive<u64> = 2_000..=20_000;
/// Throttles, in bytes per second.
const SLOW_BYTES_PER_SECOND: std::ops::RangeInclusive<u64> = BYTES_PER_SECOND_MIN..=1 << 20;
/// Durations of cordons that end at a time.
const CORDONED_MS: std::ops::RangeInclusive<u64> = 5_000..=60_000;

/// The task of the first client.
pub(super) async fn operate(client: Arc<Client>) {
    if client.position > 0 || !client.plan.load.operations {
        return;
    }
    loop {
        client.pause(PAUSE_MS).await;
        let _under_way = client.begin();
        match client.stage.now() {
            Stage::Setup => {}
            Stage::Accounting | Stage::Disaster => return,
            Stage::Faults if client.desk.is_paged.load(Ordering::Relaxed) => resume_paused(&client).await,
            Stage::Faults if client.dice.one_in(3) => change(&client).await,
            Stage::Faults if client.dice.one_in(4) => start_stale_plan(&client).await,
            Stage::Faults => drop(start(&client).await),
            // No operation stays paused.
            Stage::Healed | Stage::Recovered | Stage::Quiet | Stage::Finished => resume_paused(&client).await,
        }
    }
}

/// Sends requests until the cluster accepts one; returns its result.
async fn retry_until_accepted<T>(client: &Client, send: impl AsyncFn(OperationSpec) -> Option<T>) -> Option<T> {
    for _ in 0..TRIES {
        if client.stage.now() > Stage::Faults {
            break;
        }
        let accepted = send(random_request(client)).await;
        if accepted.is_some() {
            return accepted;
        }
    }
    None
}

/// Begins an operation, and may cancel it soon: its shards are then in any state of their moves.
async fn start(client: &Client) -> Option<v1::Operation> {
    let begun = retry_until_accepted(client, async |spec| begin(client, spec, None).await.ok().flatten()).await?;
    if client.dice.one_in(3) {
        client.pause(CANCEL_AFTER_MS).await;
        let operation_id = begun.operation_id;
        let state = OperationState::Cancelling.into();
        update(client, v1::UpdateOperationRequest { operation_id, state, ..Default::default() }).await;
    }
    Some(begun)
}

/// Makes a plan, begins another operation, and then tries to start the stale plan.
async fn start_stale_plan(client: &Client) {
    let plan = async |spec: OperationSpec| {
        let request = v1::PlanOperationRequest { spec: Some(spec.clone()), plan: None };
        let answer = client.call(DEADLINE, &request).await;
        let plan = answer.ok()?.plan.filter(|plan| !plan.steps.is_empty())?;
        Some((spec, plan))
    };
    let Some((spec, plan)) = retry_until_accepted(client, plan).await else { return };
    if start(client).await.is_none() {
        return;
    }
    if let Ok(Some(begun)) = begin(client, spec, Some(plan.clone())).await {
        let what = format!("a stale plan was accepted: {plan:?}, as {begun:?}");
        client.monitor.broken("operations", what, client.true_ms());
    }
}

/// A random request of an operator.
fn random_request(client: &Client) -> OperationSpec {
    let dice = &client.dice;
    let kind = *dice.pick(&[
        OperationKind::Rebalance,
        OperationKind::Move,
        OperationKind::Move,
        OperationKind::Transfer,
        OperationKind::Transfer,
        OperationKind::Drain,
        OperationKind::Decommission,
        OperationKind::Replace,
        OperationKind::Cordon,
        OperationKind::Uncordon,
        OperationKind::Uncordon,
    ]);
    let forgets = matches!(kind, OperationKind::Decommission | OperationKind::Replace);
    let kind = if forgets && !client.plan.load.forgets_nodes { OperationKind::Drain } else { kind };
    let is_cordon = kind == OperationKind::Cordon;
    // Nodes that have lost their disks, or were removed, come back with higher ids.
    let node = || dice.within(1..=u64::from(client.plan.nodes) + 2);
    OperationSpec {
        kind: kind.into(),
        node_id: node(),
        shard: dice.within(0..=u64::from(client.plan.shards) - 1) as u32,
        from_node_id: node(),
        to_node_id: node(),
        moves_at_once: dice.within(1..=8) as u32,
        bytes_per_second: if dice.one_in(3) { dice.within(SLOW_BYTES_PER_SECOND) } else { 0 },
        step_timeout_ms: dice.within(STEP_TIMEOUT_MS),
        until_ms: if is_cordon && dice.one_in(2) { client.now_ms() + dice.within(CORDONED_MS) } else { 0 },
        ..Default::default()
    }
}

/// Begins an operation through any node, with exactly this plan if there is one; `None`: there is nothing to do.
pub(super) async fn begin(
    client: &Client,
    spec: OperationSpec,
    plan: Option<v1::OperationPlan>,
) -> Result<Option<v1::Operation>, Status> {
    let request_id = format!("operation-{}", client.next_call());
    let request = v1::StartOperationRequest { request_id, spec: Some(spec), plan };
    let answer = client.call(DEADLINE, &request).await;
    Ok(answer?.operation)
}

/// The open operations, as far as a node answers.
pub(super) async fn open(client: &Client) -> Vec<v1::Operation> {
    let request = v1::ListOperationsRequest { open_only: true };
    let answer = client.call(DEADLINE, &request).await;
    answer.map(|answer| answer.operations).unwrap_or_default()
}

async fn update(client: &Client, request: v1::UpdateOperationRequest) {
    // An operation that has ended can't be changed.
    let _ = client.call(DEADLINE, &request).await;
}

/// Pauses, resumes, cancels or throttles an open operation.
async fn change(client: &Client) {
    let dice = &client.dice;
    let open = open(client).await;
    if open.is_empty() {
        return;
    }
    let operation = dice.pick(&open);
    let state = *dice.pick(&[OperationState::Paused, OperationState::Running, OperationState::Cancelling]);
    let shard = operation.steps.first().map(|step| step.shard).filter(|_| dice.one_in(4));
    let state = if shard.is_some() { OperationState::Unspecified } else { state };
    let request = v1::UpdateOperationRequest {
        operation_id: operation.operation_id,
        state: state.into(),
        cancel_shard: shard,
        moves_at_once: Some(dice.within(1..=8) as u32),
        bytes_per_second: dice.one_in(3).then(|| dice.within(SLOW_BYTES_PER_SECOND)),
        ..Default::default()
    };
    update(client, request).await;
}

/// Resumes paused operations.
async fn resume_paused(client: &Client) {
    for operation in open(client).await {
        if operation.state() == OperationState::Paused {
            let state = OperationState::Running.into();
            let operation_id = operation.operation_id;
            update(client, v1::UpdateOperationRequest { operation_id, state, ..Default::default() }).await;
        }
    }
}
