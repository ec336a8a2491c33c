//! `andante-chaos ci`: the runs that must hold before a change lands.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{args, failure::Failure, player::Source, seeds::Seeds, sweep::Sweep, totals::Needs};

/// Plays the checked-in plans and fixed seeds. Fails if a promise is broken, if a kind of fault never had an effect, if a
/// marked situation never came up, if a plan missed a situation that it expects, or if fewer than half of the seeds count.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The fixed seeds, separated by commas: 7,10..13 is 7, 10, 11 and 12.
    #[arg(long, value_name = "N,A..B", default_value = "1..41", value_delimiter = ',', value_parser = Seeds::listed)]
    seeds: Vec<Seeds>,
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
    let player = args.common.player()?;
    let output = args.common.output();
    let plans = plans_in(&args.plans)?;
    let seeds: Vec<u64> = args.seeds.iter().flat_map(|seeds| seeds.iter()).collect();
    let described = format!("{} fixed seeds, and {} plans in {}", seeds.len(), plans.len(), args.plans.display());
    // If fewer than half of the seeds count, faults or load are missing.
    let needs = Needs { markers: true, faults: true, counting: seeds.len() as u64 / 2 };
    let count = (plans.len() + seeds.len()) as u64;
    let sources = plans.into_iter().map(Source::Plan).chain(seeds.into_iter().map(Source::Seed));
    let mut sweep = Sweep::new(player, output, args.out, None, true);
    sweep.play(sources, Some(count), None).await?;
    sweep.finish(described, needs)
}

/// The JSON files of a folder, sorted by name.
pub(super) fn plans_in(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let wrong = |why: &dyn std::fmt::Display| {
        Failure::usage(format!("{}: {why}; run this at the repository's root, or give --plans", folder.display()))
    };
    let listed = fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut plans: Vec<PathBuf> = listed.map_err(|error| wrong(&error))?;
    plans.retain(|file| file.extension().is_some_and(|extension| extension == "json"));
    plans.sort();
    if plans.is_empty() { Err(wrong(&"the folder has no plans")) } else { Ok(plans) }
}
