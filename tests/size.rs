//! What campaigns cost a node, counted: a million of them must fit, and cost nothing while nobody asks for them.

use std::sync::Arc;

use andante_api::v1::{BuildSlateRequest, CampaignSpec, PromotionHistory};
use andante_base::rpc::Pool;
use andante_campaign::proto;
use andante_cluster::{env::Env, storage::memory::MemoryStores};
use andante_router::SlateCall;
use andante_server::node::{Node, NodeConfig};
use andante_testkit::{campaign, slates};
use andante_tools::{bench::Mix, load::Flow};
use andante_virtual_time::{Inline, Pipes, SeededRng, VirtualClock};
use dhat::HeapStats;
use prost::{Message as _, bytes::Bytes};
use tokio::time::{Duration, Instant, sleep, timeout};

#[global_allocator]
static MEMORY: dhat::Alloc = dhat::Alloc;

const CAMPAIGNS: usize = 500;
const DAY_MS: u64 = 86_400_000;
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Bytes of a campaign at rest, and of one that delivers. The stores of this test are in memory, and count, too.
const AT_REST_MAX: usize = 2_900;
const LIVE_MAX: usize = 9_100;

/// Allocations for a request with twenty candidates of campaigns that deliver, and for all that follows from it. Making the
/// request takes a hundred of them.
const ALLOCATIONS_MAX: u64 = 350;

/// Allocations for decoding and building a slate with a history, by its candidates. Two fifths of them have a campaign.
const SLATE_ALLOCATIONS_MAX: [(usize, u64); 2] = [(50, 115), (500, 120)];
const SLATES: u64 = 20;

/// The value of a metric.
fn metric(node: &Node, name: &str) -> u64 {
    let metrics = node.metrics().encode();
    let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("there is no {name}")).parse().expect("a number")
}

async fn until(what: &str, is_true: impl Fn() -> bool) {
    let becomes_true = async {
        while !is_true() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(WAIT_MAX, becomes_true).await.unwrap_or_else(|_| panic!("{what}"));
}

/// A flush or a scan in the background takes more memory for a moment, which the campaigns do not keep.
async fn each_keeps_at_most(bytes: usize, when: &str) {
    let each = || HeapStats::get().curr_bytes / CAMPAIGNS;
    until(&format!("a campaign keeps {} bytes {when}, but the limit is {bytes}", each()), || each() <= bytes).await;
}

/// The average allocations of a slate. The clock stands still meanwhile, so the node does nothing in the background.
async fn slate_allocations(node: &Node, mix: &Mix, now_ms: u64) -> u64 {
    let history = PromotionHistory {
        campaigns: vec!["size-000001".into(); 30],
        times_ms: vec![now_ms; 30],
        keeps_measured: true,
    };
    let request = |number| BuildSlateRequest { history: Some(history.clone()), ..mix.request(number) };
    let messages: Vec<Bytes> = (0..SLATES).map(|number| request(number).encode_to_vec().into()).collect();
    let before = HeapStats::get().total_blocks;
    for message in messages {
        let call = SlateCall::decode(message).expect("decodes");
        let permit = node.workload().admit_counted(Pool::Scores, 1).expect("has room");
        let reply = node.router().build_slate(&call, Some(permit), Instant::now() + WAIT_MAX).await;
        assert!(reply.placements().next().is_some(), "nothing was placed");
    }
    (HeapStats::get().total_blocks - before) / SLATES
}

#[tokio::test(start_paused = true)]
async fn a_campaign_takes_little_memory_and_work_only_while_it_is_asked_for() {
    let env = Env {
        clock: Arc::new(VirtualClock::default()),
        network: Arc::new(Pipes),
        rng: Arc::new(SeededRng),
        blocking: Arc::new(Inline),
        stores: Arc::new(MemoryStores::default()),
    };
    let start_ms = env.clock.now_ms();
    let end_ms = start_ms + 7 * DAY_MS;
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut config = NodeConfig::new(dir.path());
    // The counts for forecasts grow with the candidates up to their own limit, whether or not there are campaigns.
    config.settings.forecast_rows = 0;
    // The queues of each shard grow in blocks of 14 KB, depending on the timing of its messages.
    config.shards = Some(1);
    let node = Node::start(env, config).await.expect("starts");
    // Every campaign must bid, whatever its tracks cost the listeners.
    slates::remove_cost_limit(&node).await;
    let mix = Mix { campaigns: CAMPAIGNS, ..Mix::standard("size", Flow::Slate) };
    let _counting = dhat::Profiler::builder().testing().build();

    for CampaignSpec { name, track_ids, budget_micros, .. } in mix.specs(end_ms) {
        let spec = proto::Spec { tracks: track_ids, end_ms, budget_micros, hold_ms: 300_000, ..campaign::spec(&name) };
        node.campaigns().create(&name, spec, Instant::now() + WAIT_MAX).await.expect("creates");
    }
    until("all campaigns are counted", || metric(&node, "andante_published_cells") == CAMPAIGNS as u64).await;
    each_keeps_at_most(AT_REST_MAX, "at rest").await;

    // Each of them is a candidate some twenty times.
    for number in 0..CAMPAIGNS as u64 {
        slates::build(&node, &mix.request(number)).await;
    }
    until("every campaign has an actor", || metric(&node, "andante_running_actors") == CAMPAIGNS as u64).await;
    let granted = "andante_allowance_grants_total{status=\"granted\"}";
    until("every actor has an allowance", || metric(&node, granted) >= CAMPAIGNS as u64).await;
    until("actors without traffic are parked", || metric(&node, "andante_busy_actors") == 0).await;
    each_keeps_at_most(LIVE_MAX, "while it delivers").await;

    let before = HeapStats::get().total_blocks;
    let requests = 2 * CAMPAIGNS as u64;
    for number in 0..requests {
        slates::build(&node, &mix.request(number)).await;
    }
    let allocations = (HeapStats::get().total_blocks - before) / requests;
    assert!(allocations <= ALLOCATIONS_MAX, "{allocations} allocations for each request");

    for (candidates, limit) in SLATE_ALLOCATIONS_MAX {
        let mix = Mix { candidates, promoted: candidates * 2 / 5, ..mix.clone() };
        let allocations = slate_allocations(&node, &mix, start_ms).await;
        assert!(allocations <= limit, "{allocations} allocations for a slate of {candidates} candidates");
    }
}
