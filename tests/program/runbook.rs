//! The examples in all pages of the manual are run on real clusters, and the configurations in `deploy/` are valid.
//!
//! A block ```` ```console STATE ```` has commands after `$ ` and their output; `…` stands for anything, alone in a
//! line for any lines. A command that fails is followed by `$ echo $?`. The states are those of
//! [`the_examples_come_true`].

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Instant,
};

use crate::pages;
use serde_json::Value;

use crate::common::slate;
use crate::pages::PAGES;
use andante_testkit::{
    cluster::{Cluster, Member, Setup, WAIT_MAX, until},
    ports::Ports,
};

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");

/// Stands for anything.
const ANYTHING: char = '…';
/// Precedes a command's exit code in what a shell writes.
const ENDED: char = '\u{1e}';

/// A command and the lines it should write.
#[derive(Debug)]
struct Step {
    command: &'static str,
    expected: Vec<&'static str>,
}

/// A block of a page.
#[derive(Debug)]
struct Example {
    /// Page and line.
    at: String,
    state: &'static str,
    steps: Vec<Step>,
}

fn examples() -> Vec<Example> {
    let mut examples = Vec::new();
    for page in PAGES.iter() {
        let mut lines = page.text.lines().zip(1..);
        while let Some((fence, line)) = lines.next() {
            let Some(state) = fence.strip_prefix("```console") else { continue };
            let at = format!("{}, line {line}", page.path);
            let mut steps: Vec<Step> = Vec::new();
            for (text, _) in lines.by_ref().take_while(|(text, _)| *text != "```") {
                match (text.strip_prefix("$ "), steps.last_mut()) {
                    (Some(command), _) => steps.push(Step { command, expected: Vec::new() }),
                    (None, Some(step)) => step.expected.push(text),
                    (None, None) => panic!("{at}: the block begins with no command"),
                }
            }
            examples.push(Example { at, state: state.trim(), steps });
        }
    }
    examples
}

/// Spaces and borders of tables are as wide as what stands in them.
fn squeeze(line: &str) -> String {
    let mut squeezed = String::new();
    for c in line.trim_end().chars() {
        if !(matches!(c, ' ' | '─' | '═') && squeezed.ends_with(c)) {
            squeezed.push(c);
        }
    }
    squeezed
}

fn line_fits(expected: &str, said: &str) -> bool {
    let expected = squeeze(expected);
    let said = squeeze(said);
    let mut parts = expected.split(ANYTHING);
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = said.strip_prefix(first) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    for part in parts {
        match rest.split_once(part) {
            Some((_, behind)) => rest = behind,
            None => return false,
        }
    }
    rest.ends_with(last)
}

fn fits(expected: &[&str], said: &[&str]) -> bool {
    match expected {
        [] => said.is_empty(),
        ["…", more @ ..] => (0..=said.len()).any(|skipped| fits(more, &said[skipped..])),
        [first, more @ ..] => said.split_first().is_some_and(|(line, left)| line_fits(first, line) && fits(more, left)),
    }
}

/// Where examples run: a folder, an environment, and what names in the manual stand for.
struct Place<'a> {
    dir: &'a Path,
    environment: Vec<(&'a str, String)>,
    names: Vec<(String, String)>,
}

impl<'a> Place<'a> {
    /// Commands connect to this node.
    fn at(dir: &'a Path, node: &Member) -> Self {
        let names = vec![
            ("/etc/andante/andante.toml".to_owned(), repository("deploy/andante.toml")),
            ("/var/lib/andante".to_owned(), node.data_dir.display().to_string()),
            ("/var/backups/andante".to_owned(), dir.join("backup").display().to_string()),
        ];
        Self { dir, environment: vec![("ANDANTE_ADDR", node.grpc.to_string())], names }
    }

    /// A node that is started here listens where this one did.
    fn instead_of(mut self, node: &Member) -> Self {
        let addresses = [("ANDANTE_GRPC", node.grpc), ("ANDANTE_HTTP", node.http), ("ANDANTE_PEER", node.peer)];
        self.environment.extend(addresses.map(|(variable, address)| (variable, address.to_string())));
        self.names.extend(addresses_of("127.0.0.1", node));
        self
    }

    /// Runs all examples for a state, and waits for the state before each of them.
    fn run(&self, state: &str, until_so: impl Fn()) {
        for example in examples().iter().filter(|example| example.state == state) {
            until_so();
            self.run_one(example).unwrap_or_else(|why| panic!("{}: {why}", example.at));
        }
    }

    /// Runs a block in one shell. A difference from the page is an error.
    fn run_one(&self, example: &Example) -> Result<(), String> {
        let mut script = "exec 2>&1\n".to_owned();
        for (i, step) in example.steps.iter().enumerate() {
            let command =
                self.names.iter().fold(step.command.to_owned(), |text, (name, real)| text.replace(name, real));
            match command.strip_suffix(" &") {
                // Readers wait for its first line before they type on; its log is not part of the example.
                Some(node) => {
                    let fd = 3 + i;
                    script += &format!(
                        "rm -f said{i}; mkfifo said{i}\n{node} > said{i} 2>> nodes.log &\nnodes=\"$nodes $!\"\n"
                    );
                    script += &format!("exec {fd}< said{i}\nread -r line <&{fd}\necho \"$line\"");
                }
                None => script += &command,
            }
            script += &format!("\ncode=$?; printf '\\n{ENDED}%s\\n' $code; (exit $code)\n");
        }
        script += "[ -z \"$nodes\" ] || { kill $nodes; wait; } 2> /dev/null\n";
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).current_dir(self.dir).env("PATH", path()).stdin(Stdio::null());
        let output = shell.envs(self.environment.iter().cloned()).output().expect("a shell");
        let output = String::from_utf8(output.stdout).expect("text");
        let output = self.names.iter().fold(output, |text, (name, real)| text.replace(real, name));

        let mut said = output.split(ENDED);
        let mut lines: Vec<&str> = said.next().unwrap_or_default().lines().collect();
        for (i, Step { command, expected }) in example.steps.iter().enumerate() {
            let ended = said.next().and_then(|behind| behind.split_once('\n'));
            let (code, behind) = ended.ok_or_else(|| format!("the shell ended early:\n{output}"))?;
            // The line break before the mark; the command's own last one may lack.
            while lines.last() == Some(&"") {
                lines.pop();
            }
            // This warning depends on the machine, so no page shows it.
            lines.retain(|line| !line.ends_with("Raise the hard limit of open files"));
            if !fits(expected, &lines) {
                return Err(format!("`{command}` said\n{}\nnot\n{}", lines.join("\n"), expected.join("\n")));
            }
            let code_is_told = example.steps.get(i + 1).is_some_and(|next| next.command == "echo $?");
            if code != "0" && !code_is_told {
                return Err(format!("`{command}` failed with {code}, and the page does not say so"));
            }
            lines = behind.lines().collect();
        }
        Ok(())
    }
}

/// The manual's addresses on a host, each with the node's real one.
fn addresses_of(host: &str, node: &Member) -> Vec<(String, String)> {
    let pair = |offset| (format!("{host}:{}", 7400 + offset), node.ports.address(offset).to_string());
    (0..Ports::COUNT).map(pair).collect()
}

/// Where shells find the program.
fn path() -> String {
    let program = Path::new(ANDANTE).parent().expect("a folder").display();
    format!("{program}:{}", std::env::var("PATH").unwrap_or_default())
}

fn repository(path: &str) -> String {
    pages::repository(path).display().to_string()
}

/// Waits until the cluster reports this verdict.
fn until_verdict(cluster: &Cluster, verdict: &str) {
    until_status(cluster, verdict, |status| status["verdict"] == verdict);
}

/// Waits until nothing is missing in the cluster, and nothing is about to change.
fn until_settled(cluster: &Cluster) -> Value {
    let leads = |shard: &Value| shard["leader"] == shard["target"][0];
    until_status(cluster, "a settled cluster", |status| {
        status["verdict"] == "all 4 shards answer; survives 1 more failure"
            && status["shards"].as_array().is_some_and(|shards| shards.iter().all(leads))
    })
}

/// Waits until the cluster's status is like this. One process that watches is cheaper than repeated commands.
fn until_status(cluster: &Cluster, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    let started = Instant::now();
    let watch = "exec andante cluster status --watch --every 1000ms --json 2>&1";
    let mut shell = Command::new("sh");
    shell.args(["-c", watch]).env("PATH", path()).env("ANDANTE_ADDR", cluster.members[0].grpc.to_string());
    let mut watching = shell.stdout(Stdio::piped()).spawn().expect("a shell");
    let mut said = BufReader::new(watching.stdout.take().expect("is piped")).lines().map_while(Result::ok);
    let seen = said.find_map(|line| {
        assert!(started.elapsed() < WAIT_MAX, "waited {WAIT_MAX:?} for {what:?}; last: {line}");
        serde_json::from_str::<Value>(&line).ok().filter(&is_so)
    });
    watching.kill().and_then(|()| watching.wait()).expect("it ends");
    seen.expect("it says something every second")
}

#[test]
fn the_examples_come_true() {
    let states: BTreeSet<&str> = examples().iter().map(|example| example.state).collect();
    let of_one = ["damaged-log", "disk-nearly-full", "forming", "new-cluster", "three-nodes"];
    let of_a_campaign = ["no-campaigns", "one-node", "placed", "billed"];
    let of_some = ["", "node-3-is-down", "no-majority", "four-nodes", "node-4-hangs", "node-3-is-gone"];
    let known: BTreeSet<&str> = of_one.into_iter().chain(of_a_campaign).chain(of_some).collect();
    assert_eq!(states, known, "each state needs a test that sets it up");

    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 4));
    let healthy = until_settled(&cluster);
    let position = |node: u64| {
        let nodes = healthy["nodes"].as_array().expect("nodes");
        let address = &nodes.iter().find(|known| known["node"] == node).expect("it is known")["address"];
        cluster.members.iter().position(|member| *address == *member.peer.to_string()).expect("one of ours")
    };
    let positions = [1, 2, 3].map(position);
    let names: Vec<(String, String)> = (1..)
        .zip(positions)
        .flat_map(|(node, i)| addresses_of(&format!("node-{node}.example"), &cluster.members[i]))
        .collect();
    let dir = cluster.dir().to_owned();
    let campaign = ["--owner", "northlight", "--track", "nl-01", "--end", "+2h", "--request-id", "spring"];
    let money = ["--budget-micros", "5000000", "--price-micros", "2000"];
    let create = [&["campaign", "create", "spring-ep"][..], &campaign, &money].concat();
    // A leader may just have been elected: the same request again.
    until("a campaign", || cluster.try_command(0, &create).status.success().then_some(()));
    until("no traffic for it", || {
        let shown = cluster.try_command(0, &["campaign", "get", "spring-ep"]).stdout;
        String::from_utf8_lossy(&shown).contains("no matching candidates").then_some(())
    });
    let place = |cluster: &Cluster| {
        let mut place = Place::at(&dir, &cluster.members[0]);
        place.names.extend(names.clone());
        place
    };
    place(&cluster).run("", || drop(until_settled(&cluster)));
    let new = Cluster::start(Setup::new(ANDANTE, 1, 2));
    Place::at(&dir, &new.members[0]).run("new-cluster", || ());
    drop(new);

    let [_, second, third] = positions;
    cluster.kill(third);
    let degraded = "every shard answers, but node 3 does not answer, 4 shards and the directory are under-replicated; \
                    survives no further failure";
    place(&cluster).run("node-3-is-down", || until_verdict(&cluster, degraded));

    cluster.kill(second);
    let unavailable = "4 of 4 shards do not answer (shard 0: no leader is known)";
    place(&cluster).run("no-majority", || until_verdict(&cluster, unavailable));

    let dead = &cluster.members[third];
    damage_log(&dead.data_dir);
    Place::at(&dir, dead).instead_of(dead).run("damaged-log", || ());
}

#[test]
fn the_examples_for_a_single_node_come_true() {
    let no_disk_has = (1u64 << 50).to_string();
    let args = vec!["--set".to_owned(), format!("settings.min_free_bytes={no_disk_has}")];
    let mut cluster = Cluster::start(Setup { args, ..Setup::new(ANDANTE, 1, 1) });
    until("the disk to be low", || cluster.members[0].metric("andante_disk_low_bool").filter(|low| *low == 1.0));
    let dir = cluster.dir().to_owned();
    Place::at(&dir, &cluster.members[0]).run("disk-nearly-full", || ());

    assert!(cluster.terminate(0).success());
    cluster.members[0].data_dir = dir.join("formed");
    Place::at(&dir, &cluster.members[0]).instead_of(&cluster.members[0]).run("forming", || ());
}

#[test]
fn the_examples_of_a_first_campaign_come_true() {
    // With the default deadline, a node on a very busy machine would refuse the examples' requests as an overload.
    let mut cluster =
        Cluster::start(Setup::new(ANDANTE, 1, 16).with_args(&["--set", "settings.score_deadline_ms=60000"]));
    let dir = cluster.dir().to_owned();
    let mut place = Place::at(&dir, &cluster.members[0]);
    place.run("no-campaigns", || ());
    place.run("one-node", || ());
    let json = |args: &[&str]| serde_json::from_slice::<Value>(&cluster.command(0, args).stdout).expect("JSON");
    let token = || slate::token(&json(&format!("{} --json", slate::command("nl-01")).split(' ').collect::<Vec<_>>()));
    place.environment.push(("TOKEN", token().expect("a placement")));
    place.run("placed", || ());
    cluster.command(0, &["outcome", "--kind", "stream", "--length", "60s", "--", &until("a placement", token)]);
    place.run("billed", || ());

    assert!(cluster.terminate(0).success());
    Place::at(&dir, &cluster.members[0]).instead_of(&cluster.members[0]).run("three-nodes", || ());
}

#[test]
fn the_examples_of_operations_come_true() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 4, 4));
    let healthy = until_settled(&cluster);
    let nodes = healthy["nodes"].as_array().expect("nodes");
    let position = |node: u64| {
        let address = &nodes.iter().find(|known| known["node"] == node).expect("it is known")["address"];
        cluster.members.iter().position(|member| *address == *member.peer.to_string()).expect("one of ours")
    };
    let [third, fourth] = [3, 4].map(position);
    let names: Vec<(String, String)> = (1..=4)
        .flat_map(|node| addresses_of(&format!("node-{node}.example"), &cluster.members[position(node)]))
        .collect();
    let dir = cluster.dir().to_owned();
    let place = |cluster: &Cluster| {
        let mut place = Place::at(&dir, &cluster.members[0]);
        place.names.extend(names.clone());
        place
    };

    // Every shard is on the first three nodes, and node 1 leads the first one: the examples begin there.
    cluster.command(0, &["cluster", "drain", "4", "--wait"]);
    cluster.command(0, &["cluster", "uncordon", "4"]);
    until("node 1 to lead shard 0", || {
        let transferred = cluster.try_command(0, &["cluster", "transfer", "0", "--to", "1", "--wait"]);
        transferred.status.success().then_some(())
    });
    signal(&cluster.members[fourth], "STOP");
    let begun = until("a move to begin", || {
        let why = ["--reason", "node 3 is slow", "--request-id", "hangs", "--json"];
        let begun = cluster.try_command(0, &[&["cluster", "move", "0", "--from", "3", "--to", "4"][..], &why].concat());
        serde_json::from_slice::<Value>(&begun.stdout).ok()
    });
    let number = begun["operation"].to_string();
    let mut hanging = place(&cluster);
    let verbs = ["operation", "ops show", "ops throttle", "ops pause", "ops resume", "ops cancel", "ops watch"];
    hanging.names.extend(verbs.map(|verb| (format!("{verb} 7"), format!("{verb} {number}"))));
    hanging.run("node-4-hangs", || {
        until("its target to be named", || {
            let shown = cluster.try_command(0, &["cluster", "ops", "show", &number]).stdout;
            String::from_utf8_lossy(&shown).contains("node 4 does not answer").then_some(())
        });
    });
    signal(&cluster.members[fourth], "CONT");

    place(&cluster).run("four-nodes", || drop(until_settled(&cluster)));
    let ended = cluster.until_ended(fourth).code().expect("it ends by itself").to_string();
    // As after a restart of its machine.
    cluster.run(fourth);
    assert_eq!(cluster.until_ended(fourth).code().expect("it ends by itself").to_string(), ended);
    let unit = fs::read_to_string(repository("deploy/andante.service")).expect("reads");
    let for_good = unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus=")).expect("is set");
    assert!(for_good.split(' ').any(|code| code == ended), "systemd would start the forgotten node again: {ended}");

    cluster.members[fourth].data_dir = dir.join("new");
    cluster.run(fourth);
    cluster.until_ready(fourth);
    until_settled(&cluster);
    cluster.kill(third);
    place(&cluster).run("node-3-is-gone", || {
        let is_down = |node: &Value| node["node"] == 3 && node["up"] == false;
        until_status(&cluster, "node 3 to be missed", |status| {
            status["health"] == "degraded" && status["nodes"].as_array().is_some_and(|nodes| nodes.iter().any(is_down))
        });
    });
}

fn signal(member: &Member, name: &str) {
    let pid = member.pid().expect("it runs").to_string();
    let sent = Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status();
    assert!(sent.expect("a shell").success());
}

/// Turns a byte around in the middle of the log: good records follow, so it is no torn end.
fn damage_log(data_dir: &Path) {
    let files = fs::read_dir(data_dir.join("log/engine")).expect("lists").map(|file| file.expect("a file").path());
    let logs = files.filter(|path| path.extension().is_some_and(|extension| extension == "raftlog"));
    let log: PathBuf = logs.min().expect("a log");
    let mut bytes = fs::read(&log).expect("reads");
    // Space is allocated ahead: what follows the last record are zeros.
    let written = bytes.iter().rposition(|byte| *byte != 0).expect("records");
    bytes[written / 2] ^= 0xff;
    fs::write(&log, bytes).expect("writes");
}

#[test]
fn every_variable_of_the_manifests_is_one_that_the_node_knows() {
    for file in ["deploy/compose.yaml", "deploy/kubernetes/form.yaml", "deploy/kubernetes/andante.yaml"] {
        let text = fs::read_to_string(repository(file)).expect("reads");
        let variables = variables(&text);
        assert!(!variables.is_empty(), "{file}");
        let check = Command::new(ANDANTE).args(["node", "--check"]).env_clear().envs(variables).output().expect("runs");
        let said = String::from_utf8_lossy(&check.stdout);
        let warned = String::from_utf8_lossy(&check.stderr);
        assert!(check.status.success() && warned.is_empty(), "{file}: {warned}{said}");
    }
}

/// Variables of Andante in a YAML file: `NAME: "value"`, or a name and its value in two lines.
fn variables(text: &str) -> Vec<(&str, String)> {
    let mut variables = Vec::new();
    let mut named = None;
    for line in text.lines().map(str::trim) {
        let Some((key, value)) = line.trim_start_matches("- ").split_once(": ") else { continue };
        let name = if key == "value" { named.take() } else { Some(key) };
        named = (key == "name").then_some(value);
        if let Some(name) = name.filter(|name| name.starts_with("ANDANTE_")) {
            variables.push((name, value.trim_matches('"').replace("$(POD_NAME)", "andante-0")));
        }
    }
    variables
}
