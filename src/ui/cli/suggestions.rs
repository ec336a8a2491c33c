//! Names the right command for words that a new user is likely to try.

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
        (ErrorKind::UnknownArgument, ["replay", file, ..]) if !file.starts_with('-') => {
            format!("to replay your ranker's requests, run `andante simulate --replay {file} --report replay.html`")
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
            ("andante replay requests.csv", "`andante simulate --replay requests.csv"),
            ("andante campain", "'campaign'"),
        ] {
            let args = Vec::from_iter(line.split(' ').map(OsString::from));
            let error = instead_of(crate::check(args.clone()).expect_err("is no command"), &args);
            assert!(error.exit_code() == 2 && error.to_string().contains(expected), "{line}: {error}");
        }
    }
}
