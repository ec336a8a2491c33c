//! Traces over three real nodes, received by a collector with OpenTelemetry's own messages, as pip installs them:
//! `tests/traces/collector.py`.
//!
//! Without Python or a package index they are skipped with a note; with `CI=true` that is a failure.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use andante_api::v1::{self, outcome_service_client::OutcomeServiceClient, score_service_client::ScoreServiceClient};
use andante_campaign::token::campaign_key;
use andante_cluster::{BUCKETS, bucket_of};
use andante_testkit::inject;
use serde_json::Value;
use tonic::{Request, transport::Channel};

use andante_testkit::cluster::{Cluster, Setup, until};

const NODES: usize = 3;
const SHARDS: u32 = 6;
/// The caller's own span.
const CALLER: &str = "00f067aa0ba902b7";
/// Deadline of each call: the program under test may be slow.
const DEADLINE: Duration = Duration::from_secs(10);

/// The interpreter of an environment in the target folder with the collector's packages; or why there is none.
fn python() -> Result<PathBuf, String> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("collector");
    let python = folder.join("bin/python");
    let requirements = source("requirements.txt");
    let done = folder.join("requirements.txt");
    let wanted = std::fs::read(&requirements).expect("readable");
    if std::fs::read(&done).ok().as_ref() != Some(&wanted) {
        run(Command::new("python3").args(["-m", "venv"]).arg(&folder))?;
        let pip = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r"];
        run(Command::new(&python).args(pip).arg(&requirements))?;
        std::fs::write(&done, wanted).expect("writable");
    }
    Ok(python)
}

fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/traces").join(name)
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|e| format!("{command:?}: {e}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)))
}

/// Receives spans until it is dropped.
struct Collector {
    process: Child,
    port: String,
    spans: tempfile::NamedTempFile,
}

impl Collector {
    fn start(python: &Path) -> Self {
        let spans = tempfile::NamedTempFile::new().expect("a file");
        let mut process = Command::new(python)
            .arg(source("collector.py"))
            .arg(spans.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("starts");
        let mut port = String::new();
        BufReader::new(process.stdout.take().expect("is piped")).read_line(&mut port).expect("says where it listens");
        Self { process, port: port.trim().to_owned(), spans }
    }

    /// The spans of a trace that have come so far.
    fn trace(&self, trace: &str) -> Vec<Value> {
        let text = std::fs::read_to_string(self.spans.path()).expect("readable");
        // The last line may be half written.
        let spans = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        spans.filter(|span| span["trace"] == trace).collect()
    }

    /// The spans of a trace, once they are one tree with at least `edges` calls between nodes.
    fn tree(&self, trace: &str, edges: usize) -> Tree {
        until("the whole trace", || Tree::of(self.trace(trace)).filter(|tree| tree.calls.len() >= edges))
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A call of a client, and the calls that nodes made for it.
#[derive(Debug)]
struct Tree {
    root: Value,
    /// The spans of both sides of each call.
    calls: Vec<(Value, Value)>,
}

impl Tree {
    /// `None`: a span lacks its parent, or a call its other side.
    fn of(spans: Vec<Value>) -> Option<Self> {
        let of_kind = |kind: &str| spans.iter().filter(|span| span["kind"] == kind).cloned().collect::<Vec<_>>();
        let (mut answered, made) = (of_kind("SPAN_KIND_SERVER"), of_kind("SPAN_KIND_CLIENT"));
        let root = answered.iter().position(|span| span["parent"] == CALLER).map(|at| answered.remove(at))?;
        let mut by_parent: BTreeMap<String, Value> =
            answered.into_iter().map(|span| (span["parent"].to_string(), span)).collect();
        let calls = made.into_iter().map(|call| {
            let other = by_parent.remove(&call["id"].to_string())?;
            (call["parent"] == root["id"]).then_some((call, other))
        });
        let calls = calls.collect::<Option<Vec<_>>>()?;
        by_parent.is_empty().then_some(Self { root, calls })
    }

    /// The nodes that took part.
    fn nodes(&self) -> BTreeSet<String> {
        let sides = self.calls.iter().flat_map(|(call, answer)| [call, answer]).chain([&self.root]);
        sides.map(|span| span["resource"]["service.instance.id"].to_string()).collect()
    }
}

/// A call with a trace of its own, sampled.
fn traced<T>(trace: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let parent = format!("00-{trace}-{CALLER}-01");
    request.metadata_mut().insert("traceparent", parent.parse().expect("ASCII"));
    request.metadata_mut().insert("tracestate", "vendor=1".parse().expect("ASCII"));
    request.set_timeout(DEADLINE);
    request
}

/// A campaign of a shard with this leader.
fn campaign_at(leaders: &[usize], node: usize) -> String {
    let shard = |name: &str| u32::from(bucket_of(campaign_key(name))) * SHARDS / u32::from(BUCKETS);
    let mut names = (0..).map(|i| format!("c{i}"));
    names.find(|name| leaders[shard(name) as usize] == node).expect("there are names enough")
}

#[test]
fn a_score_and_an_outcome_over_three_nodes_are_a_tree_each() {
    let python = match python() {
        Ok(python) => python,
        Err(why) => return inject::skip("a_score_and_an_outcome_over_three_nodes_are_a_tree_each", &why),
    };
    let collector = Collector::start(&python);
    let mut setup = Setup::new(env!("CARGO_BIN_EXE_andante"), NODES, SHARDS);
    setup.args = vec!["--otlp-endpoint".to_owned(), format!("http://127.0.0.1:{}", collector.port)];
    let cluster = Cluster::start(setup);
    let leaders = until("each node to lead a shard", || {
        let leaders = cluster.leaders();
        (leaders.iter().collect::<BTreeSet<_>>().len() == NODES).then_some(leaders)
    });
    // The first node is asked. Shortly before the end of a flight only the campaigns' owners, the others, hand out tokens.
    let campaigns = [1, 2].map(|node| campaign_at(&leaders, node));
    for name in &campaigns {
        let limits = ["--budget-micros", "1000000000", "--price-micros", "1000"];
        let create = ["campaign", "create", name, "--owner", "o", "--track", name, "--end", "+1m"];
        cluster.command(0, &[&create[..], &limits].concat());
    }

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let uri = format!("http://{}", cluster.members[0].grpc);
    let channel = runtime.block_on(async { Channel::from_shared(uri).expect("an address").connect_lazy() });
    let mut scores = ScoreServiceClient::new(channel.clone());
    let candidates = campaigns.iter().map(|name| v1::Candidate { track_id: name.clone(), relevance: 1.0 });
    let score = v1::ScoreRequest {
        listener_id: "somebody".into(),
        surface: "radio".into(),
        market: "DE".into(),
        candidates: candidates.collect(),
        slots: 2,
        ..Default::default()
    };
    // A campaign's first requests only wake it.
    let mut traces = (1_u128..).map(|i| format!("{i:032x}"));
    let (trace, placements) = until("a placement of each campaign", || {
        let trace = traces.next()?;
        let reply = runtime.block_on(scores.score(traced(&trace, score.clone()))).expect("answers").into_inner();
        (reply.placements.len() == 2).then_some((trace, reply.placements))
    });

    // Tokens of two nodes.
    let tree = collector.tree(&trace, 2);
    assert_eq!(tree.nodes().len(), NODES, "{tree:#?}");
    assert_eq!(tree.root["name"], "andante.v1.ScoreService/Score");
    assert_eq!(tree.root["state"], "vendor=1");
    assert_eq!(tree.root["status"], "STATUS_CODE_UNSET");
    assert_eq!(tree.root["attributes"]["rpc.response.status_code"], "OK");
    assert_eq!(tree.root["resource"]["service.name"], "andante");
    let names: BTreeSet<&str> = tree.calls.iter().filter_map(|(call, _)| call["name"].as_str()).collect();
    assert_eq!(names, ["andante.peer.v1.RouterService/Take"].into());
    assert!(tree.calls.iter().all(|(call, answer)| call["name"] == answer["name"]), "{tree:#?}");

    let events = placements.into_iter().map(|placement| v1::OutcomeEvent {
        token: placement.token,
        kind: v1::OutcomeKind::Stream.into(),
        stream_ms: 60_000,
    });
    let report = v1::ReportRequest { events: events.collect() };
    let trace = traces.next().expect("endless");
    let reported = runtime.block_on(OutcomeServiceClient::new(channel).report(traced(&trace, report)));
    let results = reported.expect("answers").into_inner().results;
    assert!(results.iter().all(|result| result.status() == v1::OutcomeStatus::Billed), "{results:?}");
    let tree = collector.tree(&trace, 2);
    assert_eq!(tree.nodes().len(), NODES, "{tree:#?}");
    assert_eq!(tree.root["name"], "andante.v1.OutcomeService/Report");
}
