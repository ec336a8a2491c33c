//! `andante-chaos real`: plays the real program under real faults, each seed in a process of its own.

use std::{
    fmt::Write as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::Context as _;
use clap::ValueEnum as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use tokio::process::Command;

use super::{
    failure::{FAILED, Failure},
    output::{Output, table},
    seeds::Seeds,
};
use crate::real::{
    self, Setup, machine,
    schedule::{Kind, Layout},
    verdict::Verdict,
};

/// Starts a cluster of the real program, each in a network namespace with a disk of its own. Injects faults
/// while shards are moved, judges money and availability from outside, and writes a timeline for each seed.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Seeds: 1..4 is 1 to 3.
    #[arg(long, value_name = "A..B", default_value = "1..2")]
    seeds: Seeds,
    /// The program of the nodes, such as target/release/andante.
    #[arg(long, value_name = "FILE")]
    program: PathBuf,
    /// Use this many nodes with three replicas. Otherwise the seed chooses three or five nodes.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(3..=24))]
    nodes: Option<u16>,
    /// Form the cluster with this earlier program, and upgrade one node after the other before the faults.
    #[arg(long, value_name = "FILE")]
    upgrade_from: Option<PathBuf>,
    /// Begin no more faults after this many seconds of a run.
    #[arg(long, value_name = "S", default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Inject only these kinds of faults, separated by commas.
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    faults: Vec<Kind>,
    /// Every request must succeed from this many seconds after a fault began or ended.
    #[arg(long, value_name = "S", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=60))]
    settle_s: u64,
    /// The clients' deadline for each call, in seconds.
    #[arg(long, value_name = "S", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=60))]
    deadline_s: u64,
    /// Run the nodes with this seeded bug. The program must have been built with ANDANTE_MUTANTS=1.
    #[arg(long, value_name = "ID")]
    mutant: Option<String>,
    /// Number of runs at the same time.
    #[arg(long, value_name = "J", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    jobs: u16,
    /// Folder for the timelines and the nodes' logs.
    #[arg(long, value_name = "DIR", default_value = "target/chaos-real")]
    out: PathBuf,
    /// Print the result as JSON.
    #[arg(long)]
    pub(super) json: bool,
    /// Play the first seed in this process. The value says whether the process has namespaces of its own.
    #[arg(long, value_name = "BOOL", hide = true)]
    play_isolated: Option<bool>,
}

impl Args {
    /// The arguments that repeat the run of one seed.
    fn of_seed(&self, seed: u64) -> Vec<String> {
        let Self { program, seconds, settle_s, deadline_s, faults, mutant, nodes, upgrade_from, .. } = self;
        let numbers =
            format!("--seeds {seed}..{} --seconds {seconds} --settle-s {settle_s} --deadline-s {deadline_s}", seed + 1);
        let mut words: Vec<String> = vec!["real".into(), "--program".into(), program.display().to_string()];
        words.extend(numbers.split(' ').map(Into::into));
        words.extend(faults.iter().map(|kind| format!("--faults={kind}")));
        words.extend(nodes.iter().map(|nodes| format!("--nodes={nodes}")));
        words.extend(upgrade_from.iter().map(|file| format!("--upgrade-from={}", file.display())));
        words.extend(mutant.iter().map(|id| format!("--mutant={id}")));
        words
    }

    fn command(&self, seed: u64) -> String {
        let this = std::env::args().next().unwrap_or_else(|| "andante-chaos".into());
        format!("{this} {}", self.of_seed(seed).join(" "))
    }

    fn folder(&self, seed: u64) -> PathBuf {
        self.out.join(format!("seed-{seed}"))
    }
}

#[derive(Debug, Serialize)]
struct Run {
    #[serde(flatten)]
    verdict: Verdict,
    timeline: PathBuf,
    command: String,
}

#[derive(Debug, Serialize)]
struct Summary {
    held: bool,
    /// False if the nodes ran on loopback.
    isolated: bool,
    runs: Vec<Run>,
}

pub(super) async fn run(args: Args) -> anyhow::Result<u8> {
    let output = Output::new(args.json);
    if args.seeds.end.is_none() {
        return Err(Failure::usage("--seeds needs an end, as in 1..4").into());
    }
    if !args.program.is_file() {
        return Err(Failure::usage(format!("--program: {} is not a file", args.program.display())).into());
    }
    if let Some(file) = args.upgrade_from.as_ref().filter(|file| !file.is_file()) {
        return Err(Failure::usage(format!("--upgrade-from: {} is not a file", file.display())).into());
    }
    if let Some(isolated) = args.play_isolated {
        output.result(&play_here(&args, isolated).await?, |_| String::new())?;
        return Ok(0);
    }
    let isolated = machine::can_isolate().await;
    if !isolated {
        output.note(
            "Network namespaces need root, unshare and ip. The nodes run on loopback instead, without faults of the \
             network or the disks.",
        );
    }
    let progress = output.progress(args.seeds.count(), "runs");
    let runs = stream::iter(args.seeds.iter()).map(|seed| play_apart(&args, seed, isolated));
    let runs: Vec<Run> = runs.buffer_unordered(args.jobs.into()).inspect(|_| progress.ended()).try_collect().await?;
    drop(progress);
    let mut summary = Summary { held: runs.iter().all(|run| run.verdict.broken.is_empty()), isolated, runs };
    summary.runs.sort_by_key(|run| run.verdict.seed);
    output.result(&summary, describe)?;
    Ok(if summary.held { 0 } else { FAILED })
}

async fn play_here(args: &Args, isolated: bool) -> anyhow::Result<Verdict> {
    let seed = args.seeds.first;
    let seconds = Duration::from_secs;
    let setup = Setup {
        seed,
        layout: args.nodes.map_or(Layout::of(seed), |nodes| Layout { nodes: nodes.into(), replicas: 3 }),
        upgrade_from: args.upgrade_from.as_ref().map(std::path::absolute).transpose()?,
        program: std::path::absolute(&args.program)?,
        mutant: args.mutant.clone(),
        kinds: if args.faults.is_empty() { Kind::value_variants().to_vec() } else { args.faults.clone() },
        length: seconds(args.seconds),
        settle: seconds(args.settle_s),
        deadline: seconds(args.deadline_s),
        isolated,
        out: std::path::absolute(args.folder(seed))?,
        command: args.command(seed),
    };
    let (closed, parent_gone) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || closed.send(std::io::copy(&mut std::io::stdin(), &mut std::io::sink())));
    tokio::select! {
        verdict = Box::pin(real::run(&setup)) => verdict,
        _ = parent_gone => Err(Failure::interrupted().into()),
    }
}

/// Plays one seed in a new process.
async fn play_apart(args: &Args, seed: u64, isolated: bool) -> anyhow::Result<Run> {
    let folder = args.folder(seed);
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| format!("{} cannot be emptied", folder.display()))?;
    }
    std::fs::create_dir_all(&folder).with_context(|| format!("{} cannot be created", folder.display()))?;
    let this = std::env::current_exe()?;
    let mut command = Command::new(if isolated { Path::new(machine::ISOLATE[0]) } else { &this });
    if isolated {
        command.args(&machine::ISOLATE[1..]).arg(&this);
    }
    command.args(args.of_seed(seed)).args(["--json", "--play-isolated", &isolated.to_string(), "--out"]).arg(&args.out);
    // The run ends itself and its nodes when the pipe to this process closes.
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let _pipe = child.stdin.take();
    let ended = child.wait_with_output().await?;
    let verdict = serde_json::from_slice(&ended.stdout).map_err(|_| {
        let printed = String::from_utf8_lossy(&ended.stderr);
        let error: serde_json::Value = serde_json::from_str(&printed).unwrap_or_default();
        let why = error["error"]["message"].as_str().unwrap_or(printed.trim());
        Failure::no_verdict(format!("seed {seed} has no verdict: {why}\nThe nodes' logs are in {}.", folder.display()))
    })?;
    Ok(Run { verdict, timeline: folder.join("timeline.html"), command: args.command(seed) })
}

fn describe(summary: &Summary) -> String {
    let mut rows = table(["seed", "nodes", "replicas", "faults", "requests", "failed", "billed", "moves", "result"]);
    let mut notes = String::new();
    for Run { verdict, timeline, command } in &summary.runs {
        let periods = || verdict.periods.iter();
        rows.add_row([
            verdict.seed.to_string(),
            verdict.layout.nodes.to_string(),
            verdict.layout.replicas.to_string(),
            periods().map(|period| period.kinds.len()).sum::<usize>().to_string(),
            periods().map(|period| period.requests).sum::<usize>().to_string(),
            periods().map(|period| period.failed).sum::<usize>().to_string(),
            verdict.billed.to_string(),
            (verdict.moves + verdict.transfers).to_string(),
            if verdict.broken.is_empty() { "held" } else { "BROKEN" }.to_owned(),
        ]);
        // Writing to a string cannot fail.
        let _ = write!(notes, "\nseed {}: {}\n  repeat it with: {command}", verdict.seed, timeline.display());
        let _ = write!(notes, "\n  played: {}", verdict.played);
        notes.extend(verdict.disaster.iter().map(|sentence| format!("\n  disaster: {sentence}")));
        notes.extend(verdict.broken.iter().map(|sentence| format!("\n  {sentence}")));
    }
    let left_out = summary.runs.first().map(|run| run.verdict.left_out.join("\n")).unwrap_or_default();
    let result = if summary.held { "All promises held." } else { "A promise was broken." };
    [&rows.to_string(), &notes, &left_out, result]
        .into_iter()
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("\n")
}
