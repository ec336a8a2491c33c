//! `andante cluster recover`.

use std::{path::PathBuf, process::ExitCode};

use andante_backup::recover::{Fork, Options, RecoverError, Recovery, Report, Side, SurvivingReplicas};
use andante_base::access::OPERATOR_TOKEN_FILE;
use andante_cluster::{env::Env, host::offline};
use andante_ui_shared::{
    failure::{Failure, REFUSED},
    look::{bar, counted, table},
    output::Output,
    time,
};
use comfy_table::Table;
use serde::Serialize;
use tokio::task::spawn_blocking;

use super::restore::{PAUSED, REPORT_AGAIN, names_second};

const HELP: &str = "\
Examples:
  andante cluster recover --data-dir /var/lib/andante --other /mnt/node-2/andante
  andante cluster recover --data-dir /var/lib/andante --paused --yes

Exit codes:
  0  The node was recovered.
  1  The data cannot be read.
  3  A directory is not the data directory of a node.
  4  The recovery was not confirmed or is not possible. Nothing was changed.";

/// Turn one stopped node into a cluster of its own after most nodes are permanently lost.
///
/// The command first shows which data has survived, and which writes may be lost. It changes nothing until you confirm.
///
/// If writes may be lost, the command revokes all access tokens. The cluster then starts paused, unless you confirm that
/// the lost nodes stopped at the time of the latest entry. `andante cluster resume` lifts that pause.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The data directory of the stopped node that becomes the new cluster (required).
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The data directories of other stopped nodes of the cluster, which may have newer data. They are only read.
    #[arg(long = "other", value_name = "DIR", num_args = 1..)]
    others: Vec<PathBuf>,
    /// Start paused without asking for the time of the loss. Pass this if the directories are old copies, such as disk
    /// snapshots. Writes then count as lost even if most nodes' directories are there.
    #[arg(long)]
    paused: bool,
    /// If an old copy has writes that a true replica lacks, keep the side of this node. The other side's writes are
    /// lost.
    #[arg(long, value_name = "NODE")]
    prefer: Option<u64>,
    /// Do not ask for confirmation. If writes may be lost, the cluster starts paused.
    #[arg(long)]
    yes: bool,
    /// Print the result as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The result of the command.
#[derive(Debug, Serialize)]
struct Outcome {
    /// Whether the node was recovered. If it was not, nothing was changed.
    recovered: bool,
    /// Whether this command has paused the cluster.
    paused: bool,
    /// The folder with the node's previous data.
    former_data: Option<PathBuf>,
    /// `None` means that an interrupted recovery was completed. Its report is in `recovered.json`.
    #[serde(flatten)]
    report: Option<Report>,
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let Args { data_dir, others, paused, prefer, yes, json } = args;
    let output = Output::new(json);
    let dir = data_dir.clone();
    if let Some(former) = spawn_blocking(move || offline::finish(&dir)).await?.map_err(Failure::from)? {
        let outcome = Outcome { recovered: true, paused: false, former_data: Some(former), report: None };
        output.result(&outcome, |outcome| {
            format!("An interrupted recovery has now been completed.\n{}", describe_done(outcome))
        })?;
        return Ok(ExitCode::SUCCESS);
    }

    let recovery = inspect(Options { data_dir, others, may_be_old: paused, preferred: prefer }, output).await?;
    let report = recovery.report().clone();
    if !json {
        output.result(&report, describe)?;
    }
    let answer = if yes { Answer::Recover } else { ask(&report, paused, output).await? };
    if answer == Answer::Stop {
        if json {
            let outcome = Outcome { recovered: false, paused: false, former_data: None, report: Some(report) };
            output.result(&outcome, |_| String::new())?;
        }
        return Err(Failure::new(REFUSED, "nothing was changed. To recover without a prompt, pass --yes").into());
    }
    let is_current = answer == Answer::RecoverAsCurrent;
    let former = spawn_blocking(move || recovery.force_single_node(is_current)).await?.map_err(Failure::from)?;
    let paused = report.may_lack_writes && !is_current;
    let outcome = Outcome { recovered: true, paused, former_data: Some(former), report: Some(report) };
    output.result(&outcome, describe_done)?;
    Ok(ExitCode::SUCCESS)
}

/// What the operator has decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Stop,
    Recover,
    /// The lost nodes stopped at the time of the latest entry.
    RecoverAsCurrent,
}

impl Answer {
    /// Only the time itself confirms the latest entry, so that no habitual "yes" spends money twice.
    fn parse(text: &str, latest_ms: Option<u64>) -> Self {
        match text.to_lowercase().as_str() {
            "y" | "yes" => Self::Recover,
            _ if latest_ms.is_some_and(|latest_ms| names_second(text, latest_ms)) => Self::RecoverAsCurrent,
            _ => Self::Stop,
        }
    }
}

async fn ask(report: &Report, paused: bool, output: Output) -> anyhow::Result<Answer> {
    let latest_ms = (report.may_lack_writes && !paused && report.latest_ms > 0).then_some(report.latest_ms);
    let choices = match latest_ms.map(time::show) {
        Some(latest) => format!(
            "\nEnter y to start it paused. If the lost nodes stopped at {latest}, enter that time instead, and campaigns \
             run at once. [y/TIME/N]"
        ),
        None => " [y/N]".to_owned(),
    };
    let node = report.node_id;
    let text =
        output.ask(format!("Turn node {node} into a single-node cluster and accept these losses?{choices}")).await?;
    Ok(text.map_or(Answer::Stop, |text| Answer::parse(&text, latest_ms)))
}

/// Reads the stopped nodes. If the operator must choose between two sides, shows both and asks on a terminal.
async fn inspect(mut options: Options, output: Output) -> anyhow::Result<Recovery> {
    loop {
        let shards = bar(output.is_json(), None, "{spinner} {pos} shards read {elapsed}");
        let read = options.clone();
        let seen = shards.clone();
        let inspected = spawn_blocking(move || Recovery::inspect(&Env::production(), read, || seen.inc(1))).await?;
        shards.finish_and_clear();
        if let Err(RecoverError::Forked(forks)) = &inspected {
            output.result(&serde_json::json!({ "recovered": false, "forks": forks }), |_| {
                fork_table(forks).to_string()
            })?;
            let answer =
                output.ask("Only one side can be kept. Enter the number of its node, or nothing to stop:").await?;
            options.preferred = answer.and_then(|node| node.parse().ok());
            if options.preferred.is_some() {
                continue;
            }
        }
        return Ok(inspected.map_err(Failure::from)?);
    }
}

fn fork_table(forks: &[Fork]) -> Table {
    let side = |Side { node, writes, latest_ms }: Side| match latest_ms {
        0 => format!("node {node}: {}", counted(writes, "write")),
        _ => format!("node {node}: {}, the last at {}", counted(writes, "write"), time::show(latest_ms)),
    };
    let mut table = table(["", "only the true replica has", "only the old copy has"]);
    for fork in forks {
        table.add_row([format!("shard {}", fork.shard), side(fork.replica), side(fork.old_copy)]);
    }
    table
}

fn nodes<'a>(nodes: impl IntoIterator<Item = &'a u64>) -> String {
    nodes.into_iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

fn describe(report: &Report) -> String {
    let Report { node_id, removed, latest_ms, may_lack_writes, .. } = report;
    let mut text = format!("{}\n", replica_table(report));
    if !report.forks.is_empty() {
        text += &format!("{}\n", fork_table(&report.forks));
    }
    let removed = if removed.is_empty() { "none".to_owned() } else { nodes(removed) };
    text += &format!("kept node     {node_id}\nremoved nodes {removed}\n");
    let latest = if *latest_ms == 0 { "unknown".to_owned() } else { time::show(*latest_ms) };
    text += &format!("latest entry  {latest}\n");
    text + match may_lack_writes {
        true => "later writes  may be lost, so all access tokens will be revoked",
        false => "later writes  none, unless these directories are old copies. In that case, pass --paused",
    }
}

fn replica_table(report: &Report) -> Table {
    let mut table = table(["", "nodes (last log entry)", "used", "may be lost", "campaigns"]);
    let row = |name: String, surviving: &SurvivingReplicas, campaigns: String| {
        let SurvivingReplicas { replicas, old_copies, best, more_on } = surviving;
        let old = |node: &u64| if old_copies.contains(node) { ", old copy" } else { "" };
        let replicas: Vec<String> =
            replicas.iter().map(|(node, index)| format!("{node} ({index}{})", old(node))).collect();
        let lost = match best {
            None => "everything".to_owned(),
            Some(_) if more_on.is_empty() => "nothing".to_owned(),
            Some(_) => format!("writes only on nodes {}", nodes(more_on)),
        };
        let best = best.map_or("none".to_owned(), |node| format!("node {node}"));
        [name, replicas.join(" "), best, lost, campaigns]
    };
    table.add_row(row("directory".to_owned(), &report.directory, String::new()));
    for shard in &report.shards {
        table.add_row(row(format!("shard {}", shard.shard), &shard.surviving, shard.campaigns.to_string()));
    }
    table
}

fn describe_done(outcome: &Outcome) -> String {
    let former = outcome.former_data.as_ref().map(|dir| dir.display().to_string()).unwrap_or_default();
    let mut text = format!(
        "The node is now a single-node cluster. Start it, and then join other nodes with empty data directories.\n\
         The report is saved as recovered.json in its data directory.\n\
         Its previous data is in {former}. Delete that folder once the cluster works."
    );
    if outcome.report.as_ref().is_some_and(|report| report.may_lack_writes) {
        text += &format!("\nAt its start, the node writes a new operator's token to {OPERATOR_TOKEN_FILE}.");
        text += &format!("\n{REPORT_AGAIN}");
    }
    if outcome.paused {
        text += &format!("\n{PAUSED}");
    }
    text
}

#[cfg(test)]
mod tests {
    use andante_backup::recover::ShardReport;

    use super::*;

    #[test]
    fn only_the_time_of_the_latest_entry_confirms_it() {
        let latest = "2026-01-01T00:00:00Z";
        let answers =
            ["Y", latest, "2026-01-01T00:00:01Z", "now"].map(|text| Answer::parse(text, Some(1_767_225_600_476)));
        assert_eq!(answers, [Answer::Recover, Answer::RecoverAsCurrent, Answer::Stop, Answer::Stop]);
        assert_eq!(Answer::parse(latest, None), Answer::Stop);
    }

    #[test]
    fn the_report_names_what_may_be_lost() {
        let surviving = |best: Option<u64>, more_on: &[u64]| SurvivingReplicas {
            replicas: best.map(|node| (node, 4_711)).into_iter().chain([(2, 17)]).collect(),
            old_copies: [2].into(),
            best,
            more_on: more_on.iter().copied().collect(),
        };
        let shard = |shard, surviving| ShardReport { shard, surviving, campaigns: 2 };
        let report = Report {
            cluster_id: "00".into(),
            node_id: 3,
            removed: [1, 2].into(),
            latest_ms: 1_767_225_500_000,
            may_lack_writes: true,
            directory: surviving(Some(3), &[]),
            shards: vec![shard(0, surviving(Some(3), &[1, 2])), shard(1, surviving(None, &[]))],
            forks: Vec::new(),
        };
        let text = describe(&report);
        for part in [
            "2 (17, old copy) 3 (4711)",
            "writes only on nodes 1, 2",
            "everything",
            "removed nodes 1, 2",
            "all access tokens will be revoked",
            "latest entry  2025-12-31T23:58:20Z",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
