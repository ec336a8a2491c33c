//! Names the right command for words that a new user is likely to try, or that earlier versions had.

use std::ffi::OsString;

use clap::{
    CommandFactory as _,
    error::{ContextKind, Error, ErrorKind},
};

use crate::Cli;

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
        (ErrorKind::InvalidSubcommand, ["claim", ..]) => {
            "there is no command `claim`. `andante score` returns the tokens, also for the slate that you give it with `--proposal`"
                .to_owned()
        }
        (ErrorKind::UnknownArgument, _) => {
            let option = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
            let Some(advice) = instead_of_option(&option, &words) else { return error };
            format!("there is no option `{option}`. {advice}")
        }
        _ => return error,
    };
    Error::raw(error.kind(), advice + "\n")
}

/// What replaces an option that earlier versions had. `words` begin with the command.
fn instead_of_option(option: &str, words: &[&str]) -> Option<String> {
    let advice = match (words, option) {
        (_, "--slots") => "Leave it out to get finished slates, whose length is `--slate-length`",
        (["score", ..], "--offers" | "--dry-run") => "`--scores` shows the scores, and changes nothing",
        (["score", ..], "--cutoff") => "List your own slate first among the candidates, and add `--own-slate`",
        (["score", ..], "--hold" | "--hold-ms") => "A token lasts for its campaign's `--hold`",
        (["bench", ..], "--claims") => "`--flow scores` measures a ranker that builds the slate itself",
        (["simulate", ..], "--live") => "`andante demo` checks the billing of a live cluster",
        (["cluster", "recover", ..], "--lost-at") => "Use `--paused`, and later run `andante cluster resume`",
        (["cluster", "setup", ..], "--decline") => "Leave it out. `andante cluster settings` changes single defaults",
        (["backup", "restore", ..], "--hold-back") => {
            "A restored cluster is paused until you run `andante cluster resume`"
        }
        _ => return new_name(option, words).map(|name| format!("It is now `{name}`")),
    };
    Some(advice.to_owned())
}

/// The present name of a renamed option, if the command has it.
fn new_name(option: &str, words: &[&str]) -> Option<String> {
    let name = match option {
        "--label" | "--for-label" | "--add-label" | "--remove-label" => option.replace("label", "tag"),
        "--stream-ms" => "--length".to_owned(),
        "--interval-ms" => "--every".to_owned(),
        _ => option.strip_suffix("-ms")?.to_owned(),
    };
    let mut root = Cli::command();
    // Only a built command has the options that it inherits.
    root.build();
    let mut command = &root;
    for word in words {
        command = command.find_subcommand(word).unwrap_or(command);
    }
    let exists = command.get_arguments().any(|arg| arg.get_long() == name.strip_prefix("--"));
    exists.then_some(name)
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
            ("andante claim QUOTE", "`--proposal`"),
            ("andante score --offers", "no option `--offers`. `--scores`"),
            ("andante score --dry-run", "`--scores`"),
            ("andante score --cutoff=0.5", "no option `--cutoff`. List your own slate"),
            ("andante score --hold 5m", "campaign's `--hold`"),
            ("andante bench --claims 2", "`--flow scores`"),
            ("andante simulate --live", "`andante demo`"),
            ("andante cluster recover --lost-at now", "`--paused`"),
            ("andante cluster setup --decline currency", "`andante cluster settings`"),
            ("andante backup restore dir --hold-back", "`andante cluster resume`"),
            ("andante campaign create c --label a=b", "now `--tag`"),
            ("andante campaign pause --for-label a=b", "now `--for-tag`"),
            ("andante campaign update c --add-label a=b", "now `--add-tag`"),
            ("andante campaign update c --remove-label a", "now `--remove-tag`"),
            ("andante outcome t --stream-ms 5", "now `--length`"),
            ("andante campaign watch c --interval-ms 5", "now `--every`"),
            ("andante cluster status --timeout-ms=5", "now `--timeout`"),
            ("andante campaign create c --min-stream-ms 5", "now `--min-stream`"),
            ("andante cluster status --label a", "unexpected argument '--label'"),
            ("andante cluster status --odd-ms 5", "unexpected argument '--odd-ms'"),
            ("andante campain", "'campaign'"),
        ] {
            let args = Vec::from_iter(line.split(' ').map(OsString::from));
            let error = instead_of(crate::check(args.clone()).expect_err("is no command"), &args);
            assert!(error.exit_code() == 2 && error.to_string().contains(expected), "{line}: {error}");
        }
    }
}
