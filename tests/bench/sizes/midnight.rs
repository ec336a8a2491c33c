//! All campaigns have a daily cap in the same time zone, so all their allowances end at the same moment.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use andante_api::v1::{CampaignSpec, Candidate, ScoreRequest};
use andante_campaign::day::DAY_MS;
use andante_client::Client;
use andante_cluster::env::{Clock as _, SystemClock};
use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, stream};
use tokio::time::{MissedTickBehavior, interval, sleep_until};

use super::{
    Args, Column,
    cluster::{Cluster, Setup},
    end_ms,
    live::options,
};

/// The campaigns that must deliver again soon. The load asks most often for those with the lowest numbers.
const BUSIEST: usize = 1_000;
/// The campaigns that one probe asks for.
const PROBED_AT_ONCE: usize = 20;
/// The import must be at least this fast, so that the load has its time before midnight.
const IMPORTED_PER_S: u64 = 10_000;
const WITHIN: Duration = Duration::from_secs(120);

pub(crate) async fn measure(size: usize, args: &Args) -> anyhow::Result<Column> {
    let lead_s = 5 + size as u64 / IMPORTED_PER_S + args.seconds;
    let (now_ms, now) = (SystemClock::default().now_ms(), Instant::now());
    let shift_s = (DAY_MS - now_ms % DAY_MS + DAY_MS) / 1_000 - lead_s;
    let midnight = now + Duration::from_millis(DAY_MS - (now_ms + shift_s * 1_000) % DAY_MS);
    let mut cluster = Cluster::stopped(Setup::new(andante_testkit::optimised_program(), 1, 16));
    let shift = [("FAKETIME", format!("+{shift_s}").into()), ("DONT_FAKE_MONOTONIC", "1".into())];
    cluster.members[0].env.extend(shift.into_iter().chain([("LD_PRELOAD", faketime()?.into())]));
    cluster.restart(0);
    let options = options(&cluster.addresses(), size, args.rate, Duration::ZERO);
    let (client, mix) = (Client::production(options.client.clone())?, Arc::new(options.mix));
    let capped = |spec: CampaignSpec| CampaignSpec { daily_cap_micros: spec.budget_micros / 30, ..spec };
    let specs: Vec<CampaignSpec> = mix.specs(end_ms()).into_iter().map(capped).collect();
    let tracks: Vec<String> = specs.iter().take(BUSIEST).map(|spec| spec.track_ids[0].clone()).collect();
    ensure!(client.import_campaigns(specs.into(), |_| {}).await?.failed == 0, "the import failed");

    let mut ticks = interval(Duration::from_secs(1) / args.rate);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let (scoring, requests) = (client.clone(), mix.clone());
    let load = tokio::spawn(async move {
        for number in 0.. {
            ticks.tick().await;
            let (client, request) = (scoring.clone(), requests.request(number));
            tokio::spawn(async move { client.score(request).await });
        }
    });
    let (usual, earlier) = (mix.request(0), midnight - Duration::from_secs(10));
    ensure!(Instant::now() < earlier, "the import took too long; raise --seconds");
    let before = until_placed(&client, &usual, &tracks, earlier).await?;
    let active = cluster.members[0].metric("andante_running_actors").unwrap_or(f64::NAN);
    let after = until_placed(&client, &usual, &tracks, midnight).await?;
    load.abort();
    Ok(vec![
        ("active before midnight", active.to_string()),
        ("the busiest 1,000 place, before midnight", format!("{:.2} s", before.as_secs_f64())),
        ("the busiest 1,000 place, from midnight", format!("{:.2} s", after.as_secs_f64())),
    ])
}

/// The time from `from` until each track has had a placement.
async fn until_placed(
    client: &Client,
    usual: &ScoreRequest,
    tracks: &[String],
    from: Instant,
) -> anyhow::Result<Duration> {
    sleep_until(from.into()).await;
    let mut waiting = tracks.to_vec();
    while !waiting.is_empty() {
        ensure!(from.elapsed() < WITHIN, "{} campaigns have no placement after {WITHIN:?}", waiting.len());
        let unplaced = async |tracks: &[String]| {
            let candidates = tracks.iter().map(|track| Candidate { track_id: track.clone(), relevance: 1.5 }).collect();
            let request = ScoreRequest { candidates, slots: tracks.len() as u32, ..usual.clone() };
            let placements = client.score(request).await.map(|reply| reply.placements).unwrap_or_default();
            let is_placed = |track: &&String| placements.iter().any(|placement| placement.track_id == **track);
            tracks.iter().filter(|track| !is_placed(track)).cloned().collect::<Vec<_>>()
        };
        let round = Instant::now();
        waiting = stream::iter(waiting.chunks(PROBED_AT_ONCE)).map(unplaced).buffer_unordered(8).concat().await;
        if !waiting.is_empty() {
            sleep_until((round + Duration::from_millis(100)).into()).await;
        }
    }
    Ok(from.elapsed())
}

fn faketime() -> anyhow::Result<PathBuf> {
    let libraries =
        std::fs::read_dir("/usr/lib")?.flatten().map(|entry| entry.path().join("faketime/libfaketimeMT.so.1"));
    libraries.into_iter().find(|library| library.exists()).context("libfaketime is not installed")
}
