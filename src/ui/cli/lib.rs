//! The command line. It shares its parsers and its wording with the web console, through `andante-ui-shared`.

mod commands;
#[cfg(test)]
mod examples;
mod help;
mod suggestions;
mod units;
#[cfg(test)]
mod wording_tests;

use std::{ffi::OsString, io, process::ExitCode};

use andante_base::feature::FEATURE_LEVEL;
pub use andante_ui_shared::exit_code;
use andante_ui_shared::{failure::Failure, output::Output, version, wording::Wording};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

pub use self::commands::spec_args::settings_of;
use self::commands::{
    access, adjust, backup, bench, campaign, cluster, completions, debug, demo, feed, forecast, ingest, lift, man,
    market, node, opt_in, outcome, owner, report, reverse, score, server, track,
};

/// Andante scores promoted tracks for music recommendations and paces the budget of each campaign.
#[derive(Debug, Parser)]
#[command(name = "andante", version, propagate_version = true, arg_required_else_help = true)]
#[command(after_help = exit_code::help())]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

// One value per process: its size does not matter.
#[allow(clippy::large_enum_variant)]
#[derive(Debug, Subcommand)]
enum Command {
    /// Start a node.
    ///
    /// By default the node keeps its data in ./andante-data. It serves gRPC and the console on 127.0.0.1:7400, metrics
    /// and health checks on 127.0.0.1:7401, and other nodes on 127.0.0.1:7402. Options override environment variables
    /// (such as ANDANTE_GRPC or ANDANTE_SETTINGS__TICK_MS), and environment variables override the configuration file.
    /// SIGTERM or Ctrl-C shuts the node down gracefully. A second signal stops it at once.
    Node(node::Args),
    /// Create, change and watch campaigns.
    Campaign(campaign::Args),
    /// Forecast how many plays tracks can get, before you book them.
    ///
    /// Without a subcommand, it forecasts a new campaign from the options of `campaign create`. Only --track and --end
    /// are required. Without a budget, it shows the most plays that the tracks can get. A forecast changes nothing. The
    /// exit code is 0 even if there is too little traffic to tell.
    Forecast(forecast::Args),
    /// Opt in an owner's tracks, which are then promoted without a budget.
    ///
    /// The selection renews each month until it is changed. Opt-ins share the listener cost that paid campaigns leave.
    OptIn(opt_in::Args),
    /// Show spend, plan and outcomes for a period, or print a statement.
    ///
    /// A play counts for the day on which its track was placed, in the campaign's time zone. Money counts for the owner
    /// who was billed. Deleted campaigns are included.
    Report(report::Args),
    /// Estimate how many streams the promotion has added, and what one of them cost.
    ///
    /// The estimate compares listeners who got the promotion with listeners whom the ranker held out. It covers the
    /// whole flight, and deleted campaigns are included. The exit code is 0 even if there is not enough data yet.
    Lift(lift::Args),
    /// Keep the register of tracks, or block a track in all campaigns.
    Track(track::Args),
    /// Add labels, set their terms and credit, record their payments, or suspend them.
    Owner(owner::Args),
    /// Build a listener's slate, or show the promotion scores of the candidate tracks.
    ///
    /// By default, you get the finished slate, and each promoted track has a token for `andante outcome`. With --scores,
    /// you get the scores for a model of your own, and --proposal finishes the slate that it has built with them.
    Score(score::Args),
    /// Report what listeners did with placements, which bills their plays.
    ///
    /// The command calls the RPC `Report`. It is safe to report the same outcome again, because a token is billed
    /// at most once.
    Outcome(outcome::Args),
    /// Bill a play log from a file, a pipe, a directory or a bucket.
    ///
    /// The log may be JSON lines, CSV with a header, or Parquet, also compressed with gzip or Zstandard. Rows without a
    /// token are skipped. Bad rows go to a file of rejects and stop nothing. It is safe to read a log again, because a
    /// token is billed at most once. After SIGTERM or Ctrl-C the command finishes the rows that it has read.
    Ingest(ingest::Args),
    /// Reverse billed plays, such as fraudulent ones, and credit their price to their owners.
    ///
    /// A play can be reversed until its campaign's late window ends. A token that has not billed can no longer bill
    /// afterwards. A reversal cannot be undone. It is safe to repeat, because a play is credited at most once.
    ///
    /// The exit code is 0 if none of the plays costs its owner anything now. Code 8 means that some tokens were
    /// reversed and others failed. After code 5 or 6, repeat the command.
    Reverse(reverse::Args),
    /// Correct what an owner owes, without changing a final statement.
    ///
    /// The adjustment belongs to the current day in UTC, and appears in statements and in the feed. It needs the role
    /// `seller`. It is safe to repeat with the same id. To undo it, book the opposite amount with another id.
    Adjust(adjust::Args),
    /// Export or read every billing, and a sample of the decisions.
    ///
    /// The feed has a row for every billing, reversal, unfunded play and change of a campaign. The cluster keeps the
    /// rows for each named reader until that reader has acknowledged them.
    Feed(feed::Args),
    /// Show the cluster's status, move shards and maintain nodes.
    Cluster(cluster::Args),
    /// Back up a cluster, verify a backup, or restore a backup into a new cluster.
    Backup(backup::Args),
    /// Ask one running node for its version and limits, or confirm that its clock is right.
    Server(server::Args),
    /// Manage access tokens, join tokens, the certificate authority and signing keys.
    Access(access::Args),
    /// Play a simulated day, open a sandbox (--keep), or check your ranker under faults.
    ///
    /// The demo starts a cluster of its own. It plays a day of traffic at high speed through the gRPC API. Along the way it crashes a campaign's actor
    /// and a node. It exits with code 1 if one of its checks fails.
    Demo(demo::Args),
    /// Measure a cluster's throughput, latency and cost per request.
    ///
    /// The benchmark sends requests at a constant rate and measures latency from the time at which each request was
    /// due. It creates its own campaigns and deletes them afterwards. It exits with code 1 if any request fails.
    Bench(bench::Args),
    /// Replay your own requests (--replay) or simulate a market, without a cluster.
    ///
    /// Campaigns compete for the listeners' slates. The report shows what they delivered, what that cost the listeners, and
    /// how spend followed traffic from hour to hour. The
    /// command exits with code 1 if a budget was overspent.
    Simulate(market::Args),
    /// Print a completion script for a shell.
    Completions(completions::Args),
    /// Write the manual pages.
    #[command(hide = true)]
    Man(man::Args),
    /// Collect what a bug report needs, or inspect the data of a stopped node.
    Debug(debug::Args),
}

/// Parses the process's arguments and runs the command. `commit` is the one from which the program was built, or empty.
pub fn main(commit: &'static str) -> ExitCode {
    andante_ui_shared::look::fit_tables_to_terminal();
    andante_files::sheet::run_if_child().unwrap_or_else(|| run(std::env::args_os(), commit))
}

/// All commands and their options, in a program that was built from this commit.
pub fn command(commit: &str) -> clap::Command {
    let mut version = version::describe(env!("CARGO_PKG_VERSION"), FEATURE_LEVEL, commit);
    if andante_machine::mutants::BUILT_IN {
        version.push_str(" WITH SEEDED BUGS, only for checking the tests");
    }
    // Clap takes only static text, and a process asks once.
    help::apply(Cli::command()).version(&*version.leak())
}

/// Checks a command line without running it. The console's tests use this for the commands that its pages show.
///
/// # Errors
/// The command line is invalid.
pub fn check(args: impl IntoIterator<Item = OsString>) -> Result<(), clap::Error> {
    parse(args).map(drop)
}

/// The request that a command line would send, if it is a valid `andante score --scores`.
pub fn score_request(args: impl IntoIterator<Item = OsString>) -> Option<andante_api::v1::GetScoresRequest> {
    let Command::Score(args) = parse(args).ok()?.0.command else { return None };
    let score::Call::Scores(request) = args.call(args.request().ok()?).ok()? else { return None };
    Some(request)
}

fn parse(args: impl IntoIterator<Item = OsString>) -> Result<(Cli, Wording), clap::Error> {
    parse_as(Cli::command(), args)
}

fn parse_as(command: clap::Command, args: impl IntoIterator<Item = OsString>) -> Result<(Cli, Wording), clap::Error> {
    let args: Vec<OsString> = args.into_iter().collect();
    let matches = command.try_get_matches_from(&args)?;
    if let Some(message) = units::missing(&args) {
        return Err(clap::Error::raw(clap::error::ErrorKind::ValueValidation, message + "\n"));
    }
    let cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut Cli::command()))?;
    Ok((cli, Wording::of_command(&Cli::command(), &matches)))
}

fn run(args: impl IntoIterator<Item = OsString>, commit: &'static str) -> ExitCode {
    let args = Vec::from_iter(args);
    // Building the grouped help takes about 40 ms, so it is built only to print help, the version or an error.
    let (cli, wording) = match parse(args.clone()).or_else(|_| parse_as(command(commit), args.clone())) {
        Ok(parsed) => parsed,
        Err(error) => {
            let error = suggestions::instead_of(error, &args);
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
    runtime.spawn(node::end_first_process_on_sigterm());
    let result = runtime.block_on(cli.command.run(&wording, commit));
    // A blocked reader of standard input must not keep the process alive.
    runtime.shutdown_background();
    match result {
        Ok(code) => code,
        Err(error) if is_unread(&error) => ExitCode::SUCCESS,
        Err(error) => output.failure(&Failure::from(error).worded(&wording)),
    }
}

/// Whether a command ended because nobody reads what it prints (`| head`).
fn is_unread(error: &anyhow::Error) -> bool {
    let outermost = error.chain().next().and_then(|error| error.downcast_ref::<io::Error>());
    outermost.is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

impl Command {
    async fn run(self, wording: &Wording, commit: &'static str) -> anyhow::Result<ExitCode> {
        // Boxed: the futures of whole commands are large, and there is one.
        match self {
            Command::Node(args) => Box::pin(node::run(args, commit)).await,
            Command::Campaign(args) => Box::pin(campaign::run(args, wording.clone())).await,
            Command::Forecast(args) => Box::pin(forecast::run(args, wording.clone())).await,
            Command::OptIn(args) => Box::pin(opt_in::run(args)).await,
            Command::Report(args) => Box::pin(report::run(args)).await,
            Command::Lift(args) => Box::pin(lift::run(args)).await,
            Command::Track(args) => Box::pin(track::run(args)).await,
            Command::Owner(args) => Box::pin(owner::run(args)).await,
            Command::Score(args) => Box::pin(score::run(args, wording.clone())).await,
            Command::Outcome(args) => Box::pin(outcome::run(args)).await,
            Command::Ingest(args) => Box::pin(ingest::run(args)).await,
            Command::Reverse(args) => Box::pin(reverse::run(args)).await,
            Command::Adjust(args) => Box::pin(adjust::run(args)).await,
            Command::Feed(args) => Box::pin(feed::run(args)).await,
            Command::Cluster(args) => Box::pin(cluster::run(args)).await,
            Command::Backup(args) => Box::pin(backup::run(args)).await,
            Command::Server(args) => Box::pin(server::run(args)).await,
            Command::Access(args) => Box::pin(access::run(args)).await,
            Command::Demo(args) => Box::pin(demo::run(args)).await,
            Command::Bench(args) => Box::pin(bench::run(args)).await,
            Command::Simulate(args) => Box::pin(market::run(args)).await,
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
            Command::Forecast(args) => args.json(),
            Command::OptIn(args) => args.json(),
            Command::Report(args) => args.json(),
            Command::Lift(args) => args.common.json,
            Command::Track(args) => args.common().json,
            Command::Owner(args) => args.common().json,
            Command::Score(args) => args.common.json,
            Command::Outcome(args) => args.common.json,
            Command::Ingest(args) => args.common.json,
            Command::Reverse(args) => args.common.json,
            Command::Adjust(args) => args.common.json,
            Command::Feed(args) => args.json(),
            Command::Cluster(args) => args.json(),
            Command::Backup(args) => args.json(),
            Command::Server(args) => args.json(),
            Command::Simulate(args) => args.json,
            Command::Access(args) => args.json(),
            Command::Demo(args) => args.json,
            Command::Bench(args) => args.json,
            Command::Completions(_) | Command::Man(_) => false,
            Command::Debug(args) => args.json(),
        }
    }
}

#[cfg(test)]
mod tests {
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
