//! `andante-chaos ci`: the runs that must hold before a change lands.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{args, failure::Failure, player::Source, seeds::Seeds, sweep::Sweep, totals::Needs};

/// The fixed seeds. Changing them, or what they draw, needs no other change: the plans provide the rare situations.
const SEEDS: Seeds = Seeds { first: 1, end: Some(41) };
/// At least this many of the seeds must count. If fewer do, faults or load are missing.
const COUNTING_MIN: u64 = 20;

/// Plays the checked-in plans and the seeds 1 to 40. Fails if a promise is broken, if a marked situation never came up,
/// if a plan missed a situation that it expects, or if fewer than half of the seeds count.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The folder with the plans.
    #[arg(long, value_name = "DIR", default_value = "chaos/plans")]
    plans: PathBuf,
    /// The folder for the files of broken promises.
    #[arg(long, value_name = "DIR", default_value = args::OUT)]
    out: PathBuf,
    #[command(flatten)]
    pub(super) common: args::Common,
}

pub(super) async fn run(args: Args) -> anyhow::Result<u8> {
    let (player, output) = (args.common.player()?, args.common.output());
    let plans = plans_in(&args.plans)?;
    let described = format!("{SEEDS}, and {} plans in {}", plans.len(), args.plans.display());
    let sources: Vec<Source> = plans.into_iter().map(Source::Plan).chain(SEEDS.iter().map(Source::Seed)).collect();
    let mut sweep = Sweep::new(player, output, args.out, None, true);
    let count = sources.len() as u64;
    sweep.play(sources.into_iter(), Some(count), None).await?;
    sweep.finish(described, Needs { markers: true, counting: COUNTING_MIN })
}

/// The JSON files of a folder, sorted by name.
fn plans_in(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let wrong = |why: &dyn std::fmt::Display| {
        Failure::usage(format!("{}: {why}; run this at the repository's root, or give --plans", folder.display()))
    };
    let listed = fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut plans: Vec<PathBuf> = listed.map_err(|error| wrong(&error))?;
    plans.retain(|file| file.extension().is_some_and(|extension| extension == "json"));
    plans.sort();
    if plans.is_empty() { Err(wrong(&"the folder has no plans")) } else { Ok(plans) }
}
