//! Plays many seeds and collects their results.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use futures::StreamExt as _;

use super::{
    case,
    cpu::Stopwatch,
    failure::Failure,
    output::{Output, Progress},
    player::{Played, Player, Run, RunError, Source},
    queue::in_order,
    totals::{Needs, Note, Summary, Totals},
};

/// Plays runs until one breaks a promise, or all of them.
#[derive(Debug)]
pub(super) struct Sweep {
    player: Player,
    output: Output,
    /// The folder for the files of broken promises.
    out: PathBuf,
    mutant: Option<String>,
    /// Whether the sweep ends at the first broken promise or run without a verdict.
    stops_at_failure: bool,
    totals: Totals,
    stopwatch: Stopwatch,
}

impl Sweep {
    pub(super) fn new(
        player: Player,
        output: Output,
        out: PathBuf,
        mutant: Option<String>,
        stops_at_failure: bool,
    ) -> Self {
        let totals = Totals::default();
        let stopwatch = Stopwatch::start();
        Self { player, output, out, mutant, stops_at_failure, totals, stopwatch }
    }

    /// Plays runs in their order, and starts none after `time`. Returns how many runs have ended.
    ///
    /// # Errors
    /// The simulation rejects a plan or the mutant, or a file can't be written.
    pub(super) async fn play(
        &mut self,
        sources: impl Iterator<Item = Source>,
        count: Option<u64>,
        time: Option<Duration>,
    ) -> anyhow::Result<u64> {
        let player = self.player.clone();
        let progress = self.output.progress(count, "runs");
        let mutant = self.mutant.clone();
        let runs = sources.map(|source| (source.clone(), Run { source, mutant: mutant.clone(), timeline: false }));
        let until = time.map(|time| Instant::now() + time);
        let may_start = || until.is_none_or(|until| Instant::now() < until);
        let mut played = std::pin::pin!(in_order(&player, &progress, runs, may_start));
        let mut ended = 0;
        while let Some((source, result)) = played.next().await {
            ended += 1;
            if !self.record(&source, result, &progress)? {
                break;
            }
            let Totals { held, counting, violations, .. } = &self.totals;
            progress.set_message(format!("{held} held, {counting} count, {} broke a promise", violations.len()));
        }
        Ok(ended)
    }

    /// Adds a result to the totals. Returns whether to continue.
    fn record(
        &mut self,
        source: &Source,
        result: Result<Played, RunError>,
        progress: &Progress,
    ) -> anyhow::Result<bool> {
        let run = source.name();
        let mutant = self.mutant.as_deref();
        let folder = case::folder(&self.out, &run, mutant, "");
        let report = match result {
            Ok(played) => played.report,
            Err(error) if error.is_usage_error => return Err(Failure::from(error).into()),
            Err(error) => {
                let stderr = case::write_stderr(&folder, &error.stderr)?;
                let why = format!("{} (see {})", error.what, stderr.display());
                progress.note(format!("{run}: {}", Failure::from(error)));
                self.totals.harness_failures.push(Note { run, why });
                return Ok(!self.stops_at_failure);
            }
        };
        self.totals.add(source, &report);
        let Some(case) = case::write(&folder, &report, mutant)? else { return Ok(true) };
        self.totals.add_case(run, &case);
        progress.note(format!("{}\n", case.text()));
        Ok(!self.stops_at_failure)
    }

    /// Prints the totals; `seeds` describes what was played. Returns the exit code.
    pub(super) fn finish(self, seeds: String, needs: Needs) -> anyhow::Result<u8> {
        let summary = Summary::new(seeds, &self.totals, self.stopwatch.spent(), self.player.jobs, needs);
        self.output.result(&summary, |summary| summary.text(self.output.with_situations))?;
        Ok(summary.exit_code)
    }
}
