//! The exit codes and the JSON keys of the commands.

use std::collections::BTreeSet;

use andante_testkit::cluster::until;
use serde_json::Value;

use super::{
    cases::{entries, path, text},
    keys,
    node::{Node, string},
    records::check,
};
use crate::common::files;

const SUITE: &str = "commands";
const SCORE: &str = "score --listener anna --market SE --candidate a:1,b:1,c:1,d:1,e:1,hit:0.999 --slate-length 5";
/// Each placeholder, with the command and its options that give a new value, and the value's place in the result.
const PLACEHOLDERS: [(&str, &str, &str, &str); 2] = [
    ("{token}", SCORE, "--build-slate", "/tracks/4/placement/token"),
    ("{access}", "access token create spare", "--role score", "/access_token/id"),
];

fn filled(node: &Node, line: &str) -> String {
    let mut line = line.to_owned();
    for (placeholder, command, options, pointer) in PLACEHOLDERS {
        if line.contains(placeholder) {
            let ask = || node.run(&format!("{command} {options}")).result().pointer(pointer).cloned();
            line = line.replace(placeholder, string(&until(placeholder, ask)));
        }
    }
    line
}

/// Runs the command of a case. `remark` is what follows it on its line.
fn answer(node: &Node, line: &str, remark: &str) -> String {
    let awaited = remark.strip_prefix("until ");
    let unsteady = Vec::from_iter(remark.strip_prefix("without ").unwrap_or_default().split_whitespace());
    let reply = until(line, || {
        let reply = node.attempt(&filled(node, line));
        let is_early = reply.code == 0 && awaited.is_some_and(|pointer| reply.result().pointer(pointer).is_none());
        (!is_early).then_some(reply)
    });
    let errors: Vec<Value> = reply.stderr.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let mut words = vec![format!("exit {}", reply.code)];
    words.extend(keys::words("$", &reply.values, &unsteady));
    if reply.code != 0 {
        words.extend(keys::words("stderr", &errors, &unsteady));
    }
    words.join(" ")
}

#[test]
fn commands_keep_their_released_exit_codes_and_json_keys() {
    let mut node = Node::start();
    for file in files(&path(SUITE, "files")) {
        let name = file.file_name().expect("a name").to_string_lossy();
        node.write(&name, &std::fs::read(&file).expect("reads"));
    }
    let mut answers = Vec::new();
    for entry in entries(&text(SUITE, "cases.txt")) {
        if entry == "stop the node" {
            node.stop();
            continue;
        }
        let (line, remark) = entry.split_once(" | ").unwrap_or((entry, ""));
        answers.push((line.to_owned(), answer(&node, line, remark)));
    }
    check(SUITE, answers, keys::has_all);
}

/// The full names of the commands below this one that can run without a further subcommand.
fn runnable(command: &clap::Command) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for below in command.get_subcommands() {
        let name = below.get_name();
        if !below.is_subcommand_required_set() {
            names.insert(name.to_owned());
        }
        names.extend(runnable(below).iter().map(|rest| format!("{name} {rest}")));
    }
    names
}

#[test]
fn every_command_has_either_a_case_or_a_reason() {
    let all = runnable(&andante_cli::command(""));
    let mut uncovered = all.clone();
    for line in entries(&text(SUITE, "cases.txt")) {
        let fitting = all.iter().filter(|name| format!("{line} ").starts_with(&format!("{name} ")));
        if let Some(name) = fitting.max_by_key(|name| name.len()) {
            uncovered.remove(name);
        }
    }
    let mut excused = BTreeSet::new();
    for line in entries(&text(SUITE, "left-out.txt")) {
        let (name, _) = line.trim_end().split_once(": ").unwrap_or_else(|| panic!("{line:?} has no reason"));
        excused.insert(name.to_owned());
    }
    assert_eq!(uncovered, excused, "left-out.txt must name exactly the commands without a case");
}
