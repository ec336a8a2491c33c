//! The command line.

mod access;
mod backtest;
mod backup;
mod backup_schedule;
mod bench;
mod campaign;
mod cluster;
mod cluster_settings;
mod completions;
mod connect;
mod debug;
mod demo;
pub mod exit_code;
mod failure;
mod json;
mod look;
mod man;
mod market;
mod node;
mod operation;
mod outcome;
mod output;
mod progress;
mod recover;
mod replay;
mod score;
mod server;
mod spec_args;
mod status;
mod time;
mod typed;

use std::{ffi::OsString, io, process::ExitCode};

use clap::{Parser, Subcommand};

use self::{failure::Failure, output::Output};

/// Promotion scores for music personalization, with budgets paced by a replicated actor cluster.
#[derive(Debug, Parser)]
#[command(name = "andante", version = VERSION, propagate_version = true, arg_required_else_help = true, after_help = exit_code::help())]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const VERSION: &str = if andante_machine::mutants::BUILT_IN {
    concat!(env!("CARGO_PKG_VERSION"), " WITH SEEDED BUGS, for tests of tests")
} else {
    env!("CARGO_PKG_VERSION")
};

// One value per process: its size does not matter.
#[allow(clippy::large_enum_variant)]
#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node.
    ///
    /// Without options its data is in ./andante-data, and it serves gRPC on 127.0.0.1:7400, metrics and probes on
    /// 127.0.0.1:7401, and other nodes on 127.0.0.1:7402. Flags override environment variables (ANDANTE_GRPC,
    /// ANDANTE_SETTINGS__TICK_MS, ...), which override the configuration file. SIGTERM and Ctrl-C drain the node; a
    /// second one stops it at once.
    Node(node::Args),
    /// Create, change and watch campaigns.
    Campaign(campaign::Args),
    /// Request promotion scores.
    Score(score::Args),
    /// Report the outcomes of placements. Safe to repeat.
    Outcome(outcome::Args),
    /// Show the cluster, move its shards, maintain its nodes.
    Cluster(cluster::Args),
    /// Back a cluster up to a directory, check a backup, restore one into a new cluster.
    Backup(backup::Args),
    /// Show a node's version, cluster and limits, or confirm its clock.
    Server(server::Args),
    /// Manage access: tokens for clients and nodes, the certificate authority, keys.
    Access(access::Args),
    /// Run a simulated day on an embedded cluster, with crashes, a verdict and a report.
    ///
    /// A compressed day of listening is played through the gRPC API; a campaign's actor and a node crash on the way.
    /// Exit code 1 if a promise was broken.
    Demo(demo::Args),
    /// Play a recorded trace against a running node, and verify the billing.
    ///
    /// What the node acknowledges is recorded, and compared with the ledgers at the end. Exit code 1 if an outcome was
    /// lost or billed twice, a budget was overspent, or nothing was billed. SIGTERM and Ctrl-C end it early: rows in
    /// flight are finished, and everything played is verified.
    Replay(replay::Args),
    /// Measure how many requests a cluster answers, how quickly, and what they cost.
    ///
    /// Requests are sent at a constant rate, each when it is due, and their latency counts from then. The benchmark
    /// creates campaigns of its own and deletes them. Exit code 1 if requests failed.
    Bench(bench::Args),
    /// Replay a recorded trace against the pacing code, offline.
    ///
    /// It reports the value compared with the best choice in hindsight, spend against plan, and overspend (exit code 1
    /// if there is any). Rows without times of their own (the column `index`, in seconds) come as listeners do: less by
    /// night.
    Backtest(backtest::Args),
    /// Play a market of many campaigns on the pacing code, offline.
    ///
    /// Campaigns of all sizes, some with the same tracks, compete for listeners. It reports what they delivered,
    /// whether equal ones got equal shares, and spend against traffic by the hour. Exit code 1 if a budget was
    /// overspent.
    Market(market::Args),
    /// Print a completion script for a shell.
    Completions(completions::Args),
    /// Write the manual pages.
    #[command(hide = true)]
    Man(man::Args),
    /// Inspect a stopped node.
    #[command(hide = true)]
    Debug(debug::Args),
}

/// Parses the process's arguments and runs the command.
pub fn main() -> ExitCode {
    run(std::env::args_os())
}

fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let cli = match Cli::try_parse_from(args) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version go to standard output, errors to standard error.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(1));
        }
    };
    let output = Output::new(cli.command.json());
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return output.failure(&Failure::other(format!("the runtime can't be started: {error}"))),
    };
    let result = runtime.block_on(cli.command.run());
    // A blocked reader of standard input must not keep the process alive.
    runtime.shutdown_background();
    match result {
        Ok(code) => code,
        Err(error) if is_unread(&error) => ExitCode::SUCCESS,
        Err(error) => output.failure(&Failure::from(error)),
    }
}

/// Whether a command ended because nobody reads what it prints (`| head`).
fn is_unread(error: &anyhow::Error) -> bool {
    let outermost = error.chain().next().and_then(|error| error.downcast_ref::<io::Error>());
    outermost.is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

impl Command {
    async fn run(self) -> anyhow::Result<ExitCode> {
        // Boxed: the futures of whole commands are large, and there is one.
        match self {
            Command::Node(args) => Box::pin(node::run(args)).await,
            Command::Campaign(args) => Box::pin(campaign::run(args)).await,
            Command::Score(args) => Box::pin(score::run(args)).await,
            Command::Outcome(args) => Box::pin(outcome::run(args)).await,
            Command::Cluster(args) => Box::pin(cluster::run(args)).await,
            Command::Backup(args) => Box::pin(backup::run(args)).await,
            Command::Server(args) => Box::pin(server::run(args)).await,
            Command::Access(args) => Box::pin(access::run(args)).await,
            Command::Demo(args) => Box::pin(demo::run(args)).await,
            Command::Replay(args) => Box::pin(replay::run(args)).await,
            Command::Bench(args) => Box::pin(bench::run(args)).await,
            Command::Backtest(args) => tokio::task::spawn_blocking(move || backtest::run(&args)).await?,
            Command::Market(args) => tokio::task::spawn_blocking(move || market::run(&args)).await?,
            Command::Completions(args) => completions::run::<Cli>(&args),
            Command::Man(args) => man::run::<Cli>(&args),
            Command::Debug(args) => Box::pin(debug::run(args)).await,
        }
    }

    /// Whether errors are printed as JSON too.
    fn json(&self) -> bool {
        match self {
            Command::Node(args) => args.json,
            Command::Campaign(args) => args.json(),
            Command::Score(args) => args.common.json,
            Command::Outcome(args) => args.common.json,
            Command::Cluster(args) => args.json(),
            Command::Backup(args) => args.json(),
            Command::Server(args) => args.json(),
            Command::Backtest(args) => args.json,
            Command::Market(args) => args.json,
            Command::Access(args) => args.json(),
            Command::Demo(args) => args.json,
            Command::Replay(args) => args.json,
            Command::Bench(args) => args.json,
            Command::Completions(_) | Command::Man(_) => false,
            Command::Debug(args) => args.json(),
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

    #[test]
    fn only_a_reader_that_has_gone_is_no_failure() {
        let gone = || io::Error::from(io::ErrorKind::BrokenPipe);
        assert!(is_unread(&gone().into()));
        assert!(!is_unread(&anyhow::Error::new(gone()).context("the node did not end well")));
        assert!(!is_unread(&io::Error::from(io::ErrorKind::NotFound).into()));
    }

    #[test]
    fn every_command_and_option_is_explained() {
        fn check(command: &clap::Command) {
            assert!(command.get_about().is_some(), "{} has no explanation", command.get_name());
            for arg in command.get_arguments() {
                assert!(arg.get_help().is_some(), "{} {} has no explanation", command.get_name(), arg.get_id());
            }
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }
}
