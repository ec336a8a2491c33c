//! Three nodes as in production, with TLS and access tokens, and programs in other languages that call them.

use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use andante_testkit::cluster::{Cluster, until};
use serde_json::Value;

use crate::common::{Mode, succeed};

const README: &str = include_str!("../../src/docs/integrate/clients.md");
/// The metric that counts a node's answered scores.
const SCORES: &str = r#"andante_rpc_requests_total{method="BuildSlate",code="OK"}"#;
/// The number of scores over which the nodes' shares are counted.
const COUNTED: f64 = 150.0;
/// The position of the node that clients reach by a host name. They reach the others by IP addresses.
const NAMED: usize = 2;

/// A cluster with one campaign and an access token.
pub(crate) struct Nodes {
    cluster: Cluster,
    token: String,
}

impl Nodes {
    /// Starts the nodes as the manual says. The cluster is formed without TLS, so that its first secrets can be read.
    pub(crate) fn start() -> Self {
        let mut cluster = Mode::counted().start(3);
        let printed = |args: &[&str]| String::from_utf8_lossy(&cluster.command(0, args).stdout).trim().to_owned();
        fs::write(cluster.dir().join("ca.pem"), printed(&["access", "ca"])).expect("the folder can be written");
        let token = printed(&[
            "access",
            "token",
            "create",
            "music",
            "--role",
            "score,outcome,campaign,reversal,feed",
            "--all-owners",
        ]);
        let campaign = ["campaign", "create", "spring-ep", "--owner", "northlight", "--track", "nl-01", "--end", "+2h"];
        let money = ["--budget-micros", "10000000000", "--price-micros", "1000"];
        printed(&[&campaign[..], &money].concat());

        for i in 0..3 {
            cluster.kill(i);
            cluster.members[i].args.extend(["--tls", "on", "--auth", "on"].map(str::to_owned));
        }
        (0..3).for_each(|i| cluster.run(i));
        (0..3).for_each(|i| cluster.until_ready(i));
        Self { cluster, token }
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        let mut addresses = self.cluster.addresses();
        addresses[NAMED] = addresses[NAMED].replace("127.0.0.1", "localhost");
        addresses
    }

    /// Gives a program the nodes' addresses, the access token and a working directory that contains `ca.pem`.
    fn prepare<'a>(&self, program: &'a mut Command) -> &'a mut Command {
        let dir = self.cluster.dir();
        program.current_dir(dir).env("ANDANTE_ADDR", self.addresses().join(","));
        program.env("ANDANTE_CA", dir.join("ca.pem")).env("ANDANTE_TOKEN", &self.token)
    }

    /// The manual's example in a language, with the addresses of these nodes.
    pub(crate) fn example(&self, language: &str) -> String {
        let begin = format!("```{language}\n");
        let (_, behind) = README.split_once(&begin).expect("an example");
        let (example, _) = behind.split_once("\n```").expect("it ends");
        let names = (1..).map(|node| format!("node-{node}.example:7400"));
        names.zip(self.addresses()).fold(example.to_owned(), |text, (name, address)| text.replace(&name, &address))
    }

    /// Runs a program until it succeeds and prints something, and returns that. Pacing may leave a request without a
    /// placement.
    pub(crate) fn run_until_it_prints(&self, program: &mut Command) -> String {
        until("a program to print its result", || {
            // The test harness shows this only if the test fails.
            #[expect(clippy::print_stderr, reason = "explains a timeout")]
            succeed(self.prepare(program)).inspect_err(|why| eprintln!("{why}")).ok().filter(|text| !text.is_empty())
        })
    }

    /// Kills a node, and later freezes it, while a program sends scores and outcomes. Checks that no call fails and
    /// that the node gets its share of the calls again. The program must end when its standard input is closed.
    pub(crate) fn fail_over(&mut self, program: &mut Command) {
        let program = self.prepare(program).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut load = program.spawn().expect("starts");
        self.until_even(&mut load);
        self.cluster.kill(1);
        self.count(&mut load, [0, 2]);
        self.cluster.restart(1);
        self.until_even(&mut load);
        self.cluster.members[1].signal("STOP");
        self.count(&mut load, [0, 2]);
        self.cluster.members[1].signal("CONT");
        self.until_even(&mut load);

        let output = load.wait_with_output().expect("it is our child");
        let counts = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{}: {counts}", output.status);
        let counts: serde_json::Map<String, Value> = serde_json::from_str(&counts).expect("JSON");
        assert!(counts.contains_key("OUTCOME_STATUS_BILLED"), "{counts:?}");
        // A report whose answer was lost is repeated, and is then a duplicate.
        let good = ["scores", "OUTCOME_STATUS_BILLED", "OUTCOME_STATUS_DUPLICATE"];
        assert!(counts.keys().all(|key| good.contains(&key.as_str())), "{counts:?}");
    }

    /// Waits until each node answers 40 to 60 % of the calls that it shares with any other node.
    fn until_even(&self, load: &mut Child) {
        until("the calls to spread evenly", || {
            let served = self.count(load, [0, 1, 2]);
            let is_even = |i: usize, k: usize| (0.4..=0.6).contains(&(served[i] / (served[i] + served[k])));
            (is_even(0, 1) && is_even(1, 2) && is_even(0, 2)).then_some(())
        });
    }

    /// How many of the next scores each of these nodes answers.
    fn count<const N: usize>(&self, load: &mut Child, nodes: [usize; N]) -> [f64; N] {
        let scores = || nodes.map(|i| self.cluster.members[i].metric(SCORES).unwrap_or_default());
        let before = scores();
        until("more scores", || {
            let ended = load.try_wait().expect("it is our child");
            assert!(ended.is_none(), "a call failed, see above: {ended:?}");
            let now = scores();
            let more: [f64; N] = std::array::from_fn(|i| (now[i] - before[i]).max(0.0));
            (more.iter().sum::<f64>() >= COUNTED).then_some(more)
        })
    }
}

/// Returns the interpreter of a Python environment in the target folder, after `pip install` with these arguments.
/// The installation is repeated only when one of the `inputs` changes. Tests that ask for the same environment wait
/// for each other.
///
/// # Errors
/// The machine lacks Python or a package index.
pub(crate) fn python_environment(name: &str, pip_args: &[&OsStr], inputs: &[PathBuf]) -> Result<PathBuf, String> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let lock = fs::File::create(folder.with_extension("lock")).expect("the target folder can be written");
    lock.lock().expect("the file can be locked");
    let python = folder.join("bin/python");
    let stamp = folder.join("inputs");
    let inputs: Vec<u8> = inputs.iter().flat_map(|file| fs::read(file).expect("an input can be read")).collect();
    if fs::read(&stamp).ok().as_ref() != Some(&inputs) {
        succeed(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&folder))?;
        let pip = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
        succeed(Command::new(&python).args(pip).args(pip_args))?;
        fs::write(&stamp, inputs).expect("the target folder can be written");
    }
    Ok(python)
}
