//! Arguments that several commands share.

use std::{path::PathBuf, time::Duration};

use super::{
    failure::Failure,
    output::Output,
    player::{Player, Run, Source, program_beside_this_one},
};

/// Where broken promises are written by default.
pub(super) const OUT: &str = "chaos-failures";
/// A month: more is surely a mistake.
const MINUTES_MAX: f64 = 31.0 * 24.0 * 60.0;

/// How runs are started and results are printed.
#[derive(Debug, clap::Args)]
pub(super) struct Common {
    /// Number of runs at the same time; default: the number of processors.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Kill a run after this many seconds and report it as a hang. An optimised run takes about a minute.
    #[arg(long, value_name = "S", default_value_t = 1_800, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    wall_limit_s: u64,
    /// Print the result as JSON.
    #[arg(long)]
    pub(super) json: bool,
    /// List how often each marked situation came up.
    #[arg(long)]
    situations: bool,
    /// The simulation's program.
    #[arg(long, value_name = "PROGRAM", hide = true)]
    sim: Option<PathBuf>,
}

impl Common {
    /// # Errors
    /// The simulation's program is missing.
    pub(super) fn player(&self) -> Result<Player, Failure> {
        let program = match &self.sim {
            Some(program) => program.clone(),
            None => program_beside_this_one()?,
        };
        let jobs = self.jobs.map_or_else(processors, usize::from);
        Ok(Player { program, jobs, wall_max: Duration::from_secs(self.wall_limit_s), inherits_stderr: false })
    }

    pub(super) fn output(&self) -> Output {
        let mut output = Output::new(self.json);
        output.with_situations = self.situations;
        output
    }
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Selects one run.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("source").required(true))]
pub(super) struct RunArgs {
    /// Play the plan of this seed.
    #[arg(long, value_name = "N", group = "source")]
    seed: Option<u64>,
    /// Play the plan in this file.
    #[arg(long, value_name = "FILE", group = "source")]
    plan: Option<PathBuf>,
    /// Play with this seeded bug.
    #[arg(long, value_name = "ID")]
    pub(super) mutant: Option<String>,
}

impl RunArgs {
    pub(super) fn run(&self, timeline: bool) -> Run {
        let source = match (&self.plan, self.seed) {
            (Some(plan), _) => Source::Plan(plan.clone()),
            // One of them is required.
            (None, seed) => Source::Seed(seed.unwrap_or_default()),
        };
        Run { source, mutant: self.mutant.clone(), timeline }
    }
}

/// Reads minutes, 0.5 too.
pub(super) fn minutes(text: &str) -> Result<Duration, String> {
    let minutes: f64 = text.parse().map_err(|_| "not a number".to_owned())?;
    if minutes > 0.0 && minutes <= MINUTES_MAX {
        Ok(Duration::from_secs_f64(minutes * 60.0))
    } else {
        Err(format!("more than 0 and at most {MINUTES_MAX}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minutes_are_positive_and_bounded() {
        assert_eq!(minutes("0.5"), Ok(Duration::from_secs(30)));
        assert_eq!(minutes("12"), Ok(Duration::from_secs(720)));
        for wrong in ["0", "-1", "NaN", "inf", "1e9", "soon"] {
            assert!(minutes(wrong).is_err(), "{wrong}");
        }
    }
}
