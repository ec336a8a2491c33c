//! Counts the instructions and the allocations of one slate. Unlike times, these counts repeat from run to run.
//!
//! The program runs itself under Valgrind's Callgrind. One node answers gRPC calls in memory and on virtual time. A count
//! includes a caller whose messages stay encoded. It leaves out the kernel and the node's work in the background, and does
//! not show waits for memory.
//!
//! Usage: `work FOLDER`. The folder gets one profile for each row, which `callgrind_annotate` prints.
#![allow(clippy::print_stdout, reason = "a benchmark tells its figures")]

#[path = "compare/encoded.rs"]
#[allow(dead_code, reason = "shared with another benchmark, which uses more of it")]
mod encoded;

/// The shared file expects its deadline here.
mod scores {
    pub(crate) const DEADLINE: std::time::Duration = std::time::Duration::from_secs(10);
}

use std::{path::Path, process::Command, time::Duration};

use andante_api::v1::{BuildSlateResponse, CampaignSpec, ImportCampaignsRequest, PromotionHistory};
use andante_testkit::served::Served;
use andante_tools::{bench::Mix, load::Flow};
use andante_virtual_time::now_ms;
use anyhow::{Context as _, bail, ensure};
use comfy_table::{Table, presets::ASCII_MARKDOWN};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::{Message as _, bytes::Bytes};
use tokio::{
    runtime::{Builder, Runtime},
    time::sleep,
};

use encoded::BUILD_SLATE;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
/// The argument with which the program makes the calls.
const CALL: &str = "--call";
/// The functions through which Rust's allocations and reallocations reach the allocator.
const ALLOCATING: [&str; 3] = ["__rustc::__rust_alloc", "__rustc::__rust_alloc_zeroed", "__rustc::__rust_realloc"];

/// The task of an actor. Its steps fall into the calls of one row or another by chance, so they are not counted.
const ACTORS: &str = "<ractor::actor::ActorRuntime<*>>::start::{closure#0}::{closure#0}::{closure#0}";

/// The calls that give each campaign an actor and an allowance, and the calls that are counted for each row.
const WARM_UP_CALLS: u64 = 3_000;
const COUNTED_CALLS: u64 = 250;
const WARM_UP_AT_ONCE: usize = 2;
const CALLS_AT_ONCE: usize = 50;
/// Each row begins after the next tick, so that the actors have renewed their allowances.
const TICK_MS: u64 = 100;
const SLATE_LENGTH: u32 = 10;
const FREQUENCY_CAP: u32 = 3;
const HISTORY_ENTRIES: u64 = 30;
const HOUR_MS: u64 = 3_600_000;
const FLIGHT_MS: u64 = 7 * 24 * HOUR_MS;

/// One kind of call. Two fifths of its candidates have a campaign.
struct Row {
    name: &'static str,
    /// Without candidates, the call is a health check.
    candidates: usize,
    has_history: bool,
    is_own_slate: bool,
}

const fn row(name: &'static str, candidates: usize, has_history: bool, is_own_slate: bool) -> Row {
    Row { name, candidates, has_history, is_own_slate }
}

const WITHOUT_CAP: [Row; 2] =
    [row("a health check", 0, false, false), row("50 candidates, no frequency cap", 50, false, false)];
const WITH_CAP: [Row; 4] = [
    row("50 candidates", 50, false, false),
    row("50 candidates with a history", 50, true, false),
    row("50 candidates with a history and an own slate", 50, true, true),
    row("500 candidates with a history", 500, true, false),
];

fn main() -> anyhow::Result<()> {
    match &std::env::args().collect::<Vec<_>>()[1..] {
        [argument] if argument == CALL => {
            make_calls(&WITHOUT_CAP, false)?;
            make_calls(&WITH_CAP, true)
        }
        [folder] if !folder.starts_with('-') => count(Path::new(folder)),
        _ => bail!("usage: work FOLDER"),
    }
}

/// Runs the calls under Callgrind, and prints the counts of its profiles.
fn count(folder: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(folder)?;
    let output = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--compress-strings=no"])
        .args(["--zero-before=work::counted_calls", "--dump-after=work::counted_calls"])
        .args([&format!("--toggle-collect={ACTORS}"), "--collect-atstart=yes"])
        .arg(format!("--callgrind-out-file={}", folder.join("profile").display()))
        .arg(std::env::current_exe()?)
        .arg(CALL)
        .output()
        .context("this benchmark needs Valgrind")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let placements = String::from_utf8(output.stdout)?;
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header(["call", "instructions", "allocations", "placements"]);
    for (at, (row, placements)) in WITHOUT_CAP.iter().chain(&WITH_CAP).zip(placements.lines()).enumerate() {
        let profile = std::fs::read_to_string(folder.join(format!("profile.{}", at + 1)))?;
        let (instructions, allocations) = totals(&profile).context("a profile has no totals")?;
        ensure!(allocations > 0, "the profile has none of the allocator's functions");
        let [instructions, allocations] = [instructions, allocations].map(|total| (total / COUNTED_CALLS).to_string());
        table.add_row([row.name, &instructions, &allocations, placements]);
    }
    println!("{table}");
    Ok(())
}

/// The instructions and the allocations in a profile of Callgrind.
fn totals(profile: &str) -> Option<(u64, u64)> {
    let mut instructions = None;
    let mut allocations = 0;
    let mut called = "";
    for line in profile.lines() {
        if let Some(name) = line.strip_prefix("cfn=") {
            called = name;
        } else if let Some(calls) = line.strip_prefix("calls=").filter(|_| ALLOCATING.contains(&called)) {
            allocations += calls.split(' ').next()?.parse::<u64>().ok()?;
        } else if let Some(total) = line.strip_prefix("totals: ") {
            instructions = total.parse().ok();
        }
    }
    Some((instructions?, allocations))
}

/// Starts a node and makes the calls of some rows. Prints the average placements of each row.
fn make_calls(rows: &[Row], has_cap: bool) -> anyhow::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build()?;
    let served = runtime.block_on(start(has_cap))?;
    let usual = row("", 50, false, false);
    let warm_up: Vec<Bytes> = runtime.block_on(async { (0..WARM_UP_CALLS).map(|at| request(&usual, at)).collect() });
    runtime.block_on(call_each(&served, BUILD_SLATE, warm_up, WARM_UP_AT_ONCE))?;
    let mut first = WARM_UP_CALLS;
    for row in rows {
        let numbers = first..first + COUNTED_CALLS;
        first = numbers.end;
        runtime.block_on(async { sleep(Duration::from_millis(TICK_MS + TICK_MS / 5 - now_ms() % TICK_MS)).await });
        let requests: Vec<Bytes> = runtime.block_on(async { numbers.map(|at| request(row, at)).collect() });
        if row.candidates == 0 {
            counted_calls(&runtime, &served, HEALTH_CHECK, requests)?;
            println!("0");
            continue;
        }
        let mut placements = 0;
        for reply in counted_calls(&runtime, &served, BUILD_SLATE, requests)? {
            placements += BuildSlateResponse::decode(reply)?.placements().count();
        }
        ensure!(placements > 0, "{}: nothing was placed", row.name);
        println!("{:.2}", placements as f64 / COUNTED_CALLS as f64);
    }
    Ok(())
}

/// Starts a node with the campaigns of the usual mix.
async fn start(has_cap: bool) -> anyhow::Result<Served> {
    let served = Served::start().await;
    let frequency_cap = Some(if has_cap { FREQUENCY_CAP } else { 0 });
    let import =
        move |spec| ImportCampaignsRequest { spec: Some(CampaignSpec { frequency_cap, ..spec }), ..Default::default() };
    let campaigns = mix(0).specs(now_ms() + FLIGHT_MS).into_iter().map(import);
    let imported = served.campaign().import_campaigns(tokio_stream::iter(campaigns)).await?.into_inner();
    ensure!(imported.failed == 0, "{:?}", imported.failures.first());
    Ok(served)
}

fn mix(candidates: usize) -> Mix {
    Mix { candidates, promoted: candidates * 2 / 5, slate_length: SLATE_LENGTH, ..Mix::standard("work", Flow::Slate) }
}

fn request(row: &Row, number: u64) -> Bytes {
    if row.candidates == 0 {
        return Bytes::new();
    }
    let mut request = mix(row.candidates).request(number);
    if row.has_history {
        let entries =
            (0..HISTORY_ENTRIES).map(|at| (format!("work-{:06}", (number + at * 7) % 500), now_ms() - HOUR_MS));
        let (campaigns, times_ms) = entries.unzip();
        request.history = Some(PromotionHistory { campaigns, times_ms, keeps_measured: true });
    }
    if row.is_own_slate {
        // The slate has the most relevant tracks, as if the ranker had shuffled them.
        let mut candidates: Vec<(String, f64)> =
            request.track_ids.drain(..).zip(request.relevances.drain(..)).collect();
        candidates.select_nth_unstable_by(SLATE_LENGTH as usize, |one, other| other.1.total_cmp(&one.1));
        (request.track_ids, request.relevances) = candidates.into_iter().unzip();
        request.own_slate = true;
    }
    request.encode_to_vec().into()
}

/// Callgrind counts only inside this function, and writes a profile when it returns.
#[inline(never)]
fn counted_calls(
    runtime: &Runtime,
    served: &Served,
    method: &'static str,
    requests: Vec<Bytes>,
) -> anyhow::Result<Vec<Bytes>> {
    runtime.block_on(call_each(served, method, requests, CALLS_AT_ONCE))
}

async fn call_each(
    served: &Served,
    method: &'static str,
    requests: Vec<Bytes>,
    at_once: usize,
) -> anyhow::Result<Vec<Bytes>> {
    let calls = stream::iter(requests).map(|request| encoded::call(&served.channel, method, request));
    calls.buffered(at_once).try_collect().await
}
