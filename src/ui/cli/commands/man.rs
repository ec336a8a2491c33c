//! `andante man`, for those who package the program.

use std::{path::PathBuf, process::ExitCode};

use anyhow::Context as _;
use clap::CommandFactory;

/// Write the manual pages: `andante.1`, and one for each command.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante man --out man1")]
pub(crate) struct Args {
    /// The directory for the pages. It is created if it does not exist.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

pub(crate) fn run<C: CommandFactory>(args: &Args) -> anyhow::Result<ExitCode> {
    let written = std::fs::create_dir_all(&args.out).and_then(|()| clap_mangen::generate_to(C::command(), &args.out));
    written.with_context(|| format!("the manual pages can't be written to {}", args.out.display()))?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_a_page_for_each_command() {
        let dir = tempfile::tempdir().expect("a folder");
        let out = dir.path().join("man1");
        assert_eq!(run::<crate::Cli>(&Args { out: out.clone() }).expect("writes"), ExitCode::SUCCESS);
        let page = |name: &str| std::fs::read_to_string(out.join(name)).expect("a page");
        assert!(page("andante.1").contains("Exit codes"), "{}", page("andante.1"));
        assert!(page("andante-campaign-create.1").contains("budget"));
        assert!(page("andante-cluster-rebalance.1").contains("Rebalance"));
        assert!(page("andante-debug-bundle.1").contains("secrets"));
        assert!(!out.join("andante-man.1").exists(), "hidden commands have none");
    }
}
