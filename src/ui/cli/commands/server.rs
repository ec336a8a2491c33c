//! `andante server`.

use std::process::ExitCode;

use andante_api::v1;
use andante_cluster::env::{Clock as _, SystemClock};
use andante_ui_shared::{connect::Common, output::Output, time, version};
use clap::Subcommand;

/// Show a node's version, cluster and limits, or confirm its clock.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante server info")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the version, cluster, clock and limits of one node.
    #[command(after_help = "Examples:
  andante server info --addr node-2.example:7400")]
    Info(Info),
    /// Tell a node that its clock is right after the clock has jumped.
    ///
    /// A node that does not trust its clock keeps unused money reserved. Run this command on a machine whose clock is
    /// right. The node refuses if its own time is too far from the time that you confirm.
    #[command(after_help = "Examples:
  andante server confirm-clock --addr node-1.example:7400")]
    ConfirmClock(ConfirmClock),
}

#[derive(Debug, clap::Args)]
struct Info {
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct ConfirmClock {
    /// The correct time, such as 2026-05-01T08:00:00Z. The default is the time of this machine.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    now: Option<u64>,
    #[command(flatten)]
    common: Common,
}

impl Args {
    pub(crate) fn json(&self) -> bool {
        match &self.command {
            Command::Info(args) => args.common.json,
            Command::ConfirmClock(args) => args.common.json,
        }
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json());
    match args.command {
        Command::Info(Info { common }) => {
            let info = common.client()?.server_info().await?;
            output.result(&info, describe)?;
        }
        Command::ConfirmClock(ConfirmClock { now, common }) => {
            let expected_now_ms = now.unwrap_or_else(|| SystemClock::default().now_ms());
            let confirmed = common.client()?.confirm_clock(expected_now_ms).await?;
            output.result(&confirmed, |c| {
                format!("the node now trusts its clock, which reads {}", time::show(c.now_ms))
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn describe(info: &v1::GetServerInfoResponse) -> String {
    let v1::GetServerInfoResponse { cluster_id, incarnation, node_id, boot_id, shards, .. } = info;
    let v1::GetServerInfoResponse { clock_trusted, now_ms, .. } = info;
    let version = version::describe(&info.version, info.feature_level, &info.commit);
    let limits = info.limits.unwrap_or_default();
    let clock = if *clock_trusted {
        "trusted"
    } else {
        "NOT trusted: unused money stays reserved until you correct the clock or run `andante server confirm-clock`"
    };
    format!(
        "version   {version}\ncluster   {cluster_id}, incarnation {incarnation}\nnode      {node_id}, boot {boot_id}, \
         {shards} shards\nclock     {}, {clock}\nlimits    {} candidates per score request, {} events per report, {} \
         bytes per message, {} campaigns",
        time::show(*now_ms),
        limits.candidates,
        limits.events,
        limits.message_bytes,
        limits.campaigns,
    )
}
