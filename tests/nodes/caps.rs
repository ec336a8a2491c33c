//! Frequency caps for listeners who return, on a cluster with more nodes than replicas.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use andante_actor::shard::Shard;
use andante_api::v1::{
    self, BuildSlateRequest, BuildSlateResponse, ClaimStatus, OutcomeStatus, PromotionHistory,
    slate_service_client::SlateServiceClient,
};
use andante_base::settings::Settings;
use andante_campaign::{proto::Spec, token::campaign_key};

use andante_cluster::env::Clock;
use andante_testkit::{
    campaign, slates,
    trio::{NODES, ServedApi, Trio, not_used, streamed},
};
use andante_virtual_time::{VirtualClock, now_ms};
use tokio::time::sleep;

const WINDOW_MS: u64 = 300_000;
/// The position of the node without a replica.
const BLIND: usize = NODES;
const ONE_TRACK: [(&str, f64); 2] = [("x", 1.0), ("a-1", 0.9)];

/// Three nodes with the replicas of one shard, and one without.
struct Four {
    trio: Trio,
    apis: Vec<ServedApi>,
}

impl Four {
    async fn start(mut trio: Trio, campaigns: impl IntoIterator<Item = Spec>) -> Self {
        trio.add_serve_only().await;
        slates::remove_cost_limit(trio.node(0)).await;
        for spec in campaigns {
            trio.node(0).campaigns().create(&spec.name.clone(), spec, trio.deadline()).await.expect("creates");
        }
        sleep(Duration::from_secs(5)).await;
        let mut apis = Vec::new();
        for node in 0..=BLIND {
            apis.push(trio.serve(node).await);
        }
        Self { trio, apis }
    }

    async fn build(&self, node: usize, request: BuildSlateRequest) -> BuildSlateResponse {
        SlateServiceClient::new(self.apis[node].channel.clone())
            .build_slate(request)
            .await
            .expect("builds")
            .into_inner()
    }

    /// The token that a listener without a history gets for one track.
    async fn token(&self, node: usize, listener: &str) -> Option<Vec<u8>> {
        let slate = self.build(node, request(listener, &ONE_TRACK, 1, None)).await;
        slate.placements().next().map(|placement| placement.token.clone())
    }

    async fn report(&self, report: v1::ReportRequest) -> OutcomeStatus {
        self.trio.node(0).router().report(&report, self.trio.deadline()).await[0].status()
    }

    fn shard(&self, node: usize) -> &Shard {
        self.trio.node(node).shards().next().expect("there is one")
    }

    fn cap_bytes(&self, node: usize) -> u64 {
        self.shard(node).local.cap_memory().bytes()
    }

    /// The nodes that hold an open allowance of the campaign `a`.
    fn holders(&self) -> Vec<u64> {
        let book = self.shard(0).book();
        book.campaign(campaign_key("a")).expect("it exists").open.values().map(|open| open.holder.node_id).collect()
    }
}

fn capped(name: &str, frequency_cap: u32) -> Spec {
    let tracks = (1..=4).map(|number| format!("{name}-{number}")).collect();
    Spec { tracks, frequency_cap, frequency_window_ms: WINDOW_MS, budget_micros: 1 << 50, ..campaign::spec(name) }
}

fn request(
    listener: &str,
    tracks: &[(&str, f64)],
    length: u32,
    history: Option<PromotionHistory>,
) -> BuildSlateRequest {
    let (track_ids, relevances) = tracks.iter().map(|(track, relevance)| (String::from(*track), *relevance)).unzip();
    BuildSlateRequest {
        listener_id: listener.into(),
        slate_length: length,
        track_ids,
        relevances,
        history,
        ..slates::request(&[])
    }
}

/// A history with promotions of the campaign `a` that are this old.
fn heard(ages_ms: &[u64]) -> Option<PromotionHistory> {
    let (campaigns, times_ms) = ages_ms.iter().map(|age_ms| ("a".to_owned(), now_ms() - age_ms)).unzip();
    Some(PromotionHistory { campaigns, times_ms, keeps_measured: true })
}

fn campaigns(slate: &BuildSlateResponse) -> String {
    slate.placements().map(|placement| &*placement.campaign).collect()
}

#[tokio::test(start_paused = true)]
async fn the_next_best_campaign_gets_its_turn_and_each_node_measures_the_slates_that_it_returns() {
    let four = Four::start(Trio::start(1).await, ["a", "b", "c"].map(|name| capped(name, 2))).await;
    let tracks = [("x", 1.0), ("a-1", 0.99), ("b-1", 0.85), ("c-1", 0.7)];
    for node in 0..=BLIND {
        let mut placed = String::new();
        let mut cost = 0.0;
        for _ in 0..8 {
            let slate = four.build(node, request(&format!("listener-{node}"), &tracks, 1, None)).await;
            placed += &campaigns(&slate);
            cost += slate.listener_cost / 8.0;
        }
        assert_eq!(placed, "aabbcc", "node {node}");
        let measured = four.trio.node(node).router().sample_listener_costs()[0].cost;
        assert!((measured / cost - 1.0).abs() < 0.01, "node {node} measured {measured}, and returned {cost}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_album_leaves_the_positions_that_its_cap_has_no_room_for() {
    let four = Four::start(Trio::start(1).await, [capped("a", 2), capped("b", 0)]).await;
    let tracks = [("x", 1.0), ("y", 0.99), ("z", 0.98), ("a-1", 0.9), ("a-2", 0.9), ("a-3", 0.9), ("b-1", 0.7)];
    for node in [0, BLIND] {
        for (listener, history, expected) in
            [("anna", None, "aab"), ("bo", heard(&[]), "aab"), ("cy", heard(&[1_000]), "ab")]
        {
            let slate = four.build(node, request(&format!("{listener}-{node}"), &tracks, 3, history)).await;
            assert_eq!((&*campaigns(&slate), &slate.refused[..]), (expected, &[][..]), "node {node}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_history_any_node_applies_the_cap_takes_its_own_tokens_and_stores_nothing() {
    let four = Four::start(Trio::start(1).await, [capped("a", 2)]).await;
    for round in 0..20 {
        for (ages_ms, expected) in [(&[][..], "a"), (&[0, WINDOW_MS + 1_000], "a"), (&[0, WINDOW_MS - 5_000], "")] {
            let slate = four.build(BLIND, request(&format!("anna-{round}"), &ONE_TRACK, 1, heard(ages_ms))).await;
            assert_eq!((&*campaigns(&slate), slate.used_history, slate.refused.len()), (expected, true, 0));
            for placement in slate.placements() {
                assert_eq!(four.report(streamed(&placement.token)).await, OutcomeStatus::Billed);
            }
        }
        sleep(Duration::from_millis(50)).await;
    }
    assert!(four.holders().contains(&four.trio.node(BLIND).info().node_id));
    assert_eq!([0, 1, 2, BLIND].map(|node| four.cap_bytes(node)), [0; 4]);

    // The node's own tokens must not serve a listener whom only the leader can count.
    assert!(four.token(0, "bo").await.is_some() && four.token(BLIND, "bo").await.is_some());
    sleep(Duration::from_secs(2)).await;
    let slate = four.build(BLIND, request("bo", &ONE_TRACK, 1, None)).await;
    assert_eq!((slate.used_history, slate.refused[0].status()), (false, ClaimStatus::FrequencyCap));
}

#[tokio::test(start_paused = true)]
async fn slates_without_a_history_still_get_tokens_on_a_node_that_holds_an_allowance_for_histories() {
    let four = Four::start(Trio::start(1).await, [capped("a", 2)]).await;
    let mut placed = 0;
    // The leader's first allowance has long expired when the slates without a history begin.
    for second in 0..120 {
        four.build(BLIND, request(&format!("anna-{second}"), &ONE_TRACK, 1, heard(&[]))).await;
        if second >= 100 {
            placed += usize::from(four.token(BLIND, &format!("listener-{second}")).await.is_some());
        }
        sleep(Duration::from_secs(1)).await;
    }
    assert!(placed >= 16, "{placed} of 20");
}

#[tokio::test(start_paused = true)]
async fn the_parallel_requests_of_a_page_keep_the_cap_on_any_node_and_later_ones_reach_it() {
    let four = Four::start(Trio::start(1).await, [capped("a", 3)]).await;
    for node in 0..=BLIND {
        let listener = format!("anna-{node}");
        let page = async |shelves: usize, ages_ms: &[u64]| {
            let asked = (0..shelves).map(|_| four.build(node, request(&listener, &ONE_TRACK, 1, heard(ages_ms))));
            let slates = futures::future::join_all(asked).await;
            slates.iter().flat_map(BuildSlateResponse::placements).count()
        };
        assert_eq!(page(1, &[]).await, 1, "node {node}");
        // Both the node and the history know of the first placement.
        assert_eq!(page(6, &[0]).await, 2, "node {node}");
        assert_eq!(page(6, &[0]).await, 0, "node {node}");
        // By now only the history counts, and the ranker has removed an unused placement from it.
        sleep(Duration::from_secs(5)).await;
        assert_eq!(page(6, &[5_000, 5_000]).await, 1, "node {node}");
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_late_window_a_silent_placement_counts_on_every_node_until_it_is_released_or_its_window_ends() {
    let four = Four::start(Trio::start(1).await, [Spec { late_window_ms: 86_400_000, ..capped("a", 1) }]).await;
    let played = four.token(0, "anna").await.expect("the first");
    let unused = four.token(BLIND, "bo").await.expect("the first");
    sleep(Duration::from_millis(WINDOW_MS - 60_000)).await;
    assert_eq!(four.holders(), [0; 0], "the allowances have closed");
    assert_eq!(four.report(streamed(&played)).await, OutcomeStatus::Billed);
    for node in 0..=BLIND {
        assert_eq!((four.token(node, "anna").await, four.token(node, "bo").await), (None, None), "node {node}");
    }
    let before = four.cap_bytes(0);
    assert_eq!(four.report(not_used(&unused)).await, OutcomeStatus::Released);
    sleep(Duration::from_secs(2)).await;
    assert_eq!([0, 1, 2].map(|node| four.cap_bytes(node)), [before / 2; 3]);
    sleep(Duration::from_secs(90)).await;
    assert_eq!([0, 1, 2].map(|node| four.cap_bytes(node)), [0; 3]);
    assert!(four.token(BLIND, "anna").await.is_some() && four.token(1, "bo").await.is_some());
}

/// The clock of machines whose memory a test can change.
#[derive(Debug, Default)]
struct Machine(VirtualClock, AtomicU64);

impl Clock for Machine {
    fn now_ms(&self) -> u64 {
        self.0.now_ms()
    }

    fn monotonic_micros(&self) -> u64 {
        self.0.monotonic_micros()
    }

    fn memory_limit_bytes(&self) -> Option<u64> {
        Some(self.1.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }
}

#[tokio::test(start_paused = true)]
async fn at_the_limit_of_their_memory_the_nodes_promote_less_and_name_the_history() {
    let machine = Arc::new(Machine(VirtualClock::default(), AtomicU64::new(3_000)));
    let four = Four::start(Trio::with_clock(1, Settings::default(), machine.clone()).await, [capped("a", 1)]).await;
    let mut placed = 0;
    for listener in 0..40 {
        if let Some(token) = four.token(listener % 4, &format!("listener-{listener}")).await {
            placed += 1;
            four.report(streamed(&token)).await;
        }
    }
    assert!((16..=18).contains(&placed), "{placed} plays of 60 bytes in 1,000");
    sleep(Duration::from_secs(3)).await;
    let slate = four.build(BLIND, request("anna", &ONE_TRACK, 1, None)).await;
    assert_eq!((&*campaigns(&slate), slate.refused.len()), ("", 0), "the node without a replica has the news");
    assert_eq!(campaigns(&four.build(BLIND, request("anna", &ONE_TRACK, 1, heard(&[]))).await), "a");
    let warnings = async || {
        let notes = four.trio.node(0).cluster_status(four.trio.deadline()).await.notes;
        Vec::from_iter(notes.into_iter().filter(|note| note.kind == "cap_memory_full").map(|note| note.text))
    };
    assert!(warnings().await[0].contains("history"));
    assert!(four.trio.node(0).metrics().encode().contains("andante_frequency_cap_memory_limit_bytes 1000\n"));

    machine.1.store(0, Ordering::Relaxed);
    sleep(Duration::from_secs(10)).await;
    assert!(warnings().await.is_empty() && four.token(BLIND, "anna").await.is_some());

    // One small follower is enough, because it must store the plays of all nodes.
    let leader = four.trio.leader("a").expect("a leader");
    for _ in 0..1_000 {
        four.shard((leader + 1) % NODES).local.cap_memory().set_usable(Some(3));
        sleep(Duration::from_millis(3)).await;
    }
    assert_eq!(four.token(leader, "bo").await, None);
}

#[tokio::test(start_paused = true)]
async fn both_groups_of_a_lift_use_up_the_cap_alike_and_a_hold_out_lasts_through_the_late_window() {
    const LATE_WINDOW_MS: u64 = 86_400_000;
    let trio = Trio::start(1).await;
    let spec = Spec { late_window_ms: LATE_WINDOW_MS, ..capped("a", 2) };
    let hold_ms = spec.hold_ms;
    let four = Four::start(trio, [spec]).await;
    let measured = |listener: &str, hold_out: bool, history| BuildSlateRequest {
        hold_out_share: 0.5,
        hold_out: Some(hold_out),
        ..request(listener, &ONE_TRACK, 1, history)
    };
    for hold_out in [false, true] {
        let mut given = 0;
        for node in (0..=BLIND).rev() {
            let asked_ms = now_ms();
            let slate = four.build(node, measured(&format!("listener-{hold_out}"), hold_out, None)).await;
            for placement in slate.placements() {
                let kind = v1::OutcomeKind::NotUsed.into();
                let unused = v1::OutcomeEvent { token: placement.token.clone(), kind, ..Default::default() };
                let status = four.report(v1::ReportRequest { events: vec![unused], ..Default::default() }).await;
                assert_eq!(status, OutcomeStatus::Released);
            }
            for held_out in &slate.held_out {
                assert!((asked_ms..=now_ms()).contains(&(held_out.expires_ms - hold_ms - LATE_WINDOW_MS)));
            }
            given += slate.placements().count() + slate.held_out.len();
            sleep(Duration::from_secs(3)).await;
        }
        assert_eq!(given, 2, "held out: {hold_out}");
    }

    for (keeps_measured, counts) in [(true, (1, 0)), (false, (0, 1))] {
        let history = PromotionHistory { keeps_measured, ..Default::default() };
        assert_eq!(campaigns(&four.build(BLIND, measured("with-history", false, Some(history))).await), "a");
        sleep(Duration::from_secs(3)).await;
        let mut reports = v1::campaign_service_client::CampaignServiceClient::new(four.apis[0].channel.clone());
        let lift = reports.get_lift(v1::GetLiftRequest::default()).await.expect("answers").into_inner();
        assert_eq!((lift.campaigns, lift.campaigns_biased), counts);
    }
}
