//! Three nodes as in production, with TLS and access tokens, and programs in other languages that call them.
//! The Rust client is also tested against a real node here.

use std::{
    ffi::OsStr,
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use andante_client::{
    HoldOut, RankRequest, ScoreRetries, event,
    v1::{GetLiftRequest, LiftGroup, ReversalStatus, RotateTokenKeysRequest},
};
use andante_testkit::{
    cluster::{Cluster, until},
    inject::skip,
};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::failover::Mode;

const README: &str = include_str!("../../src/docs/clients.md");
/// The metric that counts a node's answered scores.
const SCORES: &str = r#"andante_rpc_requests_total{method="Score",code="OK"}"#;
/// The number of scores over which the nodes' shares are counted.
const COUNTED: f64 = 150.0;
/// The position of the node that clients reach by a host name. They reach the others by IP addresses.
const NAMED: usize = 2;

/// A cluster with one campaign and an access token.
pub(crate) struct Nodes {
    cluster: Cluster,
    token: String,
    _port_reservation: UdpSocket,
}

/// Picks a port of `localhost`. The returned socket keeps other tests from picking the same one. The port lies below
/// those that the system gives to outgoing connections, so it stays free while its node is down.
fn reserve_port() -> (SocketAddr, UdpSocket) {
    let reserve = |port: u16| {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let reservation = UdpSocket::bind(address).ok()?;
        TcpListener::bind(address).is_ok().then_some((address, reservation))
    };
    (17_400..17_500).find_map(reserve).expect("a free port")
}

impl Nodes {
    /// Starts the nodes as the manual says. The cluster is formed without TLS, so that its first secrets can be read.
    pub(crate) fn start() -> Self {
        let mut cluster = Mode::counted().start(3);
        let printed = |args: &[&str]| String::from_utf8_lossy(&cluster.command(0, args).stdout).trim().to_owned();
        fs::write(cluster.dir().join("ca.pem"), printed(&["access", "ca"])).expect("the folder can be written");
        let token = printed(&["access", "token", "create", "music", "--role", "score,outcome,campaign,reversal,feed"]);
        let campaign = ["campaign", "create", "spring-ep", "--owner", "northlight", "--track", "nl-01", "--end", "+2h"];
        let money = ["--budget-micros", "10000000000", "--price-micros", "1000"];
        printed(&[&campaign[..], &money].concat());

        let (address, reservation) = reserve_port();
        cluster.members[NAMED].grpc = address;
        for i in 0..3 {
            cluster.kill(i);
            cluster.members[i].args.extend(["--tls", "on", "--auth", "on"].map(str::to_owned));
        }
        (0..3).for_each(|i| cluster.run(i));
        (0..3).for_each(|i| cluster.until_ready(i));
        Self { cluster, token, _port_reservation: reservation }
    }

    fn addresses(&self) -> Vec<String> {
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

/// Returns what a test needs from the machine, or [skips](skip) the test.
pub(crate) fn or_skip<T>(test: &str, found: Result<T, String>) -> Option<T> {
    found.inspect_err(|why| skip(test, why)).ok()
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
    let (python, stamp) = (folder.join("bin/python"), folder.join("inputs"));
    let inputs: Vec<u8> = inputs.iter().flat_map(|file| fs::read(file).expect("an input can be read")).collect();
    if fs::read(&stamp).ok().as_ref() != Some(&inputs) {
        succeed(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&folder))?;
        let pip = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
        succeed(Command::new(&python).args(pip).args(pip_args))?;
        fs::write(&stamp, inputs).expect("the target folder can be written");
    }
    Ok(python)
}

/// Runs a command and returns what it printed.
///
/// # Errors
/// The command could not be run, or it failed. The error contains its output.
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

/// The files in a folder, sorted by name.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let mut files: Vec<PathBuf> = paths.filter(|path| path.is_file()).collect();
    files.sort();
    files
}

#[test]
fn the_rust_client_holds_out_listeners_reverses_plays_and_drops_keys() {
    let (mode, runtime) = (Mode::counted(), Runtime::new().expect("a runtime"));
    let cluster = mode.start(1);
    let campaign = ["campaign", "create", "spring-ep", "--owner", "northlight", "--track", "nl-01", "--end", "+2h"];
    let money = ["--budget-micros", "10000000000", "--price-micros", "1000"];
    assert!(cluster.command(0, &[&campaign[..], &money].concat()).status.success());
    let client = mode.client(&runtime, cluster.addresses(), ScoreRetries::default());

    let hold_out = HoldOut::new(0.5, "spring").expect("a valid share");
    let (mut promoted, mut held_out) = (Vec::new(), Vec::new());
    for listener in (0..20).map(|number| format!("listener-{number}")) {
        let request = RankRequest::new(&listener, "radio", "SE", [("other-7", 1.0), ("nl-01", 0.99)]);
        let (first, placement) = until("a placement", || {
            let ranking = runtime.block_on(client.promote(&request, 1, &hold_out)).expect("ranks");
            let placement = ranking.held_out().next().or(ranking.top(1)[0].placement.as_ref())?.clone();
            Some((ranking.top(1)[0].track_id.clone(), placement))
        });
        let (group, expected) =
            if hold_out.contains(&listener) { (&mut held_out, "other-7") } else { (&mut promoted, "nl-01") };
        assert_eq!(first, expected);
        group.push(placement.token);
    }
    let plays = [&promoted[0], &promoted[1], &held_out[0]].map(|token| event::played(token, Duration::from_secs(187)));
    assert!(runtime.block_on(client.report(plays.into())).expect("reports").iter().all(|play| play.acknowledged()));
    let group = |tokens: &[Vec<u8>], streams| Some(LiftGroup { placements: tokens.len() as u64, streams });
    until("lift to count both groups", || {
        let lift = runtime.block_on(client.lift(GetLiftRequest::default())).expect("answers");
        (lift.promoted == group(&promoted, 2) && lift.held_out == group(&held_out, 1)).then_some(())
    });

    let reverse = |token: &Vec<u8>| {
        let results = runtime.block_on(client.reverse(vec![token.clone()], "stream farm")).expect("answers");
        (results[0].status, results[0].credited_micros)
    };
    assert_eq!(reverse(&promoted[0]), (ReversalStatus::Reversed, 1_000));
    assert_eq!(reverse(&promoted[0]), (ReversalStatus::Duplicate, 0));
    assert_eq!(reverse(&promoted[2]), (ReversalStatus::NotBilled, 0));
    runtime.block_on(client.rotate_token_keys(RotateTokenKeysRequest { drop_old: true })).expect("drops the keys");
    assert_eq!(reverse(&promoted[1]), (ReversalStatus::InvalidToken, 0));
}
