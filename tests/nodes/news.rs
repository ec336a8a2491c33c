//! A node learns of changes without asking for them, and it does not take an old copy for the truth.

use std::time::Duration;

use andante_api::v1::{self, OwnerTerms, TrackUpdate, server_service_client::ServerServiceClient};
use andante_base::{
    access::{AccessToken, NewToken, Role},
    metrics::PeerCall,
    settings::Settings,
};
use andante_campaign::{
    proto::{Spec, State},
    token::{campaign_key, track_key},
    version::Version,
};
use andante_client::{Client, ClientConfig};
use andante_cluster::ShardId;
use andante_testkit::{
    campaign::spec,
    findings::ROUND,
    slates,
    trio::{NODES, ServedApi, Trio, WAIT_MAX, slate_request},
    wires::Position,
};
use andante_virtual_time::{SeededRng, caller_env, wait_a_moment};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request};

const SHARDS: u32 = 12;

fn client_of(api: &ServedApi) -> Client {
    Client::connect(caller_env(), ClientConfig::new([api.addr.to_string()])).expect("a client")
}

async fn set_terms(client: &Client, terms: OwnerTerms) -> Result<(), andante_client::CallError> {
    let request = v1::SetTermsRequest { owner: spec("a").owner, terms: Some(terms), ..Default::default() };
    client.set_terms(request).await.map(drop)
}

/// Three nodes with a campaign, an account and a register, and a serve-only node that has caught up with them.
async fn with_outsider() -> (Trio, ServedApi, Position) {
    let mut trio = Trio::with(SHARDS, Settings::default()).await;
    let outsider = trio.add_serve_only().await;
    let api = trio.serve(0).await;
    set_terms(&client_of(&api), OwnerTerms::default()).await.expect("sets");
    let tracks = vec![TrackUpdate { track_id: "track-a".into(), ..TrackUpdate::default() }];
    client_of(&api).put_tracks(v1::PutTracksRequest { tracks, dry_run: false }).await.expect("puts");
    trio.node(0).campaigns().create("a", spec("a"), trio.deadline()).await.expect("creates");
    let has_settled = |trio: &Trio| (0..SHARDS).all(|shard| trio.lasting_leader(ShardId(shard)).is_some());
    trio.until("every shard has its lasting leader", has_settled).await;
    sleep(Duration::from_secs(5)).await;
    (trio, api, outsider)
}

/// A node's exchange calls, its other calls, and the messages that its watches have received.
fn traffic(trio: &Trio, node: Position) -> [u64; 3] {
    let metrics = trio.node(node).metrics();
    let all: u64 = PeerCall::ALL.iter().map(|call| metrics.peer.count(*call)).sum();
    let exchanges = metrics.peer.count(PeerCall::Exchange);
    [exchanges, all - exchanges, metrics.catalog_messages.get()]
}

async fn traffic_in(trio: &Trio, node: Position, seconds: u64) -> [u64; 3] {
    let before = traffic(trio, node);
    sleep(Duration::from_secs(seconds)).await;
    let after = traffic(trio, node);
    [0, 1, 2].map(|at| after[at] - before[at])
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_calls_each_leader_once_a_second_and_reads_only_a_shard_that_has_changed() {
    let (trio, api, outsider) = with_outsider().await;
    assert_eq!(traffic_in(&trio, outsider, 20).await, [20 * NODES as u64, 0, 0]);

    let before = traffic(&trio, outsider);
    set_terms(&client_of(&api), OwnerTerms { max_campaigns: Some(7), ..OwnerTerms::default() }).await.expect("sets");
    sleep(Duration::from_secs(3)).await;
    let after = traffic(&trio, outsider);
    assert_eq!([after[1] - before[1], after[2] - before[2]], [1, 1], "one message and one read");

    // Its cells may still issue tokens, so it asks no other node for bids.
    trio.place(outsider, "a").await;
    assert_eq!(trio.node(outsider).metrics().peer.count(PeerCall::Score), 0);
}

#[tokio::test(start_paused = true)]
async fn a_pause_reaches_a_node_without_the_replica_long_before_its_next_call() {
    let (trio, _api, outsider) = with_outsider().await;
    for round in 0..5 {
        trio.place(outsider, "a").await;
        for (verb, state) in [("pause", State::Paused), ("resume", State::Active)] {
            let id = format!("{verb} {round}");
            let changed = trio.node(0).campaigns().set_state(&id, "a", state, Version::ANY, trio.deadline());
            changed.await.expect("changes").expect("is there");
            sleep(Duration::from_millis(Settings::default().tick_ms)).await;
            let placements = slates::placements(trio.node(outsider), &slate_request("a")).await;
            assert!(state == State::Active || placements.is_empty(), "round {round}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_restricts_a_track_within_a_second_although_it_has_no_replica_of_the_tracks_shard() {
    let mut trio = Trio::with(SHARDS, Settings::default()).await;
    for _ in 0..NODES {
        trio.add().await;
    }
    let api = trio.serve(0).await;
    let client = client_of(&api);
    let spec_of_rebalance =
        v1::OperationSpec { kind: v1::OperationKind::Rebalance.into(), moves_at_once: 8, ..Default::default() };
    let rebalance = v1::StartOperationRequest { spec: Some(spec_of_rebalance), ..Default::default() };
    client.start_operation(rebalance).await.expect("starts");
    let is_done = |trio: &Trio| trio.node(0).host().directory().borrow().open_operations().next().is_none();
    sleep(Duration::from_secs(1)).await;
    trio.until("the shards have spread", is_done).await;

    let leader = trio.node(trio.leader("a").expect("a leader"));
    let is_elsewhere = |id: &String| !leader.host().has_replica(leader.host().shard_of(track_key(id)));
    let track_id = (0..100).map(|number| format!("t{number}")).find(is_elsewhere).expect("it lacks some shards");
    let put = async |eligible: bool| {
        let tracks = vec![TrackUpdate { track_id: track_id.clone(), eligible: Some(eligible), ..Default::default() }];
        client.put_tracks(v1::PutTracksRequest { tracks, dry_run: false }).await.expect("puts");
    };
    put(true).await;
    let promoting = Spec { tracks: vec![track_id.clone()], ..spec("a") };
    leader.campaigns().create("a", promoting, trio.deadline()).await.expect("creates");
    // The leader forecasts a new campaign once, which asks all nodes.
    sleep(2 * ROUND).await;
    let reads = leader.metrics().peer.count(PeerCall::Read);
    sleep(ROUND).await;
    assert_eq!(leader.metrics().peer.count(PeerCall::Read), reads, "nothing has changed");

    put(false).await;
    let changed = Instant::now();
    let shard = leader.shard(leader.host().shard_of(campaign_key("a"))).expect("all shards are there");
    trio.until("the track is restricted", |_| shard.book().campaigns_with_restrictions().next().is_some()).await;
    assert!(changed.elapsed() < Duration::from_secs(1), "{:?}", changed.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_starting_node_refuses_an_unknown_access_token_only_after_it_has_caught_up() {
    let mut trio = Trio::start(1).await;
    for node in 0..NODES {
        trio.crash(node).await;
    }
    trio.run(0).await;
    let api = trio.serve_with_auth(0).await;
    let header = format!("Bearer {}", AccessToken::generate(&SeededRng).reveal());
    let ask = async || {
        let mut request = Request::new(v1::GetServerInfoRequest::default());
        request.metadata_mut().insert("authorization", header.parse().expect("a header"));
        ServerServiceClient::new(api.channel.clone()).get_server_info(request).await.expect_err("is refused").code()
    };
    assert_eq!(ask().await, Code::Unavailable, "the others may have stored the token");
    trio.run(1).await;
    let refused = async {
        while ask().await != Code::Unauthenticated {
            wait_a_moment().await;
        }
    };
    timeout(WAIT_MAX, refused).await.expect("the node catches up");
}

#[tokio::test(start_paused = true)]
async fn a_starting_node_that_missed_a_revocation_only_shows_the_status_to_an_operator() {
    let mut trio = Trio::start(1).await;
    let mut tokens = Vec::new();
    // A node that crashes may not know afterwards that its latest entry was committed, so a third token follows.
    for role in [Role::Reader, Role::Operator, Role::Score] {
        let new = NewToken { name: "a".into(), roles: [role].into_iter().collect(), owners: Vec::new(), ttl_ms: 0 };
        let node = trio.node(0);
        tokens.push(node.access().create(new, node.now_ms(), trio.deadline()).await.expect("creates").0);
    }
    let [revoked, operator, _] = &tokens[..] else { unreachable!("there are three roles") };
    trio.crash(0).await;
    let revoke = async {
        while trio.node(1).access().revoke(revoked.id(), 0, trio.deadline()).await.is_err() {
            wait_a_moment().await;
        }
    };
    timeout(WAIT_MAX, revoke).await.expect("two nodes are a majority");
    trio.crash(1).await;
    trio.crash(2).await;

    trio.run(0).await;
    assert!(trio.node(0).access().find(revoked.id()).is_some());
    let api = trio.serve_with_auth(0).await;
    fn with<T: Default>(token: &AccessToken) -> Request<T> {
        let mut request = Request::new(T::default());
        request.metadata_mut().insert("authorization", format!("Bearer {}", token.reveal()).parse().expect("a header"));
        request
    }
    let info = async |token: &AccessToken| {
        let answer = ServerServiceClient::new(api.channel.clone()).get_server_info(with(token)).await;
        answer.map_or_else(|status| status.code(), |_| Code::Ok)
    };
    let mut cluster = v1::cluster_service_client::ClusterServiceClient::new(api.channel.clone());
    assert_eq!([info(revoked).await, info(operator).await], [Code::Unavailable; 2]);
    assert_eq!(cluster.get_cluster_status(with(revoked)).await.expect_err("is refused").code(), Code::Unavailable);
    let status = cluster.get_cluster_status(with(operator)).await.expect("answers").into_inner();
    assert_eq!(status.health(), v1::ClusterHealth::Unavailable);

    trio.run(1).await;
    let first_answer = async {
        loop {
            match info(revoked).await {
                Code::Unavailable => wait_a_moment().await,
                code => return code,
            }
        }
    };
    assert_eq!(timeout(WAIT_MAX, first_answer).await.expect("the node catches up"), Code::Unauthenticated);
    assert_eq!(info(operator).await, Code::Ok);
}

#[tokio::test(start_paused = true)]
async fn bursts_of_slates_for_a_new_campaign_get_as_many_placements_without_the_replica_as_on_the_leader() {
    let (trio, _api, outsider) = with_outsider().await;
    let mut placed = [0, 0];
    for number in 0..12 {
        let name = format!("burst-{number}");
        let plain = spec(&name);
        let budget_micros = 25_000 * plain.price_micros;
        let two_hours = Spec { budget_micros, end_ms: plain.start_ms + 7_200_000, hold_ms: 2_700_000, ..plain };
        trio.node(0).campaigns().create(&name, two_hours, trio.deadline()).await.expect("creates");
        let node = if number % 2 == 0 { trio.leader(&name).expect("a leader") } else { outsider };
        for requests in [12, 50] {
            for _ in 0..requests {
                placed[number % 2] += slates::placements(trio.node(node), &slate_request(&name)).await.len();
                sleep(Duration::from_millis(30)).await;
            }
            sleep(Duration::from_millis(10_130)).await;
        }
    }
    let [on_leader, on_outsider] = placed;
    assert!(on_leader > 100 && 10 * on_outsider >= 8 * on_leader, "{placed:?}");
}
