//! Measures a long outage of a reader on a real disk. The commands carry the time, so the test does not wait for it.

use std::{path::Path, sync::Arc, time::Duration};

use andante_actor::shard::{BookMachine, Shard};
use andante_campaign::{
    proto::{self, command::Kind, feed_command::Action},
    token::campaign_key,
};
use andante_cluster::{Host, HostConfig, Machine, ShardId, env::Env, host::OverflowPart};
use andante_router::topology::Catalog;
use prost::Message as _;
use tokio::time::Instant;

const SHARD: ShardId = ShardId(0);
const NAME: &str = "spring-release-of-a-band";
const START_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3_600_000;
const PRICE_MICROS: u64 = 20_000;
const SECONDS: u32 = 1_800;
const PLAYS_PER_SECOND: u32 = 1_700;
/// One allowance lasts for this many seconds.
const GRANT_S: u32 = 30;
/// The size of the parts in which a node serves a reader.
const PART_BYTES: usize = 48 << 10;

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

async fn start(dir: &Path) -> (Host, Arc<Shard>) {
    let shard = Shard::new(SHARD, 100, Arc::new(Catalog::default()));
    let of_machine = shard.clone();
    let factory = Arc::new(move |_| Box::new(BookMachine::new(of_machine.clone(), None)) as Box<dyn Machine>);
    let config = HostConfig { shards: Some(1), ..HostConfig::new(dir) };
    (Host::start(Env::production(), config, factory, Default::default()).await.expect("starts"), shard)
}

async fn apply(host: &Host, kind: Kind) {
    let command = proto::Command { kind: Some(kind) }.encode_to_vec();
    let reply = host.submit(SHARD, command.into(), deadline()).await.expect("applies").reply;
    assert_eq!(proto::Reply::decode(reply).expect("a reply").refusal(), proto::Refusal::Unspecified);
}

async fn bill_one_second(host: &Host, incarnation: u32, second: u32) {
    let campaign = campaign_key(NAME);
    let now_ms = START_MS + u64::from(second) * 1_000;
    let number = 1 + second / GRANT_S;
    if second.is_multiple_of(GRANT_S) {
        let holder = Some(proto::Holder::default());
        let n = GRANT_S * PLAYS_PER_SECOND;
        let grant =
            proto::Grant { campaign, incarnation, number, n, holder, issue_until_ms: now_ms + HOUR_MS, day: None };
        apply(host, Kind::Tick(proto::Tick { now_ms, grants: vec![grant], ..Default::default() })).await;
    }
    let mut outcomes = Vec::new();
    for play in 0..PLAYS_PER_SECOND {
        outcomes.push(proto::Outcome {
            campaign,
            incarnation,
            number,
            sequence: second % GRANT_S * PLAYS_PER_SECOND + play,
            kind: proto::Kind::Stream.into(),
            stream_ms: 187_000,
            listener: u64::MAX - u64::from(play),
            track: 1 << 40,
            surface: 1,
            market: u16::from_be_bytes(*b"SE").into(),
            issued_s: (now_ms / 1_000) as u32,
            ..Default::default()
        });
    }
    apply(host, Kind::Settle(proto::Settle { outcomes, now_ms, ..Default::default() })).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement that writes hundreds of megabytes"]
async fn no_row_is_lost_in_30_minutes_of_1700_plays_a_second() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (host, shard) = start(dir.path()).await;
    let spec = proto::Spec {
        name: NAME.into(),
        owner: "northlight-records".into(),
        tracks: vec!["4uLU6hMCjMI75M1A2tKUQC".into()],
        end_ms: START_MS + 24 * HOUR_MS,
        budget_micros: 1 << 40,
        price_micros: PRICE_MICROS,
        billable: proto::Kind::Stream.into(),
        min_stream_ms: 30_000,
        hold_ms: HOUR_MS,
        ..Default::default()
    };
    apply(&host, Kind::Create(proto::Create { request_id: "a".into(), spec: Some(spec), now_ms: START_MS })).await;
    let action = Some(Action::Create(false));
    apply(&host, Kind::Feed(proto::FeedCommand { reader: "r".into(), action, ..Default::default() })).await;
    let incarnation = shard.book().campaign_by_name(NAME).expect("exists").incarnation;
    for second in 0..SECONDS {
        bill_one_second(&host, incarnation, second).await;
    }
    // After a restart, no dropped row is left in memory.
    host.shutdown().await.expect("stops");
    drop(host);
    let (host, shard) = start(dir.path()).await;
    host.read_index(SHARD, deadline()).await.expect("catches up");

    let begun = Instant::now();
    let backlog = shard.book().backlog();
    let mut rows = 0;
    while rows < backlog.next_position {
        let mut page = shard.book().feed_page("r", rows, PART_BYTES).expect("the reader exists");
        if rows < backlog.first_position {
            match host.read_overflow(SHARD, rows..backlog.first_position, PART_BYTES, deadline()).await {
                Ok(OverflowPart::Chunks(chunks)) => page.fill_with(&chunks),
                other => panic!("at {rows}: {other:?}"),
            }
        }
        page.for_each_row(|position, row| {
            assert_eq!((position, row.settled_micros), (rows, (rows + 1) * PRICE_MICROS));
            rows += 1;
        });
    }
    assert_eq!(rows, u64::from(SECONDS * PLAYS_PER_SECOND));
    let on_disk = backlog.first_position;
    let bytes = host.overflow_usage().bytes;
    andante_testkit::inject::show(format!(
        "{rows} rows were read in {:?}. {on_disk} of them took {bytes} bytes on disk",
        begun.elapsed()
    ));
    host.shutdown().await.expect("stops");
}
