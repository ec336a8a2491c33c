//! The rate and latency of requests, by node and for the whole cluster.

use andante_api::v1::{NodeStatus, RecentCalls};
use andante_ui_shared::time::roughly;

use crate::text::count;

/// The methods in the order in which they are shown, each with what its calls are named.
const METHODS: [(&str, &str); 2] = [("Score", "scores"), ("Report", "reports")];
/// A node does not tell longer durations apart, and reports the longest deadline for them.
const MEASURED_MAX_MICROS: u64 = 10_000_000;
const NO_VALUE: &str = "–";

pub(super) struct Traffic {
    /// The score requests per second of all nodes that report them.
    pub(super) rate: String,
    /// The time and the nodes that `rate` covers.
    pub(super) rate_covers: String,
    /// The highest 99th percentile of a node's scores.
    pub(super) slowest: String,
    pub(super) slowest_covers: String,
}

impl Traffic {
    pub(super) fn new(nodes: &[NodeStatus]) -> Self {
        let scores: Vec<_> = nodes.iter().filter_map(|node| Some((node.node_id, calls(node, METHODS[0].0)?))).collect();
        let windows = || scores.iter().map(|(_, calls)| calls.window_ms);
        let mut rate_covers = match (windows().min().map(roughly), windows().max().map(roughly)) {
            (Some(shortest), Some(longest)) if shortest == longest => format!("over the last {longest}"),
            (Some(shortest), Some(longest)) => format!("over the last {shortest} to {longest}"),
            _ => "no node reports it".to_owned(),
        };
        if (1..nodes.len()).contains(&scores.len()) {
            rate_covers = format!("{rate_covers}, on {} of {} nodes", scores.len(), nodes.len());
        }
        let total = scores.iter().map(|(_, calls)| per_second(calls)).reduce(|sum, rate| sum + rate);
        let slowest = scores.iter().filter(|(_, calls)| calls.count > 0).max_by_key(|(_, calls)| calls.p99_micros);
        Self {
            rate: total.map_or_else(|| NO_VALUE.to_owned(), rate),
            rate_covers,
            slowest: bound(slowest.map_or(0, |(_, calls)| calls.p99_micros)),
            slowest_covers: match slowest {
                Some((node, _)) if scores.len() > 1 => format!("on the slowest node, node {node}"),
                Some((node, _)) => format!("on node {node}"),
                None => "no recent score requests".to_owned(),
            },
        }
    }
}

/// A node's requests, with one line for each method that it has had, and one for the failed calls.
pub(super) fn of_node(node: &NodeStatus) -> Vec<String> {
    let line = |(method, name): (&str, &str)| {
        let calls = calls(node, method).filter(|calls| calls.count > 0)?;
        Some(format!("{} {name}, p99 {}", rate(per_second(calls)), bound(calls.p99_micros)))
    };
    let failed = Some(node.calls.iter().map(|calls| calls.failed).sum()).filter(|failed| *failed > 0);
    let failed = failed.map(|failed| format!("{} failed in {}", count(failed), roughly(node.calls[0].window_ms)));
    let mut lines: Vec<String> = METHODS.into_iter().filter_map(line).chain(failed).collect();
    if lines.is_empty() {
        lines.push(if node.calls.is_empty() { NO_VALUE } else { "none" }.to_owned());
    }
    lines
}

fn calls<'a>(node: &'a NodeStatus, method: &str) -> Option<&'a RecentCalls> {
    node.calls.iter().find(|calls| calls.method == method)
}

fn per_second(calls: &RecentCalls) -> f64 {
    calls.count as f64 * 1_000.0 / calls.window_ms.max(1) as f64
}

/// A rate that is above zero is never shown as zero.
fn rate(per_second: f64) -> String {
    match per_second {
        ..=0.0 => "0".to_owned(),
        ..0.1 => "<\u{a0}0.1".to_owned(),
        ..9.95 => format!("{per_second:.1}"),
        _ => count(per_second.round() as u64),
    }
}

/// The bound of a duration. It is 0 if there was no call.
pub(super) fn bound(micros: u64) -> String {
    match micros {
        0 => NO_VALUE.to_owned(),
        1..1_000_000 => format!("≤\u{a0}{}\u{a0}ms", micros as f64 / 1e3),
        1_000_000..=MEASURED_MAX_MICROS => format!("≤\u{a0}{}\u{a0}s", micros as f64 / 1e6),
        _ => format!(">\u{a0}{}\u{a0}s", MEASURED_MAX_MICROS / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(node_id: u64, window_ms: u64, count: u64, p99_micros: u64) -> NodeStatus {
        let calls = RecentCalls { method: "Score".into(), window_ms, count, failed: 1, p50_micros: 50, p99_micros };
        NodeStatus { node_id, calls: vec![calls], ..Default::default() }
    }

    #[test]
    fn the_total_adds_rates_and_says_which_times_and_nodes_it_covers() {
        let older = NodeStatus { node_id: 3, ..Default::default() };
        let traffic = Traffic::new(&[node(1, 10_000, 12_000, 2_000), node(2, 300_000, 30_000, 5_000), older]);
        assert_eq!([traffic.rate, traffic.rate_covers], ["1,300", "over the last 10 s to 5 min, on 2 of 3 nodes"]);
        assert_eq!([traffic.slowest, traffic.slowest_covers], ["≤\u{a0}5\u{a0}ms", "on the slowest node, node 2"]);
        assert_eq!(
            of_node(&node(1, 10_000, 12_000, 2_000)),
            ["1,200 scores, p99 ≤\u{a0}2\u{a0}ms", "1 failed in 10 s"]
        );
        assert_eq!(of_node(&NodeStatus::default()), ["–"]);
    }

    #[test]
    fn no_figures_are_not_shown_as_no_traffic_and_little_traffic_not_as_none() {
        assert_eq!(Traffic::new(&[NodeStatus::default()]).rate, "–");
        assert_eq!([10_000_000, 600_000_000].map(bound), ["≤\u{a0}10\u{a0}s", ">\u{a0}10\u{a0}s"]);
        assert_eq!([0.0, 0.001, 2.54, 9.97].map(rate), ["0", "<\u{a0}0.1", "2.5", "10"]);
    }
}
