//! `andante demo` plays a simulated day on a cluster in this process, with crashes, and gives a verdict. With
//! `--keep` it runs a cluster to look at instead, and with a command it checks that command under faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    future::pending,
    path::{Path, PathBuf},
    pin::pin,
    process::ExitCode,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_backup::{Schedule, Scheduler};
use andante_campaign::limits::TRACK_BYTES_MAX;
use andante_cluster::env::Env;
use andante_console::{self as console, Protection};
use andante_file_store::Target;
use andante_formats::value;
use andante_tools::demo::{
    self, Options, Progress, Showcase, ShowcaseOptions,
    check::{self, CHECKED_TRACKS_MAX},
};
use andante_ui_shared::{failure::Failure, look::bar, output::Output};
use anyhow::Context;
use futures::FutureExt as _;
use indicatif::ProgressBar;
use tokio_util::sync::CancellationToken;

use super::{node::stop_signal, progress::write_lines};

/// Time between two updates of the progress bar.
const REDRAW: Duration = Duration::from_millis(100);

const NEXT_STEP: &str = "To try a running cluster and its web console, run this command again with --keep.";

const EXAMPLES: &str = "Examples:
  andante demo
  andante demo --keep
  andante demo --track nl-01,nl-02 -- python ranker_test.py
  andante demo --seconds 60 --requests-per-s 1000 --report day.html";

/// Options of `andante demo`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    /// Length of the simulated day in seconds, from 5 to 600.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(5..=600))]
    seconds: u64,
    /// Score requests per second, averaged over the day, from 100 to 100000. By default the demo chooses a rate of up
    /// to 2000 that this machine handles with ease.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(100..=100_000))]
    requests_per_s: Option<u64>,
    /// Number of nodes, from 1 to 9. They all run in this process. A single node is restarted instead of crashed.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// Seed from which the campaigns, requests and outcomes are generated.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the HTML report to this file.
    #[arg(long, default_value = "andante-demo.html", value_name = "FILE")]
    report: PathBuf,
    /// Instead of the simulated day, run a cluster with invented campaigns and light traffic until Ctrl-C, and print
    /// the address of its web console.
    #[arg(long, conflicts_with_all = ["seconds", "requests_per_s", "report"])]
    keep: bool,
    /// With --keep, the days of history that are played first, from 0 to 14. Each takes several seconds.
    #[arg(long, default_value_t = 3, requires = "keep", value_parser = clap::value_parser!(u64).range(0..=14))]
    days: u64,
    /// With a command, the tracks that get campaigns. Your ranker must send some of them as candidates.
    #[arg(long, value_name = "ID,...", requires = "command")]
    track: Vec<String>,
    /// Instead of the simulated day, check your own ranker. This command is run again and again for at least --seconds,
    /// while nodes and actors crash and shards move. It finds the nodes in ANDANTE_ADDR, and must end by itself.
    #[arg(last = true, requires = "track", conflicts_with_all = ["keep", "requests_per_s", "report", "nodes"])]
    command: Vec<OsString>,
    /// Print the verdict, or the addresses of --keep, as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// Runs the demo. Fails with exit code 1 if a promise was broken.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let dir = tempfile::tempdir().context("cannot create a temporary directory for the nodes' data")?;
    if args.keep {
        return keep(&args, dir.path()).await.map(|()| ExitCode::SUCCESS);
    }
    if !args.command.is_empty() {
        return check_command(args, dir.path()).await;
    }
    let progress = Arc::new(Progress::default());
    let bar = bar(args.json, Some(1), "{bar:40} {pos}/{len} requests  {msg}");
    let drawing = tokio::spawn(draw(bar.clone(), progress.clone(), args.json));
    let Args { seconds, requests_per_s, seed, .. } = args;
    let options = Options { seconds, requests_per_s, nodes: args.nodes.into(), seed };
    let outcome = demo::run(options, &Env::production, dir.path(), progress).await;
    drawing.abort();
    bar.finish_and_clear();
    let outcome = outcome?;
    std::fs::write(&args.report, &outcome.html)
        .with_context(|| format!("cannot write the --report file {}", args.report.display()))?;
    let verdict = &outcome.verdict;
    if args.json {
        Output::line(&serde_json::to_string(verdict)?)?;
    } else {
        Output::line(&format!("{verdict}\nreport      {}\n\n{NEXT_STEP}", args.report.display()))?;
    }
    Ok(if verdict.ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Fails with exit code 1 if the command makes a mistake.
async fn check_command(Args { command, track, seconds, seed, json, .. }: Args, dir: &Path) -> anyhow::Result<ExitCode> {
    let tracks = Vec::from_iter(BTreeSet::from_iter(value::list(&track.join(","))));
    if !(1..=CHECKED_TRACKS_MAX).contains(&tracks.len()) || tracks.iter().any(|id| id.len() > TRACK_BYTES_MAX) {
        let rule =
            format!("--track must name 1 to {CHECKED_TRACKS_MAX} tracks of at most {TRACK_BYTES_MAX} bytes each");
        return Err(Failure::usage(rule).into());
    }
    let options = check::Options { command, tracks, seconds, seed };
    let progress = Progress::default();
    let stop = CancellationToken::new();
    let stopping = async {
        stop_signal().await;
        stop.cancel();
        pending().await
    };
    let verdict = tokio::select! {
        verdict = check::run(&options, dir, &progress, &stop) => verdict?,
        never = write_lines(&progress).then(|()| pending()), if !json => never,
        never = stopping => never,
    };
    Output::new(json).result(&verdict, ToString::to_string)?;
    Ok(if verdict.ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs the showcase until a signal stops it.
async fn keep(args: &Args, dir: &Path) -> anyhow::Result<()> {
    let pages = |env: &Env, needs_token| {
        console::pages(Protection { needs_token, host_names: vec!["localhost".into()], ..Protection::default() }, env)
    };
    let options = ShowcaseOptions { days: args.days, nodes: args.nodes.into(), seed: args.seed, pages };
    let mut stop = pin!(stop_signal());
    let mut showcase = tokio::select! {
        biased;
        _ = &mut stop => return Ok(()),
        showcase = Showcase::start(options, &Env::production, dir) => showcase?,
    };
    let shown = tokio::select! {
        _ = stop => Ok(()),
        failed = show(&mut showcase, dir, args.json) => failed,
    };
    showcase.end().await?;
    shown
}

/// Returns only if it fails.
async fn show(showcase: &mut Showcase, dir: &Path, json: bool) -> anyhow::Result<()> {
    let progress = Progress::default();
    tokio::select! {
        filled = showcase.fill(&progress) => filled?,
        () = write_lines(&progress).then(|()| pending()), if !json => {}
    }
    // A cluster without backups would open with a warning.
    let schedule = Schedule { every: Duration::from_hours(1), keep: 1 };
    let backups = Scheduler::new(showcase.client(), Target::Directory(dir.join("backups")), None, schedule)?;
    backups.once(&|_| {}).await?;
    let addresses = showcase.addresses();
    let console = format!("http://{}/", addresses[0]);
    let (login, token) = showcase.label_login().await?;
    let label = format!("http://{login}/");
    let things = showcase.things_to_try(&std::env::current_exe()?.to_string_lossy());
    if json {
        let commands = BTreeMap::from_iter(things);
        let shown = serde_json::json!({
            "console": console, "addresses": addresses, "label": label, "label_token": token, "try": commands
        });
        Output::line(&shown.to_string())?;
    } else {
        let server = addresses.join(",");
        let things = Vec::from_iter(things.iter().map(|(what, command)| format!("  {what:<16}{command}"))).join("\n");
        Output::line(&format!(
            "The console is at {console}\nTo see what a label sees, log in at {label} with {token}\n\
             Commands reach the cluster with --addr {server}\n\n\
             Try these in another terminal, and watch the console:\n{things}\n\n\
             Press Ctrl-C to stop the cluster and delete its data. If you have added a node, stop it too."
        ))?;
    }
    let note = |result| Output::new(false).note(result);
    tokio::select! {
        never = showcase.play(&note) => match never {},
        failed = backups.run(&|_| {}) => match failed? {},
    }
}

async fn draw(bar: ProgressBar, progress: Arc<Progress>, json: bool) {
    if bar.is_hidden() && !json {
        return write_lines(&*progress).await;
    }
    loop {
        bar.set_length(progress.requests_total.load(Ordering::Relaxed).max(1));
        bar.set_position(progress.requests.load(Ordering::Relaxed));
        bar.set_message(format!(
            "{:.0} % of the budgets billed; {}",
            100.0 * progress.billed_share(),
            progress.phase()
        ));
        tokio::time::sleep(REDRAW).await;
    }
}
