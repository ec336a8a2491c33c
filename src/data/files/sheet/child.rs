//! Reads a workbook in a child process with limits on its memory, its time and its output.
//!
//! The library that reads workbooks trusts the numbers in a file. It allocates room for as many strings as the file
//! states, for example, and a failed allocation ends the process. The program therefore starts itself again with
//! [`ARGUMENT`]. The child's standard input has a [`Request`] in one line of JSON, followed by the workbook. Its
//! standard output has an [`Answer`] in one line of JSON, followed by the table.

use std::{
    env,
    io::{self, BufRead as _, ErrorKind, Read as _, Write as _},
    net::Shutdown,
    os::{
        fd::OwnedFd,
        unix::{
            net::UnixStream,
            process::{CommandExt as _, ExitStatusExt as _, parent_id},
        },
    },
    panic::catch_unwind,
    process::{self, Child, Command, ExitCode, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};

use super::{Choice, Sheet, Traits, workbook};

/// The only argument of the child.
const ARGUMENT: &str = "--read-workbook";
/// The child's whole environment. By default the program's allocator reserves 1 GiB before `main` begins, and a limit
/// that is set later would not apply to allocations from that reserve.
const ENVIRONMENT: [(&str, &str); 1] = [("MIMALLOC_ARENA_RESERVE", "0")];
/// How often the parent checks the deadline, and whether its caller still waits.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A note or an error is cut after this many characters. It may quote names of any length from the file.
const MESSAGE_CHARS_MAX: usize = 2_000;
/// The longest [`Answer`] without its traits, which count as a part of the table. JSON needs up to six bytes for a character.
const ANSWER_BYTES_MAX: u64 = 8 * MESSAGE_CHARS_MAX as u64;
const SAVE_AGAIN: &str = "Open it in a spreadsheet program and save it again, or save the sheet as \"CSV UTF-8\"";

/// What reading one workbook may take.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Limits {
    /// The size of the resulting table with its traits.
    pub(super) text_bytes: u64,
    /// The size of the workbook's unpacked parts.
    pub(super) unpacked_bytes: u64,
    pub(super) memory_mib: u64,
    pub(super) cpu_s: u64,
    /// This is longer than `cpu_s`, because the machine may be busy.
    pub(super) wall_s: u64,
}

#[derive(Serialize, Deserialize)]
struct Request {
    parent_id: u32,
    limits: Limits,
    choice: Choice,
}

/// The sheet's note and traits, or why the workbook is refused.
type Answer = Result<(Option<String>, Traits), String>;

/// Why the child gave no sheet.
#[derive(Debug)]
pub(super) enum ChildError {
    /// The workbook is damaged or exceeds a limit. The text says what to do.
    Refused(String),
    /// The child could not be started or was stopped. The workbook may be fine.
    Failed(io::Error),
}

impl From<io::Error> for ChildError {
    fn from(error: io::Error) -> Self {
        Self::Failed(io::Error::other(format!("the process that reads workbooks failed: {error}")))
    }
}

/// Reads a sheet in a child process. The child is killed as soon as `is_cancelled` returns true.
pub(super) fn read(
    bytes: &[u8],
    choice: &Choice,
    limits: Limits,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Sheet, ChildError> {
    // This link leads to the running program even after an upgrade has replaced its file.
    let program = if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { env::current_exe()? };
    let mut command = Command::new(program);
    command.arg0("andante").arg(ARGUMENT);
    let request = Request { parent_id: process::id(), limits, choice: choice.clone() };
    run(command, &request, bytes, is_cancelled)
}

/// A child that is killed when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn run(
    mut command: Command,
    request: &Request,
    bytes: &[u8],
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Sheet, ChildError> {
    // Unlike a pipe, a socket has timeouts.
    let (socket, childs_end) = UnixStream::pair()?;
    socket.set_read_timeout(Some(CHECK_INTERVAL)).and(socket.set_write_timeout(Some(CHECK_INTERVAL)))?;
    let childs_end = OwnedFd::from(childs_end);
    command.env_clear().envs(ENVIRONMENT).stdin(childs_end.try_clone()?).stdout(childs_end).stderr(Stdio::null());
    let mut child = Running(command.spawn()?);
    // The output ends only when no copy of the child's end is open.
    drop(command);

    let limits = request.limits;
    let deadline = Instant::now() + Duration::from_secs(limits.wall_s);
    let check = || match () {
        () if is_cancelled() => Err(io::Error::other("it was cancelled").into()),
        () if Instant::now() >= deadline => Err(exceeds(&format!("{} seconds", limits.wall_s))),
        () => Ok(()),
    };
    send(&socket, &line(request)?, &check)?;
    send(&socket, bytes, &check)?;
    // This fails on some systems if the child has ended.
    let _ = socket.shutdown(Shutdown::Write);
    let output = receive(&socket, limits.text_bytes.saturating_add(ANSWER_BYTES_MAX), &check)?;
    match child.0.wait()? {
        status if status.success() => sheet_of(output),
        status => Err(error_of(status, limits)),
    }
}

fn line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok((serde_json::to_string(value)? + "\n").into_bytes())
}

/// Writes the bytes, unless the child has ended. Its exit status then gives the reason.
fn send(
    mut socket: &UnixStream,
    mut bytes: &[u8],
    check: &dyn Fn() -> Result<(), ChildError>,
) -> Result<(), ChildError> {
    while !bytes.is_empty() {
        check()?;
        match socket.write(bytes) {
            Ok(written) => bytes = &bytes[written..],
            Err(error) if is_retried(&error) => {}
            Err(error) if is_closed(&error) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Reads until the child ends.
fn receive(
    mut socket: &UnixStream,
    bytes_max: u64,
    check: &dyn Fn() -> Result<(), ChildError>,
) -> Result<Vec<u8>, ChildError> {
    let mut output = Vec::new();
    let mut buffer = vec![0; 64 << 10];
    while output.len() as u64 <= bytes_max {
        check()?;
        match socket.read(&mut buffer) {
            Ok(0) => return Ok(output),
            Ok(read) => output.extend_from_slice(&buffer[..read]),
            Err(error) if is_retried(&error) => {}
            Err(error) if is_closed(&error) => return Ok(output),
            Err(error) => return Err(error.into()),
        }
    }
    Err(io::Error::other(format!("it wrote more than {bytes_max} bytes")).into())
}

fn is_retried(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset)
}

fn sheet_of(mut output: Vec<u8>) -> Result<Sheet, ChildError> {
    let answer_bytes = output.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let answer: Answer = serde_json::from_slice(&output[..answer_bytes]).map_err(io::Error::from)?;
    let (note, traits) = answer.map_err(ChildError::Refused)?;
    output.drain(..answer_bytes);
    Ok(Sheet { text: String::from_utf8(output).map_err(io::Error::other)?, note, traits })
}

fn error_of(status: ExitStatus, limits: Limits) -> ChildError {
    match status.signal().and_then(Signal::from_named_raw) {
        // Rust aborts when the heap or the stack is exhausted.
        Some(Signal::ABORT) => exceeds(&format!("{} MiB of memory", limits.memory_mib)),
        Some(Signal::XCPU) => exceeds(&format!("{} seconds of CPU time", limits.cpu_s)),
        _ => io::Error::other(format!("it ended with {status}")).into(),
    }
}

fn exceeds(limit: &str) -> ChildError {
    ChildError::Refused(format!(
        "reading the workbook takes more than {limit}, so it is damaged or too large. {SAVE_AGAIN}"
    ))
}

/// If this process was started to read a workbook, reads it and returns the exit code. A program that reads workbooks
/// must call this first in its `main`.
pub fn run_if_child() -> Option<ExitCode> {
    env::args_os().skip(1).eq([ARGUMENT]).then(|| serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
}

fn serve() -> io::Result<()> {
    let mut input = io::stdin().lock();
    let mut first_line = String::new();
    let mut bytes = Vec::new();
    input.read_line(&mut first_line)?;
    let request: Request = serde_json::from_str(&first_line)?;
    restrict(&request)?;
    input.read_to_end(&mut bytes)?;

    let Request { limits, choice, .. } = request;
    let read = || workbook::read(&bytes, limits.text_bytes, limits.unpacked_bytes, &choice);
    let cut = |message: String| message.chars().take(MESSAGE_CHARS_MAX).collect();
    let (answer, text): (Answer, String) = match catch_unwind(read) {
        Ok(Ok(Sheet { text, note, traits })) => (Ok((note.map(cut), traits)), text),
        Ok(Err(why)) => (Err(cut(why)), String::new()),
        Err(_) => (Err(format!("the workbook is damaged. {SAVE_AGAIN}")), String::new()),
    };
    let mut output = io::stdout().lock();
    output.write_all(&line(&answer)?)?;
    output.write_all(text.as_bytes())?;
    output.flush()
}

/// Applies the limits to this process, and ties its life to that of its parent.
fn restrict(request: &Request) -> io::Result<()> {
    let lower = |resource, soft: u64, hard: u64| {
        let inherited = getrlimit(resource);
        let lowest = |limit: u64, inherited: Option<u64>| Some(limit.min(inherited.unwrap_or(limit)));
        let current = lowest(soft, inherited.current);
        let maximum = lowest(hard, inherited.maximum);
        setrlimit(resource, Rlimit { current, maximum })
    };
    let Limits { memory_mib, cpu_s, .. } = request.limits;
    lower(Resource::Core, 0, 0)?;
    // The soft limit sends SIGXCPU, by which the parent knows the cause. The hard limit sends SIGKILL.
    lower(Resource::Cpu, cpu_s, cpu_s + 1)?;
    // Unlike the limit of the address space, this one does not count the program's code. Only Linux applies it to
    // mapped memory.
    if cfg!(target_os = "linux") {
        lower(Resource::Data, memory_mib << 20, memory_mib << 20)?;
    }
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{DumpableBehavior, set_dumpable_behavior, set_parent_process_death_signal};

        // If memory runs out all the same, the kernel should kill this process and not its parent.
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
        // The limit on core files does not apply where the system pipes them to a program.
        set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
        set_parent_process_death_signal(Some(Signal::KILL))?;
    }
    if parent_id() == request.parent_id { Ok(()) } else { Err(io::Error::other("the parent has already ended")) }
}

/// A shell stands in for the child here. The tests of the program cover the real one.
#[cfg(test)]
mod tests {
    use rustix::process::{Pid, test_kill_process};

    use super::*;

    const LIMITS: Limits = Limits { text_bytes: 1_000, unpacked_bytes: 8_000, memory_mib: 64, cpu_s: 5, wall_s: 600 };

    /// The input is larger than a socket's buffer.
    fn read_with(script: &str, limits: Limits, is_cancelled: &dyn Fn() -> bool) -> Result<Sheet, String> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!("ulimit -c 0; {script}")]).env("ANDANTE_TOKEN", "secret");
        let request = Request { parent_id: process::id(), limits, choice: Choice::default() };
        run(shell, &request, &vec![0; 4 << 20], is_cancelled).map_err(|error| match error {
            ChildError::Refused(why) => format!("refused: {why}"),
            ChildError::Failed(error) => format!("failed: {error}"),
        })
    }

    #[test]
    fn the_child_gets_the_whole_workbook_and_no_secret() {
        let script = r#"read request; echo '{"Ok": ["a note", []]}'; echo "$ANDANTE_TOKEN$CARGO,"$(wc -c)"#;
        let sheet = read_with(script, LIMITS, &|| false).expect("the child answers");
        assert_eq!((sheet.text.replace(' ', ""), sheet.note), (",4194304\n".to_owned(), Some("a note".to_owned())));
    }

    #[test]
    fn each_way_in_which_the_child_can_end_is_named() {
        for (script, expected) in [
            (r#"echo '{"Err": "it has no sheet"}'"#, "refused: it has no sheet"),
            ("kill -s ABRT $$", "refused: reading the workbook takes more than 64 MiB of memory"),
            ("kill -s XCPU $$", "refused: reading the workbook takes more than 5 seconds of CPU time"),
            (r#"echo '{"Ok": [null, []]}'; echo half; kill -s KILL $$"#, "failed: it ended with signal: 9"),
            ("exit 3", "failed: it ended with exit status: 3"),
            ("true", "failed: EOF while parsing"),
            ("cat > /dev/null; exec yes", "failed: it wrote more than 17000 bytes"),
        ] {
            let error = read_with(script, LIMITS, &|| false).expect_err(script);
            assert!(error.contains(expected), "{script}: {error}");
        }
    }

    #[test]
    fn a_child_that_hangs_is_killed_at_the_deadline() {
        let error = read_with("exec sleep 600", Limits { wall_s: 1, ..LIMITS }, &|| false).expect_err("it hangs");
        assert!(error.starts_with("refused: reading the workbook takes more than 1 seconds"), "{error}");
    }

    #[test]
    fn a_cancelled_child_is_gone_when_the_call_returns() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let script = format!("cat > /dev/null; echo $$ > '{}'; exec sleep 600", file.path().display());
        let pid = || Pid::from_raw(std::fs::read_to_string(&file).ok()?.strip_suffix('\n')?.parse().ok()?);
        let error = read_with(&script, LIMITS, &|| pid().is_some()).expect_err("it is cancelled");
        assert!(error.ends_with("it was cancelled"), "{error}");
        assert_eq!(test_kill_process(pid().expect("the child has started")), Err(rustix::io::Errno::SRCH));
    }
}
