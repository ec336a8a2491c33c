//! The next change of a group's members, decided by its leader.
//!
//! Learner, caught up, joint, final: a new member first copies the log as a learner, and becomes a voter only when it
//! is close. Voters change by a joint configuration, in which both the old and the new majority must agree. A change
//! that a dead leader has left half done is finished first. A leader that is removed hands over before it goes.
//!
//! The members of a shard are those that the directory names. The directory itself has a copy on every node; its leader
//! chooses the voters among those that answer.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    leaders::SUCCESSOR_LAG,
    observed::{Progress, ProgressOf, requested_voters},
};
use crate::{
    NodeId,
    directory::{Directory, REPLICATION, Replicas},
    mutant,
};

/// Entries that a learner may miss when it becomes a voter. It gets them within a few messages; at worst commits wait
/// that long.
pub const VOTER_LAG: u64 = 1_000;
/// Most voters of the directory: more would make it slower and hardly safer.
pub const DIRECTORY_VOTERS: usize = 5;

/// A group as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The leader.
    pub leader: NodeId,
    /// One set of voters, or two while they change (the latter is where they change to).
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    /// Members that do not vote.
    pub learners: BTreeSet<NodeId>,
    /// Log index of this configuration.
    pub configured_at: u64,
    /// Whether this configuration is committed. Nothing may change before.
    pub committed: bool,
    /// Last log index of the leader.
    pub last_log: u64,
    /// The replication progress of its members.
    pub progress: ProgressOf,
}

/// The nodes of the cluster, among which the directory's voters are chosen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Electorate {
    /// The nodes that may vote.
    pub nodes: BTreeSet<NodeId>,
    /// The nodes that only get a copy.
    pub serve_only: BTreeSet<NodeId>,
    /// Those that are being removed.
    pub leaving: BTreeSet<NodeId>,
    /// Those that are drained. An operator may switch them off, so they vote only if the others are too few.
    pub drained: BTreeSet<NodeId>,
    /// Those that have been away for so long that nothing waits for them.
    pub gone: BTreeSet<NodeId>,
    /// The voters that an operation asks for.
    pub requested: Option<BTreeSet<NodeId>>,
    /// The zone of each node that has one.
    pub zones: BTreeMap<NodeId, String>,
    /// The number of replicas of each shard.
    pub replication: usize,
}

impl Electorate {
    /// The nodes of the directory, of which some are gone.
    pub fn new(directory: &Directory, gone: BTreeSet<NodeId>) -> Self {
        let nodes = directory.nodes.keys().copied().collect();
        let zoned = directory.nodes.iter().filter(|(_, info)| !info.zone.is_empty());
        let zones = zoned.map(|(node, info)| (*node, info.zone.clone())).collect();
        let requested = requested_voters(directory, &gone);
        let replication = directory.replication();
        let serve_only = directory.serve_only.keys().copied().collect();
        let leaving = directory.leaving();
        let drained = directory.drained();
        Self { nodes, serve_only, leaving, drained, gone, requested, zones, replication }
    }

    /// The voters that the directory will choose if these vote now, and every node that answers has caught up.
    pub fn next_voters(&self, now: &BTreeSet<NodeId>, silent: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let candidate = |node: &NodeId| match (now.contains(node), silent.contains(node)) {
            (true, _) if self.gone.contains(node) => Some((Fitness::Gone, true, *node)),
            (true, is_silent) => Some((Fitness::Votes, is_silent, *node)),
            (false, is_silent) => (!is_silent).then_some((Fitness::Ready, false, *node)),
        };
        let able = self.nodes.difference(&self.leaving).filter_map(candidate).collect();
        self.choose(self.without_spare_drained(able))
    }

    /// Keeps only as many drained candidates as the directory needs to have as many voters as a shard has replicas.
    fn without_spare_drained(&self, mut able: Vec<Candidate>) -> Vec<Candidate> {
        able.sort_unstable();
        let (drained, mut others): (Vec<Candidate>, Vec<Candidate>) =
            able.into_iter().partition(|(.., node)| self.drained.contains(node));
        let there = others.iter().filter(|(fitness, ..)| *fitness != Fitness::Gone).count();
        let lacking = self.replication.max(REPLICATION).saturating_sub(there);
        others.extend(drained.into_iter().take(lacking));
        others
    }

    /// Chooses the directory's voters, as [`Members::of_directory`] describes.
    fn choose(&self, mut able: Vec<Candidate>) -> BTreeSet<NodeId> {
        able.sort_unstable();
        let count = voter_count(&able);
        if count == 1 {
            able.sort_unstable_by_key(|(fitness, silent, node)| (*fitness == Fitness::Gone, *silent, *node));
        } else if !self.survives_zones(&able[..count]) {
            self.spread(&mut able);
        }
        let is_safe = |count: usize| self.survives_zones(&able[..count]);
        let are_fewer_safer =
            count > REPLICATION && self.replication <= REPLICATION && !is_safe(count) && is_safe(REPLICATION);
        let chosen = able.iter().take(if are_fewer_safer { REPLICATION } else { count });
        chosen.map(|(.., node)| *node).collect()
    }

    /// Reorders sorted candidates, so that each next one comes from a zone that has the fewest so far.
    fn spread(&self, able: &mut [Candidate]) {
        let mut of_zone: BTreeMap<&str, usize> = BTreeMap::new();
        let mut turn = |node: &NodeId| {
            self.zones.get(node).map_or(1, |zone| *of_zone.entry(zone).and_modify(|count| *count += 1).or_insert(1))
        };
        let turns: BTreeMap<NodeId, usize> = able.iter().map(|(.., node)| (*node, turn(node))).collect();
        able.sort_by_key(|(fitness, _, node)| (*fitness == Fitness::Gone, turns[node]));
    }

    /// Whether these voters keep a majority without any one zone.
    fn survives_zones(&self, voters: &[Candidate]) -> bool {
        self.zones.values().all(|lost| {
            let is_left =
                |(fitness, _, node): &&Candidate| *fitness != Fitness::Gone && self.zones.get(node) != Some(lost);
            survives(voters.iter().filter(is_left).count(), voters.len()) >= 0
        })
    }
}

/// Whether a node may vote for the directory; the first ones are chosen first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    /// It votes already, and is not gone.
    Votes,
    /// It is close enough to vote.
    Ready,
    /// It votes, but is gone: it gives its vote to one that is ready.
    Gone,
}

/// A node's fitness, whether it is silent, and the node.
type Candidate = (Fitness, bool, NodeId);

/// How many of these voters may fail, when some of them are there, while a majority remains. Negative: there is none.
fn survives(there: usize, voters: usize) -> isize {
    there as isize - (voters / 2 + 1) as isize
}

/// The largest odd number of voters among those that survive the most failures.
fn voter_count(able: &[Candidate]) -> usize {
    let there = able.iter().filter(|(fitness, ..)| *fitness != Fitness::Gone).count();
    let counts = (1..=able.len().min(DIRECTORY_VOTERS)).step_by(2);
    counts.max_by_key(|count| survives(there.min(*count), *count)).unwrap_or(0)
}

/// The target membership of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// The voters; never empty.
    pub voters: BTreeSet<NodeId>,
    /// The learners.
    pub learners: BTreeSet<NodeId>,
    /// Whether the group has arrived only when its learners are close, too.
    pub needs_learners: bool,
    /// The preferred leader, if there is one.
    pub leader: Option<NodeId>,
}

impl Members {
    /// The membership of a shard with this target, the preferred leader first. The newer of two replicas is a learner,
    /// if the cluster has standbys.
    pub fn of_shard(target: &[NodeId], has_standbys: bool) -> Self {
        let voters = Replicas::voters_among(target, has_standbys);
        let learners = target.iter().copied().filter(|node| !voters.contains(node)).collect();
        let leader = target.iter().copied().find(|node| voters.contains(node));
        Self { voters, learners, needs_learners: true, leader }
    }

    /// The membership of the directory: every node. An odd number of them votes, at most five. A voter stays one until
    /// its node is being removed, or is gone or drained and others are ready. Of two nodes the older one votes, as for
    /// shards: the cluster goes on without the other one.
    ///
    /// Voters also change if the loss of a zone would stop the directory. Three voters replace five if only they survive
    /// it, unless the shards have five replicas.
    pub fn of_directory(group: &Group, electorate: &Electorate) -> Self {
        let Electorate { nodes, leaving, drained, gone, requested, .. } = electorate;
        let now = group.voter_sets.last().cloned().unwrap_or_default();
        let fitness = |node: NodeId| match (now.contains(&node), gone.contains(&node)) {
            (true, false) => Some(Fitness::Votes),
            (true, true) => Some(Fitness::Gone),
            (false, _) => can_vote(group, node).then_some(Fitness::Ready),
        };
        let staying = || nodes.difference(leaving).copied();
        let able: Vec<Candidate> =
            staying().filter_map(|node| Some((fitness(node)?, !answers(group, node), node))).collect();
        let able = electorate.without_spare_drained(able);
        let there = able.iter().filter(|(fitness, ..)| *fitness != Fitness::Gone).count();
        let count = voter_count(&able);
        let chosen = electorate.choose(able);

        // A node that is still on its way may be worth waiting for.
        let present = || staying().filter(|node| !gone.contains(node));
        let undrained = present().filter(|node| !drained.contains(node)).count();
        let needed = present().count().min(electorate.replication.max(REPLICATION));
        let expected = undrained.max(needed).min(DIRECTORY_VOTERS);
        let still_there = now.iter().filter(|node| nodes.contains(node) && !gone.contains(node)).count();
        let waits = count + 1 < expected && survives(still_there, now.len()) >= survives(there.min(count), count);
        let voters = match requested {
            Some(requested) => requested.clone(),
            None if waits => now,
            None => chosen,
        };
        let learners = nodes.difference(&voters).chain(&electorate.serve_only).copied().collect();
        Self { voters, learners, needs_learners: false, leader: None }
    }

    fn contains(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }
}

/// The leader's next action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The group has its target membership.
    Done,
    /// Wait: the change under way is not committed yet.
    Commit,
    /// Wait for these: they are not close enough, or do not answer, and without them there would be no quorum.
    CatchUp(BTreeSet<NodeId>),
    /// Wait for a successor: none of these voters is close enough, or none answers.
    Successor(BTreeSet<NodeId>),
    /// Leave the joint configuration for its latter set of voters.
    FinishJoint,
    /// Add these as learners.
    AddLearners(BTreeSet<NodeId>),
    /// Change to these voters. All of them are members that are close.
    ChangeVoters(BTreeSet<NodeId>),
    /// Hand the leadership over: this node leaves the group.
    HandOver(NodeId),
    /// Remove these learners.
    RemoveLearners(BTreeSet<NodeId>),
}

/// The next step towards the target membership.
pub fn next(group: &Group, wanted: &Members) -> Step {
    let Some(voters) = group.voter_sets.last().filter(|_| group.committed && !wanted.voters.is_empty()) else {
        return Step::Commit;
    };
    if group.voter_sets.len() > 1 {
        return Step::FinishJoint;
    }
    let is_member = |node: &NodeId| voters.contains(node) || group.learners.contains(node);
    // A former leader's change has removed this one: it is about to step down, and changes nothing.
    if !is_member(&group.leader) {
        return Step::Commit;
    }
    let missing: BTreeSet<NodeId> =
        wanted.voters.iter().chain(&wanted.learners).filter(|node| !is_member(node)).copied().collect();
    if !missing.is_empty() {
        return Step::AddLearners(missing);
    }
    // A learner leads if a former leader died while it demoted this one.
    if *voters != wanted.voters || !voters.contains(&group.leader) {
        return change_voters(group, voters, wanted);
    }
    let surplus: BTreeSet<NodeId> = group.learners.iter().filter(|node| !wanted.contains(**node)).copied().collect();
    if !surplus.is_empty() && !mutant!(LearnerLeftBehind) {
        return Step::RemoveLearners(surplus);
    }
    let awaited = wanted.learners.iter().filter(|_| wanted.needs_learners);
    let far: BTreeSet<NodeId> = awaited.filter(|node| !can_vote(group, **node)).copied().collect();
    if far.is_empty() { Step::Done } else { Step::CatchUp(far) }
}

/// Changes to the target voters as soon as all of them are close, and a majority of them answers: it has to commit the
/// change.
fn change_voters(group: &Group, voters: &BTreeSet<NodeId>, wanted: &Members) -> Step {
    let next = &wanted.voters;
    let far: BTreeSet<NodeId> = next.difference(voters).filter(|node| !can_vote(group, **node)).copied().collect();
    if !far.is_empty() {
        return Step::CatchUp(far);
    }
    let silent: BTreeSet<NodeId> = next.iter().copied().filter(|node| !answers(group, *node)).collect();
    if 2 * silent.len() >= next.len() {
        return Step::CatchUp(silent);
    }
    if next.contains(&group.leader) {
        return Step::ChangeVoters(next.clone());
    }
    replace_leader(group, voters, next.clone(), wanted.leader)
}

/// Whether a member answers.
fn answers(group: &Group, node: NodeId) -> bool {
    node == group.leader || group.progress.get(&node).is_some_and(Progress::answers)
}

/// Whether a member can vote: it misses little, and has received the entry that adds it, for a former voter does not
/// vote before that.
fn can_vote(group: &Group, node: NodeId) -> bool {
    let is_close = |progress: &Progress| {
        progress.is_close(group.last_log, VOTER_LAG) && progress.matched >= Some(group.configured_at)
    };
    node == group.leader || group.progress.get(&node).is_some_and(is_close)
}

/// The leader is not among the next voters, and goes last. The preferred leader becomes a voter before that, so that
/// the leadership is handed over only once.
fn replace_leader(
    group: &Group,
    voters: &BTreeSet<NodeId>,
    mut next: BTreeSet<NodeId>,
    preferred: Option<NodeId>,
) -> Step {
    let heirs: BTreeSet<NodeId> = voters.intersection(&next).copied().filter(|node| answers(group, *node)).collect();
    let preferred = preferred.filter(|node| next.contains(node) && answers(group, *node));
    if heirs.is_empty() || preferred.is_some_and(|node| !heirs.contains(&node)) {
        next.insert(group.leader);
        return Step::ChangeVoters(next);
    }
    let progress = |node: &NodeId| group.progress.get(node).copied().unwrap_or_default();
    if let Some(heir) = preferred.filter(|node| progress(node).is_close(group.last_log, SUCCESSOR_LAG)) {
        // It may lack the entry that makes it a voter, which it gets at once.
        return if can_vote(group, heir) { Step::HandOver(heir) } else { Step::Successor([heir].into()) };
    }
    let able = heirs.iter().copied().filter(|heir| can_vote(group, *heir));
    able.max_by_key(|heir| progress(heir).matched).map_or(Step::Successor(heirs.clone()), Step::HandOver)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn set(nodes: &[NodeId]) -> BTreeSet<NodeId> {
        nodes.iter().copied().collect()
    }

    /// A group led by node 1 with 10,000 entries; members have matched this many.
    fn group(voter_sets: &[&[NodeId]], learners: &[NodeId], matched: &[(NodeId, u64)]) -> Group {
        let last_reply_ago = Some(Duration::from_millis(20));
        let progress = matched.iter().map(|(node, index)| (*node, Progress { matched: Some(*index), last_reply_ago }));
        Group {
            leader: 1,
            voter_sets: voter_sets.iter().map(|voters| set(voters)).collect(),
            learners: set(learners),
            configured_at: 8_000,
            committed: true,
            last_log: 10_000,
            progress: progress.collect(),
        }
    }

    fn shard(target: &[NodeId]) -> Members {
        Members::of_shard(target, true)
    }

    /// The directory's membership when all nodes answer and some are being removed.
    fn directory(group: &Group, nodes: &[NodeId], leaving: &[NodeId]) -> Members {
        let electorate = Electorate { nodes: set(nodes), leaving: set(leaving), ..Electorate::default() };
        Members::of_directory(group, &electorate)
    }

    #[test]
    fn members_come_as_learners_vote_when_they_are_close_and_go_when_they_are_not_wanted() {
        let all = &[(1, 10_000), (2, 9_500), (3, 9_000), (4, 10_000)];
        let new_leader = |configured_at| Group { configured_at, ..group(&[&[1, 2, 3, 4]], &[], all) };
        let learner = Group { leader: 4, ..group(&[&[1, 2, 3]], &[4], all) };
        let of_directory = directory(&learner, &[1, 2, 3, 4], &[4]);
        let table: [(&str, Group, Members, Step); 21] = [
            ("alone", group(&[&[1]], &[], all), shard(&[1]), Step::Done),
            ("new nodes", group(&[&[1]], &[], all), shard(&[1, 2, 3]), Step::AddLearners(set(&[2, 3]))),
            ("one was added", group(&[&[1]], &[2], all), shard(&[1, 2, 3]), Step::AddLearners(set(&[3]))),
            ("both are close", group(&[&[1]], &[2, 3], all), shard(&[3, 2, 1]), Step::ChangeVoters(set(&[1, 2, 3]))),
            (
                "one is far",
                group(&[&[1]], &[2, 3], &[(1, 10_000), (2, 10_000), (3, 8_999)]),
                shard(&[1, 2, 3]),
                Step::CatchUp(set(&[3])),
            ),
            ("nothing heard", group(&[&[1]], &[2, 3], &[]), shard(&[1, 2, 3]), Step::CatchUp(set(&[2, 3]))),
            ("joint, on the way", group(&[&[1], &[1, 2, 3]], &[], all), shard(&[1, 2, 3]), Step::FinishJoint),
            ("joint, wanted no more", group(&[&[1], &[1, 2, 3]], &[], all), shard(&[1]), Step::FinishJoint),
            ("joint, without the leader", group(&[&[1, 2, 3], &[2, 3, 4]], &[], all), shard(&[2, 3, 4]), {
                Step::FinishJoint
            }),
            ("arrived", group(&[&[1, 2, 3]], &[], all), shard(&[3, 1, 2]), Step::Done),
            (
                "a replaced node",
                group(&[&[1, 2, 3]], &[4], all),
                shard(&[1, 2, 4]),
                Step::ChangeVoters(set(&[1, 2, 4])),
            ),
            ("a learner too many", group(&[&[1]], &[2, 4], all), shard(&[1, 2]), Step::RemoveLearners(set(&[4]))),
            ("the leader goes", group(&[&[1, 2, 3]], &[4], all), shard(&[2, 3, 4]), Step::HandOver(2)),
            (
                "the leader goes, no voter is close",
                group(&[&[1, 2, 3]], &[4], &[(2, 5), (3, 5), (4, 10_000)]),
                shard(&[2, 3, 4]),
                Step::Successor(set(&[2, 3])),
            ),
            (
                "the leader goes, and who is to lead is new",
                group(&[&[1, 2, 3]], &[4], all),
                shard(&[4, 2, 3]),
                Step::ChangeVoters(set(&[1, 2, 3, 4])),
            ),
            ("who is new takes over", new_leader(10_000), shard(&[4, 2, 3]), Step::HandOver(4)),
            ("it has not heard that it votes", new_leader(10_001), shard(&[4, 2, 3]), Step::Successor(set(&[4]))),
            ("a learner leads", learner, of_directory, Step::HandOver(1)),
            (
                "the only heir is down",
                group(&[&[1, 2, 3]], &[4, 5], &[(1, 10_000), (4, 10_000), (5, 10_000)]),
                shard(&[3, 4, 5]),
                Step::ChangeVoters(set(&[1, 3, 4, 5])),
            ),
            ("all go", group(&[&[1]], &[2, 3, 4], all), shard(&[2, 3, 4]), Step::ChangeVoters(set(&[1, 2, 3, 4]))),
            ("all go, second part", group(&[&[1, 2, 3, 4]], &[], all), shard(&[2, 3, 4]), Step::HandOver(4)),
        ];
        for (name, group, wanted, expected) in table {
            assert_eq!(next(&group, &wanted), expected, "{name}");
        }
    }

    #[test]
    fn the_newer_of_two_replicas_is_a_standby() {
        let all = &[(1, 10_000), (2, 9_500), (3, 9_000)];
        let far = &[(1, 10_000), (2, 8_999)];
        let table: [(&str, Group, Members, Step); 9] = [
            ("a second node", group(&[&[1]], &[], all), shard(&[1, 2]), Step::AddLearners(set(&[2]))),
            ("it copies", group(&[&[1]], &[2], far), shard(&[1, 2]), Step::CatchUp(set(&[2]))),
            ("it is close", group(&[&[1]], &[2], all), shard(&[1, 2]), Step::Done),
            ("both vote", group(&[&[1, 2]], &[], all), shard(&[2, 1]), Step::ChangeVoters(set(&[1]))),
            ("the third of three goes", group(&[&[1, 2, 3]], &[], all), shard(&[1, 2]), Step::ChangeVoters(set(&[1]))),
            ("it has gone", group(&[&[1]], &[2, 3], all), shard(&[1, 2]), Step::RemoveLearners(set(&[3]))),
            ("the older one goes", group(&[&[1]], &[2], all), shard(&[2]), Step::ChangeVoters(set(&[1, 2]))),
            ("the newer one takes over", group(&[&[1, 2]], &[], all), shard(&[2]), Step::HandOver(2)),
            ("the newer one goes", group(&[&[1]], &[2], all), shard(&[1]), Step::RemoveLearners(set(&[2]))),
        ];
        for (name, group, wanted, expected) in table {
            assert_eq!(next(&group, &wanted), expected, "{name}");
        }
        assert_eq!(Members::of_shard(&[2, 1], false).voters, set(&[1, 2]), "older programs make both vote");
    }

    #[test]
    fn nothing_changes_before_the_last_change_is_committed() {
        let open = Group { committed: false, ..group(&[&[1], &[1, 2]], &[], &[]) };
        assert_eq!(next(&open, &shard(&[1, 2])), Step::Commit);
    }

    #[test]
    fn a_leader_that_is_no_member_any_more_changes_nothing() {
        let group = Group { leader: 4, ..group(&[&[1, 2, 3]], &[], &[(4, 10_000)]) };
        assert_eq!(next(&group, &shard(&[1, 2, 4])), Step::Commit);
    }

    #[test]
    fn who_has_not_heard_that_it_is_a_member_gets_no_vote() {
        let voters = Step::ChangeVoters(set(&[1, 2, 3]));
        for (configured_at, expected) in [(9_500, voters), (9_501, Step::CatchUp(set(&[2])))] {
            let group = Group { configured_at, ..group(&[&[1]], &[2, 3], &[(2, 9_500), (3, 10_000)]) };
            assert_eq!(next(&group, &shard(&[1, 2, 3])), expected);
        }
    }

    #[test]
    fn a_member_that_has_fallen_silent_gets_no_vote() {
        let mut group = group(&[&[1]], &[2, 3], &[(1, 10_000), (2, 10_000), (3, 10_000)]);
        let silent = Progress { matched: Some(10_000), last_reply_ago: Some(Duration::from_secs(2)) };
        group.progress.insert(2, silent);
        assert_eq!(next(&group, &shard(&[1, 2, 3])), Step::CatchUp(set(&[2])));
    }

    #[test]
    fn voters_that_could_not_decide_anything_are_not_changed_to() {
        // Nodes 3 and 4 are down: with node 5 there is a majority, without it there is none.
        let group = group(&[&[1, 2, 3, 4, 5]], &[], &[(1, 10_000), (2, 10_000), (5, 10_000)]);
        assert_eq!(next(&group, &shard(&[1, 3, 4])), Step::CatchUp(set(&[3, 4])));
    }

    #[test]
    fn a_shard_keeps_its_replicas_until_the_next_ones_are_close() {
        let group = group(&[&[1, 2, 3]], &[4], &[(1, 10_000), (2, 10_000), (3, 10_000)]);
        assert_eq!(next(&group, &shard(&[1, 2, 4])), Step::CatchUp(set(&[4])));
    }

    #[test]
    fn an_odd_number_of_nodes_that_answer_votes_for_the_directory() {
        type Nodes = &'static [NodeId];
        // Who votes, the nodes, those that answer, those that are being removed, those that are gone; who is to vote.
        let table: [(&str, [Nodes; 5], Nodes); 19] = [
            ("one node", [&[1], &[1], &[1], &[], &[]], &[1]),
            ("a second one", [&[1], &[1, 2], &[1, 2], &[], &[]], &[1]),
            ("a third one is on its way", [&[1], &[1, 2, 3], &[1, 2], &[], &[]], &[1]),
            ("it is there", [&[1], &[1, 2, 3], &[1, 2, 3], &[], &[]], &[1, 2, 3]),
            ("a fourth one", [&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3, 4], &[], &[]], &[1, 2, 3]),
            ("a fifth one", [&[1, 2, 3], &[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], &[], &[]], &[1, 2, 3, 4, 5]),
            ("a sixth one", [&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5, 6], &[1, 2, 3, 4, 5, 6], &[], &[]], &[1, 2, 3, 4, 5]),
            ("one does not answer", [&[1, 2, 3], &[1, 2, 3, 4], &[1, 3, 4], &[], &[]], &[1, 2, 3]),
            ("it is gone", [&[1, 2, 3], &[1, 2, 3, 4], &[1, 3, 4], &[], &[2]], &[1, 3, 4]),
            ("it is back", [&[1, 3, 4], &[1, 2, 3, 4], &[1, 2, 3, 4], &[], &[]], &[1, 3, 4]),
            ("nobody can take its place", [&[1, 2, 3], &[1, 2, 3], &[1, 3], &[], &[2]], &[1, 2, 3]),
            ("two of five are gone", [&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], &[1, 2, 3], &[], &[4, 5]], &[1, 2, 3]),
            ("one is removed", [&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3, 4], &[3], &[]], &[1, 2, 4]),
            ("its successor is on its way", [&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3], &[3], &[]], &[1, 2, 3]),
            ("its successor is gone", [&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3], &[3], &[4]], &[1]),
            ("three become two", [&[1, 2, 3], &[1, 2, 3], &[1, 2, 3], &[3], &[]], &[1]),
            ("without the first", [&[1, 2, 3], &[1, 2, 3], &[1, 2, 3], &[1], &[]], &[2]),
            ("two become one", [&[1], &[1, 2], &[1, 2], &[1], &[]], &[2]),
            ("the last one stays", [&[1], &[1], &[1], &[1], &[]], &[]),
        ];
        for (name, [voters, nodes, answering, leaving, gone], expected) in table {
            let matched: Vec<(NodeId, u64)> = answering.iter().map(|node| (*node, 10_000)).collect();
            let learners: Vec<NodeId> = nodes.iter().filter(|node| !voters.contains(node)).copied().collect();
            let electorate =
                Electorate { nodes: set(nodes), leaving: set(leaving), gone: set(gone), ..Electorate::default() };
            let members = Members::of_directory(&group(&[voters], &learners, &matched), &electorate);
            assert_eq!(members.voters, set(expected), "{name}");
            assert!(members.voters.is_disjoint(&members.learners), "{name}");
            assert_eq!(&members.voters | &members.learners, set(nodes), "{name}: every node has a copy");
        }
    }

    #[test]
    fn drained_nodes_vote_only_if_the_others_are_too_few() {
        type Nodes = &'static [NodeId];
        let six: Nodes = &[1, 2, 3, 4, 5, 6];
        // Who votes, the nodes, those that are drained, those that are gone; who is to vote.
        let table: [(&str, [Nodes; 4], Nodes); 8] = [
            ("one of four", [&[1, 2, 3], &[1, 2, 3, 4], &[1], &[]], &[2, 3, 4]),
            ("one of five", [&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], &[2], &[]], &[1, 3, 4]),
            ("one of six", [&[1, 2, 3, 4, 5], six, &[2], &[]], &[1, 3, 4, 5, 6]),
            ("three of six", [&[1, 2, 3, 4, 5], six, &[1, 2, 3], &[]], &[4, 5, 6]),
            ("they are switched off", [&[4, 5, 6], six, &[1, 2, 3], &[1, 2, 3]], &[4, 5, 6]),
            ("its successor is gone", [&[1, 2, 3], &[1, 2, 3, 4], &[1], &[4]], &[1, 2, 3]),
            ("both are gone", [&[1, 2, 3], &[1, 2, 3, 4], &[1], &[1, 4]], &[1, 2, 3]),
            ("one stands in for a voter that is gone", [&[4, 5, 6], six, &[1, 2, 3], &[6]], &[1, 4, 5]),
        ];
        for (name, [voters, nodes, drained, gone], expected) in table {
            let answering = nodes.iter().filter(|node| !gone.contains(node));
            let matched: Vec<(NodeId, u64)> = answering.map(|node| (*node, 10_000)).collect();
            let learners: Vec<NodeId> = nodes.iter().filter(|node| !voters.contains(node)).copied().collect();
            let electorate =
                Electorate { nodes: set(nodes), drained: set(drained), gone: set(gone), ..Electorate::default() };
            let group = Group { leader: voters[1], ..group(&[voters], &learners, &matched) };
            assert_eq!(Members::of_directory(&group, &electorate).voters, set(expected), "{name}");
            assert_eq!(electorate.next_voters(&set(voters), &set(gone)), set(expected), "the preview of {name}");
        }
    }

    #[test]
    fn the_voters_that_an_operation_asks_for_are_waited_for() {
        let group = group(&[&[1, 2, 3]], &[4, 5], &[(1, 10_000), (2, 10_000), (3, 10_000), (5, 10_000)]);
        let requested = Some(set(&[1, 3, 4]));
        let electorate = Electorate { nodes: set(&[1, 2, 3, 4, 5]), requested, ..Electorate::default() };
        assert_eq!(next(&group, &Members::of_directory(&group, &electorate)), Step::CatchUp(set(&[4])));
        let moved = Group { voter_sets: vec![set(&[1, 3, 4])], learners: set(&[2, 5]), ..group };
        assert_eq!(directory(&moved, &[1, 2, 3, 4], &[]).voters, set(&[1, 3, 4]), "and stay");
    }
}
