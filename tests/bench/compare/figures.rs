//! What was measured, and how two of a kind compare.

use std::{fmt, time::Instant};

/// Ticks of a process's CPU time in a second, for all programs on Linux.
const TICKS_PER_S: f64 = 100.0;

/// One measurement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Figure {
    /// Requests, or what they carried, per second.
    pub(crate) per_s: f64,
    /// CPU time of all servers for each of them.
    pub(crate) cpu_micros: f64,
}

impl Figure {
    /// Each request carried so many.
    pub(crate) fn times(self, batch: usize) -> Self {
        Self { per_s: self.per_s * batch as f64, cpu_micros: self.cpu_micros / batch as f64 }
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>7.0}/s {:>6.1} us", self.per_s, self.cpu_micros)
    }
}

/// Measures servers from now on.
pub(crate) struct Meter {
    pids: Vec<u32>,
    since: Instant,
    cpu_s: f64,
}

impl Meter {
    pub(crate) fn start(pids: &[u32]) -> Self {
        Self { pids: pids.to_vec(), since: Instant::now(), cpu_s: cpu_s(pids) }
    }

    /// `done`: what the servers did since the start.
    pub(crate) fn stop(self, done: usize) -> Figure {
        let wall_s = self.since.elapsed().as_secs_f64();
        let cpu_s = cpu_s(&self.pids) - self.cpu_s;
        Figure { per_s: done as f64 / wall_s, cpu_micros: cpu_s * 1e6 / done as f64 }
    }
}

/// CPU time of processes.
fn cpu_s(pids: &[u32]) -> f64 {
    let ticks = |pid: &u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the process runs");
        // The name of the program, in parentheses, may contain anything.
        let fields: Vec<&str> = stat.rsplit(')').next().expect("fields").split_whitespace().collect();
        fields[11..13].iter().map(|ticks| ticks.parse::<f64>().expect("a number")).sum::<f64>()
    };
    pids.iter().map(ticks).sum::<f64>() / TICKS_PER_S
}

/// One comparison: in each round first ours, then theirs.
pub(crate) struct Row {
    pub(crate) what: String,
    pub(crate) rounds: Vec<[Figure; 2]>,
}

impl Row {
    pub(crate) fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), rounds: Vec::new() }
    }

    /// Adds a round, and tells it.
    pub(crate) fn add(&mut self, ours: Figure, theirs: Figure) {
        self.rounds.push([ours, theirs]);
        println!("round {}: {}: {ours}, beside {theirs}", self.rounds.len(), self.what);
    }

    fn median(&self, of: impl Fn(&[Figure; 2]) -> f64) -> f64 {
        median(self.rounds.iter().map(of))
    }

    fn ratio(&self, of: impl Fn(&Figure) -> f64) -> String {
        ratios(self.rounds.iter().map(|round| of(&round[0]) / of(&round[1])))
    }
}

fn sorted(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values
}

pub(crate) fn median(values: impl Iterator<Item = f64>) -> f64 {
    let values = sorted(values);
    values[values.len() / 2]
}

/// The median, the lowest and the highest of the rounds' ratios.
pub(crate) fn ratios(ratios: impl Iterator<Item = f64>) -> String {
    let all = sorted(ratios);
    format!("{:.2} x ({:.2} to {:.2})", all[all.len() / 2], all[0], all[all.len() - 1])
}

/// Medians, ratios and their spread.
pub(crate) fn table(rows: &[Row]) -> String {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::ASCII_MARKDOWN);
    table.set_header(["", "per second", "beside", "ratio", "CPU us each", "beside", "ratio"]);
    for row in rows.iter().filter(|row| !row.rounds.is_empty()) {
        let median = |side: usize, of: fn(&Figure) -> f64| format!("{:.0}", row.median(|round| of(&round[side])));
        table.add_row([
            row.what.clone(),
            median(0, |figure| figure.per_s),
            median(1, |figure| figure.per_s),
            row.ratio(|figure| figure.per_s),
            median(0, |figure| figure.cpu_micros),
            median(1, |figure| figure.cpu_micros),
            row.ratio(|figure| figure.cpu_micros),
        ]);
    }
    table.to_string()
}
