//! `andante ingest`. This file has the options and runs the command, and `view` shows its progress and its result.

mod mapping;
mod metrics;
mod view;

use std::{
    fs::File,
    io::{self, IsTerminal as _},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use andante_ingest::{IngestOptions, ScanOptions, Source, ingest};
use andante_ui_shared::{
    connect::Common,
    exit_code::PARTLY_DONE,
    failure::{Failure, INTERRUPTED, UNAVAILABLE},
    output::Output,
    time, typed,
};
use tokio_util::sync::CancellationToken;

use self::{mapping::MappingArgs, view::View};
use super::{feed::until_forced_to_end, target::TargetArgs};

/// The time for the rows that are under way after a signal. Kubernetes kills a process after 30 seconds by default.
const GRACE: Duration = Duration::from_secs(25);
/// The time between two listings. A storage service charges for each.
const DIRECTORY_EVERY_MS: u64 = 1_000;
const BUCKET_EVERY_MS: u64 = 10_000;

const HELP: &str = "\
Examples:
  andante ingest plays.jsonl.gz
  kcat -C -u -b kafka.example:9092 -t plays | andante ingest -
  andante ingest /var/log/plays --state ingest-state --mapping plays.json
  andante ingest s3://music/plays --state ingest-state --once --token-field promo.token --as last-stream
  andante ingest fraud.parquet --as reversal --reason \"streaming farm\"

Exit codes:
  0  Every row has its result, or a continuous run was stopped.
  2  An option is invalid, a pipe is cut off, or nothing in the log fits the mapping.
  4  The cluster or the storage service refused a request, or the state is in use or belongs to another source.
  5  An outage lasted longer than --give-up-after. The next run continues.
  8  The log was read to its end, and some rows or files are in the file of rejects.";

/// Options of `andante ingest`.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP, mut_arg("target", |source| {
    source.value_name("SOURCE").help(
        "The log: a file, `-` for standard input, a directory, s3://BUCKET/PREFIX or gs://BUCKET/PREFIX (required)"
    )
}))]
pub(crate) struct Args {
    #[command(flatten)]
    source: TargetArgs,
    /// The directory in which the progress is kept. Required for a directory or a bucket. Each source needs its own.
    #[arg(long, value_name = "DIR", value_parser = typed::directory())]
    state: Option<PathBuf>,
    /// The file to which rejected rows are appended, as JSON lines. The default is rejects.jsonl in the directory of
    /// --state, or else andante-rejects.jsonl.
    #[arg(long, value_name = "FILE")]
    rejects: Option<PathBuf>,
    /// Read the files that a directory or a bucket has now, and exit.
    #[arg(long)]
    once: bool,
    /// Read only the files whose names match this pattern, such as 'plays-*.gz'. You can give several.
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    name: Vec<String>,
    /// How often to look for new rows. The default is 1s for a directory, and 10s for a bucket.
    #[arg(long, value_name = "DURATION", value_parser = time::life, conflicts_with = "once")]
    every: Option<u64>,
    /// How long a file in a directory must stay unchanged before a last row without a line end is read, or a file
    /// that is cut off is rejected.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = time::duration)]
    complete_after: u64,
    /// Exit if an outage lasts this long. Without this option, the command waits until the outage is over.
    #[arg(long, value_name = "DURATION", value_parser = time::duration)]
    give_up_after: Option<u64>,
    /// Serve Prometheus metrics on this address, such as 127.0.0.1:7403.
    #[arg(long, value_name = "ADDR")]
    metrics: Option<SocketAddr>,
    #[command(flatten)]
    mapping: MappingArgs,
    #[command(flatten)]
    pub(crate) common: Common,
}

fn pattern(typed: &str) -> Result<String, &'static str> {
    if typed.is_empty() || typed.contains(['/', '?', '[', '{']) {
        return Err("a pattern matches the name of a file without its folder, and only * has a special meaning");
    }
    Ok(typed.to_owned())
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let Args { source, state, rejects, once, name, every, complete_after, give_up_after, metrics, mapping, common } =
        args;
    let mapping = mapping.mapping()?;
    let client = common.client()?;
    let output = Output::new(common.json);
    let is_bucket = source.target.contains("://");
    let every_ms = every.unwrap_or(if is_bucket { BUCKET_EVERY_MS } else { DIRECTORY_EVERY_MS });
    let scan = ScanOptions {
        every: (!once).then(|| Duration::from_millis(every_ms)),
        complete_after: Duration::from_millis(complete_after),
        patterns: name,
    };
    let source = open(source, scan, output).await?;
    let has_end = match &source {
        Source::Files(..) if state.is_none() => {
            return Err(
                Failure::usage("a directory or a bucket needs --state DIR, which remembers the progress").into()
            );
        }
        Source::Files(..) => once,
        Source::File(_) => true,
        Source::Pipe(..) => false,
    };
    let rejects = rejects.or_else(|| Some(state.as_ref()?.join("rejects.jsonl")));
    let rejects = rejects.unwrap_or_else(|| "andante-rejects.jsonl".into());
    let outage_timeout = give_up_after.map(Duration::from_millis);
    let view = View::new(output, rejects.clone());
    let monitor = view.monitor();
    let stop = CancellationToken::new();
    let _metrics = match metrics {
        Some(address) => Some(metrics::serve(address, monitor.clone(), output).await?),
        None => None,
    };
    let options = IngestOptions { mapping, state, rejects, outage_timeout };
    let unfinished = "stopped before the last rows had their results. The next run repeats the rows of files";
    let ended = tokio::select! {
        biased;
        () = until_forced_to_end(&stop, GRACE) => Err(Failure::new(UNAVAILABLE, unfinished)),
        ended = ingest(client, source, options, monitor.clone(), stop.clone()) => ended.map_err(Failure::from),
        never = view.show_progress(&monitor, has_end, &stop) => match never {},
    };
    let counts = monitor.counts();
    view.finish(&counts, monitor.files().filter(|_| has_end), ended.is_ok())?;
    ended?;
    Ok(ExitCode::from(match stop.is_cancelled() {
        true if has_end => INTERRUPTED,
        false if counts.rejects() > 0 => PARTLY_DONE,
        _ => 0,
    }))
}

async fn open(source: TargetArgs, scan: ScanOptions, output: Output) -> anyhow::Result<Source> {
    if source.is_directory_with_bucket_options() {
        let text =
            "--endpoint, --region, --addressing and --credentials are for a bucket, which begins with s3:// or gs://";
        return Err(Failure::usage(text).into());
    }
    let name = source.target.clone();
    if name.contains("://") || Path::new(&name).is_dir() {
        return Ok(Source::Files(source.target()?, scan));
    }
    if !scan.patterns.is_empty() {
        return Err(Failure::usage("--name is for a directory or a bucket").into());
    }
    if name == "-" {
        if io::stdin().is_terminal() {
            output.note("Reading from the terminal. Ctrl-D ends the log.");
        }
        return Ok(Source::Pipe("standard input".to_owned(), Box::new(io::stdin())));
    }
    if Path::new(&name).is_file() {
        return Ok(Source::File(name.into()));
    }
    // Opening a named pipe waits for its writer.
    let path = name.clone();
    let unreadable = |error| Failure::other(format!("{name} can't be read: {error}"));
    let pipe = tokio::task::spawn_blocking(move || File::open(path)).await?.map_err(unreadable)?;
    Ok(Source::Pipe(name, Box::new(pipe)))
}
