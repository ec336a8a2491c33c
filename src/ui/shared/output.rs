//! The only place that writes to standard output and standard error.

use std::{
    fmt::Display,
    fs::{File, Permissions},
    io::{self, IsTerminal as _, Read, Write},
    os::{fd::AsFd as _, unix::fs::PermissionsExt as _},
    process::ExitCode,
};

use serde::Serialize;

use super::{exit_code::REFUSED, failure::Failure, look::printable};

/// Clears a terminal and begins at its top, as other watching programs do.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Prints text for people, or JSON for scripts.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    json: bool,
}

impl Output {
    /// The output for scripts if `json` is set, and otherwise for people.
    pub fn new(json: bool) -> Self {
        Self { json }
    }

    /// Whether JSON is printed.
    pub fn is_json(self) -> bool {
        self.json
    }

    /// Whether a person can answer questions, which needs a terminal and output other than JSON.
    pub fn can_ask(self) -> bool {
        !self.json && io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// Asks a question on the terminal and returns the answer. Returns `None` if there is no terminal or the output is
    /// JSON.
    pub async fn ask(self, question: impl Display) -> anyhow::Result<Option<String>> {
        if !self.can_ask() {
            return Ok(None);
        }
        self.note(question);
        let mut answer = String::new();
        let answer = tokio::task::spawn_blocking(move || io::stdin().read_line(&mut answer).map(|_| answer)).await??;
        Ok(Some(answer.trim().to_owned()))
    }

    /// Asks a question whose answer is yes or no. See [`Output::ask`].
    pub async fn confirm(self, question: String) -> anyhow::Result<Option<bool>> {
        let answer = self.ask(format!("{question} [y/N]")).await?;
        Ok(answer.map(|answer| matches!(answer.to_lowercase().as_str(), "y" | "yes")))
    }

    /// States a danger in full sentences, and fails unless a person says yes. Without a terminal, it names `--yes`.
    pub async fn approve(self, danger: &str, question: &str) -> anyhow::Result<()> {
        let refusal = match self.confirm(format!("{danger}\n{question}")).await? {
            Some(true) => return Ok(()),
            Some(false) => "nothing was changed".to_owned(),
            None => format!("nothing was changed. {danger} To accept that, add --yes"),
        };
        Err(Failure::new(REFUSED, refusal).into())
    }

    /// Prints a result: as JSON on one line, or as text.
    pub fn result<T: Serialize>(self, value: &T, text: impl FnOnce(&T) -> String) -> anyhow::Result<()> {
        self.next(value, text)?;
        Ok(())
    }

    /// Prints one of many results. `false`: the reader has gone (`| head`), and nobody waits for the others.
    pub fn next<T: Serialize>(self, value: &T, text: impl FnOnce(&T) -> String) -> anyhow::Result<bool> {
        Self::line(&self.written(value, text)?)
    }

    /// Like [`Output::next`]; on a terminal the result takes the place of the previous one.
    pub fn again<T: Serialize>(self, value: &T, text: impl FnOnce(&T) -> String) -> anyhow::Result<bool> {
        let clear = if !self.json && io::stdout().is_terminal() { CLEAR } else { "" };
        Self::line(&format!("{clear}{}", self.written(value, text)?))
    }

    fn written<T: Serialize>(self, value: &T, text: impl FnOnce(&T) -> String) -> anyhow::Result<String> {
        let written = if self.json { serde_json::to_string(value)? } else { text(value) };
        Ok(printable(&written).into_owned())
    }

    /// Prints a line to standard output. A reader that has gone is no error: `false`.
    pub fn line(text: &str) -> anyhow::Result<bool> {
        let mut stdout = io::stdout().lock();
        is_read(writeln!(stdout, "{text}").and_then(|()| stdout.flush()))
    }

    /// Copies a file to standard output, as it is unless that is a terminal.
    pub fn copy(file: &mut impl Read) -> anyhow::Result<()> {
        let mut stdout = io::stdout().lock();
        let copied = if stdout.is_terminal() {
            let mut text = String::new();
            file.read_to_string(&mut text)?;
            stdout.write_all(printable(&text).as_bytes())
        } else {
            io::copy(file, &mut stdout).map(drop)
        };
        is_read(copied.and_then(|()| stdout.flush()))?;
        Ok(())
    }

    /// Takes away the access of other users if standard output is a file. Call it before printing secrets or listeners.
    pub fn make_private(self) {
        let Ok(file) = Self::file() else { return };
        let is_shared = file.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o077 != 0);
        // Only the owner of a file can change its mode.
        if is_shared && let Err(error) = file.set_permissions(Permissions::from_mode(0o600)) {
            self.note(format_args!("warning: other users can read the output file, whose mode cannot be set: {error}"));
        }
    }

    /// A second descriptor for standard output.
    pub fn file() -> io::Result<File> {
        Ok(File::from(io::stdout().as_fd().try_clone_to_owned()?))
    }

    /// Prints a note for people to standard error; nothing with `--json`.
    pub fn note(self, text: impl Display) {
        if !self.json {
            // An error could only be reported to where it occurred.
            let _ = writeln!(io::stderr().lock(), "{}", printable(&text.to_string()));
        }
    }

    /// Prints a failure to standard error and returns its exit code.
    pub fn failure(self, failure: &Failure) -> ExitCode {
        self.complain(failure);
        ExitCode::from(failure.exit)
    }

    /// Prints a failure that does not end the command to standard error. `false`: its reader has gone.
    pub fn complain(self, failure: &Failure) -> bool {
        let text = if self.json { failure.to_json().to_string() } else { format!("error: {failure}") };
        is_read(writeln!(io::stderr().lock(), "{}", printable(&text))).unwrap_or(true)
    }
}

/// Whether somebody reads what was written.
fn is_read(written: io::Result<()>) -> anyhow::Result<bool> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        written => {
            written?;
            Ok(true)
        }
    }
}
