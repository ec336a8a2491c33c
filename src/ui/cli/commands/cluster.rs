//! `andante cluster`.

use std::process::ExitCode;

use andante_api::v1::{self, OperationKind};
use andante_ui_shared::{
    connect::Common,
    failure::Failure,
    operation::{DIRECTORY, shard_or_directory},
    output::Output,
};
use clap::Subcommand;

use super::{activity, cluster_settings, operation, recover, restore, setup, status, upgrade};

/// Inspect the cluster, move shards and maintain nodes.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante cluster status
  andante cluster drain 4 --wait")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show whether the cluster is healthy, with tables of its nodes and shards.
    ///
    /// The last lines give the verdict and list each problem with a command that helps. The exit code is 0 if the
    /// cluster is healthy, 10 if it is degraded, and 11 if a shard or the directory does not answer.
    #[command(after_help = "Examples:
  andante cluster status
  andante cluster status --watch --every 5s")]
    Status(status::Args),
    /// List the nodes with their zones, replicas, load and status.
    #[command(after_help = "Examples:
  andante cluster nodes")]
    Nodes(Common),
    /// List the shards with their leaders, replicas and load.
    #[command(after_help = "Examples:
  andante cluster shards")]
    Shards(Common),
    /// Show the last hour's requests, each node's CPU, memory, disk, uptime and version, and recent events.
    ///
    /// The command works without a majority, and names the nodes whose figures are missing. With --json it prints every
    /// period of 30 seconds, and up to 200 events of the last 24 hours.
    #[command(after_help = "Examples:
  andante cluster activity
  andante cluster activity --json")]
    Activity(Common),
    /// Show which shards a rebalance would move, without changing anything.
    #[command(after_help = "Examples:
  andante cluster plan
  andante cluster plan --out plan.json")]
    Plan(operation::Plan),
    /// Rebalance the cluster, so that all nodes have about the same load.
    #[command(after_help = "Examples:
  andante cluster rebalance --wait
  andante cluster rebalance plan.json --wait")]
    Rebalance(operation::Apply),
    /// Move a replica of a shard from one node to another.
    #[command(after_help = "Examples:
  andante cluster move 0 --from 3 --to 4 --wait
  andante cluster move directory --from 3 --to 4")]
    Move(operation::Move),
    /// Make another node the leader of a shard or of the directory.
    #[command(after_help = "Examples:
  andante cluster transfer 0 --to 2 --wait
  andante cluster transfer directory --to 2 --wait")]
    Transfer(operation::Transfer),
    /// Move all leaders and replicas away from a node.
    ///
    /// The node stays in the cluster. It receives no new replicas until you uncordon it.
    #[command(after_help = "Examples:
  andante cluster drain 4 --dry-run
  andante cluster drain 4 --reason \"new disks\" --wait")]
    Drain(operation::Several<operation::OnNode>),
    /// Stop placing new replicas on a node. It keeps the replicas that it has.
    #[command(after_help = "Examples:
  andante cluster cordon 4
  andante cluster cordon 4 --until +2h --reason \"slow disk\"")]
    Cordon(operation::Cordon),
    /// Put a node into maintenance, in which it keeps its replicas but leads nothing.
    ///
    /// This also works with three nodes, and lasts through restarts until you run `cluster end-maintenance`.
    #[command(after_help = "Examples:
  andante cluster maintain 2 --reason \"new kernel\" --wait")]
    Maintain(operation::OnNode),
    /// Put a node back into service after a cordon, a drain or maintenance (also called `end-maintenance`).
    #[command(after_help = "Examples:
  andante cluster uncordon 4
  andante cluster end-maintenance 2")]
    #[command(visible_alias = "end-maintenance")]
    Uncordon(operation::OnNode),
    /// Drain a running node and remove it from the cluster.
    ///
    /// The node's process then stops with exit code 71. The command asks for confirmation only if a single voter
    /// would be left, so try --dry-run first.
    #[command(after_help = "Examples:
  andante cluster decommission 4 --dry-run
  andante cluster decommission 4 5 --wait")]
    Decommission(operation::Several<operation::Remove>),
    /// Rebuild the replicas of a lost node on other nodes, and remove it from the cluster.
    #[command(after_help = "Examples:
  andante cluster replace 3 --dry-run
  andante cluster replace 3 --wait")]
    Replace(operation::Remove),
    /// Change the number of replicas of each shard to 3 or 5, while the cluster keeps serving.
    #[command(after_help = "Examples:
  andante cluster replicate 5 --dry-run
  andante cluster replicate 5 --moves-at-once 4 --wait")]
    Replicate(operation::Replicate),
    /// Check whether a node can be stopped without an outage, for a rolling restart.
    ///
    /// The exit code is 0 if it can and 10 if it cannot. Problems that a restart does not make worse, such as an
    /// overdue backup, do not count.
    #[command(after_help = "Examples:
  andante cluster can-stop 2
  andante cluster can-stop --wait 10m")]
    CanStop(upgrade::CanStop),
    /// Finish an upgrade that the nodes hold with --hold-upgrade.
    ///
    /// The cluster then uses the new features, and the previous program can no longer open its data.
    #[command(after_help = "Examples:
  andante cluster finalize --dry-run
  andante cluster finalize")]
    Finalize(upgrade::Finalize),
    /// Show, pause, resume, cancel or throttle operations, such as a drain or a rebalance.
    #[command(after_help = "Examples:
  andante cluster ops list --open
  andante cluster ops show 7")]
    #[command(subcommand)]
    Ops(operation::Ops),
    /// Explain the state of a shard, the directory, a node or a campaign.
    #[command(after_help = "Examples:
  andante cluster explain shard 0
  andante cluster explain node 3
  andante cluster explain campaign spring-ep")]
    Explain(Explain),
    /// List what recent operations did, who requested them, and why.
    #[command(after_help = "Examples:
  andante cluster events --last 20")]
    Events(operation::Events),
    /// Set the currency, and give a cluster from before version 0.9.0 the defaults of a new one.
    #[command(after_help = "Examples:
  andante cluster setup
  andante cluster setup --currency EUR --yes")]
    Setup(setup::Args),
    /// Show or change the settings that all nodes share. A change needs no restart.
    #[command(after_help = "Examples:
  andante cluster settings
  andante cluster settings --set heal_after_ms=30m --dry-run")]
    Settings(cluster_settings::Args),
    Recover(recover::Args),
    /// Lift the pause with which a cluster starts after a restore or a recovery.
    ///
    /// Campaigns can spend again what the cluster has lost, so lower their budgets first. Campaigns that were paused one
    /// by one stay paused.
    #[command(after_help = "Examples:
  andante cluster resume")]
    Resume(Common),
}

#[derive(Debug, clap::Args)]
struct Explain {
    /// The kind of thing to explain. Required.
    #[arg(value_enum)]
    what: Subject,
    /// The number of the shard or node, or the name of the campaign. Required except for `directory`.
    name: Option<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Subject {
    Shard,
    Directory,
    Node,
    Campaign,
}

impl Args {
    pub(crate) fn json(&self) -> bool {
        match &self.command {
            Command::Status(args) => args.common.json,
            Command::Nodes(common) | Command::Shards(common) | Command::Activity(common) => common.json,
            Command::Plan(args) => args.common.json,
            Command::Rebalance(args) => args.how.common.json,
            Command::Move(args) => args.how.common.json,
            Command::Transfer(args) => args.how.common.json,
            Command::Cordon(args) => args.how.common.json,
            Command::Drain(args) => args.first.how.common.json,
            Command::Maintain(args) | Command::Uncordon(args) => args.how.common.json,
            Command::Decommission(args) => args.first.on.how.common.json,
            Command::Replace(args) => args.on.how.common.json,
            Command::Replicate(args) => args.how.common.json,
            Command::CanStop(args) => args.common.json,
            Command::Finalize(args) => args.common.json,
            Command::Ops(args) => args.json(),
            Command::Explain(args) => args.common.json,
            Command::Events(args) => args.common.json,
            Command::Setup(args) => args.common.json,
            Command::Settings(args) => args.common.json,
            Command::Recover(args) => args.json,
            Command::Resume(common) => common.json,
        }
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::Status(args) => status::run(args).await,
        Command::Nodes(common) => status::nodes(&common).await,
        Command::Shards(common) => status::shards(&common).await,
        Command::Activity(common) => activity::run(&common).await,
        Command::Plan(args) => operation::plan(args).await,
        Command::Rebalance(args) => operation::apply(args).await,
        Command::Move(args) => operation::move_replica(args).await,
        Command::Transfer(args) => operation::transfer(args).await,
        Command::Drain(args) => operation::on_node(OperationKind::Drain, args.first, args.others).await,
        Command::Cordon(args) => operation::cordon(args).await,
        Command::Uncordon(args) => operation::on_node(OperationKind::Uncordon, args, Vec::new()).await,
        Command::Decommission(args) => operation::remove(OperationKind::Decommission, args.first, args.others).await,
        Command::Replace(args) => operation::remove(OperationKind::Replace, args, Vec::new()).await,
        Command::Maintain(args) => operation::on_node(OperationKind::Maintain, args, Vec::new()).await,
        Command::Replicate(args) => operation::replicate(args).await,
        Command::CanStop(args) => upgrade::can_stop(args).await,
        Command::Finalize(args) => upgrade::finalize(args).await,
        Command::Ops(args) => operation::ops(args).await,
        Command::Explain(args) => explain(args).await,
        Command::Events(args) => operation::events(args).await,
        Command::Setup(args) => setup::run(args).await,
        Command::Settings(args) => cluster_settings::run(args).await,
        Command::Recover(args) => recover::run(args).await,
        Command::Resume(common) => restore::resume(&common).await.map(|()| ExitCode::SUCCESS),
    }
}

async fn explain(args: Explain) -> anyhow::Result<ExitCode> {
    use v1::explain_request::Subject as Wire;
    let shard = |name: &str| shard_or_directory(name).map_err(Failure::usage);
    let subject = match (args.what, args.name.as_deref()) {
        (Subject::Directory, None) => Wire::Shard(shard(DIRECTORY)?),
        (Subject::Directory, Some(_)) => return Err(Failure::usage("`explain directory` takes no name").into()),
        (_, None) => {
            return Err(Failure::usage("add the number of the shard or node, or the name of the campaign").into());
        }
        (Subject::Shard, Some(name)) => Wire::Shard(shard(name)?),
        (Subject::Node, Some(name)) => {
            let no_number = |_| Failure::usage(format!("{name:?} is not a node number"));
            Wire::NodeId(name.parse().map_err(no_number)?)
        }
        (Subject::Campaign, Some(name)) => Wire::Campaign(name.to_owned()),
    };
    let answer = args.common.client()?.explain(v1::ExplainRequest { subject: Some(subject) }).await?;
    Output::new(args.common.json).result(&answer.reasons, |reasons| reasons.join("\n"))?;
    Ok(ExitCode::SUCCESS)
}
