//! What commands over all campaigns take, and what a node costs while nobody asks it anything.

use std::{
    fs::File,
    io::{BufWriter, Write as _},
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use super::{Column, cluster::Cluster, end_ms, figures::Meter, memory_bytes, one_node, pids};

/// What is left to do after a start is done when the node uses less of a processor than this.
const IDLE_SHARE: f64 = 0.05;
const SETTLED_WITHIN: Duration = Duration::from_secs(300);

pub(crate) fn measure(size: usize) -> anyhow::Result<Column> {
    let mut cluster = one_node();
    let empty_bytes = memory_bytes(&cluster, "VmRSS")?;
    let each = |cluster: &Cluster, field| {
        anyhow::Ok(format!("{} B", memory_bytes(cluster, field)?.saturating_sub(empty_bytes) / size as u64))
    };
    let file = cluster.dir().join("campaigns.csv");
    write_campaigns(&file, size)?;
    let [file, backup] = [file, cluster.dir().join("backup")].map(|path| path.display().to_string());
    let mut column = Vec::new();
    for (what, command) in [
        ("import", &["campaign", "import", &file][..]),
        ("export", &["campaign", "export"]),
        ("list that finds nothing", &["campaign", "list", "--owner", "nobody"]),
        ("backup", &["backup", "create", &backup]),
    ] {
        column.push((what, timed(|| cluster.command(0, command))));
    }
    column.push(("most memory meanwhile, each", each(&cluster, "VmHWM")?));
    column.push(("stop", timed(|| cluster.terminate(0))));
    let start = || {
        cluster.run(0);
        cluster.until_ready(0);
    };
    column.push(("start", timed(start)));
    column.push(("idle, of a core", format!("{:.1} %", until_settled(&cluster)? * 100.0)));
    column.push(("memory at rest, each", each(&cluster, "VmRSS")?));
    let empty = one_node();
    column.push(("restore", timed(|| empty.command(0, &["backup", "restore", &backup]))));
    Ok(column)
}

pub(crate) fn timed<T>(work: impl FnOnce() -> T) -> String {
    let begun = Instant::now();
    work();
    format!("{:.1} s", begun.elapsed().as_secs_f64())
}

/// Waits until the node has nothing left to do; returns the share of a processor that it uses then.
fn until_settled(cluster: &Cluster) -> anyhow::Result<f64> {
    let deadline = Instant::now() + SETTLED_WITHIN;
    let share = |seconds| {
        let meter = Meter::start(&pids(cluster));
        sleep(Duration::from_secs(seconds));
        let figure = meter.stop(1);
        figure.cpu_micros * figure.per_s / 1e6
    };
    while share(3) > IDLE_SHARE {
        anyhow::ensure!(Instant::now() < deadline, "the node is still busy after {SETTLED_WITHIN:?}");
    }
    Ok(share(10))
}

/// Campaigns of five tracks, some of them in several campaigns, in two markets.
fn write_campaigns(file: &Path, count: usize) -> anyhow::Result<()> {
    let mut file = BufWriter::new(File::create(file)?);
    let end_ms = end_ms();
    writeln!(file, "name,owner,track_ids,markets,end_ms,budget,price")?;
    for number in 0..count {
        let track = |i: usize| format!("track-{:08}", (number * 5 + i * 7_919) % (count * 4));
        let tracks: Vec<String> = (0..5).map(track).collect();
        let owner = number % 997;
        let tracks = tracks.join("; ");
        writeln!(file, "release-{number:07},label-{owner},{tracks},DE; FR,{end_ms},50,0.002")?;
    }
    Ok(file.flush()?)
}
