//! Traces across three real nodes. `tests/traces/collector.py` receives them with OpenTelemetry's own message types.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use andante_api::v1::{self, outcome_service_client::OutcomeServiceClient, slate_service_client::SlateServiceClient};
use andante_campaign::token::campaign_key;
use andante_cluster::{BUCKETS, bucket_of};
use andante_testkit::{
    cluster::{Cluster, until},
    skip::or_skip,
};
use serde_json::Value;
use tonic::{Request, transport::Channel};

use crate::{
    clients::python_environment,
    common::{Mode, repository, workload::stream},
};

const NODES: usize = 3;
const SHARDS: u32 = 6;
/// The caller's own span.
const CALLER: &str = "00f067aa0ba902b7";
/// The deadline of each call, so long that the speed of the machine does not matter.
const DEADLINE: Duration = Duration::from_secs(60);

/// The interpreter of an environment with the collector's packages.
fn python() -> Result<PathBuf, String> {
    let requirements = [repository("tests/traces/requirements.txt")];
    python_environment("collector", &["--requirement".as_ref(), requirements[0].as_ref()], &requirements)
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
            .arg(repository("tests/traces/collector.py"))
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
    /// Returns `None` while a span lacks its parent or a call lacks its other side.
    fn of(spans: Vec<Value>) -> Option<Self> {
        let of_kind = |kind: &str| spans.iter().filter(|span| span["kind"] == kind).cloned().collect::<Vec<_>>();
        let mut answered = of_kind("SPAN_KIND_SERVER");
        let made = of_kind("SPAN_KIND_CLIENT");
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

/// The name of a campaign whose shard is led by this node.
fn campaign_at(status: &v1::GetClusterStatusResponse, node_id: u64) -> String {
    let shard = |name: &str| u32::from(bucket_of(campaign_key(name))) * SHARDS / u32::from(BUCKETS);
    let mut names = (0..1_000).map(|i| format!("c{i}"));
    names.find(|name| status.shards[shard(name) as usize].leader == node_id).expect("each node leads a shard")
}

#[test]
fn a_score_and_an_outcome_over_three_nodes_are_a_tree_each() {
    let Some(python) = or_skip("the test of traces", python()) else { return };
    let collector = Collector::start(&python);
    let endpoint = format!("http://127.0.0.1:{}", collector.port);
    let setup = Mode { shards: SHARDS, ..Mode::counted() }.setup(NODES);
    let cluster = Cluster::start(setup.with_args(&["--otlp-endpoint", &endpoint]));
    let status = cluster.until_balanced();
    // The test asks the first node for campaigns that the other two lead. The flights are so short beside the hold time
    // that only the leaders hand out tokens.
    let campaigns = [1, 2].map(|i| campaign_at(&status, cluster.node_id(&status, i)));
    for name in &campaigns {
        let limits = ["--budget-micros", "10000000000", "--price-micros", "1000", "--hold", "1h"];
        let create = ["campaign", "create", name, "--owner", "o", "--track", name, "--end", "+14m"];
        cluster.command(0, &[&create[..], &limits].concat());
    }

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let uri = format!("http://{}", cluster.members[0].grpc);
    let channel = runtime.block_on(async { Channel::from_shared(uri).expect("an address").connect_lazy() });
    let mut scores = SlateServiceClient::new(channel.clone());
    let tracks: Vec<&str> = campaigns.iter().map(String::as_str).collect();
    let mut outcomes = OutcomeServiceClient::new(channel);
    let mut traces = (1_u128..).map(|i| format!("{i:032x}"));
    let terms = |status: v1::GetClusterStatusResponse| status.shards.iter().map(|shard| shard.term).collect::<Vec<_>>();
    // A campaign's first requests only wake it, and an election would change which nodes take part.
    let (score_trace, report_trace) = until("a placement of each campaign without an election", || {
        let before = terms(cluster.until_balanced());
        let score_trace = traces.next()?;
        let report_trace = traces.next()?;
        let reply = runtime
            .block_on(scores.build_slate(traced(&score_trace, andante_testkit::slates::request(&tracks))))
            .expect("a reply")
            .into_inner();
        let events: Vec<_> = reply.placements().map(|placement| stream(&placement.token)).collect();
        let report = (events.len() == 2).then_some(v1::ReportRequest { events, ..Default::default() })?;
        let reported = runtime.block_on(outcomes.report(traced(&report_trace, report))).expect("a reply").into_inner();
        (terms(cluster.until_healthy()) == before).then(|| {
            assert!(reported.results.iter().all(|result| result.status() == v1::OutcomeStatus::Billed), "{reported:?}");
            (score_trace, report_trace)
        })
    });

    let tree = collector.tree(&score_trace, 2);
    assert_eq!(tree.nodes().len(), NODES, "{tree:#?}");
    assert_eq!(tree.root["name"], "andante.v1.SlateService/BuildSlate");
    assert_eq!(tree.root["state"], "vendor=1");
    assert_eq!(tree.root["status"], "STATUS_CODE_UNSET");
    assert_eq!(tree.root["attributes"]["rpc.response.status_code"], "OK");
    assert_eq!(tree.root["resource"]["service.name"], "andante");
    let names: BTreeSet<&str> = tree.calls.iter().filter_map(|(call, _)| call["name"].as_str()).collect();
    assert_eq!(names, ["andante.peer.v1.RouterService/Take"].into());
    assert!(tree.calls.iter().all(|(call, answer)| call["name"] == answer["name"]), "{tree:#?}");

    let tree = collector.tree(&report_trace, 2);
    assert_eq!(tree.nodes().len(), NODES, "{tree:#?}");
    assert_eq!(tree.root["name"], "andante.v1.OutcomeService/Report");
}
