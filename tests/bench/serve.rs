//! A request of 50 candidates inside a running node, without RPC.

use std::sync::Arc;

use andante_api::v1::{CampaignSpec, ScoreRequest};
use andante_campaign::proto;
use andante_cluster::{
    env::{Env, OsThreads, SystemClock, SystemRng, TcpNetwork},
    storage::memory::MemoryStores,
};
use andante_server::node::{Node, NodeConfig};
use andante_testkit::campaign;
use andante_tools::{bench::Mix, load::Flow};
use criterion::{Criterion, criterion_group, criterion_main};
use tokio::{
    runtime::Runtime,
    time::{Duration, Instant},
};

/// Different requests; they repeat.
const REQUESTS: u64 = 4_096;
const HOUR_MS: u64 = 3_600_000;
const DEADLINE: Duration = Duration::from_secs(3_600);

fn mix(flow: Flow) -> Mix {
    Mix::standard("bench", flow)
}

async fn start() -> (Node, tempfile::TempDir) {
    let env = Env {
        clock: Arc::new(SystemClock::default()),
        network: Arc::new(TcpNetwork),
        rng: Arc::new(SystemRng),
        blocking: Arc::new(OsThreads),
        stores: Arc::new(MemoryStores::default()),
    };
    let end_ms = env.clock.now_ms() + HOUR_MS;
    let dir = tempfile::tempdir().expect("a temporary folder");
    let node = Node::start(env, NodeConfig::new(dir.path())).await.expect("starts");
    for CampaignSpec { name, track_ids, budget_micros, .. } in mix(Flow::Slots).specs(end_ms) {
        let spec = proto::Spec { tracks: track_ids, end_ms, budget_micros, ..campaign::spec(&name) };
        node.campaigns().create(&format!("create {name}"), spec, Instant::now() + DEADLINE).await.expect("creates");
    }
    (node, dir)
}

fn serve(c: &mut Criterion) {
    let runtime = Runtime::new().expect("a runtime");
    let (node, _dir) = runtime.block_on(start());
    let router = node.router().clone();

    let mut group = c.benchmark_group("serve");
    for (flow, name) in [(Flow::Preview, "0 slots"), (Flow::Slots, "5 slots"), (Flow::Offers, "offers")] {
        let mix = mix(flow);
        // Campaigns and listeners of each request are others: what they take to be read from memory counts.
        let requests: Vec<ScoreRequest> = (0..REQUESTS).map(|number| mix.request(number)).collect();
        let mut requests = requests.iter().cycle();
        group.bench_function(format!("{} candidates, {} with a campaign, {name}", mix.candidates, mix.promoted), |b| {
            let deadline = Instant::now() + DEADLINE;
            b.iter(|| futures::executor::block_on(router.score(requests.next().expect("there are some"), deadline)));
        });
    }
    group.finish();
    runtime.block_on(async { node.shutdown().await.expect("shuts down") });
}

criterion_group!(benches, serve);
criterion_main!(benches);
