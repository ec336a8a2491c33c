//! `andante completions`.

use std::process::ExitCode;

use andante_ui_shared::output::Output;
use clap::CommandFactory;
use clap_complete::Shell;

/// Print a completion script for a shell.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante completions bash > ~/.local/share/bash-completion/completions/andante")]
pub(crate) struct Args {
    /// The shell that will load the script.
    #[arg(value_enum)]
    shell: Shell,
}

pub(crate) fn run<C: CommandFactory>(args: &Args) -> anyhow::Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut C::command(), "andante", &mut script);
    Output::line(String::from_utf8_lossy(&script).trim_end())?;
    Ok(ExitCode::SUCCESS)
}
