//! Lists the commands in the help under headings, because clap prints them all in one list.

use clap::Command;

/// Headings, each with the names of its commands.
type Groups = [(&'static str, &'static [&'static str])];

/// The commands of `andante`, by who uses them.
const PROGRAM: &Groups = &[
    ("For labels and campaign managers", &["campaign", "opt-in", "forecast", "report", "lift"]),
    ("For those who sell promotion and invoice it", &["owner", "track", "adjust", "reverse"]),
    ("For ranking and data engineers", &["score", "claim", "outcome", "ingest", "feed"]),
    ("For operators", &["node", "cluster", "server", "access", "backup", "debug", "completions"]),
    ("For trying and measuring Andante", &["demo", "simulate", "backtest", "replay", "bench"]),
];

/// The commands of `andante cluster`, by task.
const CLUSTER: &Groups = &[
    ("Inspect the cluster", &["status", "nodes", "shards", "activity", "explain", "events"]),
    ("Move shards", &["plan", "rebalance", "move", "transfer", "ops"]),
    ("Maintain or remove a node", &["can-stop", "maintain", "cordon", "drain", "uncordon", "decommission", "replace"]),
    ("Change the whole cluster", &["settings", "replicate", "finalize", "recover"]),
];

/// Gives the program and its command `cluster` a help with headings.
pub(crate) fn apply(program: Command) -> Command {
    grouped(program.mut_subcommand("cluster", |cluster| grouped(cluster, CLUSTER)), PROGRAM)
}

fn grouped(command: Command, groups: &Groups) -> Command {
    let (header, literal) = (*command.get_styles().get_header(), *command.get_styles().get_literal());
    let width = command.get_subcommands().map(|below| below.get_name().len()).max().unwrap_or(0);
    let mut lines = vec!["{about-with-newline}\n{usage-heading} {usage}".to_owned()];
    for (heading, names) in groups {
        lines.push(format!("\n{header}{heading}:{header:#}"));
        for below in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let (name, about) = (below.get_name(), below.get_about().map(ToString::to_string).unwrap_or_default());
            lines.push(format!("  {literal}{name:width$}{literal:#}  {about}"));
        }
    }
    lines.push(format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}"));
    command.help_template(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_lists_every_command_once_under_a_heading() {
        let program = crate::command("");
        let cluster = program.find_subcommand("cluster").expect("exists").clone();
        for (mut command, groups) in [(program, PROGRAM), (cluster, CLUSTER)] {
            let shown = command.get_subcommands().filter(|below| !below.is_hide_set());
            let names: Vec<String> = shown.map(|below| below.get_name().to_owned()).collect();
            let help = command.render_long_help().to_string();
            for name in names {
                let lines = help.lines().filter(|line| line.starts_with(&format!("  {name} ")));
                assert_eq!(lines.count(), 1, "`{name}` must be in exactly one group of this file:\n{help}");
            }
            assert!(groups.iter().all(|(heading, _)| help.contains(&format!("\n\n{heading}:\n  "))), "{help}");
            assert!(help.contains("Usage: ") && help.contains("--help"), "{help}");
        }
    }
}
