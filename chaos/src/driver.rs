//! The command line that plays many runs of the simulation, each in its own process, and reports their results.
//!
//! `player` plays one run; `queue` many of them; each command is a file. Decisions (which plan to try next, what
//! the totals mean, where two reports differ) are pure functions.
//!
//! Exit codes: 0 all held; 1 a promise was broken or the runs tested too little; 2 wrong
//! usage; 3 the simulation itself failed, without a verdict; 130 interrupted by the user.

mod args;
mod case;
mod ci;
mod cpu;
mod ddmin;
mod failure;
mod fresh;
mod gate;
mod mutant_table;
mod mutants;
mod output;
mod player;
mod queue;
mod real;
mod reductions;
mod replay;
mod seeds;
mod shrink;
mod sim;
mod story;
mod sweep;
mod totals;

use std::{ffi::OsString, process::ExitCode};

use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use self::{failure::Failure, output::Output};

/// Plays the whole cluster in a deterministic simulation, under faults, and checks its promises.
#[derive(Debug, Parser)]
#[command(name = "andante-chaos", version, arg_required_else_help = true, after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const EXIT_CODES: &str = "\
Exit codes: 0 all held, 1 a promise was broken or the runs tested too little, \
2 wrong usage, 3 the simulation itself failed, 130 interrupted.";

// One value per process: its size does not matter.
#[allow(clippy::large_enum_variant)]
#[derive(Debug, Subcommand)]
enum Command {
    /// Play many seeds.
    Sim(sim::Args),
    /// Play seeds twice: both runs must be the same.
    Gate(gate::Args),
    /// Play one run and print its timeline.
    Replay(replay::Args),
    /// Shrink a plan that breaks a promise.
    Shrink(shrink::Args),
    /// Check that the simulation catches every seeded bug.
    Mutants(mutants::Args),
    /// Play the fixed seeds and the checked-in plans, which must hold before a change lands.
    Ci(ci::Args),
    /// Play seeds from a random start.
    Fresh(fresh::Args),
    /// Play the real program on a network with real faults.
    Real(real::Args),
}

/// Parses the process's arguments and runs the command.
pub fn main() -> ExitCode {
    run(std::env::args_os())
}

fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let cli = match Cli::try_parse_from(args) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are no errors: clap knows where each goes.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(failure::USAGE));
        }
    };
    let output = Output::new(cli.command.json());
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return output.failure(&Failure::no_verdict(format!("the runtime can't be started: {error}"))),
    };
    match runtime.block_on(interruptible(cli.command.run())) {
        Ok(code) => ExitCode::from(code),
        Err(error) => output.failure(&Failure::from(error)),
    }
}

/// Runs a command until it ends or the user interrupts it. Dropped, it kills the runs that play.
async fn interruptible(command: impl Future<Output = anyhow::Result<u8>>) -> anyhow::Result<u8> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        result = command => result,
        _ = interrupt.recv() => Err(Failure::interrupted().into()),
        _ = terminate.recv() => Err(Failure::interrupted().into()),
    }
}

impl Command {
    async fn run(self) -> anyhow::Result<u8> {
        // Boxed: the futures of whole commands are large, and there is one.
        match self {
            Command::Sim(args) => Box::pin(sim::run(args)).await,
            Command::Gate(args) => Box::pin(gate::run(args)).await,
            Command::Replay(args) => Box::pin(replay::run(args)).await,
            Command::Shrink(args) => Box::pin(shrink::run(args)).await,
            Command::Mutants(args) => Box::pin(mutants::run(args)).await,
            Command::Ci(args) => Box::pin(ci::run(args)).await,
            Command::Fresh(args) => Box::pin(fresh::run(args)).await,
            Command::Real(args) => Box::pin(real::run(args)).await,
        }
    }

    /// Whether errors are printed as JSON too.
    fn json(&self) -> bool {
        match self {
            Command::Sim(args) => args.common.json,
            Command::Gate(args) => args.common.json,
            Command::Replay(args) => args.common.json,
            Command::Shrink(args) => args.common.json,
            Command::Mutants(args) => args.common.json,
            Command::Ci(args) => args.common.json,
            Command::Fresh(args) => args.common.json,
            Command::Real(args) => args.json,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
