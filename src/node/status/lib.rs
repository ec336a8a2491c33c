//! The status of a cluster, derived from the reports of its nodes. Pure.
//!
//! - [`judge`]: the tables and the verdict.
//! - `findings`: what is wrong in sentences, each with the command that comes next. `node_finding`: what may be wrong with a
//!   node that answers.
//! - `balance`: nodes with too little or too much, and why the balancer waits.
//! - `certificates`: certificates that have expired or will soon.
//! - [`differences`]: replicas whose books differ.
//! - [`funnel`]: whether requests still lead to billed plays.
//! - `listener_cost`: what promotion costs the listeners of each surface.
//! - `network`: links between nodes that do not work.
//! - [`setup`]: what an operator has not set up yet.
//! - [`Safety`]: which failures and which zones a layout survives. [`preview`] gives the layout after a plan.
//! - [`why_not_stop`]: whether a node can be restarted.
//! - [`stuck`]: replicas that answer, but don't get what they lack.

pub mod activity;
mod balance;
pub mod certificates;
mod defaults;
mod digests;
pub mod disk_trend;
mod findings;
pub mod funnel;
mod listener_cost;
pub(crate) mod network;
mod node_finding;
pub mod operation;
pub mod preview;
mod progress;
mod restart;
mod safety;
mod zones;

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{self, ClusterHealth, GetClusterStatusResponse, NodeStatus, Remark, ReplicaStatus, ShardStatus};
use andante_cluster::{
    GroupId, NodeId, ShardId,
    directory::{Directory, NodeInfo},
    report::{GroupReport, LeaderReport, LinkReport, NodeReport},
};

pub use self::{
    balance::REBALANCE,
    digests::{Difference, agrees, differences},
    findings::{RECOVER, by},
    progress::stuck,
    restart::why_not_stop,
    safety::Safety,
    zones::critical_zones,
};
use self::{certificates::Expiry, findings::Shown, node_finding::NodeFinding};

/// A replica that has not answered its leader for this long, several heartbeats, counts as not working.
const FOLLOWS_WITHIN_MS: u64 = 3_000;
/// A replica that lacks more log entries than this is none yet: it has to catch up first.
const LAG_ENTRIES_MAX: u64 = 10_000;

/// The reports of all nodes, or why one has sent none.
pub type Reports = BTreeMap<NodeId, Result<NodeReport, String>>;

/// Replicas that answer their leader, but don't get the log entries that they lack.
pub type Stuck = BTreeSet<(GroupId, NodeId)>;

pub use andante_base::{feature, records::CatalogLag};

/// What a node knows of its own condition. By default all is well.
pub type Condition = andante_base::records::ReadConditionResponse;

/// What one node has found out about the cluster.
#[derive(Debug, Clone, Copy)]
pub struct Seen<'a> {
    /// Its copy of the directory.
    pub directory: &'a Directory,
    /// Whether that is known to be up to date.
    pub is_current: bool,
    /// Number of replicas that each shard should have.
    pub replication_factor: u32,
    /// Nodes that are missing here were not queried.
    pub reports: &'a Reports,
    /// See [`stuck`].
    pub stuck: &'a Stuck,
    /// Of the nodes that answered.
    pub catalogs: &'a BTreeMap<NodeId, CatalogLag>,
    /// Of the nodes that answered.
    pub conditions: &'a BTreeMap<NodeId, Condition>,
    /// One for each schedule whose next backup is overdue.
    pub overdue_backups: &'a [Remark],
    /// UTC milliseconds.
    pub now_ms: u64,
    /// How far its clock is ahead of the [verified time](andante_base::clock), which the nodes share.
    pub unverified_hours: u64,
}

impl Seen<'_> {
    /// Whether a restore has begun that is not finished: meanwhile no campaign delivers.
    fn is_restoring(&self) -> bool {
        self.conditions.values().any(|condition| condition.restoring)
    }
}

/// The cluster's status.
pub fn judge(seen: &Seen<'_>) -> GetClusterStatusResponse {
    let Seen { directory, replication_factor, .. } = *seen;
    let shard_status = |shard: ShardId| {
        let target = directory.replicas.get(&shard).map(|replicas| replicas.target.clone()).unwrap_or_default();
        let operation_id = directory.operation_on(shard).map_or(0, |(operation, _)| operation.operation_id);
        let status = group_status(shard.group(), target, replication_factor, seen.reports, seen.stuck);
        ShardStatus { operation_id, ..status }
    };
    let shards: Vec<ShardStatus> = directory.replicas.keys().copied().map(shard_status).collect();
    let members = directory.nodes.len() as u32;
    let root = group_status(GroupId::DIRECTORY, Vec::new(), replication_factor.min(members), seen.reports, seen.stuck);
    let mut nodes: Vec<NodeStatus> =
        directory.nodes.iter().map(|(id, info)| node_status(seen, &shards, *id, info)).collect();
    let safety = Safety::of_groups(&nodes, &shards, Some(&root));
    let (health, mut verdict) = verdict(seen, &nodes, &shards, &root, &safety.in_words());
    let Safety { failures: survives, zones } = safety;
    let shown = Shown { seen, nodes: &nodes, shards: &shards, directory: &root };
    let mut troubles = shown.findings();
    let observed = funnel::Observed::new(directory, seen.conditions, seen.now_ms);
    let mut notes = Vec::from_iter(observed.finding(&funnel::history::read(directory)));
    notes.extend(shown.warnings());
    notes.extend(operation::failure(directory, seen.now_ms));
    if !notes.is_empty() {
        verdict += &format!("; {} attention", count_of(notes.len(), "warning needs", "warnings need"));
    }
    notes.extend(observed.gaps());
    notes.extend(operation::notes(directory));
    notes.extend(shown.notes());
    troubles.extend(certificates::remarks(seen, Expiry::Past));
    notes.extend(certificates::remarks(seen, Expiry::Soon).into_iter().chain(certificates::replacement(seen)));
    let listener_costs = listener_cost::of_surfaces(seen.conditions.values());
    notes.extend(defaults::finding(directory));
    notes.extend(zones::notes(&zones).into_iter().chain(balance::notes(seen, &nodes, &shards)));
    // They are added last, because nothing that is wrong with them is a trouble of the cluster.
    nodes.extend(directory.serve_only.iter().map(|(id, info)| node_status(seen, &shards, *id, info)));
    GetClusterStatusResponse {
        health: health.into(),
        verdict,
        survives,
        nodes,
        shards,
        directory: Some(root),
        replication_factor,
        feature_level: directory.cluster.as_ref().map_or(0, |cluster| cluster.feature_level),
        troubles,
        notes,
        backups: Vec::new(),
        collected_ms: seen.now_ms,
        listener_costs,
        booked_micros: seen.conditions.values().map(|of| of.booked_micros).fold(0, u64::saturating_add),
        unspent_micros: seen.conditions.values().map(|of| of.unspent_micros).fold(0, u64::saturating_add),
        zones,
        funnels: observed.funnels(),
    }
}

fn node_status(seen: &Seen<'_>, shards: &[ShardStatus], id: NodeId, info: &NodeInfo) -> NodeStatus {
    let serve_only = seen.directory.serve_only.contains_key(&id);
    let condition = seen.conditions.get(&id);
    let error = match seen.reports.get(&id) {
        Some(Ok(_)) => String::new(),
        Some(Err(error)) => error.clone(),
        None if serve_only && condition.is_some() => String::new(),
        None if serve_only => "no answer".to_owned(),
        None => "not queried".to_owned(),
    };
    let catalog = seen.catalogs.get(&id).filter(|_| error.is_empty()).copied().unwrap_or_default();
    NodeStatus {
        node_id: id,
        address: info.address.clone(),
        error,
        leads: count(shards, |shard| shard.leader == id),
        replicas: count(shards, |shard| is_on(shard, id)),
        feature_level: info.feature_level,
        catalog_shards_behind: catalog.shards_behind,
        catalog_lag_entries: catalog.entries,
        zone: info.zone.clone(),
        cordon: info.cordon.clone().filter(|_| info.is_cordoned(seen.now_ms)).map(cordon),
        load: load_of(id, shards),
        flaws: node_finding::flaws_of(seen, id),
        cpu_micros: condition.map_or(0, |condition| condition.cpu_micros),
        links: seen.reports.get(&id).into_iter().flatten().flat_map(|report| &report.links).map(link).collect(),
        calls: condition.into_iter().flat_map(|own| &own.calls).map(recent_calls).collect(),
        scores_per_second: condition.and_then(|own| own.scores_per_second),
        serve_only,
    }
}

fn cordon(cordon: andante_cluster::directory::Cordon) -> v1::Cordon {
    let andante_cluster::directory::Cordon { owner, reason, until_ms, operation_id, maintenance } = cordon;
    v1::Cordon { owner, reason, until_ms, operation_id, maintenance }
}

fn recent_calls(calls: &andante_base::records::RecentCalls) -> v1::RecentCalls {
    let andante_base::records::RecentCalls { method, window_ms, count, failed, p50_micros, p99_micros } = calls.clone();
    v1::RecentCalls { method, window_ms, count, failed, p50_micros, p99_micros }
}

fn link(link: &LinkReport) -> v1::Link {
    v1::Link { node_id: link.node_id, up: link.up, via_node_id: link.via }
}

/// Load of a node by its shards; `None`: the load of one of them is unknown.
fn load_of(node: NodeId, shards: &[ShardStatus]) -> Option<v1::Load> {
    let mut sum = v1::Load::default();
    for shard in shards.iter().filter(|shard| is_on(shard, node)) {
        let load = shard.load?;
        sum.bytes += load.bytes;
        if shard.leader == node {
            sum.candidates_per_second += load.candidates_per_second;
            sum.writes_per_second += load.writes_per_second;
            sum.leader_work_per_second += load.leader_work_per_second;
        }
    }
    Some(sum)
}

/// Whether a shard has a replica on a node. Without a leader's report the target nodes count.
fn is_on(shard: &ShardStatus, node: NodeId) -> bool {
    match shard.leader {
        0 => shard.target.contains(&node),
        _ => shard.replicas.iter().any(|replica| replica.node_id == node),
    }
}

fn count(shards: &[ShardStatus], is: impl Fn(&ShardStatus) -> bool) -> u32 {
    shards.iter().filter(|shard| is(shard)).count() as u32
}

/// Status of one group, as reported by its leader.
fn group_status(
    group: GroupId,
    target: Vec<NodeId>,
    replication_factor: u32,
    reports: &Reports,
    stuck: &Stuck,
) -> ShardStatus {
    let shard = group.shard().map_or(0, |shard| shard.0);
    let leaders = reports.iter().filter_map(|(id, report)| {
        let report = report.as_ref().ok()?.groups.iter().find(|report| report.group == group.0)?;
        Some((*id, report, report.leader.as_ref()?))
    });
    // A deposed leader may still report itself: the highest term wins.
    let Some((leader, report, led)) = leaders.max_by_key(|(_, report, _)| report.term) else {
        let probe_error = "no leader is known".to_owned();
        return ShardStatus { shard, target, probe_error, under_replicated: true, ..Default::default() };
    };
    let mut replicas = replicas(leader, report, led, stuck);
    for replica in &mut replicas {
        replica.unfit = why_unfit(reports, replica.node_id).is_some();
        // The leader's last contact with a replica may precede the end of that node's process.
        replica.follows &= keeps_running(reports, replica.node_id, group);
    }
    let required = replication_factor.max(target.len() as u32);
    // The second of two nodes only copies: with a vote it could stop the first one.
    let counts = |replica: &&ReplicaStatus| (replica.voter || replication_factor == 2) && is_in_step(replica);
    let working = replicas.iter().filter(counts).count() as u32;
    ShardStatus {
        shard,
        leader,
        term: report.term,
        last_log: report.last_log,
        replicas,
        target,
        probe_micros: led.probe_micros,
        probe_error: led.probe_error.clone(),
        under_replicated: working < required,
        operation_id: 0,
        load: led.load.map(|load| v1::Load {
            candidates_per_second: load.reads_per_s,
            writes_per_second: load.writes_per_s,
            bytes: load.bytes,
            leader_work_per_second: load.work_per_s(),
        }),
    }
}

fn replicas(leader: NodeId, report: &GroupReport, led: &LeaderReport, stuck: &Stuck) -> Vec<ReplicaStatus> {
    let replica = |node_id: NodeId, voter: bool| {
        if node_id == leader {
            return ReplicaStatus { node_id, voter, lag_entries: 0, follows: true, stuck: false, unfit: false };
        }
        let follower = led.followers.iter().find(|follower| follower.node_id == node_id);
        let answers = follower.is_some_and(|follower| follower.last_reply_ms_ago <= FOLLOWS_WITHIN_MS);
        let is_stuck = answers && stuck.contains(&(GroupId(report.group), node_id));
        ReplicaStatus {
            node_id,
            voter,
            lag_entries: report.last_log.saturating_sub(follower.map_or(0, |follower| follower.matched)),
            follows: answers && !is_stuck,
            stuck: is_stuck,
            unfit: false,
        }
    };
    let learners = led.learners.iter().filter(|id| !led.voters.contains(id));
    led.voters.iter().map(|id| replica(*id, true)).chain(learners.map(|id| replica(*id, false))).collect()
}

/// Whether a node has just reported that it runs its replica of a group, and is not about to stop.
fn keeps_running(reports: &Reports, node: NodeId, group: GroupId) -> bool {
    let Some(Ok(report)) = reports.get(&node) else { return false };
    !report.stopping && report.groups.iter().any(|running| running.group == group.0)
}

/// Why a node is unfit to lead, as it has reported.
fn why_unfit(reports: &Reports, node: NodeId) -> Option<&str> {
    Some(reports.get(&node)?.as_ref().ok()?.unfit.as_str()).filter(|why| !why.is_empty())
}

/// Whether a replica could take the place of another one at once.
fn is_in_step(replica: &ReplicaStatus) -> bool {
    replica.follows && replica.lag_entries <= LAG_ENTRIES_MAX
}

/// The health, and a sentence that explains it.
fn verdict(
    seen: &Seen<'_>,
    nodes: &[NodeStatus],
    shards: &[ShardStatus],
    root: &ShardStatus,
    tolerance: &str,
) -> (ClusterHealth, String) {
    let unavailable: Vec<&ShardStatus> = shards.iter().filter(|shard| !shard.probe_error.is_empty()).collect();
    if !unavailable.is_empty() {
        let first = unavailable[0];
        let why = &first.probe_error;
        let text =
            format!("{} of {} shards do not answer (shard {}: {why})", unavailable.len(), shards.len(), first.shard);
        return (ClusterHealth::Unavailable, text);
    }
    if !root.probe_error.is_empty() {
        let text = format!("every shard answers, but the directory does not ({})", root.probe_error);
        return (ClusterHealth::Unavailable, text);
    }
    if feature::level(seen.directory) < feature::PREVIOUS_RELEASE {
        return (ClusterHealth::Unavailable, "the cluster serves nothing until its upgrade is finished".into());
    }
    let flaws = flaws(seen, nodes, shards, root);
    if flaws.is_empty() {
        let all =
            if shards.len() == 1 { "the shard answers".into() } else { format!("all {} shards answer", shards.len()) };
        return (ClusterHealth::Healthy, format!("{all}; {tolerance}"));
    }
    (ClusterHealth::Degraded, format!("every shard answers, but {}; {tolerance}", flaws.join(", ")))
}

/// What is wrong although every shard answers, as parts of a sentence.
fn flaws(seen: &Seen<'_>, nodes: &[NodeStatus], shards: &[ShardStatus], root: &ShardStatus) -> Vec<String> {
    let mut flaws = Vec::new();
    let diverged = differences(seen.conditions).len();
    if diverged > 0 {
        flaws.push(format!("the replicas of {} have different data", count_of(diverged, "shard", "shards")));
    }
    if !seen.is_current {
        flaws.push("this node's copy of the directory may be out of date".to_owned());
    }
    let list = |is: &dyn Fn(&NodeStatus) -> bool| -> Option<String> {
        let ids: Vec<String> = nodes.iter().filter(|node| is(node)).map(|node| node.node_id.to_string()).collect();
        (!ids.is_empty()).then(|| format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", ")))
    };
    if let Some(down) = list(&|node| !node.error.is_empty()) {
        let count = nodes.iter().filter(|node| !node.error.is_empty()).count();
        flaws.push(format!("{down} {} not answer", if count == 1 { "does" } else { "do" }));
    }
    match network::broken_links(seen.reports, |_| true).len() {
        0 => {}
        broken => flaws.push(count_of(broken, "link between nodes is broken", "links between nodes are broken")),
    }
    let behind = match (shards.iter().filter(|shard| shard.under_replicated).count(), root.under_replicated) {
        (0, false) => None,
        (0, true) => Some("the directory is".to_owned()),
        (behind, false) => Some(count_of(behind, "shard is", "shards are")),
        (behind, true) => Some(format!("{} and the directory are", count_of(behind, "shard", "shards"))),
    };
    flaws.extend(behind.map(|behind| format!("{behind} under-replicated")));
    let moving = seen.directory.replicas.values().filter(|replicas| !replicas.settled()).count();
    if moving > 0 {
        flaws.push(count_of(moving, "shard is moving", "shards are moving"));
    }
    let lagging = nodes.iter().filter(|node| node.catalog_shards_behind > 0).count();
    if lagging > 0 {
        flaws.push(format!("the catalog of {} behind", count_of(lagging, "node is", "nodes is")));
    }
    let ailing =
        |node_finding: NodeFinding| Some(node_finding.of_nodes(&list(&|node| node_finding.is_of(seen, node.node_id))?));
    flaws.extend(NodeFinding::ALL.into_iter().filter_map(ailing));
    if seen.conditions.values().any(|condition| !condition.refused_copies.is_empty()) {
        flaws.push("a node that was started from copied data was refused".to_owned());
    }
    match certificates::remarks(seen, Expiry::Past).len() {
        0 => {}
        expired => flaws.push(count_of(expired, "certificate has expired", "certificates have expired")),
    }
    if seen.is_restoring() {
        flaws.push("the campaigns are being restored".to_owned());
    }
    if !seen.overdue_backups.is_empty() {
        flaws.push("a backup is overdue".to_owned());
    }
    flaws
}

/// A number with the singular or plural form of its noun, such as "1 shard" or "3 shards".
pub(crate) fn count_of(count: usize, one: &str, more: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { more })
}

#[cfg(test)]
mod tests;
