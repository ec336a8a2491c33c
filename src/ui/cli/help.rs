//! Arranges the help. `-h` shows the usual commands and options under headings, and `--help` adds the others.

use clap::{Arg, Command};

/// Headings, each with the names of its commands or options.
type Groups = [(&'static str, &'static [&'static str])];

/// The usual commands of `andante`, by who uses them.
const PROGRAM: &Groups = &[
    ("For labels and campaign managers", &["campaign", "opt-in", "forecast", "report", "lift"]),
    ("For those who sell promotion and invoice it", &["owner", "track", "adjust", "reverse"]),
    ("For ranking and data engineers", &["score", "outcome", "ingest", "feed"]),
    ("For operators", &["node", "cluster", "access", "backup"]),
    ("For trying and measuring Andante", &["demo", "simulate", "bench"]),
];
const PROGRAM_EXAMPLE: &str = "Example:\n  andante demo --keep";

/// The usual commands of `andante cluster`, by task.
const CLUSTER: &Groups = &[
    ("Inspect the cluster", &["status", "nodes", "shards", "activity", "explain"]),
    ("Move shards", &["rebalance", "ops"]),
    ("Maintain or remove a node", &["can-stop", "maintain", "drain", "uncordon", "decommission", "replace"]),
    ("Change the whole cluster", &["setup", "settings", "replicate", "finalize", "recover"]),
];

/// The usual settings of a campaign, and the rare ones.
const SETTINGS: &Groups = &[
    ("What to promote", &["display-name", "owner", "track", "market", "surface"]),
    ("When and how much", &["start", "end", "time-zone", "budget", "price", "daily-cap", "frequency-cap"]),
];
const RARE_SETTINGS: (&str, &[&str]) = (
    "Further settings",
    &[
        "tag",
        "budget-micros",
        "price-micros",
        "goal-plays",
        "daily-cap-plays",
        "billable",
        "min-stream",
        "hold",
        "late-window",
        "relevance-floor",
        "relative-floor",
        "boost-cap",
        "frequency-window",
        "expected-billable-share",
    ],
);

/// The options of any command that are for special cases.
const RARE_OPTIONS: [&str; 3] = ["token", "timeout", "request-id"];
/// Commands, each with further options that are rare in it.
const RARE_BY_COMMAND: [(&str, &[&str]); 2] = [
    ("score", &["arm"]),
    (
        "simulate",
        &[
            "speed",
            "known-week",
            "rescale",
            "reports",
            "disliked",
            "edits",
            "odd-input",
            "unprotected",
            "situation",
            "listener-scale",
            "time-zone",
            "ignore-column",
            "sheet",
        ],
    ),
];

/// Arranges the help of all commands. The program's own text after its help is the table of exit codes.
pub(crate) fn apply(program: Command) -> Command {
    let exit_codes = program.get_after_help().map(|codes| format!("\n\n{codes}")).unwrap_or_default();
    let program = with_short_options(program).after_help(PROGRAM_EXAMPLE);
    grouped(program.mut_subcommand("cluster", |cluster| grouped(cluster, CLUSTER, "")), PROGRAM, &exit_codes)
}

/// Lists the usual commands under headings, because clap prints them all in one list. `--help` ends with `appendix`.
fn grouped(command: Command, groups: &Groups, appendix: &str) -> Command {
    let header = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();
    let width = command.get_subcommands().map(|below| below.get_name().len()).max().unwrap_or(0);
    let section = |heading: &str, commands: Vec<&Command>| {
        let line = |below: &&Command| {
            let name = below.get_name();
            let about = below.get_about().map(ToString::to_string).unwrap_or_default();
            format!("\n  {literal}{name:width$}{literal:#}  {about}")
        };
        format!("{header}{heading}:{header:#}{}", commands.iter().map(line).collect::<Vec<_>>().concat())
    };
    let usual = groups.iter().map(|(heading, names)| {
        section(heading, names.iter().filter_map(|name| command.find_subcommand(name)).collect())
    });
    let usual = usual.collect::<Vec<_>>().join("\n\n");
    let is_usual = |below: &Command| groups.iter().any(|(_, names)| names.contains(&below.get_name()));
    let others = command.get_subcommands().filter(|below| !is_usual(below) && !below.is_hide_set());
    let others = section("For special cases", others.collect());
    let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let options = "--help also lists the commands for special cases, and --version shows the version.";
    command
        .help_template(format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{usual}{{after-help}}"))
        .after_help(format!("{examples}\n\n{options}"))
        .after_long_help(format!("{others}\n\n--version shows the version.\n\n{examples}{appendix}"))
}

/// Gives `-h` only the usual options of a command and of those below it, each with its first sentence.
fn with_short_options(command: Command) -> Command {
    let has_settings = command.get_arguments().any(|option| option.get_long() == Some("expected-billable-share"));
    let rare_here = RARE_BY_COMMAND.into_iter().find(|(name, _)| *name == command.get_name()).unwrap_or_default().1;
    let arranged = |option: Arg| {
        let name = option.get_long().unwrap_or_default().to_owned();
        let is_in = |(_, names): &&(&str, &[&str])| has_settings && names.contains(&&*name);
        let is_rare = RARE_OPTIONS.contains(&&*name) || rare_here.contains(&&*name) || is_in(&&RARE_SETTINGS);
        let option = match SETTINGS.iter().chain([&RARE_SETTINGS]).find(is_in) {
            Some((heading, _)) => option.help_heading(*heading),
            None => option,
        };
        shortened(option).hide_short_help(is_rare)
    };
    command.mut_args(arranged).mut_subcommands(with_short_options)
}

fn shortened(option: Arg) -> Arg {
    let help = option.get_help().map(ToString::to_string).unwrap_or_default();
    let Some((first, _)) = help.split_once(". ") else { return option };
    let whole = option.get_long_help().map_or_else(|| help.clone(), ToString::to_string);
    option.help(first.to_owned()).long_help(whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn help(line: &str) -> String {
        crate::command("").try_get_matches_from(line.split(' ')).expect_err("it prints its help").to_string()
    }

    #[test]
    fn the_long_help_lists_every_command_once_and_the_short_one_the_usual_ones() {
        let program = crate::command("");
        let cluster = program.find_subcommand("cluster").expect("exists");
        for (line, command, groups) in [("andante", &program, PROGRAM), ("andante cluster", cluster, CLUSTER)] {
            let [short, long] = ["-h", "--help"].map(|flag| help(&format!("{line} {flag}")));
            let usual: Vec<&str> = groups.iter().flat_map(|(_, names)| names.iter().copied()).collect();
            assert!(usual.iter().all(|name| command.find_subcommand(name).is_some()), "{usual:?}");
            for help in [&short, &long] {
                assert!(groups.iter().all(|(heading, _)| help.contains(&format!("\n\n{heading}:\n  "))), "{help}");
                assert!(help.contains("Usage: ") && help.contains("--version"), "{help}");
            }
            assert!(short.contains("--help"), "{short}");
            for name in command.get_subcommands().filter(|below| !below.is_hide_set()).map(Command::get_name) {
                let count = |help: &str| help.lines().filter(|line| line.starts_with(&format!("  {name} "))).count();
                assert_eq!([count(&short), count(&long)], [usize::from(usual.contains(&name)), 1], "{name}: {long}");
            }
        }
    }

    #[test]
    fn neither_the_options_nor_the_examples_of_a_short_help_show_a_rare_option() {
        for (command, options) in RARE_BY_COMMAND {
            let [short, long] = ["-h", "--help"].map(|flag| help(&format!("andante {command} {flag}")));
            for option in options.iter().map(|name| format!("--{name}")) {
                let has = |help: &str| help.split_whitespace().any(|word| word == option);
                assert!(has(&long) && !has(&short), "{option}: {short}");
            }
        }
    }

    #[test]
    fn the_first_view_is_short_and_has_an_example_and_the_long_help_has_the_rest() {
        for (line, rare) in [("andante", "Exit codes"), ("andante campaign create", "--budget-micros")] {
            let [short, long] = ["-h", "--help"].map(|flag| help(&format!("{line} {flag}")));
            assert!(short.lines().count() <= 40 && short.contains("Example"), "{short}");
            assert!(!short.contains(rare) && long.contains(rare) && long.contains("Example"), "{long}");
        }
        assert!(help("andante campaign create --help").contains("at most 500. Required for a new campaign"));
    }
}
