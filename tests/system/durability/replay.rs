//! `andante replay` in a process of its own, and the checks of its record.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command, ExitStatus, Stdio},
};

use andante_testkit::{
    cluster::{Cluster, PATIENCE, until},
    inject::signal,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::Value;

/// The rows of the trace. A test stops its replay long before the end. After each restart, thousands of rows pass
/// without a placement until the campaigns are awake again.
const ROWS: usize = 200_000;
/// A replay runs until this many billings are acknowledged.
const BILLINGS: usize = 1_200;
/// After the last fault, a replay runs for at least this many more billings.
const BILLINGS_AFTER_FAULTS: usize = 100;
/// One row in this many has a click, which adds an event.
const CLICK_EVERY: usize = 5;
const PRICE_MICROS: u64 = 1_000;

/// The moments of `count` faults, as ascending numbers of acknowledged billings. They come from a fixed seed, and the
/// variable `DURABILITY_SEED` chooses another one.
pub(super) fn moments(count: usize) -> Vec<usize> {
    let seed = std::env::var("DURABILITY_SEED").map_or(1, |seed| seed.parse().expect("DURABILITY_SEED is a number"));
    let mut rng = StdRng::seed_from_u64(seed);
    let slice = BILLINGS / (count + 1);
    (0..count).map(|i| i * slice + rng.random_range(slice / 10..slice)).collect()
}

/// A running replay. Dropping it kills the process.
#[derive(Debug)]
pub(super) struct Replay {
    child: Child,
    record: PathBuf,
    output: PathBuf,
}

impl Replay {
    /// Plays against the node until [`Self::finish`].
    pub(super) fn start(node: &Cluster) -> Self {
        let mut rows = "price_micros,pctr,click\n".to_owned();
        for row in 0..ROWS {
            writeln!(rows, "1,0.00{},{}", 1 + row % 7, u8::from(row % CLICK_EVERY == 0)).expect("a string can grow");
        }
        let [trace, record, output] = ["rows.csv", "record", "replay.json"].map(|name| node.dir().join(name));
        fs::write(&trace, rows).expect("the trace can be written");
        let output_file = File::create(&output).expect("the output can be written");
        let child = Command::new(env!("CARGO_BIN_EXE_andante"))
            .args(["replay", "--json", "--format", "csv", "--addr", &node.members[0].grpc.to_string(), "--trace"])
            .arg(trace)
            .arg("--record")
            .arg(&record)
            .args(["--campaigns", "12", "--in-flight", "24", "--price-micros", &PRICE_MICROS.to_string()])
            .args(["--wait-restart-ms", &PATIENCE.as_millis().to_string()])
            .stdin(Stdio::null())
            .stdout(output_file.try_clone().expect("a second handle"))
            .stderr(output_file)
            .spawn()
            .expect("the replay starts");
        Self { child, record, output }
    }

    fn printed(&self) -> String {
        fs::read_to_string(&self.output).expect("the output can be read")
    }

    /// Waits until at least this many billings are acknowledged, and returns their number.
    pub(super) fn until_billed(&mut self, billings: usize) -> usize {
        until(&format!("{billings} acknowledged billings in the record of the replay"), || {
            if let Some(status) = self.child.try_wait().expect("it is our child") {
                panic!("the replay ended with {status} before {billings} billings: {}", self.printed());
            }
            let billed = fs::read_to_string(&self.record).ok()?.matches(" stream counted ").count();
            (billed >= billings).then_some(billed)
        })
    }

    /// Stops the replay and returns its verdict.
    ///
    /// # Errors
    /// The exit status and the output of a replay that gave no verdict.
    pub(super) fn finish(&mut self) -> Result<Value, (ExitStatus, String)> {
        if self.child.try_wait().expect("it is our child").is_none() {
            signal(self.child.id(), "TERM");
        }
        let status = until("the replay to end", || self.child.try_wait().expect("it is our child"));
        let printed = self.printed();
        let verdict = |line| serde_json::from_str(line).ok().filter(|value: &Value| value["rows"].is_u64());
        printed.lines().find_map(verdict).ok_or((status, printed.clone()))
    }

    /// Stops a replay that has met outages, and checks the promises in three ways: by the replay's verdict, by
    /// reporting everything acknowledged once more, and by an audit that shares no code with the replay.
    pub(super) fn check_promises(&mut self, node: &Cluster) {
        let billed = self.until_billed(1);
        self.until_billed(BILLINGS.max(billed + BILLINGS_AFTER_FAULTS));
        let verdict = self.finish().expect("a verdict");
        assert_eq!(verdict["ok"], true, "{verdict}");
        assert!(verdict["retries"].as_u64() > Some(0), "the replay noticed no outage: {verdict}");
        let repeated = node.json(0, &["replay", "--verify", self.record.to_str().expect("text")]);
        assert_eq!(repeated["ok"], true, "{repeated}");
        assert_eq!(verdict["billed"], audit(node, &fs::read_to_string(&self.record).expect("a record")), "{verdict}");
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        // Both calls fail if the replay has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The streams of one campaign, counted from the lines of a record.
#[derive(Debug, Default)]
struct Streams<'a> {
    name: &'a str,
    sent: u64,
    acknowledged: u64,
    refused: u64,
}

/// Compares the ledgers with a record. Every acknowledged stream is billed, no stream is billed that was not sent, and
/// each costs its price. Returns the number of acknowledged streams.
fn audit(node: &Cluster, record: &str) -> u64 {
    let mut campaigns: BTreeMap<&str, Streams<'_>> = BTreeMap::new();
    for line in record.lines() {
        match *line.split(' ').collect::<Vec<_>>().as_slice() {
            ["campaign", index, name, _] => campaigns.entry(index).or_default().name = name,
            ["sent", index, "stream", _] => campaigns.entry(index).or_default().sent += 1,
            ["done", index, "stream", "counted", _] => campaigns.entry(index).or_default().acknowledged += 1,
            ["done", index, "stream", "not-counted", _] => campaigns.entry(index).or_default().refused += 1,
            _ => {}
        }
    }
    for streams in campaigns.values() {
        let ledger = node.json(0, &["campaign", "get", streams.name])["campaign"]["ledger"].take();
        let billed = ledger["billed"].as_u64().expect("a number");
        assert!((streams.acknowledged..=streams.sent - streams.refused).contains(&billed), "{streams:?}: {ledger}");
        assert_eq!(ledger["settled_micros"], billed * PRICE_MICROS, "{streams:?}");
    }
    campaigns.values().map(|streams| streams.acknowledged).sum()
}
