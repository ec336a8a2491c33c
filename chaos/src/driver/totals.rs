//! The totals of many runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use serde::Serialize;

use super::{
    case::Case,
    cpu::Spent,
    failure::{FAILED, NO_VERDICT},
    output::table,
    player::Source,
    story,
};
use crate::{
    coverage, faults, markers,
    report::{FaultCount, Report},
};

/// One run in this many may have a history that is too hard to check: an unchecked history proves nothing.
const RUNS_PER_UNDECIDED: u64 = 20;
/// Runs that are listed one by one; more are only counted. Scripts receive all of them.
const LINES_MAX: usize = 20;

/// Sums over runs.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Totals {
    /// Runs with a verdict.
    pub(super) run: u64,
    pub(super) held: u64,
    /// Seeds that held, with enough time under faults, settles and kinds of faults to prove something.
    pub(super) counting: u64,
    /// Why the other seeds that held don't count.
    pub(super) not_counting: Vec<Note>,
    /// The situations that plans expected and did not produce.
    pub(super) missed: Vec<Note>,
    pub(super) violations: Vec<Broken>,
    /// Runs without a verdict.
    pub(super) harness_failures: Vec<Note>,
    pub(super) simulated_ms: u64,
    pub(super) faults_ms: u64,
    pub(super) settles: u64,
    pub(super) faults: BTreeMap<String, FaultCount>,
    /// How often each situation came up.
    pub(super) markers: BTreeMap<String, u64>,
    /// In how many runs each situation came up.
    pub(super) runs_by_marker: BTreeMap<String, u64>,
    /// The RPCs of which a call succeeded.
    pub(super) rpcs: BTreeSet<String>,
    /// What happened in the latest run.
    #[serde(skip)]
    pub(super) story: Vec<String>,
    /// How often the chosen mutant's line ran.
    pub(super) mutant_hits: Option<u64>,
}

/// A remark about one run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Note {
    /// The name of the run.
    pub(super) run: String,
    pub(super) why: String,
}

/// A run that broke a promise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Broken {
    /// The name of the run.
    pub(super) run: String,
    pub(super) seed: u64,
    pub(super) oracle: String,
    pub(super) what: String,
    pub(super) at_ms: u64,
    pub(super) folder: PathBuf,
    /// The shell command that repeats the run.
    pub(super) command: String,
}

/// What a sweep needs for success, besides that all promises hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Needs {
    /// Every marked situation came up.
    pub(super) markers: bool,
    /// Every kind of fault had a visible effect, and every required RPC succeeded.
    pub(super) faults: bool,
    /// At least this many seeds count.
    pub(super) counting: u64,
}

impl Totals {
    pub(super) fn add(&mut self, source: &Source, report: &Report) {
        self.run += 1;
        self.simulated_ms += report.simulated_ms;
        self.faults_ms += report.faults_ms;
        self.settles += report.settles;
        for (fault, count) in &report.faults {
            let sum = self.faults.entry(fault.clone()).or_default();
            sum.begun += count.begun;
            sum.seen += count.seen;
        }
        for (marker, count) in &report.markers {
            *self.markers.entry(marker.clone()).or_default() += count;
            *self.runs_by_marker.entry(marker.clone()).or_default() += u64::from(*count > 0);
        }
        self.rpcs.extend(report.rpcs.iter().cloned());
        self.story = story::lines(report);
        if let Some(hits) = report.mutant_hits {
            *self.mutant_hits.get_or_insert(0) += hits;
        }
        if report.violation.is_some() {
            return;
        }
        self.held += 1;
        self.missed.extend(report.missed().into_iter().map(|why| Note { run: source.name(), why }));
        // A plan from a file is as short as its purpose allows, so only seeds have to count.
        if matches!(source, Source::Seed(_)) {
            match report.falls_short() {
                None => self.counting += 1,
                Some(why) => self.not_counting.push(Note { run: source.name(), why }),
            }
        }
    }

    pub(super) fn add_case(&mut self, run: String, case: &Case) {
        let violation = case.violation.clone();
        self.violations.push(Broken {
            run,
            seed: case.seed,
            oracle: violation.oracle,
            what: violation.what,
            at_ms: violation.at_ms,
            folder: case.folder.clone(),
            command: case.command.clone(),
        });
    }

    /// Situations that never came up.
    pub(super) fn never_seen(&self) -> BTreeSet<&'static str> {
        let came_up = |name: &str| self.markers.get(name).is_some_and(|count| *count > 0);
        markers::ALL.iter().map(|(name, _)| *name).filter(|name| !came_up(name)).collect()
    }

    /// One sentence for each problem, and the exit code; none and 0: success.
    pub(super) fn verdict(&self, needs: Needs) -> (Vec<String>, u8) {
        let mut wrong = Vec::new();
        if !self.violations.is_empty() {
            let runs: Vec<_> = self.violations.iter().map(|broken| broken.run.as_str()).collect();
            wrong.push(format!("a promise was broken by {}", runs.join(", ")));
        }
        wrong.extend(self.missed.iter().map(|Note { run, why }| format!("{run} did not produce {why}")));
        let never = self.never_seen();
        if needs.markers && !never.is_empty() {
            wrong.push(format!("never seen: {}", never.into_iter().collect::<Vec<_>>().join(", ")));
        }
        let had_effect = |kind: &str| self.faults.get(kind).is_some_and(|count| count.seen > 0);
        let unmet: Vec<_> = faults::kinds().map(|kind| kind.name()).filter(|kind| !had_effect(kind)).collect();
        if needs.faults && !unmet.is_empty() {
            wrong.push(format!("these faults never had an effect: {}", unmet.join(", ")));
        }
        if needs.faults {
            wrong.extend(coverage::gaps(&self.rpcs));
        }
        let undecided = self.markers.get("history-not-decided").copied().unwrap_or_default();
        if needs.markers && undecided > self.run / RUNS_PER_UNDECIDED {
            wrong.push(format!("{undecided} histories were too hard to check"));
        }
        if self.counting < needs.counting {
            wrong.push(format!("{} seeds count, {} are needed", self.counting, needs.counting));
        }
        // A broken promise is certain. Everything else may be caused by the runs without a verdict.
        let mut exit = if wrong.is_empty() { 0 } else { FAILED };
        if !self.harness_failures.is_empty() {
            wrong.push(format!("{} runs have no verdict", self.harness_failures.len()));
            if self.violations.is_empty() {
                exit = NO_VERDICT;
            }
        }
        (wrong, exit)
    }
}

/// A sweep's result, for scripts.
#[derive(Debug, Serialize)]
pub(super) struct Summary<'a> {
    /// The seeds that were played.
    pub(super) seeds: String,
    #[serde(flatten)]
    pub(super) totals: &'a Totals,
    pub(super) never_seen: BTreeSet<&'static str>,
    pub(super) wall_s: f64,
    /// Processor time of the runs.
    pub(super) core_s: f64,
    /// How it was measured.
    pub(super) core_s_from: &'static str,
    pub(super) simulated_s_per_core_s: f64,
    pub(super) wrong: Vec<String>,
    pub(super) exit_code: u8,
}

impl<'a> Summary<'a> {
    pub(super) fn new(seeds: String, totals: &'a Totals, spent: Spent, jobs: usize, needs: Needs) -> Self {
        let wall_s = spent.wall.as_secs_f64();
        let (core_s, core_s_from) = match spent.children_s {
            Some(seconds) => (seconds, "processor time"),
            None => (wall_s * jobs as f64, "time times jobs"),
        };
        let simulated_s = totals.simulated_ms as f64 / 1e3;
        let simulated_s_per_core_s = if core_s > 0.0 { simulated_s / core_s } else { 0.0 };
        let (wrong, exit_code) = totals.verdict(needs);
        let never_seen = totals.never_seen();
        Self { seeds, totals, never_seen, wall_s, core_s, core_s_from, simulated_s_per_core_s, wrong, exit_code }
    }

    /// As text for people.
    pub(super) fn text(&self, with_situations: bool) -> String {
        let totals = self.totals;
        let mut faults = table(["fault", "begun", "with effect"]);
        for (fault, FaultCount { begun, seen }) in &totals.faults {
            faults.add_row([fault.clone(), begun.to_string(), seen.to_string()]);
        }
        let mut situations = table(["situation", "times", "runs", ""]);
        let others = markers::OTHERS.iter().filter(|(name, _)| totals.markers.contains_key(*name));
        for (name, means) in markers::ALL.iter().chain(others) {
            let [count, runs] = [&totals.markers, &totals.runs_by_marker].map(|by| by.get(*name).copied().unwrap_or(0));
            let count = if count == 0 { "never".to_owned() } else { count.to_string() };
            situations.add_row([*name, &count, &runs.to_string(), means]);
        }
        let mut lines = if totals.run <= 1 { totals.story.clone() } else { vec![faults.trim_fmt()] };
        lines.push(String::new());
        if with_situations {
            lines.extend([situations.trim_fmt(), String::new()]);
        }
        lines.extend(listed("does not count", &totals.not_counting));
        lines.extend(listed("has no verdict", &totals.harness_failures));
        lines.extend(totals.violations.iter().map(|broken| {
            let Broken { run, oracle, what, folder, .. } = broken;
            format!("{run} broke {oracle}: {what} (see {})", folder.display())
        }));
        lines.push(format!("seeds      {}", self.seeds));
        let Totals { run, held, counting, .. } = totals;
        lines.push(format!("runs       {run}, of which {held} held, of which {counting} count"));
        lines.push(format!(
            "simulated  {:.0} s, of which {:.0} s under faults; {:.1} s per core-second ({} of {:.0} s)",
            totals.simulated_ms as f64 / 1e3,
            totals.faults_ms as f64 / 1e3,
            self.simulated_s_per_core_s,
            self.core_s_from,
            self.core_s,
        ));
        lines.push(format!("billings   {} acknowledged", totals.settles));
        lines.push(format!("calls      {} different RPCs", totals.rpcs.len()));
        if let Some(hits) = totals.mutant_hits {
            lines.push(format!("mutant     its line ran {hits} times"));
        }
        let verdict = if self.wrong.is_empty() { "all held".to_owned() } else { self.wrong.join("; ") };
        lines.push(format!("verdict    {verdict}"));
        lines.join("\n")
    }
}

fn listed(what: &str, notes: &[Note]) -> Vec<String> {
    let line = |note: &Note| format!("{} {what}: {}", note.run, note.why);
    let mut lines: Vec<_> = notes.iter().take(LINES_MAX).map(line).collect();
    if notes.len() > LINES_MAX {
        lines.push(format!("and {} more", notes.len() - LINES_MAX));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_fails_if_too_many_histories_are_unchecked() {
        let markers = markers::ALL.iter().map(|(name, _)| ((*name).to_owned(), 1)).collect();
        let mut totals = Totals { run: 40, markers, ..Default::default() };
        let needs = Needs { markers: true, ..Needs::default() };
        for (undecided, exit) in [(2, 0), (3, FAILED)] {
            totals.markers.insert("history-not-decided".to_owned(), undecided);
            assert_eq!(totals.verdict(needs).1, exit, "{undecided}");
        }
    }
}
