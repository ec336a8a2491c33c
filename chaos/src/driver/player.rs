//! Plays one run of the simulation in a process of its own.

use std::{
    ffi::OsString,
    fmt,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use anyhow::Context as _;
use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    process::Command,
    time::timeout,
};

use super::failure::Failure;
use crate::report::Report;

/// The simulation's program, beside this one.
const PROGRAM: &str = "andante-chaos-sim";
/// Most bytes of a report. A real one has some tens of kilobytes.
const REPORT_BYTES_MAX: u64 = 256 << 20;
/// Bytes kept from the end of a run's standard error: a panic, its backtrace and what led there.
const STDERR_BYTES_KEPT: usize = 64 << 10;
/// Here files are in memory: the simulation's are small and many.
const MEMORY: &str = "/dev/shm";

/// How the simulation is started.
#[derive(Debug, Clone)]
pub(super) struct Player {
    pub(super) program: PathBuf,
    /// Runs at the same time.
    pub(super) jobs: usize,
    /// A run that takes longer is killed.
    pub(super) wall_max: Duration,
    /// Its standard error goes to that of this process, instead of into the error of a failed run.
    pub(super) inherits_stderr: bool,
}

/// What a run plays.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// The plan of a seed.
    Seed(u64),
    /// The short plan of a seed that has only this fault.
    Short(String, u64),
    /// A plan in a file.
    Plan(PathBuf),
    /// A plan in a file, with another seed than its own.
    Reseeded(PathBuf, u64),
}

impl Source {
    /// A name for folders and messages, such as `seed-7` or `plan-torn-writes`.
    pub(super) fn name(&self) -> String {
        let stem = |plan: &Path| plan.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        match self {
            Self::Seed(seed) => format!("seed-{seed}"),
            Self::Short(fault, seed) => format!("{fault}-seed-{seed}"),
            Self::Plan(plan) => format!("plan-{}", stem(plan)),
            Self::Reseeded(plan, seed) => format!("plan-{}-seed-{seed}", stem(plan)),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seed(seed) => write!(f, "{seed}"),
            Self::Short(fault, seed) => write!(f, "{seed} with only {fault}"),
            Self::Plan(plan) => write!(f, "{}", plan.display()),
            Self::Reseeded(plan, seed) => write!(f, "{} with seed {seed}", plan.display()),
        }
    }
}

impl serde::Serialize for Source {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// One run.
#[derive(Debug, Clone)]
pub(super) struct Run {
    pub(super) source: Source,
    pub(super) mutant: Option<String>,
    /// The timeline is printed for runs that hold, too.
    pub(super) timeline: bool,
}

/// A run with a verdict.
#[derive(Debug, Clone)]
pub(super) struct Played {
    pub(super) report: Report,
    /// The report as it was printed.
    pub(super) line: String,
}

/// A run without a verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RunError {
    /// The simulation rejected the plan, the mutant or the command line: nothing was played.
    pub(super) is_usage_error: bool,
    /// What happened.
    pub(super) what: String,
    /// The end of its standard error.
    pub(super) stderr: String,
}

impl From<RunError> for Failure {
    fn from(error: RunError) -> Self {
        let RunError { is_usage_error, what, stderr } = error;
        let message = if stderr.is_empty() { what } else { format!("{what}\n{}", stderr.trim_end()) };
        if is_usage_error { Self::usage(message) } else { Self::no_verdict(message) }
    }
}

/// How a process ended.
struct Ended {
    status: ExitStatus,
    stdout: String,
    stderr: String,
}

/// The default path of the simulation's program.
pub(super) fn program_beside_this_one() -> Result<PathBuf, Failure> {
    let this = std::env::current_exe()
        .map_err(|error| Failure::no_verdict(format!("the path of this program is unknown: {error}")))?;
    let program = this.with_file_name(PROGRAM);
    if program.is_file() {
        return Ok(program);
    }
    let missing = program.display();
    Err(Failure::usage(format!("{missing} is missing; build it with: cargo build --profile checked -p andante-chaos")))
}

impl Player {
    /// Plays it to its end.
    ///
    /// # Errors
    /// The run has no verdict.
    pub(super) async fn play(&self, run: &Run) -> Result<Played, RunError> {
        let mut args: Vec<OsString> = match &run.source {
            Source::Seed(seed) => vec!["--seed".into(), seed.to_string().into()],
            Source::Short(fault, seed) => {
                vec!["--fault".into(), fault.into(), "--seed".into(), seed.to_string().into()]
            }
            Source::Plan(plan) => vec!["--plan".into(), plan.into()],
            Source::Reseeded(plan, seed) => {
                vec!["--plan".into(), plan.into(), "--seed".into(), seed.to_string().into()]
            }
        };
        if let Some(mutant) = &run.mutant {
            args.extend(["--mutant".into(), mutant.into()]);
        }
        if run.timeline {
            args.push("--timeline".into());
        }
        let Ended { status, stdout, stderr } = self.start(&args).await?;
        let run_error = |is_usage_error, what: String| RunError { is_usage_error, what, stderr: stderr.clone() };
        match status.code() {
            Some(0 | 1) => {}
            Some(2) => {
                return Err(run_error(
                    true,
                    "the simulation rejected the plan, the mutant or the command line".to_owned(),
                ));
            }
            _ => return Err(run_error(false, format!("the simulation broke ({status})"))),
        }
        let line = stdout.trim_end();
        let report: Report = serde_json::from_str(line).map_err(|error| {
            run_error(false, format!("the simulation printed no report that this build of the driver reads: {error}"))
        })?;
        if report.violation.is_some() != (status.code() == Some(1)) {
            return Err(run_error(false, format!("the simulation's report contradicts its exit ({status})")));
        }
        Ok(Played { report, line: line.to_owned() })
    }

    /// Runs the simulation's program with a flag that prints JSON instead of playing.
    ///
    /// # Errors
    /// It fails, or prints something else.
    pub(super) async fn query<T: serde::de::DeserializeOwned>(&self, flag: &str) -> anyhow::Result<T> {
        let Ended { status, stdout, stderr } = self.start(&[flag.into()]).await.map_err(Failure::from)?;
        if !status.success() {
            return Err(Failure::no_verdict(format!("{PROGRAM} {flag}: {status}\n{stderr}")).into());
        }
        serde_json::from_str(&stdout).with_context(|| format!("{PROGRAM} {flag} printed no valid JSON"))
    }

    /// Runs the program to its end or to its limit. Dropped before, it is killed.
    async fn start(&self, args: &[OsString]) -> Result<Ended, RunError> {
        let failed = |what: String| RunError { is_usage_error: false, what, stderr: String::new() };
        // Before the child, so that the folder is removed after the child has ended.
        let scratch = scratch().map_err(|error| failed(format!("no temporary folder for the simulation: {error}")))?;
        let mut child = Command::new(&self.program)
            .args(args)
            .env("TMPDIR", scratch.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(if self.inherits_stderr { Stdio::inherit() } else { Stdio::piped() })
            // A key that interrupts goes to this program, which ends its children.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| failed(format!("{} can't be started: {error}", self.program.display())))?;
        let mut stdout = Vec::new();
        let mut stderr = Vec::new();
        let stdout_pipe = child.stdout.take();
        let stderr_pipe = child.stderr.take();
        let end = async {
            let (status, (), ()) =
                tokio::try_join!(child.wait(), all(stdout_pipe, &mut stdout), tail(stderr_pipe, &mut stderr))?;
            Ok::<_, std::io::Error>(status)
        };
        let ended = timeout(self.wall_max, end).await;
        let stderr = String::from_utf8_lossy(&stderr).into_owned();
        match ended {
            Ok(Ok(status)) => Ok(Ended { status, stdout: String::from_utf8_lossy(&stdout).into_owned(), stderr }),
            Ok(Err(error)) => {
                Err(RunError { stderr, ..failed(format!("the simulation's output can't be read: {error}")) })
            }
            Err(_) => {
                // If it can't be killed, it has ended.
                let _ = child.kill().await;
                Err(RunError { stderr, ..failed(format!("hang: no end after {} s", self.wall_max.as_secs())) })
            }
        }
    }
}

fn scratch() -> std::io::Result<TempDir> {
    let builder = || {
        let mut builder = tempfile::Builder::new();
        builder.prefix("andante-chaos-");
        builder
    };
    if Path::new(MEMORY).is_dir() {
        builder().tempdir_in(MEMORY).or_else(|_| builder().tempdir())
    } else {
        builder().tempdir()
    }
}

/// Reads to the end; too much is an error.
async fn all(source: Option<impl AsyncRead + Unpin>, into: &mut Vec<u8>) -> std::io::Result<()> {
    let Some(source) = source else { return Ok(()) };
    let mut source = source.take(REPORT_BYTES_MAX);
    source.read_to_end(into).await?;
    if source.limit() == 0 { Err(std::io::Error::other("its report is too large")) } else { Ok(()) }
}

/// Reads to the end and keeps the last of it.
async fn tail(source: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) -> std::io::Result<()> {
    let Some(mut source) = source else { return Ok(()) };
    let mut chunk = [0; 4 << 10];
    loop {
        let read = source.read(&mut chunk).await?;
        if read == 0 {
            return Ok(());
        }
        kept.extend_from_slice(&chunk[..read]);
        kept.drain(..kept.len().saturating_sub(STDERR_BYTES_KEPT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_end_of_a_long_standard_error_is_kept() {
        let mut output = vec![b'a'; 3 * STDERR_BYTES_KEPT];
        output.extend_from_slice(b"panicked");
        let mut kept = Vec::new();
        tail(Some(&output[..]), &mut kept).await.unwrap();
        assert_eq!(kept.len(), STDERR_BYTES_KEPT);
        assert!(kept.ends_with(b"aapanicked"));
    }
}
