//! Checks that the help of every command shows an example that works.

use clap::{Command, CommandFactory as _, Parser as _};

use crate::Cli;

/// The words of each `andante` command under the heading `Examples:`, as a shell would split them.
fn examples(command: &Command) -> Vec<Vec<String>> {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default().replace("\\\n", " ");
    let lines = help.split_once("Examples:").map_or("", |(_, examples)| examples).lines();
    let commands = lines.flat_map(|line| line.split(" | ")).map(|line| line.trim().trim_start_matches("$ "));
    commands.filter(|line| line.starts_with("andante ")).map(words).collect()
}

fn words(line: &str) -> Vec<String> {
    let mut quote = None;
    let is_gap = |c: char| {
        if quote == Some(c) {
            quote = None;
        } else if quote.is_none() && matches!(c, '"' | '\'') {
            quote = Some(c);
        }
        quote.is_none() && c == ' '
    };
    let words = line.split(is_gap).filter(|word| !word.is_empty());
    let words = words.take_while(|word| !word.starts_with(['>', '<', '#', '&']));
    words.map(|word| word.replace(['"', '\''], "")).collect()
}

fn check(command: &Command, parents: &[&str], faults: &mut Vec<String>) {
    let path = [parents, &[command.get_name()]].concat();
    let examples = examples(command);
    for example in &examples {
        if let Err(error) = Cli::try_parse_from(example) {
            faults.push(format!("`{}` does not parse: {error}", example.join(" ")));
        }
    }
    // A command that only groups others lists them in its help.
    let has_own = examples.iter().any(|example| example.iter().take(path.len()).eq(&path));
    if !has_own && !command.is_subcommand_required_set() {
        faults.push(format!("`{}` has no example", path.join(" ")));
    }
    command.get_subcommands().for_each(|subcommand| check(subcommand, &path, faults));
}

#[test]
fn every_command_shows_an_example_that_parses() {
    let mut faults = Vec::new();
    check(&Cli::command(), &[], &mut faults);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
