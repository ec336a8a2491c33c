//! A backup of a cluster under load, restored into a cluster of another size, by the command line.

use std::{ops::Range, sync::atomic::Ordering, time::Instant};

use andante_api::v1::{self, OutcomeStatus};
use andante_campaign::{
    backup::LedgersDigest,
    book::Book,
    proto::{CampaignBackup, Command, Create, Kind, Spec, command},
};
use andante_client::{Client, ClientConfig};
use prost::Message as _;
use serde_json::Value;

use crate::failover::{
    SHARDS, alone,
    asker::Asker,
    cluster::{Cluster, Setup},
    program, tell, workers,
    workload::{TIGHT, Workload, request, spec, streamed},
};

/// Campaigns under load.
const BUSY: usize = 96;
/// All campaigns; `BACKUP_CAMPAIGNS` overrides this.
const CAMPAIGNS: usize = 500;
/// Campaigns in one request of a restore.
const AT_ONCE: usize = 2_000;
/// The other cluster.
const OTHER_NODES: usize = 2;
const OTHER_SHARDS: u32 = 7;

/// Puts campaigns into a cluster without any, as a restore does: in a fraction of the time that creating them takes.
async fn fill(client: &Client, campaigns: Range<usize>) {
    let encoded: Vec<Vec<u8>> = campaigns.map(|i| campaign(i).encode_to_vec()).collect();
    let (backup_id, count) = (vec![7; 16], encoded.len() as u64);
    let digest = encoded.iter().map(|campaign| LedgersDigest::of(campaign)).sum::<LedgersDigest>();
    let begin = v1::BeginRestoreRequest {
        backup_id: backup_id.clone(),
        settings: client.describe_cluster().await.expect("answers").settings,
        next_incarnation: 1,
        campaigns: count,
        ..Default::default()
    };
    client.begin_restore(&begin).await.expect("begins");
    for campaigns in encoded.chunks(AT_ONCE) {
        let (backup_id, campaigns) = (backup_id.clone(), campaigns.to_vec());
        client.restore_campaigns(&v1::RestoreCampaignsRequest { backup_id, campaigns }).await.expect("takes them in");
    }
    let digest = digest.to_bytes().to_vec();
    client.finish_restore(&v1::FinishRestoreRequest { backup_id, campaigns: count, digest }).await.expect("finishes");
}

/// A campaign that has just been created.
fn campaign(i: usize) -> CampaignBackup {
    let v1::CampaignSpec { name, owner, track_ids, start_ms, end_ms, budget_micros, price_micros, hold_ms, .. } =
        spec(i);
    let spec = Spec {
        name: name.clone(),
        owner,
        tracks: track_ids,
        start_ms,
        end_ms,
        budget_micros,
        price_micros,
        billable: Kind::Stream.into(),
        min_stream_ms: 30_000,
        hold_ms,
        boost_cap: 1.0,
        expected_billable_share: 0.5,
        ..Default::default()
    };
    let mut book = Book::new();
    let create = Create { spec: Some(spec), now_ms: start_ms, ..Default::default() };
    book.apply(&Command { kind: Some(command::Kind::Create(create)) });
    book.campaign_by_name(&name).expect("was created").to_backup()
}

#[test]
fn a_backup_under_load_goes_into_a_cluster_of_another_size() {
    let _alone = alone();
    let campaigns = std::env::var("BACKUP_CAMPAIGNS").ok().map_or(CAMPAIGNS, |count| count.parse().expect("a number"));
    let old = Cluster::start(Setup::new(program(), 3, SHARDS));
    old.until_healthy();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let asker = runtime.block_on(async { Asker::new(old.addresses()) });
    runtime.block_on(async {
        let client = Client::production(ClientConfig::new(old.addresses())).expect("a client");
        fill(&client, BUSY..campaigns).await;
    });
    let load = runtime.block_on(Workload::start(&asker, BUSY, workers()));
    runtime.block_on(asker.until_placing(&[0]));
    let token = || async {
        loop {
            let reply = asker.score(request("late".into(), [0].into_iter(), 1)).await;
            if let Some(placement) = reply.ok().and_then(|reply| reply.placements.into_iter().next()) {
                return placement.token;
            }
        }
    };
    let token = runtime.block_on(token());

    let dir = old.dir().join("backup");
    let dir = dir.to_str().expect("a name");
    let timed = |cluster: &Cluster, command: &str| {
        let begun = Instant::now();
        let output = cluster.command(0, &["backup", command, dir, "--json"]);
        let said: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        (said, begun.elapsed())
    };
    load.record.take_score_micros();
    let (created, backing_up) = timed(&old, "create");
    let scores = load.record.take_score_micros();
    assert_eq!(created["campaigns"], campaigns + TIGHT.len());
    let (verified, verifying) = timed(&old, "verify");
    assert_eq!(verified, created);
    assert_eq!(old.try_command(0, &["backup", "restore", dir]).status.code(), Some(4), "it has campaigns");
    let record = runtime.block_on(load.stop());
    let billed = record.billed.load(Ordering::Relaxed);
    assert!(billed > 0, "there was load: {:?}", record.take_failures());

    let new = Cluster::start(Setup::new(program(), OTHER_NODES, OTHER_SHARDS));
    let (restored, restoring) = timed(&new, "restore");
    assert_eq!((&restored["backup"], &restored["incarnation"]), (&created, &2.into()));
    let asker = runtime.block_on(async { Asker::new(new.addresses()) });
    let fates = runtime.block_on(asker.report_again(vec![streamed(token)]));
    assert_eq!(fates, [OutcomeStatus::InvalidToken], "an old token");
    tell(format!(
        "{campaigns} campaigns, {} bytes: backed up in {backing_up:?} (score p99 {} us meanwhile, {} scores), verified in \
         {verifying:?}, restored from {SHARDS} into {OTHER_SHARDS} shards in {restoring:?}",
        created["bytes"],
        scores.value_at_quantile(0.99),
        scores.len()
    ));
}
