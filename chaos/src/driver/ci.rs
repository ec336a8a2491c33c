//! `andante-chaos ci`: the runs that must hold before a change lands.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{args, failure::Failure, player::Source, seeds::Seeds, sweep::Sweep, totals::Needs};

/// Plays the checked-in plans and fixed seeds. Fails if a promise is broken, if a marked situation never came up,
/// if a plan missed a situation that it expects, or if fewer than half of the seeds count.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The fixed seeds: 1..41 is 1 to 40. The plans provide the rare situations, so any range will do.
    #[arg(long, value_name = "A..B", default_value = "1..41")]
    seeds: Seeds,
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
    let seeds = args.seeds;
    let seed_count = seeds.count().ok_or_else(|| Failure::usage("the fixed seeds need an end"))?;
    let (player, output) = (args.common.player()?, args.common.output());
    let plans = plans_in(&args.plans)?;
    let described = format!("{seeds}, and {} plans in {}", plans.len(), args.plans.display());
    let sources: Vec<Source> = plans.into_iter().map(Source::Plan).chain(seeds.iter().map(Source::Seed)).collect();
    let mut sweep = Sweep::new(player, output, args.out, None, true);
    let count = sources.len() as u64;
    sweep.play(sources.into_iter(), Some(count), None).await?;
    // If fewer than half of the seeds count, faults or load are missing.
    sweep.finish(described, Needs { markers: true, counting: seed_count / 2 })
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
