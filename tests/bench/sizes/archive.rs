//! What the histories of many campaigns cost a node. The campaigns come from a made-up backup.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use andante_api::v1::{BeginRestoreRequest, FinishRestoreRequest, RestoreCampaignsRequest};
use andante_campaign::{
    backup::LedgersDigest,
    book::{Book, EntryForm},
    day::DAY_MS,
    proto::{CampaignBackup, CloseExpired, Command, Create, Grant, Holder, Kind, Outcome, Settle, Spec, Tick, command},
    token::{TRACK_MASK, campaign_key, track_key},
    traffic::HOUR_MS,
};
use andante_client::{Client, ClientConfig};
use andante_cluster::env::{Clock as _, SystemClock};
use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;

use super::{
    Column, FLIGHT_MS,
    cluster::{Cluster, Setup},
    memory_bytes,
    rest::timed,
};

const OWNERS: usize = 20;
const RESTORED_AT_ONCE: usize = 200;
const SURFACES: [&str; 3] = ["autoplay", "mix", "radio"];
const MARKETS: [&[u8; 2]; 5] = [b"BR", b"DE", b"GB", b"SE", b"US"];
const WITHIN: Duration = Duration::from_secs(900);

pub(crate) async fn measure(size: usize, days: u64) -> anyhow::Result<Column> {
    // The restore has some entries for each 200 campaigns. The log is purged, so the second node needs snapshots.
    let snapshots = format!("settings.snapshot_every_entries={}", (size / RESTORED_AT_ONCE * 2 / 3).max(10));
    let mut cluster =
        Cluster::start(Setup::new(andante_testkit::optimised_program(), 1, 16).with_args(&["--set", &snapshots]));
    let templates = templates(days);
    let records = templates[0].campaign.iter().flat_map(|campaign| &campaign.archive);
    let each_bytes: usize = records.map(|record| record.value.len()).sum();
    let mut column = vec![("history of each", format!("{each_bytes} B")), ("archive", mb((each_bytes * size) as u64))];
    let begun = Instant::now();
    restore(&cluster, &templates, size).await?;
    column.push(("restore", seconds(begun)));
    let statement = || cluster.command(0, &["report", "last-month..today", "--statement", "--format", "csv"]).stdout;
    let begun = Instant::now();
    let lines = statement().iter().filter(|byte| **byte == b'\n').count();
    column.push(("statement", seconds(begun)));
    ensure!(lines == size + 1, "the statement has {lines} lines");
    let by_day = ["report", "last-month..today", "--by", "owner,day", "--format", "csv"];
    column.push(("report by owner and day", timed(|| assert!(cluster.command(0, &by_day).status.success()))));
    column.push(("stop", timed(|| cluster.terminate(0))));
    let begun = Instant::now();
    cluster.run(0);
    until(|| cluster.members[0].ready()).await?;
    column.push(("start", seconds(begun)));
    column.push(("memory after the start", mb(memory_bytes(&cluster, "VmRSS")?)));
    for (what, folder) in [("sled", "state"), ("log", "log"), ("snapshots", "snapshots")] {
        column.push((what, mb(disk_bytes(&cluster.members[0].data_dir.join(folder))?)));
    }
    let second = cluster.add();
    let begun = Instant::now();
    let first = cluster.members[0].peer.to_string();
    let token = cluster.json(0, &["access", "join-token"]);
    cluster.members[second].args.extend(["--join".into(), first]);
    cluster.members[second].env.push(("ANDANTE_JOIN_TOKEN", token["join_token"].as_str().unwrap_or_default().into()));
    cluster.run(second);
    until(|| cluster.members[second].ready() && cluster.is_in_step(second)).await?;
    column.push(("a second node is in step after", seconds(begun)));
    let installed = cluster.members[second].metric("andante_snapshot_installed_snapshots_total");
    column.push(("snapshots installed", installed.unwrap_or(f64::NAN).to_string()));
    column.push(("most memory of the first node", mb(memory_bytes(&cluster, "VmHWM")?)));
    Ok(column)
}

pub(crate) fn templates(days: u64) -> Vec<CampaignBackup> {
    (0..OWNERS).map(|owner| template(owner, days)).collect()
}

/// A campaign with five tracks that has delivered in every hour of its last days. A quarter of its plays were skipped.
fn template(owner: usize, days: u64) -> CampaignBackup {
    let now_ms = SystemClock::default().now_ms();
    let campaign = campaign_key("template");
    let tracks: Vec<String> = (0..5).map(|track| format!("track-{owner}-{track}")).collect();
    let spec = Spec {
        name: "template".into(),
        owner: format!("label-{owner}"),
        tracks: tracks.clone(),
        start_ms: now_ms - days * DAY_MS,
        end_ms: now_ms + FLIGHT_MS,
        budget_micros: 1 << 40,
        price_micros: 20_000,
        billable: Kind::Stream.into(),
        min_stream_ms: 30_000,
        hold_ms: 600_000,
        ..Spec::default()
    };
    let mut book = Book::new();
    let start_ms = spec.start_ms;
    let mut apply = |kind| book.apply(&Command { kind: Some(kind) });
    apply(command::Kind::Create(Create { spec: Some(spec), now_ms: start_ms, ..Create::default() }));
    for (number, now_ms) in (1..).zip((start_ms..now_ms).step_by(HOUR_MS as usize)) {
        let holder = Some(Holder::default());
        let issue_until_ms = now_ms + 1_000;
        let grants = vec![Grant { campaign, incarnation: 1, number, n: 60, holder, issue_until_ms, day: None }];
        apply(command::Kind::Tick(Tick { now_ms, grants, ..Tick::default() }));
        let outcome = |sequence: u32| Outcome {
            campaign,
            incarnation: 1,
            number,
            sequence,
            kind: if sequence.is_multiple_of(4) { Kind::Skip } else { Kind::Stream }.into(),
            stream_ms: if sequence.is_multiple_of(4) { 4_000 } else { 60_000 },
            last: true,
            track: track_key(&tracks[sequence as usize % tracks.len()]) & TRACK_MASK,
            surface: 1 + sequence % 3,
            market: u16::from_be_bytes(*MARKETS[sequence as usize / 2 % MARKETS.len()]).into(),
            ..Outcome::default()
        };
        let outcomes = (0..60).map(outcome).collect();
        let surfaces = (1..).zip(SURFACES.map(str::to_owned)).collect();
        apply(command::Kind::Settle(Settle {
            outcomes,
            one_play: true,
            now_ms,
            overflows: true,
            pages_plays: true,
            by_period: false,
            by_surface: false,
            archives: true,
            surfaces,
        }));
        let close = CloseExpired { now_ms: now_ms + HOUR_MS - 1, purge_after_ms: DAY_MS, ..CloseExpired::default() };
        apply(command::Kind::CloseExpired(close));
    }
    book.back_up().campaigns(EntryForm::WithoutTokens).next().expect("the campaign was created")
}

/// Restores copies of the templates with names and tracks of their own.
pub(crate) async fn restore(cluster: &Cluster, templates: &[CampaignBackup], size: usize) -> anyhow::Result<()> {
    let client = Client::production(ClientConfig::new(cluster.addresses()))?;
    let backup_id = vec![1; 16];
    let settings = client.cluster_settings().await?.settings;
    let campaigns = size as u64;
    let begin =
        BeginRestoreRequest { backup_id: backup_id.clone(), incarnation: 1, next_incarnation: 2, ..Default::default() };
    client.begin_restore(&BeginRestoreRequest { settings, campaigns, ..begin }).await?;
    let copy = |number: usize| {
        let mut backup = templates[number % templates.len()].clone();
        let name = format!("release-{number:07}");
        let campaign = backup.campaign.get_or_insert_default();
        campaign.key = campaign_key(&name);
        let spec = campaign.spec.get_or_insert_default();
        spec.tracks = (0..spec.tracks.len()).map(|track| format!("{name}-{track}")).collect();
        spec.name = name;
        backup.encode_to_vec()
    };
    let send = async |first: usize| {
        let campaigns: Vec<Vec<u8>> = (first..size.min(first + RESTORED_AT_ONCE)).map(copy).collect();
        let digest: LedgersDigest = campaigns.iter().map(|campaign| LedgersDigest::of(campaign)).sum();
        let request = RestoreCampaignsRequest { backup_id: backup_id.clone(), campaigns, final_ledgers: Vec::new() };
        client.restore_campaigns(&request).await.map(|()| digest)
    };
    let sent = stream::iter((0..size).step_by(RESTORED_AT_ONCE)).map(send).buffer_unordered(4);
    let digest: LedgersDigest = sent.try_collect::<Vec<_>>().await?.into_iter().sum();
    client.finish_restore(&FinishRestoreRequest { backup_id, campaigns, digest: digest.to_bytes().into() }).await?;
    client.resume_cluster().await?;
    Ok(())
}

async fn until(is_so: impl Fn() -> bool) -> anyhow::Result<()> {
    let begun = Instant::now();
    while !is_so() {
        ensure!(begun.elapsed() < WITHIN, "the node is not ready after {WITHIN:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

fn disk_bytes(path: &Path) -> std::io::Result<u64> {
    use std::os::unix::fs::MetadataExt as _;
    match path.is_dir() {
        true => path.read_dir()?.map(|entry| disk_bytes(&entry?.path())).sum(),
        false => Ok(path.metadata()?.blocks() * 512),
    }
}

fn seconds(begun: Instant) -> String {
    format!("{:.1} s", begun.elapsed().as_secs_f64())
}

fn mb(bytes: u64) -> String {
    format!("{} MB", bytes / 1_000_000)
}
