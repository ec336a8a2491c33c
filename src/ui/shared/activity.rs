//! The cluster's recent activity in words.

use super::{time, version};
use andante_api::v1::{GetActivityResponse, NodeActivity, NodePeriod};

/// The titles of the cells that [`node`] returns.
pub const NODE_COLUMNS: [&str; 6] = ["version", "uptime", "CPU cores", "memory", "disk used", "disk free"];
/// The periods over which a node's current use of the CPU is averaged. The latest one may have only just begun.
const CURRENT_PERIODS: usize = 2;

/// The cells about a node that has figures.
pub fn node(node: &NodeActivity) -> [String; 6] {
    let cores = cores(&node.periods[node.periods.len().saturating_sub(CURRENT_PERIODS)..]);
    [
        version::short(&node.version, &node.commit),
        uptime(node.uptime_ms),
        if node.periods.is_empty() { "–".to_owned() } else { format!("{cores:.2}") },
        size(node.memory_bytes),
        size(node.disk_used_bytes),
        size(node.disk_free_bytes),
    ]
}

/// The cores that a node used on average in these periods.
pub fn cores(periods: &[NodePeriod]) -> f64 {
    let sum = |amount: fn(&NodePeriod) -> u64| periods.iter().map(|period| amount(period) as f64).sum::<f64>();
    sum(|period| period.cpu_micros) / 1_000.0 / sum(|period| period.covered_ms).max(1.0)
}

/// Says what the figures lack, if they lack anything.
pub fn gaps(activity: &GetActivityResponse) -> Option<String> {
    let partial = activity.periods.iter().filter(|period| !period.complete);
    let partial_ms = Some(partial.map(|period| period.covered_ms).sum::<u64>()).filter(|ms| *ms > 0);
    let lacks_node = activity.nodes.iter().any(|node| !node.error.is_empty());
    let events = "some events are missing, because not every node reports them";
    let figures = |ms| format!("the figures of some nodes are missing for {} of the last hour", time::roughly(ms));
    match (partial_ms.map(figures), lacks_node) {
        (Some(figures), true) => Some(format!("{figures}, and {events}")),
        (None, true) => Some(events.to_owned()),
        (figures, false) => figures,
    }
}

/// An amount of memory or disk space. Nodes report 0 if they do not know it.
pub fn size(bytes: u64) -> String {
    match bytes as f64 {
        0.0 => "–".to_owned(),
        bytes @ ..9.95e6 => format!("{:.1} MB", bytes / 1e6),
        bytes @ ..999.5e6 => format!("{:.0} MB", bytes / 1e6),
        bytes => format!("{:.1} GB", bytes / 1e9),
    }
}

fn uptime(ms: u64) -> String {
    match ms / 86_400_000 {
        ..2 => time::roughly(ms),
        days => format!("{days} days"),
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::ClusterPeriod;

    use super::*;

    #[test]
    fn a_node_shows_its_latest_use_of_the_cpu_and_no_zero_for_what_it_does_not_know() {
        let period = |covered_ms, cpu_micros| NodePeriod { covered_ms, cpu_micros, ..Default::default() };
        let activity = NodeActivity {
            version: "0.5.0".into(),
            commit: "0123456789abcdef".into(),
            uptime_ms: 40 * 86_400_000,
            disk_used_bytes: 250_400_000,
            disk_free_bytes: 19_960_000_000,
            periods: vec![period(30_000, 0), period(30_000, 45_000_000), period(2_000, 3_000_000)],
            ..Default::default()
        };
        assert_eq!(node(&activity), ["0.5.0 (0123456789ab)", "40 days", "1.50", "–", "250 MB", "20.0 GB"]);
    }

    #[test]
    fn incomplete_periods_are_counted() {
        let of = |complete: &[bool]| {
            let period = |&complete: &bool| ClusterPeriod { covered_ms: 30_000, complete, ..Default::default() };
            gaps(&GetActivityResponse { periods: complete.iter().map(period).collect(), ..Default::default() })
        };
        assert_eq!(of(&[true]), None);
        assert_eq!(
            of(&[false, true, false]).unwrap(),
            "the figures of some nodes are missing for 60 s of the last hour"
        );
    }
}
