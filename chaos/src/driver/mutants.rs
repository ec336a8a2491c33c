//! `andante-chaos mutants`: checks that the simulation catches every seeded bug.

use std::{fmt::Write as _, fs, path::PathBuf};

use anyhow::Context as _;
use futures::StreamExt as _;
use serde::Serialize;

use super::{
    args,
    ci::plans_in,
    failure::{FAILED, Failure, NO_VERDICT},
    mutant_table::{Catch, Page},
    output::{Progress, table},
    player::{Played, Player, Run, RunError, Source},
    queue::in_order,
    seeds::Seeds,
};
use crate::{
    mutants::{Mutant, fault_of},
    plan::Plan,
};

/// The search for a seed that catches a mutant begins here.
const FIRST_SEED: u64 = 10_000;

/// Plays each seeded bug with its recorded run. If that run no longer catches the bug, further runs are played. A bug is
/// caught when a promise is broken in a run in which its line ran. Fails unless every bug is caught.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The most further runs to play for one mutant.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(0..=10_000))]
    runs_max: u16,
    /// Try only these mutants.
    #[arg(long, value_name = "ID,ID", value_delimiter = ',')]
    only: Vec<String>,
    /// Count what a fixed set of runs catches: play only these seeds and the plans of --plans.
    #[arg(long, value_name = "N,A..B", value_delimiter = ',', value_parser = Seeds::listed)]
    seeds: Vec<Seeds>,
    /// Count what a fixed set of runs catches: play only the plans in this folder and the seeds of --seeds.
    #[arg(long, value_name = "DIR")]
    plans: Option<PathBuf>,
    /// Succeed if at least this percentage of the mutants is caught.
    #[arg(long, value_name = "P", default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..=100))]
    need_percent: u8,
    /// The page with the table of recorded runs.
    #[arg(long, value_name = "FILE", default_value = "chaos/mutants.md")]
    table: PathBuf,
    /// Write the runs that caught the mutants into the table.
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
    /// The run in the table, if it may be played.
    recorded: Option<Source>,
    /// The runs to play if the recorded one does not catch the mutant.
    #[serde(skip)]
    further: Vec<Source>,
    caught: Option<Catch>,
    runs: u64,
    /// Runs that broke a promise although the bug's line never ran. They show a bug of the product.
    unrelated: Vec<Source>,
    /// Runs without a verdict, and why.
    harness_failures: Vec<(Source, String)>,
}

pub(super) async fn run(args: Args) -> anyhow::Result<u8> {
    let player = args.common.player()?;
    let output = args.common.output();
    let all: Vec<Mutant> = player.query("--mutants").await?;
    let chosen = chosen(&all, &args.only)?;
    let wrong = |why: String| Failure::usage(format!("{}: {why}", args.table.display()));
    let page = fs::read_to_string(&args.table).map_err(|error| error.to_string());
    let mut page = page.and_then(|text| Page::parse(&text)).map_err(wrong)?;
    let mut trials =
        chosen.into_iter().map(|mutant| Trial::new(mutant, &page, &args)).collect::<Result<Vec<_>, _>>()?;

    let progress = output.progress(None, "runs");
    play_recorded(&player, &progress, &mut trials).await?;
    for trial in &mut trials {
        if trial.caught.is_none() && !trial.further.is_empty() {
            search(&player, &progress, trial).await?;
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
    let caught = trials.iter().filter(|trial| trial.caught.is_some()).count();
    let are_too_few = caught * 100 < trials.len() * usize::from(args.need_percent);
    Ok(if are_too_few || trials.iter().any(|trial| !trial.unrelated.is_empty()) {
        FAILED
    } else if trials.iter().any(|trial| !trial.harness_failures.is_empty()) {
        NO_VERDICT
    } else {
        0
    })
}

fn chosen(all: &[Mutant], only: &[String]) -> Result<Vec<Mutant>, Failure> {
    if all.is_empty() {
        return Err(Failure::usage("the simulation was built without mutants; build it with: chaos/build-mutants"));
    }
    if let Some(unknown) = only.iter().find(|id| all.iter().all(|mutant| mutant.id != **id)) {
        let known: Vec<&str> = all.iter().map(|mutant| mutant.id.as_str()).collect();
        return Err(Failure::usage(format!("{unknown} is not a mutant; the mutants are {}", known.join(", "))));
    }
    Ok(all.iter().filter(|mutant| only.is_empty() || only.contains(&mutant.id)).cloned().collect())
}

/// The runs of a fixed set that could catch a mutant. Returns `None` if the command line names no such set.
fn fixed_runs(mutant: &Mutant, args: &Args) -> Result<Option<Vec<Source>>, Failure> {
    if args.seeds.is_empty() && args.plans.is_none() {
        return Ok(None);
    }
    let plans = args.plans.as_deref().map(plans_in).transpose()?.unwrap_or_default();
    let Some(fault) = fault_of(&mutant.id) else {
        let seeds = args.seeds.iter().flat_map(|seeds| seeds.iter()).map(Source::Seed);
        return Ok(Some(seeds.chain(plans.into_iter().map(Source::Plan)).collect()));
    };
    // With such a mutant, a seed draws a special plan that is not part of the set. Only plans can therefore count.
    let mut runs = Vec::new();
    for file in plans {
        let plan = Plan::read(&file).map_err(|error| Failure::usage(format!("{error:#}")))?;
        if plan.schedule.iter().any(|injection| injection.fault == fault) {
            runs.push(Source::Plan(file));
        }
    }
    Ok(Some(runs))
}

/// Plays the recorded runs of all mutants side by side.
async fn play_recorded(player: &Player, progress: &Progress, trials: &mut [Trial]) -> Result<(), Failure> {
    progress.set_message("the recorded runs".to_owned());
    let runs = trials.iter_mut().filter_map(|trial| {
        let source = trial.recorded.clone()?;
        let run = run_of(&trial.mutant, &source);
        Some(((trial, source), run))
    });
    let mut played = std::pin::pin!(in_order(player, progress, runs, || true));
    while let Some(((trial, source), result)) = played.next().await {
        trial.add(source, result)?;
    }
    Ok(())
}

/// Plays further runs until one catches the mutant.
async fn search(player: &Player, progress: &Progress, trial: &mut Trial) -> Result<(), Failure> {
    let mutant = trial.mutant.clone();
    let further = std::mem::take(&mut trial.further);
    progress.note(format!("{}: no recorded run catches it, so further runs are played", mutant.id));
    progress.set_message(mutant.id.clone());
    let runs = further.iter().map(|source| (source.clone(), run_of(&mutant, source)));
    let mut played = std::pin::pin!(in_order(player, progress, runs, || true));
    while trial.caught.is_none()
        && let Some((source, result)) = played.next().await
    {
        trial.add(source, result)?;
    }
    Ok(())
}

fn run_of(mutant: &Mutant, source: &Source) -> Run {
    Run { source: source.clone(), mutant: Some(mutant.id.clone()), timeline: false }
}

impl Trial {
    fn new(mutant: Mutant, page: &Page, args: &Args) -> Result<Self, Failure> {
        let mut recorded = page.catches.get(&mutant.id).map(|catch| catch.run.clone());
        let mut further = match fixed_runs(&mutant, args)? {
            Some(runs) => {
                recorded.take_if(|run| !runs.contains(run));
                runs
            }
            None => (FIRST_SEED..=FIRST_SEED + u64::from(args.runs_max)).map(Source::Seed).collect(),
        };
        further.retain(|run| Some(run) != recorded.as_ref());
        further.truncate(args.runs_max.into());
        Ok(Self { mutant, recorded, further, caught: None, runs: 0, unrelated: vec![], harness_failures: vec![] })
    }

    fn add(&mut self, run: Source, result: Result<Played, RunError>) -> Result<(), Failure> {
        self.runs += 1;
        match result {
            Ok(Played { report, .. }) => match report.violation {
                Some(violation) if report.mutant_hits > Some(0) => {
                    self.caught = Some(Catch { run, oracle: violation.oracle });
                }
                Some(_) => self.unrelated.push(run),
                None => {}
            },
            Err(error) if error.is_usage_error => return Err(error.into()),
            Err(error) => self.harness_failures.push((run, error.what)),
        }
        Ok(())
    }
}

fn text(trials: &[Trial], is_recorded: bool) -> String {
    let mut rows = table(["mutant", "oracle", "caught by", "runs"]);
    let mut notes = String::new();
    for Trial { mutant: Mutant { id, .. }, caught, runs, unrelated, harness_failures, .. } in trials {
        let (oracle, run) = match caught {
            Some(Catch { run, oracle }) => (oracle.as_str(), run.to_string()),
            None => ("not caught", String::new()),
        };
        rows.add_row([id.as_str(), oracle, &run, &runs.to_string()]);
        for run in unrelated {
            let _ = writeln!(notes, "{id}: {} broke a promise although the mutant's line never ran", run.name());
        }
        for (run, why) in harness_failures {
            let _ = writeln!(notes, "{id}: {} has no verdict: {why}", run.name());
        }
    }
    let caught = || trials.iter().filter_map(|trial| Some((&trial.caught.as_ref()?.run, trial.recorded.as_ref())));
    let outdated = caught().filter(|(run, recorded)| Some(*run) != *recorded).count();
    if outdated > 0 && !is_recorded {
        let _ = writeln!(notes, "mutants that needed further runs: {outdated}; --record writes them into the table");
    }
    format!("{}\n\n{notes}{} of {} caught", rows.trim_fmt(), caught().count(), trials.len())
}
