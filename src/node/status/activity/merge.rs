//! Merges the records of all nodes into the activity of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1;
use andante_base::{
    metrics::CallCounts,
    records::{Event, Period, RecentCalls},
};
use andante_cluster::{
    NodeId,
    directory::{Directory, Operation, OperationState, OperationStep},
};

use super::{Activity, EVENTS_KEPT_MS, EVENTS_MAX, Kind, PERIOD_MS, event, hour_start_ms, period_start_ms};
use crate::operation::{asked_for, because, title};

/// A node's figures count as complete if they lack at most this much of a period. Nodes take their samples at different
/// moments, and their clocks differ a little.
const SLACK_MS: u64 = 5_000;
/// Nodes notice a silent peer some seconds apart. Their reports within this time are one event.
const TOGETHER_MS: u64 = 15_000;
/// The most numbers that an event lists.
const LISTED_MAX: usize = 16;

/// The record of each member, or the reason why there is none.
type Records = BTreeMap<NodeId, Result<Activity, String>>;

/// Merges the nodes' records. The caller must first convert their times to its own clock, which now reads `now_ms`.
pub fn merge(directory: &Directory, nodes: &Records, now_ms: u64) -> v1::GetActivityResponse {
    let records = || nodes.values().flatten();
    let mut periods: BTreeMap<u64, BTreeMap<NodeId, &Period>> = BTreeMap::new();
    for record in records() {
        for period in last_hour(record, now_ms) {
            periods.entry(period.start_ms).or_default().insert(record.node_id, period);
        }
    }
    let node = |(&node_id, record): (&NodeId, &Result<Activity, String>)| match record {
        Ok(record) => node(record, now_ms),
        Err(error) => v1::NodeActivity { node_id, error: error.clone(), ..Default::default() },
    };
    let mut events = seen_by_nodes(records());
    events.extend(directory.operations.values().flat_map(|operation| operation_events(operation)));
    events.retain(|event| now_ms.saturating_sub(event.at_ms) < EVENTS_KEPT_MS);
    events.sort_by_key(|event| event.at_ms);
    let latest = events.split_off(events.len().saturating_sub(EVENTS_MAX)).into_iter();
    let shown = |Event { at_ms, kind, node_id, text, .. }| v1::ClusterEvent { at_ms, kind, node_id, text };
    v1::GetActivityResponse {
        collected_ms: now_ms,
        period_ms: PERIOD_MS,
        periods: periods.iter().map(|(start_ms, parts)| cluster_period(*start_ms, parts, nodes)).collect(),
        nodes: nodes.iter().map(node).collect(),
        events: latest.map(shown).collect(),
    }
}

/// A period that a node with a slightly faster clock has just begun is left for the next call.
fn last_hour(record: &Activity, now_ms: u64) -> impl Iterator<Item = &Period> {
    let hour = hour_start_ms(now_ms)..=period_start_ms(now_ms);
    record.periods.iter().filter(move |period| hour.contains(&period.start_ms))
}

/// Adds up the nodes' histograms, because percentiles cannot be added.
fn cluster_period(start_ms: u64, parts: &BTreeMap<NodeId, &Period>, nodes: &Records) -> v1::ClusterPeriod {
    // The first sample of a node that was frozen covers all the time before it.
    let covered_ms = parts.values().map(|part| part.covered_ms).max().unwrap_or(0).min(PERIOD_MS);
    let sum = parts.values().fold(CallCounts::default(), |sum, part| sum.and(&CallCounts::from_record(&part.calls)));
    let shown = |RecentCalls { method, count, failed, p50_micros, p99_micros, .. }| v1::PeriodCalls {
        method,
        count,
        failed,
        p50_micros,
        p99_micros,
    };
    let calls = sum.summary(covered_ms).into_iter().map(shown).collect();
    v1::ClusterPeriod { start_ms, covered_ms, complete: is_complete(covered_ms, parts, nodes), calls }
}

/// Whether a period has the figures of every node that was a member throughout it.
fn is_complete(covered_ms: u64, parts: &BTreeMap<NodeId, &Period>, nodes: &Records) -> bool {
    // In the first moments of a period, some nodes have not taken a sample in it yet.
    let is_new = covered_ms <= SLACK_MS;
    let is_whole = |part: &&Period| part.covered_ms.saturating_add(SLACK_MS) >= covered_ms;
    let newest = parts.values().map(|part| part.newest_node_id).min().unwrap_or(0);
    let has_present_nodes = nodes
        .range(..=newest)
        .all(|(node, record)| record.is_ok() && (is_new || parts.get(node).is_some_and(is_whole)));
    // Only their number shows that nodes have been removed since.
    let members = parts.values().map(|part| part.members as usize).min().unwrap_or(0);
    has_present_nodes && (is_new || parts.values().copied().filter(is_whole).count() >= members)
}

fn node(record: &Activity, now_ms: u64) -> v1::NodeActivity {
    let shown = |&Period { start_ms, covered_ms, cpu_micros, memory_bytes, disk_used_bytes, .. }| v1::NodePeriod {
        start_ms,
        covered_ms,
        cpu_micros,
        memory_bytes,
        disk_used_bytes,
    };
    v1::NodeActivity {
        node_id: record.node_id,
        error: String::new(),
        version: record.version.clone(),
        commit: record.commit.clone(),
        uptime_ms: record.now_ms.saturating_sub(record.started_ms),
        memory_bytes: record.memory_bytes,
        disk_used_bytes: record.disk_used_bytes,
        disk_free_bytes: record.disk_free_bytes,
        periods: last_hour(record, now_ms).map(shown).collect(),
    }
}

/// The events of all nodes. One that several nodes have seen appears once, at the earliest time.
fn seen_by_nodes<'a>(records: impl Iterator<Item = &'a Activity>) -> Vec<Event> {
    let mut seen: Vec<(&Event, NodeId)> =
        records.flat_map(|record| record.events.iter().map(|event| (event, record.node_id))).collect();
    seen.sort_by_key(|(event, _)| event.at_ms);
    let mut changes = BTreeSet::new();
    seen.retain(|(event, _)| event.change == 0 || changes.insert((event.kind, event.change)));

    let mut merged: Vec<(&Event, BTreeSet<NodeId>)> = Vec::new();
    for (event, observer) in seen {
        let is_contact = [Kind::Unreachable, Kind::Reachable].map(i32::from).contains(&event.kind);
        let recent =
            merged.iter_mut().rev().take_while(|(first, _)| is_contact && event.at_ms - first.at_ms < TOGETHER_MS);
        let mut alike = recent.filter(|(first, _)| (first.kind, first.node_id) == (event.kind, event.node_id));
        // A node that reports the same again has seen it happen again.
        if !alike.next().is_some_and(|(_, observers)| observers.insert(observer)) {
            merged.push((event, [observer].into()));
        }
    }
    merged.into_iter().map(|(event, observers)| Event { text: text(event, &observers), ..event.clone() }).collect()
}

fn text(event: &Event, observers: &BTreeSet<NodeId>) -> String {
    let node = event.node_id;
    match Kind::try_from(event.kind) {
        Ok(Kind::Unreachable) => format!("{} lost contact with node {node}", listed("node", observers)),
        Ok(Kind::Reachable) => format!("{} reached node {node} again", listed("node", observers)),
        Ok(Kind::Leader) => {
            let mut shards: BTreeSet<u64> = event.shards.iter().copied().map(u64::from).collect();
            let has_directory = shards.remove(&u64::from(OperationStep::DIRECTORY));
            let led = match (has_directory, shards.is_empty()) {
                (true, true) => "the directory".to_owned(),
                (true, false) => format!("the directory and of {}", listed("shard", &shards)),
                (false, _) => listed("shard", &shards),
            };
            format!("node {node} became the leader of {led}")
        }
        _ => event.text.clone(),
    }
}

/// A text such as `node 3`, `nodes 1, 2 and 4` or `20 shards`.
fn listed(noun: &str, numbers: &BTreeSet<u64>) -> String {
    let numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
    match numbers.as_slice() {
        [only] => format!("{noun} {only}"),
        [others @ .., last] if others.len() < LISTED_MAX => format!("{noun}s {} and {last}", others.join(", ")),
        all => format!("{} {noun}s", all.len()),
    }
}

/// The directory has the times of operations, so no node needs to record them.
fn operation_events(operation: &Operation) -> Vec<Event> {
    let Operation { operation_id, node_id, owner, reason, result, begun_ms, ended_ms, .. } = operation;
    let name = format!("operation {operation_id} ({})", title(&asked_for(operation)));
    let began =
        event(*begun_ms, Kind::Operation, *node_id, format!("{name} was started by {owner}{}", because(reason)));
    let (kind, how) = match operation.state() {
        // A cordon ends as soon as it starts, without a result.
        OperationState::Done if !result.is_empty() => (Kind::Operation, "is done"),
        OperationState::Cancelled => (Kind::Operation, "was cancelled"),
        OperationState::Failed => (Kind::OperationFailed, "failed"),
        _ => return vec![began],
    };
    vec![began, event(*ended_ms, kind, *node_id, format!("{name} {how}{}", because(result)))]
}
