//! Scripts that were written for the previous release keep working. `tests/data/released` records the options, defaults
//! and exit codes of that release. This program may add to them. It removes or changes only what `breaks.txt` lists there.
//!
//! If one of these tests fails by accident, change the program back. The records are never generated again.

#[path = "../released_clients/version_0_8.rs"]
mod version_0_8;

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    process::{Command, Output},
};

use andante_base::feature::FEATURE_LEVEL;
use andante_cli::exit_code::*;
use andante_testkit::cluster::{Cluster, Setup};
use clap::{Arg, ArgAction};
use serde_json::{Value, json};

use crate::{
    common::desk::Desk,
    formats::{RELEASED_LEVEL, contains},
    pages::repository,
};

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");
/// The fact that an option has no default value.
const NO_DEFAULT: &str = "no-default";

fn record(name: &str) -> PathBuf {
    repository(&format!("tests/data/released/{name}"))
}

fn read_record(name: &str) -> String {
    fs::read_to_string(record(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Runs a command against the first node, in the cluster's folder.
fn run(cluster: &Cluster, line: &str) -> Output {
    let mut command = Command::new(ANDANTE);
    command.args(line.split(' ')).current_dir(cluster.dir()).env("ANDANTE_ADDR", cluster.members[0].grpc.to_string());
    command.output().expect("runs")
}

fn json_of(cluster: &Cluster, line: &str) -> Value {
    let output = run(cluster, &format!("{line} --json"));
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{line}: {output:?}"))
}

/// The ways to write an option, such as `--file` and `-f`. A positional argument is named by its position.
fn names(arg: &Arg) -> Vec<String> {
    let longs = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
    let shorts = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
    let names = longs.map(|long| format!("--{long}")).chain(shorts.map(|short| format!("-{short}")));
    names.chain(arg.get_index().map(|index| format!("<{index}>"))).collect()
}

/// The value that a help text gives as the default, as in "Default: 16" or "The default is `typical`". Such defaults
/// are unknown to the parser, because the command, the configuration or the server fills them in.
fn stated_default(help: &str) -> Option<&str> {
    const PROSE: [&str; 7] = ["a", "each", "from", "no", "standard", "the", "this"];
    let after = |begin: &str, end: &str| Some(help.split_once(begin)?.1.split_once(end)?.1);
    let word = after("Default", ": ").or_else(|| after("he default", " is "))?.split_whitespace().next()?;
    Some(word.trim_end_matches([',', '.']).trim_matches('`')).filter(|word| !PROSE.contains(word))
}

/// Everything about an option on which a script may rely, beginning with its names.
fn facts(arg: &Arg) -> Vec<String> {
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let takes_value = arg.get_action().takes_values();
    let mut facts = names(arg);
    facts.push(if takes_value { "value" } else { "switch" }.into());
    facts.extend((!arg.is_required_set()).then(|| "optional".into()));
    facts.extend(matches!(arg.get_action(), ArgAction::Append).then(|| "repeats".into()));
    facts.extend(arg.get_value_delimiter().map(|delimiter| format!("delimiter={delimiter}")));
    // Some variables are read by the command itself, so only the help names them.
    let words = help.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let variables = words.filter(|word| word.starts_with("ANDANTE_")).chain(arg.get_env().and_then(|env| env.to_str()));
    facts.extend(variables.collect::<BTreeSet<_>>().iter().map(|variable| format!("env={variable}")));
    if takes_value {
        let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        let default =
            if defaults.is_empty() { stated_default(&help).map(Into::into) } else { Some(defaults.join(",")) };
        facts.push(default.map_or(NO_DEFAULT.into(), |default| format!("default={default}")));
        for choice in arg.get_possible_values() {
            facts.extend(choice.get_name_and_aliases().map(|name| format!("choice={name}")));
        }
    }
    facts
}

/// The options of a command. Hidden ones only serve our own tests.
fn options(command: &clap::Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set() && !["help", "version"].contains(&arg.get_id().as_str()))
}

/// Lists a command and those below it, with one line for each name of a command and for each option.
fn listing(command: &clap::Command, path: &str) -> String {
    let mut lines = format!("{path}\n");
    lines.extend(options(command).map(|arg| format!("{path}: {}\n", facts(arg).join(" "))));
    for below in command.get_subcommands().filter(|below| below.get_name() != "help") {
        lines.extend(below.get_all_aliases().map(|alias| format!("{path} {alias}\n")));
        lines.push_str(&listing(below, &format!("{path} {}", below.get_name())));
    }
    lines
}

/// Describes everything in a listing that no longer holds for these commands.
fn broken_promises(root: &clap::Command, listing: &str) -> Vec<String> {
    let mut broken = Vec::new();
    for line in listing.lines() {
        let (path, promised) = line.split_once(": ").unwrap_or((line, ""));
        let Some(command) = path.split(' ').skip(1).try_fold(root, |above, name| above.find_subcommand(name)) else {
            broken.extend(promised.is_empty().then(|| format!("{path} is gone")));
            continue;
        };
        let Some((name, _)) = promised.split_once(' ') else {
            let is_listed = |name: &String| {
                let lines = listing.lines().filter_map(|line| line.strip_prefix(path)?.strip_prefix(": "));
                lines.flat_map(|facts| facts.split(' ')).any(|fact| fact == name)
            };
            let required = options(command).filter(|arg| arg.is_required_set() && !names(arg).iter().any(is_listed));
            // An alias of a command has no lines for options.
            let required = required.filter(|_| path.ends_with(command.get_name()));
            broken.extend(required.map(|arg| format!("{path} {} is new and required", names(arg)[0])));
            continue;
        };
        let Some(arg) = command.get_arguments().find(|arg| names(arg).iter().any(|own| own == name)) else {
            broken.push(format!("{path} {name} is gone"));
            continue;
        };
        let mut facts = facts(arg);
        // The help may begin to describe what happens without the option.
        facts.extend(arg.get_default_values().is_empty().then(|| NO_DEFAULT.into()));
        let lost = promised.split(' ').filter(|fact| !facts.iter().any(|own| own == fact));
        broken.extend(lost.map(|fact| format!("{path} {name} has lost {fact}")));
    }
    broken
}

fn built(mut command: clap::Command) -> clap::Command {
    command.build();
    command
}

#[test]
fn every_released_command_and_option_keeps_its_names_default_and_variables() {
    let command = built(andante_cli::command(""));
    let name = format!("level-{RELEASED_LEVEL}.options.txt");
    // Only the program of a level can write that level's listing, and only once.
    if RELEASED_LEVEL == FEATURE_LEVEL && !record(&name).exists() && std::env::var_os("ANDANTE_GENERATE").is_some() {
        fs::write(record(&name), listing(&command, "andante")).expect("writes");
    }
    let broken = BTreeSet::from_iter(broken_promises(&command, &read_record(&name)));
    let listed = read_record("breaks.txt");
    let intended = listed.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    assert_eq!(broken, intended.map(str::to_owned).collect(), "the breaks differ from the intended ones");
}

#[test]
fn a_deleted_command_or_option_is_wrong_usage() {
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    for (line, expected) in [
        ("backtest --trace trace.csv", "backtest"),
        ("replay --trace trace.csv", "replay"),
        ("owner set-credit north 1.00", "set-credit"),
        ("cluster apply", "apply"),
        ("campaign list --phase paused", "--phase"),
        ("campaign list --timeout-ms 100", "--timeout-ms"),
        ("simulate --live", "--live"),
        ("bench --slots 5", "--slots"),
        ("score --listener l --market SE --candidate t:1 --slate-length 1 --slots 1", "--slots"),
        ("score --listener l --market SE --candidate t:1", "Add --slate-length"),
        ("score --listener l --market SE --candidate t:1 --slate-length 1 --offers", "--scores"),
        ("claim AAAA", "claim"),
    ] {
        let output = run(&cluster, line);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(USAGE.into()) && said.contains(expected), "{line}: {said}");
    }
}

#[test]
fn a_listing_allows_additions_and_new_names_but_no_removal_or_change() {
    let program = |bench: clap::Command| built(clap::Command::new("andante").subcommand(bench));
    let bench = |args: &[Arg]| clap::Command::new("bench").args(args);
    let bare = || Arg::new("slots").long("slots");
    let slots = || bare().short('s').env("SLOTS").default_value("5");
    let added = || Arg::new("added").long("added");
    let released = listing(&program(bench(&[slots()])), "andante");
    for (changed, expected) in [
        (bench(&[slots(), added()]), None),
        (bench(&[slots().long("places").alias("slots")]).name("measure").alias("bench"), None),
        (bench(&[bare().short('s').env("SLOTS").help("The default is 5.")]), None),
        (bench(&[bare().short('s').env("SLOTS").help("Default: 6")]), Some("--slots has lost default=5")),
        (bench(&[slots().default_value("0")]), Some("--slots has lost default=5")),
        (bench(&[slots().short('p')]), Some("--slots has lost -s")),
        (bench(&[slots().env("PLACES")]), Some("--slots has lost env=SLOTS")),
        (bench(&[slots().long("places")]), Some("--slots is gone")),
        (bench(&[slots(), added().required(true)]), Some("--added is new and required")),
        (bench(&[slots()]).name("measure"), Some("is gone")),
    ] {
        let expected = Vec::from_iter(expected.map(|what| format!("andante bench {what}")));
        assert_eq!(broken_promises(&program(changed), &released), expected);
    }
}

/// The listing has only what the help says about these defaults. This test checks what the program does.
#[test]
fn the_configuration_new_campaigns_and_the_benchmark_keep_their_released_defaults() {
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let bench = json_of(&cluster, "bench --rate 1 --seconds 1 --warm-up 0 --campaigns 20 --timeout 60s");
    let checked = json_of(&cluster, "node --check");
    let values = checked["values"].as_array().expect("a list").iter();
    let configuration: Value = values.map(|it| (it["key"].as_str().expect("a key"), it["value"].clone())).collect();
    let create = "campaign create a --owner o --track t --end +1d --budget 5.00 --price 0.02 --frequency-cap 1";
    let defaults = json!({
        "configuration": configuration,
        "cluster_settings": json_of(&cluster, "cluster settings"),
        "terms": json_of(&cluster, "owner set-terms --default")["owner"]["terms"],
        "campaign": json_of(&cluster, create)["campaign"]["spec"],
    });
    let mut released: Value = serde_json::from_str(&read_record("defaults.json")).expect("JSON");
    // Version 0.7.0 raised this limit, which turns no client away.
    released["configuration"]["max_connections"] = json!(16_384);
    // Version 0.9.0 made these values the defaults of a new cluster, and has no set-up items that could be declined.
    let week_ms = 7 * 86_400_000;
    released["cluster_settings"].as_object_mut().expect("settings").remove("declined_setup");
    released["cluster_settings"]["listener_cost_limit"] = json!(0.01);
    for record in ["cluster_settings", "terms", "campaign"] {
        released[record]["late_window_ms"] = json!(week_ms);
    }
    released["terms"]["max_frequency_cap"] = json!(3);
    contains(&defaults, &released, "the defaults");
    let keys = released["configuration"].as_object().expect("keys").keys();
    keys.for_each(|key| assert!(configuration.get(key).is_some(), "the configuration key {key} is gone"));

    // Version 0.9.0 measures the recommended flow by default.
    contains(&bench, &json!({"flow": "slate", "lists": "packed"}), "bench");
    let beside_a_campaign = run(&cluster, "bench");
    let said = String::from_utf8_lossy(&beside_a_campaign.stderr);
    assert!(beside_a_campaign.status.code() == Some(4) && said.contains("other campaigns, such as \"a\""), "{said}");
}

#[test]
fn every_released_exit_code_keeps_its_number() {
    assert_eq!([DONE, FAILED, USAGE, NOT_FOUND, REFUSED, UNAVAILABLE], [0, 1, 2, 3, 4, 5]);
    assert_eq!([UNKNOWN_FATE, STANDING_BY, PARTLY_DONE, DEGRADED, SHARDS_UNAVAILABLE], [6, 7, 8, 10, 11]);
    assert_eq!([CANCELLED, OPERATION_FAILED, NOBODY_SAYS, INTERRUPTED], [12, 13, 14, 130]);
    assert_eq!([FATAL, FORGOTTEN, HAS_LOST_WRITES], [70, 71, 72]);
}

/// The situations that need several nodes or a fault are in the tests of failovers, recoveries and backup schedules.
#[test]
fn every_situation_keeps_its_released_exit_code() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    cluster.until_healthy();
    fs::create_dir(cluster.dir().join("empty")).expect("creates");
    fs::write(cluster.dir().join("nonsense.csv"), "colour\nred\n").expect("writes");
    // The campaign `a` exists by the time that these files are imported.
    for (file, names) in [("good.csv", &["g"][..]), ("refused.csv", &["a"]), ("partly.csv", &["p", "a"])] {
        let rows = names.iter().map(|name| format!("{name},o,t,+1d,5.00,0.02\n")).collect::<Vec<_>>().concat();
        fs::write(cluster.dir().join(file), format!("name,owner,tracks,end,budget,price\n{rows}")).expect("writes");
    }
    for line in read_record("exit-codes.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if line == "stop the node" {
            cluster.kill(0);
            continue;
        }
        let (code, command) = line.split_once(' ').expect("a code and a command");
        let output = run(&cluster, command);
        assert_eq!(output.status.code(), Some(code.parse().expect("a code")), "{command}: {output:?}");
    }
}

#[test]
fn the_program_and_its_node_name_their_version_level_and_commit() {
    let version = env!("CARGO_PKG_VERSION");
    let commit = env!("SOURCE_COMMIT");
    let shown_commit = if commit.is_empty() { String::new() } else { format!(", commit {commit:.12}") };
    let described = format!("{version} (feature level {FEATURE_LEVEL}{shown_commit})\n");
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let text = |line| String::from_utf8(run(&cluster, line).stdout).expect("text");
    assert_eq!(text("--version"), format!("andante {described}"));
    assert!(text("server info").starts_with(&format!("version   {described}")), "{}", text("server info"));
    let info = json!({"version": version, "feature_level": FEATURE_LEVEL, "commit": commit});
    contains(&json_of(&cluster, "server info"), &info, "server info");
}

#[test]
fn a_program_for_the_released_rust_client_still_works() {
    let desk = Desk::for_released_clients();
    tokio::runtime::Runtime::new().expect("a runtime").block_on(version_0_8::run(&desk.0.addresses()[0]));
}

#[test]
fn the_clients_have_the_version_of_the_program() {
    let version = env!("CARGO_PKG_VERSION");
    for (manifest, line) in [
        ("src/client/python/pyproject.toml", format!("\nversion = \"{version}\"\n")),
        ("src/client/java/pom.xml", format!("\n  <version>{version}</version>\n")),
    ] {
        assert!(fs::read_to_string(repository(manifest)).expect("reads").contains(&line), "{manifest} lacks {line}");
    }
}
