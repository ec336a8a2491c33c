//! `andante-chaos fresh`: plays seeds that nobody has played before.

use std::{path::PathBuf, time::Duration};

use andante_cluster::env::{Rng as _, SystemRng};

use super::{args, player::Source, seeds::Seeds, sweep::Sweep, totals::Needs};

/// Plays consecutive seeds from a random start, and prints the command that repeats them. Fails if a promise is broken.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// How many seeds to play.
    #[arg(long, value_name = "N", default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    count: u64,
    /// Start no more seeds after this many minutes.
    #[arg(long, value_name = "M", value_parser = args::minutes)]
    minutes: Option<Duration>,
    /// The folder for the files of broken promises.
    #[arg(long, value_name = "DIR", default_value = args::OUT)]
    out: PathBuf,
    #[command(flatten)]
    pub(super) common: args::Common,
}

pub(super) async fn run(args: Args) -> anyhow::Result<u8> {
    let player = args.common.player()?;
    let output = args.common.output();
    // 48 bits, because many JSON readers lose precision above 53.
    let first = SystemRng.u64() >> 16;
    let seeds = Seeds { first, end: Some(first + args.count) };
    output.note(format!("to repeat these seeds: andante-chaos sim --seeds {seeds}"));
    let mut sweep = Sweep::new(player, output, args.out, None, true);
    let played = sweep.play(seeds.iter().map(Source::Seed), seeds.count(), args.minutes).await?;
    sweep.finish(format!("{seeds}, {played} of them played"), Needs::default())
}
