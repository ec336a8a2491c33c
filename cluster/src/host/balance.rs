//! Hands leaderships to the nodes that the directory prefers, and away from this node while it should lead nothing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    group::Group,
    hand_over::{is_too_soon, successors, transfer},
    observe::observe,
    shared::Shared,
};
use crate::{
    GroupId, NodeId, ShardId,
    directory::{Directory, OperationStep},
    env::crash_point,
    placement::leaders::{self, Led, Recent, SLOW_HAND_OVER},
};

/// Polling interval for leaderships that can't be handed over now.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// The state of a group that this node leads.
struct LedGroup {
    term: u64,
    since: Instant,
    failed: Option<Instant>,
}

/// How hand-overs went.
struct HandOvers {
    last_end: Instant,
    last_slow: Option<Instant>,
}

impl HandOvers {
    fn recent(&self, shared: &Shared, directory: &Directory) -> Recent {
        let is_away = |node| shared.away(node).is_some();
        let has_quorum = |group: GroupId| {
            let here = group.shard().and_then(|shard| directory.replicas.get(&shard));
            here.is_none_or(|here| here.has_quorum(directory.has_standbys(), is_away))
        };
        let slowdown = self.last_slow.max(shared.leaders.slow_election(has_quorum));
        let slowdown_ago = slowdown.map(|at| at.elapsed());
        Recent { idle_for: self.last_end.elapsed(), slowdown_ago, sync: shared.vitals.sync_time(shared.node_id) }
    }
}

/// Runs for ever.
pub(super) async fn balance(shared: Arc<Shared>) {
    let mut directory = shared.directory.clone();
    let mut led = shared.leaders.led_changes();
    let mut memory: BTreeMap<GroupId, LedGroup> = BTreeMap::new();
    let mut history = HandOvers { last_end: Instant::now(), last_slow: None };
    while !shared.gate.is_stopping() {
        led.mark_unchanged();
        remember(&mut memory, &shared.leaders.led());
        let now = directory.borrow_and_update().clone();
        let misplaced = misplaced(&shared, &now, &memory);
        let recent = history.recent(&shared, &now);
        let Some((id, to)) = leaders::next(shared.node_id, &misplaced, &recent) else {
            let again = leaders::PAUSE.saturating_sub(recent.idle_for);
            let again = if again.is_zero() { POLL_EVERY } else { again };
            let alive = tokio::select! {
                changed = directory.changed() => changed.is_ok(),
                changed = led.changed() => changed.is_ok(),
                // No event announces that a disk has filled up or that a node has returned, so the loop also polls.
                () = sleep(again) => true,
            };
            if !alive {
                return;
            }
            continue;
        };
        if let Some(group) = shared.groups.get(id) {
            let begun = Instant::now();
            let done = pass_on(&shared, &group, to).await;
            if !done && let Some(memory) = memory.get_mut(&id) {
                memory.failed = Some(Instant::now());
            }
            if !done || begun.elapsed() >= SLOW_HAND_OVER {
                history.last_slow = Some(Instant::now());
            }
            tracing::info!(group = %id, to, done, "transferring the leadership to the preferred node");
        }
        history.last_end = Instant::now();
    }
}

/// Updates since when this node leads each group; a new term starts anew.
fn remember(memory: &mut BTreeMap<GroupId, LedGroup>, led: &[(GroupId, u64)]) {
    let mut known = std::mem::take(memory);
    for (group, term) in led {
        let new = || LedGroup { term: *term, since: Instant::now(), failed: None };
        let old = known.remove(group).filter(|memory| memory.term == *term);
        memory.insert(*group, old.unwrap_or_else(new));
    }
}

/// The node that should lead a group instead of this one, and whether it should take over without the usual delays.
fn successor(shared: &Shared, directory: &Directory, group: &Group) -> Option<(NodeId, bool)> {
    let shard = group.id().shard();
    let step = directory.operation_on(shard.unwrap_or(ShardId(OperationStep::DIRECTORY))).map(|(_, step)| step);
    let preferred = match shard {
        Some(shard) => directory.replicas.get(&shard)?.target.first().copied(),
        None => step.and_then(OperationStep::new_directory_leader),
    };
    let can_lead = |node: &NodeId| {
        shared.away(*node).is_none() && !shared.leaders.is_leaving(*node) && !shared.yields(directory, *node)
    };
    if shared.yields(directory, shared.node_id) {
        let fit: Vec<NodeId> = successors(shared, group).into_iter().filter(can_lead).collect();
        return preferred.filter(|node| fit.contains(node)).or(fit.first().copied()).map(|node| (node, true));
    }
    let preferred = preferred.filter(|node| *node != shared.node_id && can_lead(node))?;
    Some((preferred, step.is_some_and(OperationStep::is_under_way)))
}

/// The groups that another node should lead.
fn misplaced(shared: &Shared, directory: &Directory, memory: &BTreeMap<GroupId, LedGroup>) -> Vec<Led> {
    let mut misplaced = Vec::new();
    for (id, memory) in memory {
        let Some(group) = shared.groups.get(*id) else { continue };
        let Some((preferred, is_asked)) = successor(shared, directory, &group) else { continue };
        if is_too_soon(shared, directory, preferred, Some(memory.since.elapsed())) {
            continue;
        }
        let Some(seen) = observe(&group) else { continue };
        misplaced.push(Led {
            group: *id,
            preferred,
            voters: seen.voters(),
            last_log: seen.group.last_log,
            progress: seen.group.progress,
            preferred_up_for: shared.leaders.reachable(preferred).map(|(_, since)| since),
            led_for: memory.since.elapsed(),
            failed_ago: memory.failed.map(|at| at.elapsed()),
            is_asked,
        });
    }
    misplaced
}

/// Hands the leadership to a voter, and returns whether it took over. If it does not, the group holds an election.
pub(super) async fn pass_on(shared: &Shared, group: &Group, successor: NodeId) -> bool {
    crash_point("before-leader-hands-over");
    let has_taken_over = transfer(shared, group, successor).await;
    if has_taken_over {
        crash_point("after-leader-hands-over");
    } else {
        tracing::warn!(group = %group.id(), successor, "the successor did not take over the leadership in time");
    }
    has_taken_over
}
