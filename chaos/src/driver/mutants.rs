//! `andante-chaos mutants`: checks that the simulation catches every seeded bug.

use std::{fmt::Write as _, fs, path::PathBuf};

use anyhow::Context as _;
use futures::StreamExt as _;
use serde::Serialize;

use super::{
    args,
    failure::{FAILED, Failure, NO_VERDICT},
    mutant_table::{Catch, Page},
    output::{Progress, table},
    player::{Played, Player, Run, RunError, Source},
    queue::in_order,
};
use crate::mutants::Mutant;

/// The search for a seed that catches a mutant begins here.
const FIRST_SEED: u64 = 10_000;

/// Plays each seeded bug with its recorded seed. If that seed no longer catches the bug, further seeds are played. A bug
/// is caught when a promise is broken in a run in which its line ran. Fails unless every bug is caught.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The most further seeds to play for one mutant.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(0..=10_000))]
    seeds_max: u64,
    /// Try only these mutants.
    #[arg(long, value_name = "ID,ID", value_delimiter = ',')]
    only: Vec<String>,
    /// The page with the table of recorded seeds.
    #[arg(long, value_name = "FILE", default_value = "chaos/mutants.md")]
    table: PathBuf,
    /// Write the seeds that caught the mutants into the table.
    #[arg(long)]
    record: bool,
    #[command(flatten)]
    pub(super) common: args::Common,
}

/// The runs of one mutant.
#[derive(Debug, Serialize)]
struct Trial {
    #[serde(flatten)]
    mutant: Mutant,
    recorded_seed: Option<u64>,
    caught: Option<Catch>,
    runs: u64,
    /// Seeds that broke a promise although the bug's line never ran. They show a bug of the product.
    unrelated: Vec<u64>,
    /// Seeds without a verdict, and why.
    harness_failures: Vec<(u64, String)>,
}

pub(super) async fn run(args: Args) -> anyhow::Result<u8> {
    let (player, output) = (args.common.player()?, args.common.output());
    let all: Vec<Mutant> = player.query("--mutants").await?;
    let chosen = chosen(&all, &args.only)?;
    let wrong = |why: String| Failure::usage(format!("{}: {why}", args.table.display()));
    let page = fs::read_to_string(&args.table).map_err(|error| error.to_string());
    let mut page = page.and_then(|text| Page::parse(&text)).map_err(wrong)?;
    let mut trials: Vec<Trial> = chosen.into_iter().map(|mutant| Trial::new(mutant, &page)).collect();

    let progress = output.progress(None, "runs");
    play_recorded(&player, &progress, &mut trials).await?;
    for trial in &mut trials {
        if trial.caught.is_none() {
            search(&player, &progress, trial, args.seeds_max).await?;
        }
        // After each mutant, so that an interrupted search loses little.
        if let Some(catch) = trial.caught.clone().filter(|_| args.record) {
            page.catches.insert(trial.mutant.id.clone(), catch);
            let written = fs::write(&args.table, page.text(&all));
            written.with_context(|| format!("{} can't be written", args.table.display()))?;
        }
    }
    drop(progress);
    output.result(&trials, |trials| text(trials, args.record))?;
    Ok(if trials.iter().any(|trial| trial.caught.is_none() || !trial.unrelated.is_empty()) {
        FAILED
    } else if trials.iter().any(|trial| !trial.harness_failures.is_empty()) {
        NO_VERDICT
    } else {
        0
    })
}

fn chosen(all: &[Mutant], only: &[String]) -> Result<Vec<Mutant>, Failure> {
    if all.is_empty() {
        return Err(Failure::usage("the simulation was built without mutants; build it with: chaos/build --mutants"));
    }
    if let Some(unknown) = only.iter().find(|id| all.iter().all(|mutant| mutant.id != **id)) {
        let known: Vec<&str> = all.iter().map(|mutant| mutant.id.as_str()).collect();
        return Err(Failure::usage(format!("{unknown} is not a mutant; the mutants are {}", known.join(", "))));
    }
    Ok(all.iter().filter(|mutant| only.is_empty() || only.contains(&mutant.id)).cloned().collect())
}

/// Plays the recorded seeds of all mutants side by side.
async fn play_recorded(player: &Player, progress: &Progress, trials: &mut [Trial]) -> Result<(), Failure> {
    progress.set_message("the recorded seeds".to_owned());
    let runs = trials.iter_mut().filter_map(|trial| {
        let seed = trial.recorded_seed?;
        let run = run_of(&trial.mutant, seed);
        Some(((trial, seed), run))
    });
    let mut played = std::pin::pin!(in_order(player, progress, runs, || true));
    while let Some(((trial, seed), result)) = played.next().await {
        trial.add(seed, result)?;
    }
    Ok(())
}

/// Plays further seeds until one catches the mutant.
async fn search(player: &Player, progress: &Progress, trial: &mut Trial, seeds_max: u64) -> Result<(), Failure> {
    let (mutant, recorded) = (trial.mutant.clone(), trial.recorded_seed);
    progress.note(format!("{}: no recorded seed catches it, so further seeds are played", mutant.id));
    progress.set_message(mutant.id.clone());
    let seeds = (FIRST_SEED..FIRST_SEED + seeds_max).filter(|seed| Some(*seed) != recorded);
    let runs = seeds.map(|seed| (seed, run_of(&mutant, seed)));
    let mut played = std::pin::pin!(in_order(player, progress, runs, || true));
    while trial.caught.is_none()
        && let Some((seed, result)) = played.next().await
    {
        trial.add(seed, result)?;
    }
    Ok(())
}

fn run_of(mutant: &Mutant, seed: u64) -> Run {
    Run { source: Source::Seed(seed), mutant: Some(mutant.id.clone()), timeline: false }
}

impl Trial {
    fn new(mutant: Mutant, page: &Page) -> Self {
        let recorded_seed = page.catches.get(&mutant.id).map(|catch| catch.seed);
        Self { mutant, recorded_seed, caught: None, runs: 0, unrelated: Vec::new(), harness_failures: Vec::new() }
    }

    fn add(&mut self, seed: u64, result: Result<Played, RunError>) -> Result<(), Failure> {
        self.runs += 1;
        match result {
            Ok(Played { report, .. }) => match report.violation {
                Some(violation) if report.mutant_hits > Some(0) => {
                    self.caught = Some(Catch { seed, oracle: violation.oracle });
                }
                Some(_) => self.unrelated.push(seed),
                None => {}
            },
            Err(error) if error.is_usage_error => return Err(error.into()),
            Err(error) => self.harness_failures.push((seed, error.what)),
        }
        Ok(())
    }
}

fn text(trials: &[Trial], is_recorded: bool) -> String {
    let mut rows = table(["mutant", "oracle", "seed", "runs"]);
    let mut notes = String::new();
    for Trial { mutant: Mutant { id, .. }, caught, runs, unrelated, harness_failures, .. } in trials {
        let (oracle, seed) = match caught {
            Some(Catch { seed, oracle }) => (oracle.as_str(), seed.to_string()),
            None => ("not caught", String::new()),
        };
        rows.add_row([id.as_str(), oracle, &seed, &runs.to_string()]);
        if !unrelated.is_empty() {
            let _ = writeln!(notes, "{id}: these seeds broke a promise although its line never ran: {unrelated:?}");
        }
        for (seed, why) in harness_failures {
            let _ = writeln!(notes, "{id}: seed {seed} has no verdict: {why}");
        }
    }
    let caught = || trials.iter().filter_map(|trial| Some((trial.caught.as_ref()?.seed, trial.recorded_seed)));
    let outdated = caught().filter(|(seed, recorded)| Some(*seed) != *recorded).count();
    if outdated > 0 && !is_recorded {
        let _ = writeln!(notes, "mutants that needed further seeds: {outdated}; --record writes them into the table");
    }
    format!("{}\n\n{notes}{} of {} caught", rows.trim_fmt(), caught().count(), trials.len())
}
