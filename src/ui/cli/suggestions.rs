//! Names the right command for words that a new user is likely to try, or that earlier versions had.

use std::ffi::OsString;

use clap::error::{Error, ErrorKind};

/// Replaces the error of a command line if its words show what was meant.
pub(crate) fn instead_of(error: Error, args: &[OsString]) -> Error {
    let words = Vec::from_iter(args.iter().skip(1).map(|arg| arg.to_string_lossy()));
    let words = Vec::from_iter(words.iter().map(|word| &**word));
    let advice = match (error.kind(), &words[..]) {
        (ErrorKind::InvalidSubcommand, [word @ ("status" | "health"), ..]) => {
            format!("there is no command `{word}`. `andante cluster status` shows how the cluster is doing")
        }
        (ErrorKind::InvalidSubcommand, [word @ ("start" | "run" | "serve"), ..]) => {
            format!("there is no command `{word}`. `andante node` starts a node, and `andante demo --keep` a sandbox")
        }
        (ErrorKind::InvalidSubcommand, [word @ ("replay" | "backtest"), ..]) => {
            format!("there is no command `{word}`. `andante simulate --replay FILE` replays your ranker's requests")
        }
        (ErrorKind::InvalidSubcommand, ["market", ..]) => "the command `market` is now `andante simulate`".to_owned(),
        (ErrorKind::InvalidSubcommand, ["cluster", "apply", ..]) => {
            "the command `cluster apply` is now `andante cluster rebalance`".to_owned()
        }
        (ErrorKind::InvalidSubcommand, ["owner", "set-credit", ..]) => {
            "there is no command `set-credit`. Run `andante owner set-terms OWNER --set credit-limit=AMOUNT`".to_owned()
        }
        (ErrorKind::UnknownArgument, _) if words.contains(&"--slots") => {
            "there is no option `--slots`. Leave it out to get finished slates, whose length is `--slate-length`"
                .to_owned()
        }
        _ => return error,
    };
    Error::raw(error.kind(), advice + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_likely_guess_gets_the_command_that_was_meant() {
        for (line, expected) in [
            ("andante status", "`andante cluster status`"),
            ("andante start", "`andante node`"),
            ("andante replay requests.csv", "`andante simulate --replay FILE`"),
            ("andante market", "`andante simulate`"),
            ("andante cluster apply", "`andante cluster rebalance`"),
            ("andante owner set-credit north 5.00", "--set credit-limit="),
            ("andante score --slots 2", "`--slate-length`"),
            ("andante campain", "'campaign'"),
        ] {
            let args = Vec::from_iter(line.split(' ').map(OsString::from));
            let error = instead_of(crate::check(args.clone()).expect_err("is no command"), &args);
            assert!(error.exit_code() == 2 && error.to_string().contains(expected), "{line}: {error}");
        }
    }
}
