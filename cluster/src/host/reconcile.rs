//! Changes the members of the groups that this node leads until they match the directory.
//!
//! One task for all groups, woken by changes. [`membership::next`] decides each step from the present state alone: a
//! leader may die at any moment, and each step may be repeated.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use openraft::{ChangeMembers, async_runtime::watch::WatchReceiver, raft::Precondition};
use tokio::time::{Instant, sleep, timeout};

use super::{
    balance,
    group::Group,
    hand_over::is_too_soon,
    observe::{GroupObservation, leads, observe},
    shared::Shared,
};
use crate::{
    GroupId, NodeId, ShardId,
    directory::{Directory, Replicas},
    env::{Backoff, crash_point},
    placement::membership::{self, Electorate, Members, Step},
    proto::{ConfirmReplicas, directory_command, directory_reply},
    raft::types::{Member, TypeConfig},
};

/// Polling interval for all groups, should a change have been missed.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// Pause between two observations of one group: its metrics change with every entry.
const LOOK_PAUSE: Duration = Duration::from_millis(10);
/// Pause between two checks whether the remaining members have copied the dropped rows.
const COPY_PAUSE: Duration = Duration::from_millis(250);
/// Timeout of one step, which takes two log entries. After it the group is observed again.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Waits after failures.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// A step that waits this long is logged, and then at growing intervals.
const REPORT_AFTER: Duration = Duration::from_secs(10);

/// Runs for ever.
pub(super) async fn reconcile(shared: Arc<Shared>) {
    let mut directory = shared.directory.clone();
    let mut replicas = shared.groups.changes();
    let mut led = shared.leaders.led_changes();
    let mut under_way: BTreeSet<GroupId> = BTreeSet::new();
    let mut work = FuturesUnordered::new();
    let mut look_at = shared.groups.all();
    while !shared.gate.is_stopping() {
        let now = directory.borrow().clone();
        for group in look_at.drain(..) {
            if leads(&group) && !under_way.contains(&group.id()) && !is_settled(&shared, &group, &now) {
                under_way.insert(group.id());
                work.push(settle(shared.clone(), group));
            }
        }
        let alive = tokio::select! {
            Some(done) = work.next(), if !work.is_empty() => {
                under_way.remove(&done);
                // The group may have changed since it was last observed.
                look_at.extend(shared.groups.get(done));
                continue;
            }
            changed = directory.changed() => changed.is_ok(),
            changed = replicas.changed() => changed.is_ok(),
            changed = led.changed() => changed.is_ok(),
            () = sleep(POLL_EVERY) => true,
        };
        if !alive {
            return;
        }
        // Marked before the directory is read: a change in between wakes this task again.
        directory.mark_unchanged();
        look_at = shared.groups.all();
    }
}

/// The target membership of a shard; `None`: the directory does not know it.
fn wanted_of(directory: &Directory, shard: ShardId) -> Option<Members> {
    let replicas = directory.replicas.get(&shard)?;
    Some(Members::of_shard(&replicas.target, directory.has_standbys()))
}

/// The target membership of a group as its leader observes it; `None`: the directory does not know the group.
fn wanted(shared: &Shared, directory: &Directory, id: GroupId, seen: &GroupObservation) -> Option<Members> {
    match id.shard() {
        Some(shard) => wanted_of(directory, shard),
        None => {
            directory.cluster.as_ref()?;
            Some(Members::of_directory(&seen.group, &Electorate::new(directory, shared.gone(directory))))
        }
    }
}

/// Observes a group that this node leads. A node that is stopping does not become a leader or voter.
fn look(shared: &Shared, group: &Group) -> Option<GroupObservation> {
    let mut seen = observe(group)?;
    seen.group.progress.retain(|node, _| !shared.leaders.is_leaving(*node));
    Some(seen)
}

/// Whether a group has its target membership, and the directory knows it.
fn is_settled(shared: &Shared, group: &Group, directory: &Directory) -> bool {
    let wanted = match group.id().shard() {
        Some(shard) => wanted_of(directory, shard),
        None => look(shared, group).and_then(|seen| wanted(shared, directory, group.id(), &seen)),
    };
    let Some(wanted) = wanted else { return true };
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let members = &metrics.membership_config;
    members.log_id() == metrics.committed_membership_config.log_id()
        && members.get_joint_config().len() == 1
        && members.get_joint_config().first() == Some(&wanted.voters)
        && wanted.voters.contains(&metrics.id)
        && members.membership().non_write_voter_ids().eq(wanted.learners.iter().copied())
        && is_confirmed(group.id(), &wanted, directory)
}

/// Whether the directory knows that a shard has arrived at its target.
fn is_confirmed(group: GroupId, wanted: &Members, directory: &Directory) -> bool {
    let replicas = group.shard().and_then(|shard| directory.replicas.get(&shard));
    let is_wanted = |node: &NodeId| wanted.voters.contains(node) || wanted.learners.contains(node);
    replicas.is_none_or(|replicas| {
        replicas.former.is_empty()
            && replicas.nodes.len() == wanted.voters.len() + wanted.learners.len()
            && replicas.nodes.iter().all(is_wanted)
    })
}

/// Whether the directory knows that these are a group's voters.
fn is_known(group: GroupId, voters: &BTreeSet<NodeId>, directory: &Directory) -> bool {
    let replicas = group.shard().and_then(|shard| directory.replicas.get(&shard));
    // Of two nodes both may vote still, and a standby does not.
    replicas.is_none_or(|replicas| {
        [false, directory.has_standbys()].map(|pairs| Replicas::voters_among(&replicas.nodes, pairs)).contains(voters)
    })
}

/// Takes one step after the other until a group has its target membership, or this node no longer leads it.
async fn settle(shared: Arc<Shared>, group: Arc<Group>) -> GroupId {
    let id = group.id();
    let mut directory = shared.directory.clone();
    let mut metrics = group.raft.metrics();
    let mut retry = RETRY;
    let mut wait_log = WaitLog::default();
    loop {
        let now = directory.borrow_and_update().clone();
        if !leads(&group) || is_settled(&shared, &group, &now) || shared.gate.is_stopping() {
            return id;
        }
        let aim = look(&shared, &group).and_then(|seen| Some((wanted(&shared, &now, id, &seen)?, seen)));
        let Some((wanted, seen)) = aim else {
            // This node has just stopped leading; its leadership is updated in a moment.
            sleep(LOOK_PAUSE).await;
            return id;
        };
        let step = membership::next(&seen.group, &wanted);
        let is_there = step == Step::Done;
        // A missing node may never arrive. To plan without it, the directory must know the shard's present nodes.
        let is_to_be_told = matches!(step, Step::CatchUp(_))
            && seen.group.voter_sets.last().is_some_and(|voters| !is_known(id, voters, &now));
        if let Some(node) = awaited_copier(&shared, id, &seen, &step, &wanted).await {
            wait_log.copies(id, node);
            sleep(COPY_PAUSE).await;
            continue;
        }
        let failed = match &step {
            _ if is_there || is_to_be_told => {
                let confirmed = confirm(&shared, id, &seen, &now, is_there.then_some(&wanted)).await;
                if confirmed.is_ok() {
                    // This node's copy of the directory may be stale; to repeat the command would not help.
                    let _ = timeout(POLL_EVERY, directory.changed()).await;
                }
                confirmed
            }
            Step::Commit | Step::CatchUp(_) | Step::Successor(_) => {
                wait_log.look(id, &seen, &step);
                tokio::select! {
                    _ = metrics.changed() => {}
                    _ = directory.changed() => {}
                    () = sleep(POLL_EVERY) => {}
                }
                sleep(LOOK_PAUSE).await;
                continue;
            }
            Step::HandOver(to) if is_too_soon(&shared, &now, *to, None) => {
                sleep(POLL_EVERY).await;
                continue;
            }
            Step::HandOver(to) => {
                tracing::info!(%id, to, "transferring the leadership before leaving the group");
                balance::pass_on(&shared, &group, *to)
                    .await
                    .then_some(())
                    .ok_or_else(|| format!("{to} did not take over"))
            }
            Step::AddLearners(_) | Step::ChangeVoters(_) if !is_current(&shared, id, &now).await => {
                // The target has changed, or can't be read.
                Err("the directory did not confirm that this step is still needed".to_owned())
            }
            step => {
                tracing::info!(group = %id, voters = ?seen.group.voter_sets, ?step, "members change");
                let changed = change(&group, &seen, step, &wanted, &now).await;
                match step {
                    Step::AddLearners(_) if changed.is_ok() => crash_point("after-learners-are-added"),
                    Step::ChangeVoters(_) if changed.is_ok() => crash_point("after-voters-change"),
                    _ => {}
                }
                changed
            }
        };
        match failed {
            Ok(()) => (retry, wait_log) = (RETRY, WaitLog::default()),
            Err(why) => {
                if retry.has_waited() {
                    tracing::warn!(group = %id, ?step, why, "a change of members failed; retrying");
                }
                retry.sleep().await;
            }
        }
    }
}

/// The node that must first copy dropped rows, if this step would remove a member that has them.
async fn awaited_copier(
    shared: &Shared,
    group: GroupId,
    seen: &GroupObservation,
    step: &Step,
    wanted: &Members,
) -> Option<NodeId> {
    if !matches!(step, Step::ChangeVoters(_) | Step::RemoveLearners(_)) {
        return None;
    }
    let members = seen.group.voter_sets.last()?.union(&seen.group.learners).copied().collect();
    let staying = Vec::from_iter(wanted.voters.union(&wanted.learners).copied());
    shared.awaited_for_overflow(group.shard()?, members, &staying).await
}

/// Whether this node's copy of a shard's target is current. A leader with a stale copy would add members again that
/// were removed and have lost their state.
async fn is_current(shared: &Shared, group: GroupId, believed: &Directory) -> bool {
    let Some(shard) = group.shard() else { return true };
    let read = shared.read_index(GroupId::DIRECTORY, Instant::now() + STEP_TIMEOUT).await;
    read.is_ok() && wanted_of(&shared.directory.borrow(), shard) == wanted_of(believed, shard)
}

/// Reports a shard's voters to the directory. If it has `arrived` at its target, its standby is reported as well: that
/// has a copy from then on.
async fn confirm(
    shared: &Shared,
    group: GroupId,
    seen: &GroupObservation,
    directory: &Directory,
    arrived: Option<&Members>,
) -> Result<(), String> {
    let (Some(shard), Some(mut node_ids), Some(id)) = (group.shard(), seen.voters(), seen.membership_id) else {
        return Ok(());
    };
    node_ids.extend(arrived.iter().flat_map(|members| &members.learners));
    let target = directory.replicas.get(&shard).filter(|_| arrived.is_some());
    let target_revision = target.map_or(0, |replicas| replicas.target_revision);
    let confirm = ConfirmReplicas {
        shard: shard.0,
        node_ids,
        membership_index: id.index,
        target_revision,
        term: seen.term,
        leader_id: seen.group.leader,
    };
    let command = directory_command::Command::ConfirmReplicas(confirm);
    match shared.tell_directory(command, Instant::now() + STEP_TIMEOUT).await {
        Ok(directory_reply::Reply::Done(_)) => Ok(()),
        Ok(other) => Err(format!("the directory refused: {other:?}")),
        Err(e) => Err(format!("the directory: {e}")),
    }
}

/// Changes the members through Raft, if they are still those that were observed.
async fn change(
    group: &Group,
    seen: &GroupObservation,
    step: &Step,
    wanted: &Members,
    directory: &Directory,
) -> Result<(), String> {
    let change: ChangeMembers<NodeId, Member> = match step {
        Step::AddLearners(nodes) => ChangeMembers::AddNodes(members(nodes, directory)),
        Step::ChangeVoters(voters) => ChangeMembers::ReplaceAllVoters(voters.clone()),
        Step::RemoveLearners(nodes) => ChangeMembers::RemoveNodes(nodes.clone()),
        // No new voter: the joint configuration ends with its latter set.
        Step::FinishJoint => ChangeMembers::AddVoterIds(BTreeSet::new()),
        Step::Done | Step::Commit | Step::CatchUp(_) | Step::Successor(_) | Step::HandOver(_) => return Ok(()),
    };
    // A former voter stays as a learner where there are some: of the directory, and of a shard on two nodes.
    let keeps_removed_voters = !wanted.learners.is_empty();
    let unchanged = Precondition::<TypeConfig>::LastMembershipLogId { last_membership_log_id: seen.membership_id };
    let changed = group.raft.change_membership_if(change, keeps_removed_voters, [unchanged]);
    match timeout(STEP_TIMEOUT, Box::pin(changed)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(e)) => Err(e.to_string()),
        Err(_) => {
            Err(format!("the change was not committed within {STEP_TIMEOUT:?}. Check that most nodes are running"))
        }
    }
}

/// Members are dialled at the directory's addresses; those in the membership are for display.
fn members(nodes: &BTreeSet<NodeId>, directory: &Directory) -> BTreeMap<NodeId, Member> {
    let address = |node: &NodeId| directory.member(*node).map(|info| info.address.clone()).unwrap_or_default();
    nodes.iter().map(|node| (*node, Member { address: address(node) })).collect()
}

/// Logs steps that wait for long, at growing intervals.
#[derive(Default)]
struct WaitLog {
    since: Option<Instant>,
    reports: u32,
}

impl WaitLog {
    /// How long the step has waited, if that should be logged now.
    fn due(&mut self) -> Option<Duration> {
        let waited = self.since.get_or_insert_with(Instant::now).elapsed();
        if waited < REPORT_AFTER * (1 << self.reports.min(6)) {
            return None;
        }
        self.reports += 1;
        Some(waited)
    }

    fn copies(&mut self, group: GroupId, node: NodeId) {
        if let Some(waited) = self.due() {
            tracing::info!(%group, node, waited_s = waited.as_secs(), "a replica stays until its rows on disk are copied");
        }
    }

    fn look(&mut self, group: GroupId, seen: &GroupObservation, step: &Step) {
        let Some(waited) = self.due() else { return };
        let (Step::CatchUp(nodes) | Step::Successor(nodes)) = step else {
            tracing::warn!(%group, waited_s = waited.as_secs(), "a change of the group's members was not committed. Check that most of its nodes are running");
            return;
        };
        for node in nodes {
            let progress = seen.group.progress.get(node).copied().unwrap_or_default();
            let missing = seen.group.last_log.saturating_sub(progress.matched.unwrap_or(0));
            let waited_s = waited.as_secs();
            let last_reply_ago = progress.last_reply_ago;
            tracing::warn!(%group, node, waited_s, missing, ?last_reply_ago, "a replica has not caught up. Check that its node is running");
        }
    }
}
