//! Three nodes as in production, with TLS and access tokens, and programs in other languages that call them.

use std::{
    fs,
    io::Write as _,
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use serde_json::Value;

use andante_testkit::cluster::{Cluster, PATIENCE, Setup, until};

const README: &str = include_str!("../../src/client/README.md");
/// Answered scores, among a node's metrics.
const SCORES: &str = r#"andante_rpc_requests_total{method="Score",code="OK"}"#;
/// Scores that are counted at a time.
const COUNTED: f64 = 300.0;
/// Interval between two looks at the metrics: they are not what is tested.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Longest time from a restart until the node has its share of the calls.
const SPREAD_WITHIN: Duration = Duration::from_secs(60);
/// Position of the node that is reached by its name, the others by their addresses.
const NAMED: usize = 2;

/// The nodes.
pub(crate) struct Nodes {
    cluster: Cluster,
    token: String,
}

impl Nodes {
    /// Starts them as the manual says: the cluster is formed without TLS, for its first secrets.
    pub(crate) fn start() -> Self {
        let mut cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 3, 4));
        cluster.until_healthy();
        let said = |args: &[&str]| {
            let output = cluster.command(0, args);
            String::from_utf8_lossy(&output.stdout).trim().to_owned()
        };
        fs::write(cluster.dir().join("ca.pem"), said(&["access", "ca"])).expect("writes");
        let token = said(&["access", "token", "create", "music", "--role", "score,outcome,campaign"]);
        let campaign = ["campaign", "create", "spring-ep", "--owner", "northlight", "--track", "nl-01", "--end", "+2h"];
        let money = ["--budget-micros", "10000000000", "--price-micros", "1000"];
        said(&[&campaign[..], &money].concat());

        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|free| free.local_addr());
        cluster.members[NAMED].grpc = free.expect("a port");
        for i in 0..3 {
            cluster.kill(i);
            cluster.members[i].args = ["--tls", "on", "--auth", "on"].map(str::to_owned).to_vec();
        }
        (0..3).for_each(|i| cluster.run(i));
        (0..3).for_each(|i| cluster.until_ready(i));
        Self { cluster, token }
    }

    fn addresses(&self) -> Vec<String> {
        let mut addresses = self.cluster.addresses();
        addresses[NAMED] = addresses[NAMED].replace("127.0.0.1", "localhost");
        addresses
    }

    /// Lets a program find the nodes, and `ca.pem` in its folder.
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

    /// What a program says.
    pub(crate) fn run(&self, program: &mut Command) -> Result<String, String> {
        succeed(self.prepare(program))
    }

    /// Runs a program until it says something: a campaign's first requests only wake it, and a busy machine is late.
    pub(crate) fn run_until_it_speaks(&self, program: &mut Command) {
        let begun = Instant::now();
        loop {
            match self.run(program) {
                Ok(said) if !said.is_empty() => return,
                silent => assert!(begun.elapsed() < PATIENCE, "{silent:?}"),
            }
        }
    }

    /// Kills a node and starts it again while a program sends scores and outcomes, until its standard input ends: no
    /// call fails, and the node soon has its share again.
    pub(crate) fn fail_over(&mut self, program: &mut Command) {
        let program = self.prepare(program).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut load = program.spawn().expect("starts");
        self.until_even(&mut load);
        self.cluster.kill(1);
        let without = self.count(&mut load);
        assert_eq!(without[1], 0.0, "{without:?}");
        self.cluster.run(1);
        self.cluster.until_ready(1);
        self.until_even(&mut load);

        let output = load.wait_with_output().expect("it is our child");
        let counts = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{}: {counts}", output.status);
        let counts: serde_json::Map<String, Value> = serde_json::from_str(&counts).expect("JSON");
        assert!(counts.contains_key("OUTCOME_STATUS_BILLED"), "{counts:?}");
        // A report whose answer was lost counts once.
        let good = ["scores", "OUTCOME_STATUS_BILLED", "OUTCOME_STATUS_DUPLICATE"];
        assert!(counts.keys().all(|key| good.contains(&key.as_str())), "{counts:?}");
    }

    /// Waits until of any two nodes each answers 40 to 60 % of their calls.
    fn until_even(&self, load: &mut Child) {
        let begun = Instant::now();
        loop {
            let served = self.count(load);
            let is_even = |i: usize, k: usize| (0.4..=0.6).contains(&(served[i] / (served[i] + served[k])));
            if is_even(0, 1) && is_even(1, 2) && is_even(0, 2) {
                return;
            }
            assert!(begun.elapsed() < SPREAD_WITHIN, "{served:?}");
        }
    }

    /// How many of the next scores each node answers.
    fn count(&self, load: &mut Child) -> [f64; 3] {
        let scores = || [0, 1, 2].map(|i| self.cluster.members[i].metric(SCORES).unwrap_or_default());
        let before = scores();
        until("more scores", || {
            std::thread::park_timeout(LOOK_EVERY);
            let ended = load.try_wait().expect("it is our child");
            assert!(ended.is_none(), "a call failed, see above: {ended:?}");
            let now = scores();
            let more = [0, 1, 2].map(|i| (now[i] - before[i]).max(0.0));
            (more.iter().sum::<f64>() >= COUNTED).then_some(more)
        })
    }
}

/// What tests need, or a note that one is skipped; with `CI=true` that is a failure.
pub(crate) fn or_skip<T>(test: &str, found: Result<T, String>) -> Option<T> {
    match found {
        Ok(found) => Some(found),
        Err(why) if std::env::var("CI").as_deref() == Ok("true") => panic!("{why}"),
        Err(why) => {
            // Straight to the terminal: a passing test's output is not shown.
            let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {why}");
            None
        }
    }
}

/// Runs a command; what it says, or why it failed.
pub(crate) fn succeed(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|e| format!("{command:?}: {e}"))?;
    let said = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() {
        return Ok(said);
    }
    Err(format!("{command:?}: {said}\n{}", String::from_utf8_lossy(&output.stderr)))
}

/// A file or folder of the repository.
pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The files in a folder, by name.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let mut files: Vec<PathBuf> = paths.filter(|path| path.is_file()).collect();
    files.sort();
    files
}
