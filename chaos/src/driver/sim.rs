//! `andante-chaos sim`: plays many seeds.

use std::{path::PathBuf, time::Duration};

use super::{args, failure::Failure, player::Source, seeds::Seeds, sweep::Sweep, totals::Needs};

/// Plays seeds, each in a process of its own, and prints the totals. Stops at the first seed that breaks a promise, and
/// writes its plan and its timeline to files.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Seeds: 1..21 is 1 to 20; 1.. has no end and needs --minutes.
    #[arg(long, value_name = "A..B")]
    seeds: Seeds,
    /// Play the plan in this file with each of the seeds, instead of the plans that the seeds draw.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Play short plans that have only this fault or mistake, or a `disaster`.
    #[arg(long, value_name = "NAME", conflicts_with = "plan")]
    fault: Option<String>,
    /// Start no more seeds after this many minutes.
    #[arg(long, value_name = "M", value_parser = args::minutes)]
    minutes: Option<Duration>,
    /// Play with this seeded bug.
    #[arg(long, value_name = "ID")]
    mutant: Option<String>,
    /// Continue after a broken promise.
    #[arg(long)]
    keep_going: bool,
    /// Fail unless every marked situation came up.
    #[arg(long)]
    need_markers: bool,
    /// Fail unless this many seeds count: with enough time under faults, settles and kinds of faults.
    #[arg(long, value_name = "N", default_value_t = 0)]
    need_counting: u64,
    /// Folder for the files of broken promises.
    #[arg(long, value_name = "DIR", default_value = args::OUT)]
    out: PathBuf,
    #[command(flatten)]
    pub(super) common: args::Common,
}

pub(super) async fn run(args: Args) -> anyhow::Result<u8> {
    let seeds = args.seeds;
    if seeds.end.is_none() && args.minutes.is_none() {
        return Err(Failure::usage("seeds without an end need --minutes").into());
    }
    let player = args.common.player()?;
    let output = args.common.output();
    let mut sweep = Sweep::new(player, output, args.out, args.mutant, !args.keep_going);
    let source = |seed| match (&args.plan, &args.fault) {
        (Some(plan), _) => Source::Reseeded(plan.clone(), seed),
        (None, Some(fault)) => Source::Short(fault.clone(), seed),
        (None, None) => Source::Seed(seed),
    };
    let played = sweep.play(seeds.iter().map(source), seeds.count(), args.minutes).await?;
    let described =
        if seeds.count() == Some(played) { seeds.to_string() } else { format!("{seeds}, {played} of them played") };
    sweep.finish(described, Needs { markers: args.need_markers, faults: false, counting: args.need_counting })
}
