//! `andante cluster` plan, rebalance, move, transfer, drain, cordon, maintain, uncordon, decommission, replace,
//! replicate, ops, events.

mod change;
mod follow;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
};

use andante_api::v1::{self, OperationKind, OperationState};
use andante_client::{CallError, Client};
use andante_formats::value;
use andante_ui_shared::{
    connect::{Common, new_request_id},
    failure::Failure,
    input::read_bounded,
    operation::{
        get, list, loads, make_plan,
        plan::{PlanView, status_after},
        risk::Risk,
        shard_or_directory, spec,
        view::{Event, OperationView, describe_list},
    },
    output::Output,
    time, typed,
};
use clap::Subcommand;

use self::{change::Trial, follow::follow};

/// Largest file with a plan.
const PLAN_BYTES_MAX: u64 = 1 << 20;

/// How an operation is carried out.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct How {
    /// Show the plan, or the reason why it would be refused, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Wait until the operation ends. The exit code is 0 if it succeeded, 12 if it was cancelled, and 13 if it failed.
    /// It is 14 if no node answered for five minutes, in which case the operation continues.
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
    /// A note that says why you do this. It is stored with the operation.
    #[arg(long, default_value = "", hide_default_value = true)]
    reason: String,
    /// How many shards may move at the same time, from 1 to 64. A higher number finishes sooner but slows requests down
    /// more.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64))]
    moves_at_once: u32,
    /// How fast each node may send shard data, at least 65536. The value 0 means the standard limit of 64 MiB per
    /// second.
    #[arg(long, default_value_t = 0, value_parser = value::whole)]
    bytes_per_second: u64,
    /// Time limit for moving one shard, from 1s to 24h. A move that takes longer is undone, and retried with another
    /// node if there is one.
    #[arg(long, default_value = "10m", value_parser = time::life)]
    step_timeout: u64,
    /// An id that makes the command safe to repeat. A second command with the same id returns the operation that the
    /// first one started. By default a new id is generated.
    #[arg(long)]
    request_id: Option<String>,
    #[command(flatten)]
    pub(crate) common: Common,
}

/// A node, and how its operation is carried out.
#[derive(Debug, clap::Args)]
pub(super) struct OnNode {
    /// The node's number, as `andante cluster nodes` shows it. Required.
    #[arg(value_parser = typed::id::<u64>)]
    node: u64,
    #[command(flatten)]
    pub(super) how: How,
}

/// The arguments of a command that can empty several nodes.
#[derive(Debug, clap::Args)]
pub(super) struct Several<First: clap::Args> {
    #[command(flatten)]
    pub(super) first: First,
    /// Further nodes to empty in the same plan, so that no replica moves twice. Default: none.
    #[arg(value_name = "MORE", value_parser = typed::id::<u64>)]
    pub(super) others: Vec<u64>,
}

/// The removal of a node.
#[derive(Debug, clap::Args)]
pub(super) struct Remove {
    #[command(flatten)]
    pub(super) on: OnNode,
    /// Do not ask for confirmation if only one voter would be left.
    #[arg(long)]
    yes: bool,
}

/// A change of the replication factor.
#[derive(Debug, clap::Args)]
pub(super) struct Replicate {
    /// The number of replicas of each shard, which is 3 or 5. Required.
    factor: u32,
    #[command(flatten)]
    pub(super) how: How,
}

/// A cordon.
#[derive(Debug, clap::Args)]
pub(super) struct Cordon {
    /// The node's number, as `andante cluster nodes` shows it. Required.
    #[arg(value_parser = typed::id::<u64>)]
    node: u64,
    /// When the cordon ends, as a time or as an offset such as +2h. By default it lasts until you uncordon the node.
    #[arg(long, value_parser = time::parse)]
    until: Option<u64>,
    #[command(flatten)]
    pub(super) how: How,
}

/// A move.
#[derive(Debug, clap::Args)]
pub(super) struct Move {
    /// The shard's number, or `directory` to move a node's vote in the directory's elections. Required.
    #[arg(value_parser = shard_or_directory)]
    shard: u32,
    /// The node that gives up the replica. Required.
    #[arg(long, value_parser = typed::id::<u64>)]
    from: u64,
    /// The node that receives the replica. Required.
    #[arg(long, value_parser = typed::id::<u64>)]
    to: u64,
    #[command(flatten)]
    pub(super) how: How,
}

/// A transfer.
#[derive(Debug, clap::Args)]
pub(super) struct Transfer {
    /// The shard's number, or `directory`. Required.
    #[arg(value_parser = shard_or_directory)]
    shard: u32,
    /// The node that becomes the leader. It must already have a replica of the shard. Required.
    #[arg(long, value_parser = typed::id::<u64>)]
    to: u64,
    #[command(flatten)]
    pub(super) how: How,
}

/// A plan to show.
#[derive(Debug, clap::Args)]
pub(super) struct Plan {
    /// Also save the plan in this file, which you can pass to `andante cluster rebalance`.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) common: Common,
}

/// A plan to carry out.
#[derive(Debug, clap::Args)]
pub(super) struct Apply {
    /// A plan saved by `andante cluster plan --out`. It is refused if the cluster has changed since then. By default a
    /// new plan is made.
    plan: Option<PathBuf>,
    #[command(flatten)]
    pub(super) how: How,
}

/// Operations.
#[derive(Debug, Subcommand)]
pub(super) enum Ops {
    /// List unfinished and recently finished operations, newest first.
    #[command(after_help = "Examples:
  andante cluster ops list
  andante cluster ops list --open")]
    List {
        /// List only unfinished operations.
        #[arg(long)]
        open: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Show the steps of an operation and what each step is waiting for.
    #[command(after_help = "Examples:
  andante cluster ops show 7")]
    Show(OnOperation),
    /// Show the progress of an operation until it ends.
    ///
    /// The exit code is 0 if it succeeded, 12 if it was cancelled, and 13 if it failed. It is 14 if no node answered
    /// for five minutes, in which case the operation continues.
    #[command(after_help = "Examples:
  andante cluster ops watch 7")]
    Watch(OnOperation),
    /// Pause an operation. Steps that have started continue, but no new step starts.
    #[command(after_help = "Examples:
  andante cluster ops pause 7")]
    Pause(Change),
    /// Resume a paused operation.
    #[command(after_help = "Examples:
  andante cluster ops resume 7")]
    Resume(Change),
    /// Cancel an operation. Steps in progress are undone, and finished steps are kept.
    #[command(after_help = "Examples:
  andante cluster ops cancel 7
  andante cluster ops cancel 7 --shard 2 --dry-run")]
    Cancel {
        /// Cancel only the step that moves this shard. By default the whole operation is cancelled.
        #[arg(long, value_parser = typed::id::<u32>)]
        shard: Option<u32>,
        #[command(flatten)]
        change: Change,
    },
    /// Slow an operation down or speed it up.
    #[command(after_help = "Examples:
  andante cluster ops throttle 7 --moves-at-once 4
  andante cluster ops throttle 7 --bytes-per-second 10000000")]
    Throttle {
        /// How many shards may move at the same time, from 1 to 64. Required unless you give --bytes-per-second.
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..=64), required_unless_present = "bytes_per_second")]
        moves_at_once: Option<u32>,
        /// How fast each node may send shard data, at least 65536. The value 0 means the standard limit of 64 MiB per
        /// second.
        #[arg(long, value_parser = value::whole)]
        bytes_per_second: Option<u64>,
        #[command(flatten)]
        change: Change,
    },
}

/// One operation.
#[derive(Debug, clap::Args)]
pub(super) struct OnOperation {
    /// The operation's number, as `andante cluster ops list` shows it. Required.
    #[arg(value_parser = value::whole)]
    operation: u64,
    #[command(flatten)]
    common: Common,
}

/// A change of an operation under way.
#[derive(Debug, clap::Args)]
pub(super) struct Change {
    /// Show what would change, or the reason why it would be refused, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// A note that says why you do this. It is stored with the operation.
    #[arg(long, default_value = "", hide_default_value = true)]
    reason: String,
    /// Change the operation only if its version is still this etag, which --json shows. By default the version is not
    /// checked.
    #[arg(long, default_value = "", hide_default_value = true)]
    etag: String,
    #[command(flatten)]
    on: OnOperation,
}

/// The latest events.
#[derive(Debug, clap::Args)]
pub(super) struct Events {
    /// How many of the latest events to show.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    last: u32,
    #[command(flatten)]
    pub(crate) common: Common,
}

impl Ops {
    pub(crate) fn json(&self) -> bool {
        match self {
            Ops::List { common, .. } => common.json,
            Ops::Show(on) | Ops::Watch(on) => on.common.json,
            Ops::Pause(change) | Ops::Resume(change) => change.on.common.json,
            Ops::Cancel { change, .. } | Ops::Throttle { change, .. } => change.on.common.json,
        }
    }
}

pub(super) async fn on_node(kind: OperationKind, args: OnNode, other_node_ids: Vec<u64>) -> anyhow::Result<ExitCode> {
    let mut named = BTreeSet::from([args.node]);
    if let Some(node) = other_node_ids.iter().find(|node| !named.insert(**node)) {
        return Err(Failure::usage(format!("node {node} is named twice")).into());
    }
    start(v1::OperationSpec { other_node_ids, ..spec(kind, args.node) }, None, args.how).await
}

pub(super) async fn cordon(args: Cordon) -> anyhow::Result<ExitCode> {
    let until_ms = args.until.unwrap_or_default();
    start(v1::OperationSpec { until_ms, ..spec(OperationKind::Cordon, args.node) }, None, args.how).await
}

pub(super) async fn move_replica(args: Move) -> anyhow::Result<ExitCode> {
    let Move { shard, from, to, how } = args;
    let moved = v1::OperationSpec { shard, from_node_id: from, to_node_id: to, ..spec(OperationKind::Move, 0) };
    start(moved, None, how).await
}

/// Removes a node. Going from three nodes to two leaves a single voter, so a person is asked first.
pub(super) async fn remove(kind: OperationKind, args: Remove, others: Vec<u64>) -> anyhow::Result<ExitCode> {
    let Remove { on, yes } = args;
    let output = Output::new(on.how.common.json);
    if others.is_empty() && !yes && !on.how.dry_run {
        let mut nodes = on.how.common.client()?.cluster_status().await?.nodes;
        nodes.retain(|node| !node.serve_only);
        if nodes.len() == 3 && nodes.iter().any(|node| node.node_id == on.node) {
            let danger = format!(
                "Without node {}, only one node votes and the other is a standby. The cluster then stops if that one node \
                 fails.",
                on.node
            );
            output.approve(&danger, "Remove the node anyway?").await?;
        }
    }
    on_node(kind, on, others).await
}

pub(super) async fn replicate(args: Replicate) -> anyhow::Result<ExitCode> {
    start(v1::OperationSpec { replication_factor: args.factor, ..spec(OperationKind::Replicate, 0) }, None, args.how)
        .await
}

pub(super) async fn transfer(args: Transfer) -> anyhow::Result<ExitCode> {
    let Transfer { shard, to, how } = args;
    start(v1::OperationSpec { shard, ..spec(OperationKind::Transfer, to) }, None, how).await
}

pub(super) async fn plan(args: Plan) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let client = args.common.client()?;
    let planned = make_plan(&client, spec(OperationKind::Rebalance, 0), None).await?;
    if let Some(file) = &args.out {
        let text = serde_json::to_string_pretty(&planned)?;
        std::fs::write(file, text)
            .map_err(|e| Failure::other(format!("--out: cannot write {}: {e}", file.display())))?;
    }
    show(&client, output, &spec(OperationKind::Rebalance, 0), planned).await?;
    Ok(ExitCode::SUCCESS)
}

/// Prints a plan with its effects on load and safety. These are left out if the cluster gives no status.
async fn show(client: &Client, output: Output, spec: &v1::OperationSpec, mut planned: PlanView) -> anyhow::Result<()> {
    let mut lines = vec![planned.describe()];
    if let Ok(status) = client.cluster_status().await {
        let then = status_after(&status, spec, &planned.steps);
        let safety = planned.safety.insert(Risk::between(&status, &then));
        if then != status {
            lines.extend([loads::changes(&status, &then), safety.describe()]);
        } else if spec.kind() == OperationKind::Rebalance {
            lines.push(loads::thresholds(&status));
        } else {
            lines.push(safety.describe());
        }
    }
    output.result(&planned, |_| lines.join("\n"))
}

pub(super) async fn apply(args: Apply) -> anyhow::Result<ExitCode> {
    let plan = args.plan.as_deref().map(read_plan).transpose()?;
    start(spec(OperationKind::Rebalance, 0), plan, args.how).await
}

fn read_plan(file: &Path) -> anyhow::Result<v1::OperationPlan> {
    let text = read_bounded(file, PLAN_BYTES_MAX)?;
    let wrong =
        |e| Failure::usage(format!("{} is not a plan saved by `andante cluster plan --out`: {e}", file.display()));
    Ok(serde_json::from_str::<PlanView>(&text).map_err(wrong)?.into())
}

async fn start(spec: v1::OperationSpec, plan: Option<v1::OperationPlan>, how: How) -> anyhow::Result<ExitCode> {
    let output = Output::new(how.common.json);
    let client = how.common.client()?;
    let spec = v1::OperationSpec {
        reason: how.reason,
        moves_at_once: how.moves_at_once,
        bytes_per_second: how.bytes_per_second,
        step_timeout_ms: how.step_timeout,
        ..spec
    };
    let kind = spec.kind();
    if how.dry_run {
        show(&client, output, &spec, make_plan(&client, spec.clone(), plan).await?).await?;
        return Ok(ExitCode::SUCCESS);
    }
    use OperationKind::{Decommission, Drain, Move, Rebalance};
    let may_warn = matches!(kind, Decommission | Drain | Move | Rebalance) && !output.is_json();
    let status = if may_warn { client.cluster_status().await.ok() } else { None };
    let request_id = how.request_id.unwrap_or_else(new_request_id);
    let request = v1::StartOperationRequest { request_id: request_id.clone(), spec: Some(spec.clone()), plan };
    let begun = client.start_operation(request).await.inspect_err(|error| {
        if matches!(error, CallError::Unknown { .. }) {
            output.note(format_args!("to repeat this command safely, add --request-id {request_id}"));
        }
    });
    let Some(operation) = begun?.operation else {
        let why = status
            .filter(|_| kind == Rebalance)
            .map(|now| format!("\n{}", loads::thresholds(&now)))
            .unwrap_or_default();
        output.result(&serde_json::json!({ "operation": null }), |_| {
            format!("nothing to do: the cluster is already in the requested state{why}")
        })?;
        return Ok(ExitCode::SUCCESS);
    };
    let targets = Vec::from_iter(operation.steps.iter().map(|step| (step.shard, &step.to_node_ids[..])));
    let risk = status.map(|now| Risk::between(&now, &andante_status::preview::after(&now, &spec, &targets)));
    risk.iter().filter(|risk| risk.is_lower).for_each(|risk| output.note(risk.describe()));
    let shown = OperationView::from(operation);
    if how.wait && shown.is_open() {
        return follow(&client, output, shown).await;
    }
    output.result(&shown, |shown| {
        let hint = match shown.is_open() {
            true => format!("; follow it with `andante cluster ops watch {}`", shown.operation),
            false => String::new(),
        };
        format!("{}{hint}", shown.headline())
    })?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn ops(args: Ops) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json());
    let update = |Change { on, dry_run, reason, etag }: Change, change: v1::UpdateOperationRequest| async move {
        let client = on.common.client()?;
        let now = if dry_run { Some(get(&client, on.operation).await?) } else { None };
        let request = v1::UpdateOperationRequest { operation_id: on.operation, dry_run, reason, etag, ..change };
        let changed = OperationView::from(client.update_operation(request).await?.operation.unwrap_or_default());
        match now {
            Some(now) => output.result(&Trial::new(now, &changed), Trial::describe)?,
            None => output.result(&changed, OperationView::headline)?,
        }
        Ok(ExitCode::SUCCESS)
    };
    let to = |state: OperationState| v1::UpdateOperationRequest { state: state.into(), ..Default::default() };
    match args {
        Ops::List { open, common } => {
            let listed = list(&common.client()?, open).await?;
            output.result(&listed, |listed| describe_list(listed))?;
            Ok(ExitCode::SUCCESS)
        }
        Ops::Show(on) => {
            let shown = get(&on.common.client()?, on.operation).await?;
            output.result(&shown, OperationView::describe)?;
            Ok(ExitCode::SUCCESS)
        }
        Ops::Watch(on) => {
            let client = on.common.client()?;
            let shown = get(&client, on.operation).await?;
            follow(&client, output, shown).await
        }
        Ops::Pause(change) => update(change, to(OperationState::Paused)).await,
        Ops::Resume(change) => update(change, to(OperationState::Running)).await,
        Ops::Cancel { shard: None, change } => update(change, to(OperationState::Cancelling)).await,
        Ops::Cancel { shard, change } => {
            update(change, v1::UpdateOperationRequest { cancel_shard: shard, ..Default::default() }).await
        }
        Ops::Throttle { moves_at_once, bytes_per_second, change } => {
            update(change, v1::UpdateOperationRequest { moves_at_once, bytes_per_second, ..Default::default() }).await
        }
    }
}

pub(super) async fn events(args: Events) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let operations = list(&args.common.client()?, false).await?;
    let mut events: Vec<Event> = operations.iter().flat_map(OperationView::events).collect();
    events.sort_by_key(|event| event.at_ms);
    let events = events.split_off(events.len().saturating_sub(args.last as usize));
    output.result(&events, |events| {
        if events.is_empty() {
            return "there are no events yet".to_owned();
        }
        let line = |event: &Event| format!("{}  {}", time::show(event.at_ms), event.what);
        events.iter().map(line).collect::<Vec<_>>().join("\n")
    })?;
    Ok(ExitCode::SUCCESS)
}
