//! `andante cluster` can-stop and finalize, the commands for rolling restarts and upgrades.

use std::{process::ExitCode, time::Duration};

use andante_status::why_not_stop;
use andante_ui_shared::{
    connect::Common,
    failure::{DEGRADED, Failure, NOT_FOUND},
    output::Output,
    time, typed,
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::status;

/// The time between two checks with `--wait`.
const CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct CanStop {
    /// The node's number, as `andante cluster nodes` shows it. Without it, the answer holds for any one node.
    #[arg(value_parser = typed::id::<u64>)]
    node: Option<u64>,
    /// Keep checking for this long, such as 10m, until the answer is yes.
    #[arg(long, value_name = "DURATION", value_parser = time::life)]
    wait: Option<u64>,
    #[command(flatten)]
    pub(crate) common: Common,
}

#[derive(Debug, clap::Args)]
pub(super) struct Finalize {
    /// Check that every node runs the new program, but change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(crate) common: Common,
}

/// The answer of `can-stop`.
#[derive(Debug, Serialize)]
struct Verdict {
    can_stop: bool,
    why_not: Option<String>,
}

pub(super) async fn can_stop(args: CanStop) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let clients = args.common.clients()?;
    let until = Instant::now().checked_add(Duration::from_millis(args.wait.unwrap_or(0)));
    let mut reported = None;
    let why_not = loop {
        let is_last = until.is_some_and(|until| Instant::now() >= until);
        let why_not = match status::ask_all(&clients, &args.common.addresses()).await {
            Ok(status) => {
                if let Some(node) = args.node.filter(|node| status.nodes.iter().all(|known| known.node_id != *node)) {
                    return Err(Failure::new(NOT_FOUND, format!("there is no node {node}")).into());
                }
                why_not_stop(&status, args.node)
            }
            // The node that was restarted last may not be listening yet.
            Err(error) if error.transient() && !is_last => Some(error.to_string()),
            Err(error) => return Err(error.into()),
        };
        let Some(why) = why_not.as_ref().filter(|_| !is_last) else { break why_not };
        if why_not != reported {
            output.note(format_args!("waiting: {why}"));
        }
        reported = why_not;
        sleep(CHECK_EVERY).await;
    };
    let verdict = Verdict { can_stop: why_not.is_none(), why_not };
    output.result(&verdict, |verdict| match (&verdict.why_not, args.node) {
        (None, Some(node)) => format!("yes: node {node} can be stopped"),
        (None, None) => "yes: any one node can be stopped".to_owned(),
        (Some(why), _) => format!("no: {why}"),
    })?;
    Ok(if verdict.can_stop { ExitCode::SUCCESS } else { ExitCode::from(DEGRADED) })
}

pub(super) async fn finalize(args: Finalize) -> anyhow::Result<ExitCode> {
    let levels = args.common.client()?.finalize_upgrade(args.dry_run).await?;
    Output::new(args.common.json).result(&levels, |levels| {
        match (levels.former_feature_level, levels.feature_level) {
            (former, level) if former >= level => {
                format!("nothing to do: the cluster has feature level {former} already")
            }
            (former, level) if args.dry_run => {
                format!("the feature level would rise from {former} to {level}. Nothing was changed")
            }
            (former, level) => format!("the upgrade is final: the feature level rose from {former} to {level}"),
        }
    })?;
    Ok(ExitCode::SUCCESS)
}
