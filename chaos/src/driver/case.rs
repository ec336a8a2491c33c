//! Files that describe a broken promise, so that its run can be repeated.

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::Serialize;

use crate::report::{Report, Violation};

/// The lines from the end of the timeline that the JSON output has. The file has all of them.
const LINES_PRINTED: usize = 40;

/// The printed summary of a broken promise.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Case {
    pub(super) seed: u64,
    pub(super) mutant: Option<String>,
    pub(super) violation: Violation,
    /// Where report.json, plan.json and timeline.txt are.
    pub(super) folder: PathBuf,
    /// The shell command that repeats the run.
    pub(super) command: String,
    /// The shell command that searches for a smaller plan that breaks the same promise.
    shrink: String,
    /// The end of the timeline.
    pub(super) timeline: Vec<String>,
}

/// Writes a report, its plan and its timeline into a folder. `None`: nothing is broken.
///
/// # Errors
/// A file can't be written.
pub(super) fn write(folder: &Path, report: &Report, mutant: Option<&str>) -> anyhow::Result<Option<Case>> {
    let Some(violation) = report.violation.clone() else { return Ok(None) };
    let plan = folder.join("plan.json");
    let files = [
        (folder.join("report.json"), serde_json::to_string_pretty(report)?),
        (plan.clone(), serde_json::to_string_pretty(&report.plan)?),
        (folder.join("timeline.txt"), report.timeline.join("\n")),
    ];
    fs::create_dir_all(folder).with_context(|| format!("{} can't be created", folder.display()))?;
    for (file, text) in files {
        fs::write(&file, text + "\n").with_context(|| format!("{} can't be written", file.display()))?;
    }
    Ok(Some(Case {
        seed: report.seed,
        mutant: mutant.map(str::to_owned),
        violation,
        folder: folder.to_owned(),
        command: command("replay", &plan, mutant),
        shrink: command("shrink", &plan, mutant),
        timeline: report.timeline[report.timeline.len().saturating_sub(LINES_PRINTED)..].to_vec(),
    }))
}

/// Writes the standard error of a run without a verdict. Returns the file.
///
/// # Errors
/// The file can't be written.
pub(super) fn write_stderr(folder: &Path, stderr: &str) -> anyhow::Result<PathBuf> {
    fs::create_dir_all(folder).with_context(|| format!("{} can't be created", folder.display()))?;
    let file = folder.join("stderr.txt");
    fs::write(&file, stderr).with_context(|| format!("{} can't be written", file.display()))?;
    Ok(file)
}

/// The folder for the case of the run with this name.
pub(super) fn folder(out: &Path, name: &str, mutant: Option<&str>, suffix: &str) -> PathBuf {
    let mutant = mutant.map(|mutant| format!("-{mutant}")).unwrap_or_default();
    out.join(format!("{name}{mutant}{suffix}"))
}

/// The shell command that builds the simulation and passes the plan to `verb`. It works at the repository's root.
fn command(verb: &str, plan: &Path, mutant: Option<&str>) -> String {
    let plan = quoted(plan);
    match mutant {
        Some(id) => format!("chaos/build-mutants && target/mutants/andante-chaos {verb} --plan {plan} --mutant {id}"),
        None => format!(
            "cargo build --profile checked -p andante-chaos && target/checked/andante-chaos {verb} --plan {plan}"
        ),
    }
}

/// Quotes a path for a shell.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-+".contains(c)) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

impl Case {
    /// As text for people.
    pub(super) fn text(&self) -> String {
        let Violation { oracle, what, at_ms } = &self.violation;
        let mut text = format!("seed      {}\n", self.seed);
        if let Some(mutant) = &self.mutant {
            let _ = writeln!(text, "mutant    {mutant}");
        }
        let _ = writeln!(text, "broken    {what}\noracle    {oracle}, at {:.3} s", *at_ms as f64 / 1e3);
        let _ = writeln!(text, "written   {}\nreplay    {}", self.folder.display(), self.command);
        let _ = write!(text, "shrink    {}", self.shrink);
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_builds_the_simulation_that_the_run_needs() {
        assert_eq!(
            command("replay", Path::new("chaos-failures/seed-7/plan.json"), None),
            "cargo build --profile checked -p andante-chaos && target/checked/andante-chaos replay --plan chaos-failures/seed-7/plan.json"
        );
        assert_eq!(
            command("shrink", Path::new("my plans/plan.json"), Some("SealIgnored")),
            "chaos/build-mutants && target/mutants/andante-chaos shrink --plan 'my plans/plan.json' --mutant SealIgnored"
        );
    }

    #[test]
    fn a_shell_reads_a_quoted_path_as_one_word() {
        assert_eq!(quoted(Path::new("a/b-1.json")), "a/b-1.json");
        assert_eq!(quoted(Path::new("it's")), r"'it'\''s'");
    }
}
