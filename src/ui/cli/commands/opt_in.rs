//! `andante opt-in`.

mod change;
mod export;
mod show;

use std::process::ExitCode;

use andante_api::v1::SelectionAction;
use andante_ui_shared::output::Output;
use clap::Subcommand;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Replace an owner's selection with these tracks.
    ///
    /// A row that cannot be used is left out and named. If it is unclear which track such a row means, no track is
    /// removed. The exit code is then 8, or 4 if nothing has changed. It is safe to repeat the command.
    #[command(after_help = "Examples:
  andante opt-in set catalogue.xlsx --owner northlight
  andante opt-in set march.csv --owner northlight --from next-month --markets SE,NO
  andante opt-in set --all --owner northlight")]
    Set(change::Promotion),
    /// Add tracks to an owner's selection, or change its markets and surfaces.
    #[command(after_help = "Examples:
  andante opt-in add --track nl-07 --owner northlight
  andante opt-in add --artist \"Velvet Forklift\" --owner northlight --from next-month
  andante opt-in add --surfaces radio,autoplay --owner northlight")]
    Add(change::Promotion),
    /// Remove tracks from an owner's selection.
    ///
    /// By default the tracks stop at once, and also leave next month's selection. Placements that were already handed
    /// out still count.
    #[command(after_help = "Examples:
  andante opt-in withdraw --track nl-07 --owner northlight
  andante opt-in withdraw --all --owner northlight --from next-month")]
    Withdraw(change::Args),
    /// Show an owner's selection for this month and the next.
    #[command(after_help = "Examples:
  andante opt-in show --owner northlight
  andante opt-in show --owner northlight --by track --artist \"Velvet Forklift\"")]
    Show(show::Args),
    /// Print which track was opted in, by whom, where and when, for a royalty system.
    ///
    /// Each row is a time within the period during which one track was opted in. Times are in UTC, and the end is
    /// exclusive.
    #[command(after_help = "Examples:
  andante opt-in export last-month > opt-ins.csv
  andante opt-in export 2027-03 --owner northlight --format json")]
    Export(export::Args),
}

impl Args {
    pub(crate) fn json(&self) -> bool {
        match &self.command {
            Command::Set(args) | Command::Add(args) => args.change.common.json,
            Command::Withdraw(args) => args.common.json,
            Command::Show(args) => args.common.json,
            Command::Export(args) => args.json(),
        }
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json());
    match args.command {
        Command::Set(args) => change::run(SelectionAction::Replace, args, output).await,
        Command::Add(args) => change::run(SelectionAction::Add, args, output).await,
        Command::Withdraw(args) => change::run(SelectionAction::Remove, args.into(), output).await,
        Command::Show(args) => show::run(args, output).await.map(|()| ExitCode::SUCCESS),
        Command::Export(args) => export::run(args, output).await.map(|()| ExitCode::SUCCESS),
    }
}
