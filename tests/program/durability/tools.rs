//! What all these tests share: bounded waits, visible skips, programs of the machine.

use std::{
    io::Write as _,
    process::{Command, Output},
};

use andante_cluster::env::{Rng as _, SystemRng};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::durability::replay::ENOUGH;

pub(crate) use andante_testkit::until::{PATIENCE, until};

/// Prints a text even when the test passes.
pub(crate) fn tell(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Variable with the seed that repeats a run's moments.
const SEED: &str = "DURABILITY_SEED";

/// Random moments, as numbers of acknowledged streams, printed with the seed that repeats them. The last comes before
/// [`ENOUGH`].
pub(crate) fn moments(what: &str, count: usize) -> Vec<usize> {
    let seed = std::env::var(SEED).ok().map_or_else(|| SystemRng.u64(), |seed| seed.parse().expect("a number"));
    let mut rng = StdRng::seed_from_u64(seed);
    let slice = ENOUGH / (count + 1);
    let moments: Vec<usize> = (0..count).map(|i| i * slice + rng.random_range(slice / 10..slice)).collect();
    tell(&format!("{what} after {moments:?} acknowledged streams ({SEED}={seed})"));
    moments
}

/// Runs a program to its end.
///
/// # Errors
/// The program can't be run, or it failed. The error has its output.
pub(crate) fn run(program: &str, args: &[&str]) -> Result<Output, String> {
    let output = Command::new(program).args(args).output().map_err(|e| format!("{program}: {e}"))?;
    if output.status.success() {
        return Ok(output);
    }
    let said = [output.stdout, output.stderr].concat();
    Err(format!("{program} {}: {}: {}", args.join(" "), output.status, String::from_utf8_lossy(&said).trim()))
}
