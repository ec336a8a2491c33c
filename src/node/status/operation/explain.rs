//! Explains the state of shards and nodes in sentences.

use std::{collections::BTreeSet, fmt, time::Duration};

use andante_cluster::{
    GroupId, NodeId, ShardId,
    directory::{Directory, OperationState, OperationStep, Replicas, StepState},
    placement::{execute, membership::VOTER_LAG, weakness},
    report::{GroupReport, LeaderReport, NodeReport},
};

use super::{Reports, because, title_of};
use crate::{count_of, network};

/// The report of a group's leader.
type Led<'a> = (NodeId, &'a GroupReport, &'a LeaderReport);

/// The Raft group of a step's shard, or of the directory.
pub(super) fn group_of(shard: u32) -> GroupId {
    if shard == OperationStep::DIRECTORY { GroupId::DIRECTORY } else { ShardId(shard).group() }
}

/// The report of a group's leader, the one of the latest term: a former leader may not know yet that it was deposed.
pub(super) fn leader(group: GroupId, reports: &Reports) -> Option<Led<'_>> {
    let answers = reports.iter().filter_map(|(node, report)| Some((*node, report.as_ref().ok()?)));
    let led = answers.filter_map(|(node, report)| {
        let group = report.groups.iter().find(|known| known.group == group.0)?;
        Some((node, group, group.leader.as_ref()?))
    });
    led.max_by_key(|(_, group, _)| group.term)
}

/// Which of these nodes can't be a member in good standing yet, and why; `None`: all are.
fn late(nodes: &[NodeId], (leads, group, led): Led<'_>, reports: &Reports) -> Option<String> {
    nodes.iter().filter(|node| **node != leads).find_map(|node| {
        match reports.get(node) {
            Some(Err(why)) => return Some(format!("node {node} does not answer: {why}")),
            Some(Ok(report)) if report.disk_low && !led.voters.contains(node) => {
                return Some(format!("node {node} has almost no free disk space"));
            }
            _ => {}
        }
        let follower = led.followers.iter().find(|follower| follower.node_id == *node);
        let Some(follower) = follower else { return Some(format!("node {node} is being added")) };
        if follower.snapshot_bytes > 0 {
            return Some(format!("node {node} is receiving a snapshot"));
        }
        let missing = group.last_log.saturating_sub(follower.matched);
        (missing > VOTER_LAG).then(|| format!("node {node} is {missing} log entries behind"))
    })
}

/// What a change of the directory's voters waits for, in words; empty: nothing changes.
fn vote_waits_for(directory: &Directory, reports: &Reports) -> String {
    let step = directory.operation_on(ShardId(OperationStep::DIRECTORY)).map(|(_, step)| step);
    let Some(step) = step.filter(|step| step.is_under_way()) else { return String::new() };
    let Some(led) = leader(GroupId::DIRECTORY, reports) else { return "the directory has no leader".to_owned() };
    late(&step.to_ids, led, reports).unwrap_or_else(|| "the directory is switching to its new set of voters".to_owned())
}

/// What a shard's move waits for, in words; empty: nothing. The same for the directory.
pub fn waits_for(shard: ShardId, directory: &Directory, reports: &Reports) -> String {
    if shard.0 == OperationStep::DIRECTORY {
        return vote_waits_for(directory, reports);
    }
    let Some(here) = directory.replicas.get(&shard) else { return String::new() };
    let Some(led) = leader(shard.group(), reports) else {
        let silent = |node: &&NodeId| reports.get(*node).is_some_and(Result::is_err);
        let silent: Vec<_> = here.nodes.iter().filter(silent).collect();
        let why = if silent.is_empty() { String::new() } else { format!(": nodes {silent:?} do not answer") };
        return format!("the shard has no leader{why}");
    };
    if let Some(late) = late(&here.target, led, reports) {
        return late;
    }
    let (leads, _, led) = led;
    let voters: BTreeSet<NodeId> = led.voters.iter().copied().collect();
    let wanted = Replicas::voters_among(&here.target, directory.has_standbys());
    if voters != wanted || led.learners.iter().any(|node| !here.target.contains(node)) {
        return "the shard is switching to its new set of replicas".into();
    }
    let is_in_maintenance = |node: &NodeId| directory.nodes.get(node).is_some_and(|node| node.is_in_maintenance());
    match here.target.first().filter(|first| !is_in_maintenance(first)) {
        Some(first) if *first != leads => format!("leadership is moving from node {leads} to node {first}"),
        _ => String::new(),
    }
}

/// The leader of a group, in words.
fn led_by(group: GroupId, reports: &Reports) -> String {
    leader(group, reports).map_or_else(|| "no node".to_owned(), |(node, ..)| format!("node {node}"))
}

/// What to do while nobody leads the directory, so that nothing can move and no node can join; `None`: somebody does.
pub fn leaderless(reports: &Reports) -> Option<String> {
    let silent: Vec<NodeId> = reports.iter().filter(|(_, report)| report.is_err()).map(|(node, _)| *node).collect();
    (leader(GroupId::DIRECTORY, reports).is_none() && !silent.is_empty()).then(|| {
        let recovery = match 2 * silent.len() >= reports.len() {
            true => ". If their disks are permanently lost, see `andante cluster recover --help`",
            false => "",
        };
        format!(
            "the directory has no leader, and nodes {silent:?} do not answer. Start them again, or repair the \
             network{recovery}"
        )
    })
}

/// Explains who votes for the directory, of which every node has a copy.
pub fn explain_directory(directory: &Directory, reports: &Reports) -> Vec<String> {
    let Some((leads, _, led)) = leader(GroupId::DIRECTORY, reports) else {
        let nobody = "every node has a copy of the directory, but no node leads it".to_owned();
        return std::iter::once(nobody).chain(leaderless(reports)).collect();
    };
    let voters = led.voters.as_slice();
    let mut reasons =
        vec![format!("node {leads} leads the directory. Nodes {voters:?} are its voters, and every node has a copy")];
    reasons.extend(weakness(directory, None).filter(|_| directory.nodes.len() == 2));
    let is_silent = |node: &&NodeId| reports.get(*node).is_some_and(Result::is_err);
    let has_successor = directory.nodes.keys().any(|node| !voters.contains(node) && !is_silent(&node));
    reasons.extend(voters.iter().filter(is_silent).map(|node| match has_successor {
        true => format!("node {node} does not answer. If it stays away, another node takes over its vote"),
        false => format!(
            "node {node} does not answer, and no other node can take over its vote. Start it again, or add a node"
        ),
    }));
    let broken = network::broken_links(reports, |node| voters.contains(&node));
    match directory.operation_on(ShardId(OperationStep::DIRECTORY)) {
        Some((operation, step)) => {
            let waits = Some(vote_waits_for(directory, reports)).filter(|waits| !waits.is_empty());
            reasons.push(format!("{} is moving it to nodes {:?}", title_of(operation), step.to_ids));
            reasons.extend(waits.map(|waits| format!("the move is waiting because {waits}")));
        }
        None if !voters.iter().any(|node| is_silent(&node)) && broken.is_empty() => {
            reasons.push("no action is needed".to_owned());
        }
        None => {}
    }
    reasons.extend(broken);
    reasons
}

/// Explains where a shard is, and why it does not move.
pub fn explain_shard(shard: ShardId, directory: &Directory, reports: &Reports) -> Option<Vec<String>> {
    let here = directory.replicas.get(&shard)?;
    let leads = led_by(shard.group(), reports);
    let mut reasons = vec![format!("shard {} is on nodes {:?}, and {leads} leads it", shard.0, here.nodes)];
    reasons.extend(weakness(directory, None).filter(|_| here.nodes.len() == 2 && leaderless(reports).is_none()));
    let waits = waits_for(shard, directory, reports);
    let broken = network::broken_links(reports, |node| here.nodes.contains(&node));
    match directory.operation_on(shard) {
        Some((operation, step)) if step.is_under_way() => {
            let back = if step.state() == StepState::Moving { "" } else { "back " };
            reasons.push(format!("{} is moving it {back}to nodes {:?}", title_of(operation), here.target));
        }
        Some((operation, step)) => {
            let is_paused = operation.state() == OperationState::Paused;
            let when = if is_paused { "once the operation is resumed" } else { "when its turn comes" };
            reasons.push(format!("{} will move it to nodes {:?} {when}", title_of(operation), step.to_ids));
        }
        None if !here.settled() => reasons.push(format!("it is moving to nodes {:?}", here.target)),
        None => {
            let past = directory.operations.values().rev().find_map(|operation| {
                let moved = |step: &&OperationStep| step.shard == shard.0 && step.state() == StepState::Done;
                Some((operation, operation.steps.iter().rev().find(moved)?))
            });
            // The shard may have moved since.
            let past = past.filter(|(_, step)| step.to_ids == here.target);
            reasons.push(match past {
                Some((operation, step)) => format!("{} moved it there: {}", title_of(operation), step.why),
                None => "no recorded operation has moved it".to_owned(),
            });
            if waits.is_empty() && broken.is_empty() {
                reasons.push("no action is needed".to_owned());
            }
        }
    }
    let is_moving = !here.settled() || directory.operation_on(shard).is_some_and(|(_, step)| step.is_under_way());
    if !waits.is_empty() {
        reasons.push(if is_moving { format!("the move is waiting because {waits}") } else { waits });
    }
    reasons.extend(broken);
    Some(reasons)
}

/// The absence of a node that can't be reached.
#[derive(Debug, Clone, Default)]
pub struct Absence {
    /// Its duration until now.
    pub lasts: Duration,
    /// After this its replicas are rebuilt elsewhere; `None`: never.
    pub heal_after: Option<Duration>,
    /// Why they can't be, if that is known.
    pub obstacle: Option<String>,
}

impl fmt::Display for Absence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "it has been unreachable for {} s", self.lasts.as_secs())?;
        match (&self.obstacle, self.heal_after) {
            (Some(why), _) => write!(f, ". Its replicas cannot be rebuilt on other nodes: {why}"),
            (None, Some(after)) => write!(f, ". At {} s its replicas are rebuilt on other nodes", after.as_secs()),
            (None, None) => write!(f, ". Its replicas are not rebuilt, because heal_after_ms is 0"),
        }
    }
}

/// Explains the state of a node.
pub fn explain_node(
    node: NodeId,
    directory: &Directory,
    reports: &Reports,
    absence: Option<&Absence>,
    now_ms: u64,
) -> Option<Vec<String>> {
    if directory.serve_only.contains_key(&node) {
        let role =
            format!("node {node} is serve-only. It holds no shards, does not vote, and can be stopped at any time");
        let away = absence.map(|absence| {
            format!("it has been unreachable for {} s, and the cluster will forget it", absence.lasts.as_secs())
        });
        return Some([role].into_iter().chain(away).collect());
    }
    let info = directory.nodes.get(&node)?;
    let holds = directory.replicas.values().filter(|here| here.nodes.contains(&node)).count();
    let leads = |shard: &&ShardId| leader(shard.group(), reports).is_some_and(|(id, ..)| id == node);
    let leads = count_of(directory.replicas.keys().filter(leads).count(), "shard", "shards");
    let replicas = count_of(holds, "replica", "replicas");
    let mut reasons = vec![match reports.get(&node) {
        Some(Ok(_)) => format!("node {node} is up. It holds {replicas} and leads {leads}"),
        Some(Err(why)) => format!("node {node} does not answer ({why}). It holds {replicas}"),
        None => format!("node {node} was not asked"),
    }];
    reasons.extend(absence.filter(|_| holds > 0).map(ToString::to_string));
    let votes = leader(GroupId::DIRECTORY, reports).is_some_and(|(_, _, led)| led.voters.contains(&node));
    reasons.extend(votes.then(|| match absence {
        Some(_) => "it is a voter of the directory until another node takes over its vote".to_owned(),
        None => "it is a voter of the directory".to_owned(),
    }));
    // Without a leader no third node can join.
    let is_pair = directory.nodes.len() == 2 && leaderless(reports).is_none();
    reasons.extend(weakness(directory, None).filter(|_| is_pair));
    if let Some(Ok(NodeReport { disk_low: true, .. })) = reports.get(&node) {
        reasons.push("it accepts no new replicas because it has almost no free disk space".to_owned());
    }
    if let Some(cordon) = info.cordon.as_ref().filter(|_| info.is_cordoned(now_ms)) {
        let why = because(&cordon.reason);
        let until = match cordon.until_ms.saturating_sub(now_ms) {
            _ if cordon.until_ms == 0 => String::new(),
            left_ms => format!(" for another {} s", left_ms.div_ceil(1_000)),
        };
        reasons.push(match cordon.maintenance {
            true => format!("it leads nothing because {} put it into maintenance{why}", cordon.owner),
            false => format!("it accepts no new replicas{until} because {} cordoned it{why}", cordon.owner),
        });
    }
    reasons.extend(network::broken_links(reports, |other| other == node));
    let open = directory.open_operations().filter(|operation| operation.nodes().contains(&node));
    reasons.extend(open.map(|operation| {
        let waits = execute::waits_for(directory, operation).map_or_else(String::new, |why| format!(": {why}"));
        format!("{} is in progress{waits}", title_of(operation))
    }));
    let arriving =
        directory.replicas.iter().filter(|(_, here)| here.target.contains(&node) && !here.nodes.contains(&node));
    reasons.extend(arriving.map(|(shard, _)| {
        format!("shard {} is moving to this node: {}", shard.0, waits_for(*shard, directory, reports))
    }));
    Some(reasons)
}
