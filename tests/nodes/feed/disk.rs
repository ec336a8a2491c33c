//! Rows that leave the backlog wait on the nodes' disks until their readers return.

use std::sync::{Arc, atomic::Ordering};

use andante_api::v1::{self, FeedRowKind as Kind, feed_service_client::FeedServiceClient};
use andante_base::{feature::PREVIOUS_RELEASE, settings::Settings};
use andante_campaign::limits::FEED_LIMIT_MIN_BYTES;
use andante_client::Client;
use andante_cluster::{
    ShardId,
    directory::{Operation, OperationKind, OperationState},
    host::Begin,
    placement::plan::Goal,
};
use andante_testkit::{
    findings::{until_warns, warnings},
    served::spec,
    trio::{NODES, ServedApi, Trio, streamed},
    wires::Position,
};
use tonic::Code;

use super::{DAY_MS, Moved, client, create_reader, read};

const SHARD: ShardId = ShardId(0);
/// The rows of this many plays are about twice as large as the smallest backlog.
const PLAYS: u64 = 400;

/// Three nodes with one shard, the smallest backlog, the campaign `a` and the reader `r`.
struct Cluster {
    trio: Trio,
    clock: Arc<Moved>,
}

impl Cluster {
    async fn start() -> Self {
        let clock = Arc::new(Moved::default());
        let settings = Settings { tick_ms: 20, snapshot_every_entries: 100, ..Settings::default() };
        Self::prepare(Trio::with_clock(1, settings, clock.clone()).await, clock).await
    }

    async fn prepare(trio: Trio, clock: Arc<Moved>) -> Self {
        let cluster = Self { trio, clock };
        let (client, _api) = cluster.connect().await;
        let spec = Some(v1::CampaignSpec { budget_micros: 1 << 40, ..spec("a") });
        client.create_campaign(v1::CreateCampaignRequest { request_id: "a".into(), spec }).await.expect("creates");
        client.set_feed_limit(FEED_LIMIT_MIN_BYTES).await.expect("sets");
        create_reader(&client, "r").await;
        cluster
    }

    async fn leader(&self) -> Position {
        self.trio.until("the shard has a leader", |trio| trio.leader("a").is_some()).await;
        self.trio.leader("a").expect("a leader")
    }

    async fn connect(&self) -> (Client, ServedApi) {
        let api = self.trio.serve(self.leader().await).await;
        (client(api.addr), api)
    }

    /// Bills each play with a log entry of its own.
    async fn bill(&self, plays: u64) {
        let leader = self.leader().await;
        for _ in 0..plays {
            let placement = self.trio.place(leader, "a").await;
            self.trio.node(leader).router().report(&streamed(&placement.token), self.trio.deadline()).await;
        }
    }

    /// The number of positions in the reader's gap, and of the billings after it. The billings must be consecutive.
    async fn read(&self, reader: &str) -> (u64, u64) {
        let (client, _api) = self.connect().await;
        let (rows, _) = read(&client, reader).await;
        let mut lost = 0;
        let mut billings = 0;
        let mut next = rows.first().map_or(0, |row| row.position);
        for row in rows {
            assert_eq!(row.position, next);
            if row.kind() == Kind::Gap {
                lost += row.until_position - row.position;
                next = row.until_position;
                continue;
            }
            assert_eq!((row.kind(), &*row.track_id), (Kind::Billing, "track-a"));
            assert_eq!(row.settled_micros, (row.position + 1) * 1_000);
            billings += 1;
            next += 1;
        }
        (lost, billings)
    }

    /// Stops all nodes in order, which writes their files, and starts them again.
    async fn restart(&mut self, meanwhile: impl FnOnce(&Trio)) {
        for node in 0..NODES {
            self.trio.stop(node).await;
        }
        meanwhile(&self.trio);
        for node in 0..NODES {
            self.trio.run(node).await;
        }
    }

    async fn operate(&self, kind: OperationKind, goal: Goal) {
        let host = self.trio.node(self.leader().await).host();
        let mut operation =
            Operation { owner: "a test".into(), moves_at_once: 1, step_timeout_ms: 50_000, ..Operation::default() };
        operation.set_kind(kind);
        let begun = host.begin_operation(operation, Begin::Goal(goal), self.trio.deadline()).await.expect("begins");
        let id = begun.expect("there is something to do").operation_id;
        let state = || host.directory().borrow().operations.get(&id).map(|operation| operation.state());
        self.trio.until("the operation is done", |_| state() == Some(OperationState::Done)).await;
    }

    async fn lead(&self, node: Position) {
        if self.leader().await != node {
            self.operate(OperationKind::Transfer, Goal::Lead { shard: SHARD, node: self.id(node) }).await;
        }
    }

    /// The position up to which a node's files have all rows from the first one on.
    fn on_disk_until(&self, node: Position) -> u64 {
        let mut files = Vec::new();
        for name in self.trio.stores(node).overflow.names() {
            let positions: Vec<u64> = name.split('-').skip(1).take(2).map(|it| it.parse().expect("a number")).collect();
            files.push(positions[0]..positions[1]);
        }
        files.sort_by_key(|file| file.start);
        let mut until = 0;
        for file in files {
            if file.start == until {
                until = file.end;
            }
        }
        until
    }

    async fn until_on_disk(&self, node: Position) {
        let leader = self.trio.node(self.leader().await);
        let first = leader.shards().next().expect("a shard").book().first_feed_position();
        assert!(first > 0, "the backlog has room for all rows");
        self.trio.until("the node has all dropped rows", |_| self.on_disk_until(node) == first).await;
    }

    async fn until_no_files(&self) {
        let is_empty = |trio: &Trio| (0..NODES).all(|node| trio.stores(node).overflow.names().is_empty());
        self.trio.until("all files are gone", is_empty).await;
    }

    fn id(&self, node: Position) -> u64 {
        self.trio.node(node).info().node_id
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_returns_gets_all_rows_in_order() {
    let cluster = Cluster::start().await;
    cluster.bill(PLAYS).await;
    assert_eq!(cluster.read("r").await, (0, PLAYS));
    let (client, _api) = cluster.connect().await;
    let status = client.feed_status().await.expect("a status");
    assert_eq!((status.readers[0].lag_rows, status.readers[0].dropped_rows), (PLAYS, 0));
}

#[tokio::test(start_paused = true)]
async fn rows_come_once_after_a_restart_and_after_a_crash_of_all_nodes() {
    let mut cluster = Cluster::start().await;
    cluster.bill(PLAYS).await;
    cluster.restart(|_| {}).await;
    assert_eq!(cluster.read("r").await, (0, PLAYS));
    cluster.bill(PLAYS).await;
    for node in 0..NODES {
        cluster.trio.crash(node).await;
    }
    for node in 0..NODES {
        cluster.trio.run(node).await;
    }
    assert_eq!(cluster.read("r").await, (0, 2 * PLAYS));
}

#[tokio::test(start_paused = true)]
async fn files_stay_until_the_last_reader_has_acknowledged_their_rows() {
    let cluster = Cluster::start().await;
    let (client, _api) = cluster.connect().await;
    let cursor = create_reader(&client, "slow").await.reader.expect("a reader").cursors.remove(0);
    cluster.bill(PLAYS).await;
    cluster.until_on_disk(0).await;
    client.acknowledge_feed("r", read(&client, "r").await.1).await.expect("acknowledges");
    client.acknowledge_feed("slow", vec![v1::FeedCursor { position: 7, ..cursor }]).await.expect("acknowledges");
    assert_eq!((cluster.read("r").await, cluster.read("slow").await), ((0, 0), (0, PLAYS - 7)));

    client.acknowledge_feed("slow", read(&client, "slow").await.1).await.expect("acknowledges");
    cluster.until_no_files().await;
}

#[tokio::test(start_paused = true)]
async fn rows_follow_a_shard_that_leaves_all_its_nodes() {
    let mut cluster = Cluster::start().await;
    cluster.bill(PLAYS).await;
    for from in 0..NODES {
        let to = cluster.trio.add().await;
        let goal = Goal::Move { shard: SHARD, from: cluster.id(from), to: cluster.id(to) };
        cluster.operate(OperationKind::Move, goal).await;
        assert!(cluster.on_disk_until(to) > 0, "the move has ended before the copy");
    }
    cluster.until_no_files().await;
    assert_eq!(cluster.read("r").await, (0, PLAYS));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_was_caught_up_by_a_snapshot_serves_and_copies_the_rows_that_it_missed() {
    let mut cluster = Cluster::start().await;
    let behind = (cluster.leader().await + 1) % NODES;
    cluster.trio.stop(behind).await;
    cluster.bill(PLAYS).await;
    // Without room for copies, the node can only pass on the rows of the others.
    cluster.trio.stores(behind).overflow.set_room_bytes(0);
    cluster.trio.run(behind).await;
    cluster.lead(behind).await;
    assert_eq!((cluster.read("r").await, cluster.on_disk_until(behind)), ((0, PLAYS), 0));

    cluster.trio.stores(behind).overflow.set_room_bytes(u64::MAX);
    cluster.until_on_disk(behind).await;
}

#[tokio::test(start_paused = true)]
async fn damaged_files_leave_a_gap_only_if_every_replica_has_lost_the_rows() {
    let mut cluster = Cluster::start().await;
    cluster.bill(PLAYS).await;
    cluster.restart(|_| {}).await;
    cluster.trio.until("the preferred node leads", |trio| trio.lasting_leader(SHARD).is_some()).await;
    let leader = cluster.leader().await;
    let intact = (leader + 2) % NODES;
    cluster.trio.stores(leader).overflow.damage_files();
    cluster.trio.stores((leader + 1) % NODES).overflow.damage_files();

    // The last copy is out of reach, so the reader must wait.
    cluster.trio.stop(intact).await;
    let api = cluster.trio.serve(leader).await;
    let request = v1::ReadFeedRequest { reader: "r".into(), ..Default::default() };
    let mut stream = FeedServiceClient::new(api.channel.clone()).read_feed(request).await.expect("starts").into_inner();
    let refusal = stream.message().await.expect_err("no gap is reported");
    assert!(refusal.code() == Code::Unavailable && refusal.message().contains("may have the next rows"), "{refusal:?}");
    drop((stream, api));
    cluster.trio.run(intact).await;
    assert_eq!(cluster.read("r").await, (0, PLAYS));

    for node in 0..NODES {
        cluster.until_on_disk(node).await;
    }
    let dropped = cluster.on_disk_until(leader);
    for node in 0..NODES {
        cluster.trio.stores(node).overflow.damage_files();
    }
    assert_eq!(cluster.read("r").await, (dropped, PLAYS - dropped));
    assert!(until_warns(cluster.trio.node(leader), &["feed_lags"]).await.contains("has dropped rows"));
    let (client, _api) = cluster.connect().await;
    let reader = client.feed_status().await.expect("a status").readers.remove(0);
    assert_eq!((reader.dropped_rows, reader.lag_rows), (dropped, PLAYS - dropped));
}

#[tokio::test(start_paused = true)]
async fn the_status_warns_before_the_space_runs_out_and_billing_goes_on_without_any() {
    let cluster = Cluster::start().await;
    cluster.bill(PLAYS).await;
    for node in 0..NODES {
        cluster.until_on_disk(node).await;
    }
    let node = cluster.trio.node(0);
    assert_eq!(warnings(node).await, []);

    // The files now take two thirds of their limit.
    let room_bytes = Settings::default().min_free_bytes + 3 * node.host().overflow_usage().bytes;
    cluster.trio.stores(0).overflow.set_room_bytes(room_bytes);
    assert!(until_warns(node, &["feed_lags"]).await.contains("more than half of their space on the disk of node 1"));
    assert_eq!(cluster.read("r").await, (0, PLAYS));

    let dropped = cluster.on_disk_until(0);
    for node in 0..NODES {
        cluster.trio.stores(node).overflow.set_room_bytes(0);
    }
    cluster.until_no_files().await;
    cluster.bill(PLAYS).await;
    assert_eq!(cluster.read("r").await, (dropped, 2 * PLAYS - dropped));
    assert!(until_warns(node, &["feed_lags"]).await.contains("cannot write"));
}

#[tokio::test(start_paused = true)]
async fn rows_expire_after_seven_days_and_the_status_warns_long_before() {
    let cluster = Cluster::start().await;
    cluster.bill(PLAYS).await;
    cluster.until_on_disk(0).await;
    let dropped = cluster.on_disk_until(0);
    cluster.clock.ahead_ms.store(6 * DAY_MS, Ordering::Relaxed);
    let node = cluster.trio.node(0);
    cluster.trio.until("the reader is named", |_| node.metrics().encode().contains("{kind=\"feed_lags\"} 1")).await;
    assert_eq!(cluster.read("r").await, (0, PLAYS));

    cluster.clock.ahead_ms.store(7 * DAY_MS, Ordering::Relaxed);
    cluster.until_no_files().await;
    assert_eq!(cluster.read("r").await, (dropped, PLAYS - dropped));
}

#[tokio::test(start_paused = true)]
async fn during_an_upgrade_a_leader_serves_its_own_rows_without_asking_the_others() {
    let settings = Settings { tick_ms: 20, ..Settings::default() };
    let mut cluster = Cluster::prepare(Trio::of_level(PREVIOUS_RELEASE, 1, settings).await, Arc::default()).await;
    cluster.bill(PLAYS).await;
    let leader = cluster.leader().await;
    cluster.until_on_disk(leader).await;
    assert_eq!(cluster.read("r").await, (0, PLAYS));

    let dropped = cluster.on_disk_until(leader);
    cluster.trio.stop((leader + 1) % NODES).await;
    cluster.trio.stores(leader).overflow.damage_files();
    assert_eq!(cluster.read("r").await, (dropped, PLAYS - dropped));
}
