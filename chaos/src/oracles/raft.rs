//! The safety of Raft. Logs agree, and nodes never forget a vote. A quorum has voted for each leader. A leader has all
//! committed entries and never truncates its own log. An entry is durable on a quorum before any node applies it. (The
//! oracle `digests` checks that all nodes apply the same. A term may have several leaders here: term and node identify
//! a leader.)

use std::collections::{BTreeMap, BTreeSet};

use andante_cluster::{
    GroupId, NodeId, ShardId,
    raft::{
        codec,
        types::{Command, Entry, LogId, Membership},
    },
    storage::memory::{Crash, LogOp},
};
use openraft::EntryPayload;

use super::{Found, Oracle};
use crate::{
    events::{Appended, Applied, NodeEvent, Stored, Write},
    world::World,
};

/// A vote: term, candidate, and whether the candidate was elected.
type Vote = (u64, NodeId, bool);

/// A leader, or the proposer of an entry: term and node. A later leader is greater.
type Leader = (u64, NodeId);

/// What is durable in one group's log on one node.
#[derive(Debug, Default, Clone)]
struct Log {
    /// The proposers of the entries in the log, by index.
    proposers: BTreeMap<u64, Leader>,
    /// The log is purged up to this index: a snapshot contains the effects of these entries.
    purged: u64,
    vote: Vote,
}

impl Log {
    fn last(&self) -> u64 {
        self.proposers.last_key_value().map_or(0, |(last, _)| *last).max(self.purged)
    }

    /// Whether the log has this proposer's entry, or a snapshot has its effect.
    fn has(&self, index: u64, proposer: Leader) -> bool {
        index <= self.purged || self.proposers.get(&index) == Some(&proposer)
    }
}

/// Raft's safety.
#[derive(Default)]
pub(super) struct Raft {
    /// By position of the node.
    logs: BTreeMap<(usize, GroupId), Log>,
    /// Hashes of entries by group, index and proposer.
    entries: BTreeMap<(GroupId, u64, Leader), (u64, usize)>,
    /// The last entry that was known to be committed while this was the highest term: its index and proposer. The
    /// leader that committed it led in no later term.
    committed: BTreeMap<(GroupId, u64), (u64, Leader)>,
    /// The highest index that any node has applied.
    applied: BTreeMap<GroupId, u64>,
    /// Leaders that have written entries of their own.
    leaders: BTreeSet<(GroupId, Leader)>,
    /// Sets of voters by group and the index they came with.
    voters: BTreeMap<(GroupId, u64), Vec<BTreeSet<NodeId>>>,
    /// The positions of nodes whose ids are known. For a node that has lost its disks, the position at which its former
    /// logs are kept; see [`Self::lost`].
    positions: BTreeMap<NodeId, usize>,
    /// How many disks were lost. Their former contents count: other nodes have committed entries with them.
    lost: usize,
    /// Removed replicas, and the last committed entry that each had. A replica votes for no candidate until it has that
    /// entry again.
    removed: BTreeMap<(usize, GroupId), RemovedReplica>,
    /// Terms that nodes reported while they ran.
    observed_terms: BTreeMap<(usize, GroupId), u64>,
    /// The lowest terms that nodes may report after their next start.
    terms_min: BTreeMap<(usize, GroupId), u64>,
    /// The next tick judges these entries.
    doubtful: Vec<Doubtful>,
}

/// An applied entry that has no quorum in any stored configuration.
struct Doubtful {
    shard: ShardId,
    index: u64,
    /// Those who have written an entry at this index.
    proposers: Vec<Leader>,
    /// The violation, unless a configuration that is not yet stored explains the entry.
    what: String,
}

/// What a removed replica had acknowledged and no longer knows.
struct RemovedReplica {
    last: u64,
    /// It has stored the one vote by which it must first renounce earlier leaders.
    renounced: bool,
}

impl Raft {
    fn append(&mut self, node: usize, group: GroupId, appended: &Appended) -> Found {
        let Appended { entry: Entry { log_id, payload }, hash } = appended;
        let index = log_id.index;
        let leader = leader(log_id);
        if self.positions.get(&leader.1) == Some(&node) && self.leaders.insert((group, leader)) {
            self.elected(node, group, leader)?;
        }
        if !self.entries.contains_key(&(group, index, leader)) {
            self.configure(group, index, leader, payload);
        }
        let (first, by) = *self.entries.entry((group, index, leader)).or_insert((*hash, node));
        if first != *hash {
            let one = by + 1;
            let two = node + 1;
            let term = leader.0;
            return Err(format!(
                "{group}, index {index}, term {term}: node-{one} and node-{two} have different entries"
            ));
        }
        self.logs.entry((node, group)).or_default().proposers.insert(index, leader);
        Ok(())
    }

    /// An entry is new. If a later leader has replaced it, or replaces it now, the later entry counts.
    fn configure(&mut self, group: GroupId, index: u64, leader: Leader, payload: &EntryPayload<Command, Membership>) {
        let later = (group, index, leader)..=(group, index, (u64::MAX, NodeId::MAX));
        if self.entries.range(later).next().is_some() {
            return;
        }
        match payload {
            EntryPayload::Membership(voters) => {
                self.voters.insert((group, index), voters.get_joint_config().clone());
            }
            EntryPayload::Blank | EntryPayload::Normal(_) => drop(self.voters.remove(&(group, index))),
        }
    }

    /// A leader writes its first entry. Its log must have all entries that were committed under earlier leaders.
    /// Checking the last of them is enough, since logs that share an entry share all entries before it. A quorum must
    /// have voted for this leader, or for a later one since.
    fn elected(&self, node: usize, group: GroupId, leader: Leader) -> Found {
        let term = leader.0;
        let position = node + 1;
        let log = self.logs.get(&(node, group));
        let before = self.committed.range((group, 0)..(group, term)).next_back().map(|(_, entry)| *entry);
        if let Some((index, proposer)) = before
            && !log.is_some_and(|log| log.has(index, proposer))
        {
            return Err(format!(
                "{group}: node-{position} leads in term {term} without the committed entry {index} of term {}; \
                 its log ends at {:?}",
                proposer.0,
                log.map(Log::last)
            ));
        }
        let has_voted = |log: &Log| (log.vote.0, log.vote.1) >= leader;
        if self.is_refuted(group, before.map_or(0, |(index, _)| index), has_voted) {
            return Err(format!(
                "{group}: node-{position} leads in term {term} without the votes of a quorum; durable votes by node id: \
                 {:?}",
                self.by_node(group, |log| log.vote)
            ));
        }
        Ok(())
    }

    fn vote(&mut self, node: usize, group: GroupId, vote: Vote) -> Found {
        let log = self.logs.entry((node, group)).or_default();
        if vote < log.vote {
            return Err(format!("{group}: the vote of node-{} goes back from {:?} to {vote:?}", node + 1, log.vote));
        }
        log.vote = vote;
        let last = log.last();
        let (term, of, elected) = vote;
        match self.removed.get_mut(&(node, group)) {
            // Following an elected leader is no vote.
            Some(removed) if last < removed.last && !elected => {
                if std::mem::replace(&mut removed.renounced, true) {
                    return Err(format!(
                        "{group}: node-{} votes in term {term} for node {of} with entries up to {last}; before its \
                         replica was removed, it had acknowledged {}",
                        node + 1,
                        removed.last
                    ));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// An entry is known to be committed. An earlier leader without this entry may be elected already: a later leader
    /// decides about an entry that an old leader left behind.
    fn commit(&mut self, group: GroupId, index: u64, proposer: Leader) {
        let votes = self.logs.iter().filter(|((_, of), _)| *of == group).map(|(_, log)| log.vote.0);
        let term = votes.max().unwrap_or(0).max(proposer.0);
        let known = self.committed.range((group, 0)..=(group, term)).next_back();
        if known.is_none_or(|(_, (known, _))| *known < index) {
            self.committed.insert((group, term), (index, proposer));
        }
    }

    /// What is durable on each node, by node id, for error messages.
    fn by_node<T>(&self, group: GroupId, show: impl Fn(&Log) -> T) -> Vec<(NodeId, Option<T>)> {
        let log = |at: &usize| self.logs.get(&(*at, group));
        self.positions.iter().map(|(id, at)| (*id, log(at).map(&show))).collect()
    }

    /// Whether no configuration that can have been in force when this index was committed, or later, had a quorum of
    /// which this holds. What is not known refutes nothing.
    fn is_refuted(&self, group: GroupId, index: u64, holds: impl Fn(&Log) -> bool) -> bool {
        // The last configuration before it, or a later one.
        let Some(before) = self.voters.range((group, 0)..=(group, index)).next_back() else { return false };
        let later = self.voters.range((group, index + 1)..=(group, u64::MAX));
        let configurations = std::iter::once(before).chain(later).map(|(_, voters)| voters);
        // Once two sets have agreed to change to the second one, the leader counts on that alone, from when it has the
        // entry that says so, which need not be on any disk yet.
        let mut configurations = configurations.flat_map(|sets| [&sets[..], &sets[sets.len() - 1..]]);
        configurations.all(|voters| self.on_quorum(group, voters, &holds) == Some(false))
    }

    /// The proposer whose entry has a quorum of `voters`, if these differ from the last stored ones by at most one node. Such
    /// a change needs no joint consensus, and its leader counts on it before any disk has it.
    fn committed_by_next(&self, entry: &Doubtful, voters: BTreeSet<NodeId>) -> Option<Leader> {
        let group = entry.shard.group();
        let (_, stored) = self.voters.range((group, 0)..=(group, u64::MAX)).next_back()?;
        if stored.last()?.symmetric_difference(&voters).count() > 1 {
            return None;
        }
        let sets = [voters];
        let has_quorum =
            |proposer: &Leader| self.on_quorum(group, &sets, |log| log.has(entry.index, *proposer)) == Some(true);
        entry.proposers.iter().copied().find(has_quorum)
    }

    /// Whether something holds of the logs of a majority of each of these sets of voters. `None`: not all are known.
    fn on_quorum(&self, group: GroupId, voters: &[BTreeSet<NodeId>], holds: impl Fn(&Log) -> bool) -> Option<bool> {
        for set in voters {
            let mut count = 0;
            for voter in set {
                let position = *self.positions.get(voter)?;
                count += usize::from(self.logs.get(&(position, group)).is_some_and(&holds));
            }
            if count <= set.len() / 2 {
                return Some(false);
            }
        }
        Some(true)
    }
}

fn leader(log_id: &LogId) -> Leader {
    (log_id.leader_id.term, log_id.leader_id.node_id)
}

impl Oracle for Raft {
    fn name(&self) -> &'static str {
        "raft"
    }

    fn stored(&mut self, stored: &Stored<'_>) -> Found {
        let node = stored.node;
        let group = stored.group;
        let op = match &stored.write {
            Write::Entries(entries) => return entries.iter().try_for_each(|entry| self.append(node, group, entry)),
            Write::Log(op) => op,
            Write::State(_) | Write::Snapshot(_) => return Ok(()),
        };
        let damaged =
            |error: std::io::Error| format!("{group}: node-{} stored data that can't be decoded: {error}", node + 1);
        match op {
            LogOp::Vote(bytes) => {
                let vote = codec::decode_vote(bytes.clone()).map_err(damaged)?;
                self.vote(node, group, (vote.leader_id.term, vote.leader_id.node_id, vote.committed))
            }
            LogOp::TruncateAfter(last) => {
                let log = self.logs.entry((node, group)).or_default();
                let cut = log.proposers.split_off(&last.map_or(0, |last| last + 1));
                // A node does not store that it has won, but its first entry as a leader shows it.
                let (term, of, _) = log.vote;
                if self.leaders.contains(&(group, (term, of)))
                    && !cut.is_empty()
                    && self.positions.get(&of) == Some(&node)
                {
                    let entries = (cut.first_key_value(), cut.last_key_value());
                    return Err(format!(
                        "{group}: node-{} leads in term {term} and truncates {entries:?} from its log",
                        node + 1
                    ));
                }
                Ok(())
            }
            LogOp::Purge { index, .. } => {
                let log = self.logs.entry((node, group)).or_default();
                log.proposers = log.proposers.split_off(&(index + 1));
                log.purged = log.purged.max(*index);
                Ok(())
            }
            LogOp::Remove => {
                let had = self.logs.remove(&(node, group)).map_or(0, |log| log.last());
                let last = had.min(self.applied.get(&group).copied().unwrap_or_default());
                let last = last.max(self.removed.get(&(node, group)).map_or(0, |removed| removed.last));
                self.removed.insert((node, group), RemovedReplica { last, renounced: false });
                self.observed_terms.remove(&(node, group));
                self.terms_min.remove(&(node, group));
                Ok(())
            }
            LogOp::Committed(bytes) => {
                let committed = codec::decode_log_id(bytes.clone()).map_err(damaged)?;
                self.commit(group, committed.index, leader(&committed));
                Ok(())
            }
            // Comes as entries.
            LogOp::Append(_) => Ok(()),
        }
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        let group = applied.shard.group();
        let index = applied.index;
        let last = self.applied.entry(group).or_default();
        if index <= *last {
            return Ok(());
        }
        *last = index;
        let proposers = self.entries.range((group, index, (0, 0))..=(group, index, (u64::MAX, NodeId::MAX)));
        let proposers = proposers.map(|((.., proposer), _)| *proposer);
        let durable =
            proposers.clone().filter(|proposer| !self.is_refuted(group, index, |log| log.has(index, *proposer)));
        let durable: Vec<Leader> = durable.collect();
        if let [proposer, others @ ..] = &durable[..] {
            // With several such proposers it is unknown whose entry was committed.
            if others.is_empty() {
                self.commit(group, index, *proposer);
            }
            return Ok(());
        }
        let node = applied.node + 1;
        let voters: Vec<_> = self.voters.range((group, 0)..=(group, u64::MAX)).collect();
        let what = format!(
            "{group}: node-{node} applies index {index}, which is not durable on a quorum; voters by index: {voters:?}; \
             last durable index by node id: {:?}",
            self.by_node(group, Log::last)
        );
        self.doubtful.push(Doubtful { shard: applied.shard, index, proposers: proposers.collect(), what });
        Ok(())
    }

    fn node_event(&mut self, node: usize, event: &NodeEvent) -> Found {
        match event {
            NodeEvent::Started { node_id, .. } => {
                self.positions.insert(*node_id, node);
            }
            NodeEvent::Crashed(Crash { log_batch, .. }) => {
                // No write was on its way to the disk: every term that the node reported is durable.
                let observed_terms =
                    self.observed_terms.iter().filter(|((at, _), _)| *at == node && log_batch.is_none());
                let durable = self.logs.iter().filter(|((at, _), _)| *at == node).map(|(at, log)| (*at, log.vote.0));
                let terms_min: Vec<_> = durable.chain(observed_terms.map(|(at, term)| (*at, *term))).collect();
                self.terms_min.extend(terms_min);
                self.observed_terms.retain(|(at, _), _| *at != node);
            }
            NodeEvent::Ended(_) => self.observed_terms.retain(|(at, _), _| *at != node),
            NodeEvent::DiskLost | NodeEvent::Removed => {
                self.lost += 1;
                let kept = usize::MAX - self.lost;
                let moved = |at: usize| if at == node { kept } else { at };
                self.logs = std::mem::take(&mut self.logs)
                    .into_iter()
                    .map(|((at, group), log)| ((moved(at), group), log))
                    .collect();
                self.positions.values_mut().for_each(|at| *at = moved(*at));
                self.terms_min.retain(|(at, _), _| *at != node);
                self.removed.retain(|(at, _), _| *at != node);
            }
            // What it writes does not count as the node's; the oracle `identities` checks it.
            NodeEvent::Copied(_) => {}
        }
        Ok(())
    }

    /// The node that goes on begins later terms, and logs that end where no other one had an entry.
    fn majority_lost(&mut self) -> bool {
        *self = Self::default();
        true
    }

    fn tick(&mut self, world: &World) -> Found {
        for entry in std::mem::take(&mut self.doubtful) {
            let mut configurations = world.alive().map(|node| node.host().status(entry.shard).voters);
            let proposer =
                configurations.find_map(|voters| self.committed_by_next(&entry, BTreeSet::from_iter(voters)));
            self.commit(entry.shard.group(), entry.index, proposer.ok_or(entry.what)?);
        }
        if !world.now_ms().is_multiple_of(CHECK_EVERY_MS) {
            return Ok(());
        }
        for (node, running) in world.running() {
            for shard in world.replicas_on(&running) {
                let at = (node, shard.id.group());
                let term = running.host().status(shard.id).term;
                if let Some(known) = self.terms_min.remove(&at)
                    && term < known
                {
                    return Err(format!("{}: node-{} had term {known}, and restarts with term {term}", at.1, node + 1));
                }
                self.observed_terms.insert(at, term);
            }
        }
        Ok(())
    }
}

/// Reading the state of all groups costs something.
const CHECK_EVERY_MS: u64 = 50;
