//! Reads the data of stopped nodes, and can turn one of them into a single-node cluster after the majority is lost.
//!
//! - `stores` opens a stopped node's log and snapshots, and replays the log.
//! - `copy` locks a data directory and copies it, because opening a log changes its files.
//! - `node` reads one stopped node from such a copy.
//! - `fork` compares the logs of two replicas.
//! - `directory` removes the lost nodes from the cluster's directory.
//! - `single_node` makes one node the only member of every Raft group.
//!
//! Forcing a single node breaks Raft's guarantees, because acknowledged entries may be missing.
//! [`ReplicaSummary::is_complete`] says for which groups this cannot happen. The caller must handle the others.

mod copy;
mod directory;
mod fork;
mod node;
mod single_node;
mod stores;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    path::{Path, PathBuf},
    sync::Arc,
};

use tempfile::TempDir;

pub(super) use self::stores::StoppedStores;
pub use self::{
    copy::COPIES,
    fork::{CommandInfo, OwnWrites},
    single_node::{finish, is_interrupted},
};
use self::{fork::Commands, node::StoppedNode};
use crate::{
    GroupId, Machine, NodeId, Record, ShardId,
    directory::{Directory, DirectoryMachine},
    env::Env,
    peer::is_old_copy,
    proto::{MarkRecord, StartMark},
    raft::types::LogId,
};

/// Why the data of stopped nodes cannot be used. The data is unchanged unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The folder is not the data directory of a node.
    #[error("{} is not the data directory of a node", .0.display())]
    NoNode(PathBuf),
    /// A process uses the data directory. Stop the node first.
    #[error("the node in {} is still running. Stop it first", .0.display())]
    Running(PathBuf),
    /// The node has no data yet.
    #[error("the node in {} has no data, because it has not joined a cluster yet", .0.display())]
    NotJoined(PathBuf),
    /// The node never had a shard.
    #[error("the node in {} is serve-only, so it has no campaigns. Use the data directory of another node", .0.display())]
    ServeOnly(PathBuf),
    /// The data directories are of different clusters.
    #[error("the node in {} belongs to a different cluster than the node in --data-dir", .0.display())]
    OtherCluster(PathBuf),
    /// Two data directories belong to the same node, so one is a copy. Leave out the older one.
    #[error("{} is a second copy of the data of node {node}. Pass only the newer copy", dir.display())]
    SameNode {
        /// The directory that was named second.
        dir: PathBuf,
        /// The node to which both belong.
        node: NodeId,
    },
    /// The node that should become the new cluster had been removed from the old one. Choose another node.
    #[error("node {0} had been removed from the cluster. Pass the data directory of another node as --data-dir")]
    Removed(NodeId),
    /// The operator prefers the data of a node whose data directory was not given.
    #[error("--prefer names node {0}, but none of the data directories belongs to it")]
    NotGiven(NodeId),
    /// A file is damaged or cannot be read or written. If this interrupted the replacement of a node's data, [`finish`]
    /// completes it.
    #[error("{}: {why}", path.display())]
    Failed {
        /// The directory in which the error occurred.
        path: PathBuf,
        /// The error.
        why: String,
    },
}

impl OfflineError {
    /// Returns a function for `map_err` that adds the path to an error.
    fn at<E: Display>(path: &Path) -> impl FnOnce(E) -> Self {
        let path = path.to_owned();
        move |error| Self::Failed { path, why: error.to_string() }
    }
}

/// How much of a log is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplayLimit {
    /// Only entries that are known to be committed.
    Committed,
    /// All entries. This includes every acknowledged entry in the log, and possibly some that were never acknowledged.
    End,
}

/// The surviving replicas of a Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaSummary {
    /// The nodes with a replica, each with its last log index.
    pub replicas: BTreeMap<NodeId, u64>,
    /// The nodes whose data is an old copy, according to the data of another node. An old copy lacks entries that its
    /// node had accepted.
    pub old_copies: BTreeSet<NodeId>,
    /// The node whose replica is used. `None` means that no replica survived.
    pub best: Option<NodeId>,
    /// The last log index that was applied.
    pub applied: Option<u64>,
    /// The last log index that is known to be committed. The lost nodes may have committed other entries after it.
    pub committed: Option<u64>,
    /// The voters of the group, according to the replica that is used.
    pub voters: BTreeSet<NodeId>,
    /// Whether every acknowledged entry had to be accepted by one of the surviving replicas.
    pub is_complete: bool,
}

impl ReplicaSummary {
    /// Log entries of the replica that were left out, because they are not known to be committed.
    pub fn left_out(&self) -> u64 {
        let last = self.best.and_then(|node| self.replicas.get(&node)).copied().unwrap_or(0);
        last.saturating_sub(self.applied.unwrap_or(0))
    }

    /// Returns the lost voters if they may have committed entries among themselves, and otherwise an empty set.
    pub fn may_have_more(&self) -> BTreeSet<NodeId> {
        self.voters.iter().copied().filter(|voter| !self.is_complete && self.has_lost(*voter)).collect()
    }

    fn has_lost(&self, node: NodeId) -> bool {
        !self.replicas.contains_key(&node) || self.old_copies.contains(&node)
    }
}

/// The stopped nodes of one cluster. None of them can start while this value exists. All calls block.
pub struct Survivors {
    env: Env,
    limit: ReplayLimit,
    /// The first node can become the new cluster. The others only contribute their replicas.
    nodes: Vec<StoppedNode>,
    choice: Choice,
    directory: Arc<Directory>,
    directory_records: Vec<Record>,
    directory_summary: ReplicaSummary,
    // This is the last field, so that the folder is removed after the stores in it are closed.
    _copies: TempDir,
}

/// Decides which replica of a group is used.
struct Choice {
    old_copies: BTreeSet<NodeId>,
    /// An operator has chosen the old copies. Otherwise they are used only for groups without a true replica.
    prefers_old_copies: bool,
}

impl Choice {
    /// Returns the replica with the latest last entry, among either the true replicas or the old copies. That log
    /// contains everything that the others of its kind know to be committed. Raft elects its leaders by the same rule.
    fn best<'a>(
        &self,
        nodes: &'a [StoppedNode],
        group: GroupId,
    ) -> Result<Option<(LogId, &'a StoppedNode)>, OfflineError> {
        let mut replicas = Vec::new();
        // Of equal replicas the last one in this list wins, which is the first node.
        for node in nodes.iter().rev() {
            replicas.extend(node.last(group).map_err(OfflineError::at(node.dir()))?.map(|last| (last, node)));
        }
        let is_preferred = |node: &StoppedNode| self.old_copies.contains(&node.id()) == self.prefers_old_copies;
        Ok(replicas.into_iter().max_by_key(|(last, node)| (is_preferred(node), *last)))
    }
}

impl Survivors {
    /// Copies the data directories into the folder `within` and opens the copies. They are removed when this value is
    /// dropped. The first node is the one that can become the new cluster. Old copies are used instead of true replicas
    /// only if `preferred` names one of them.
    ///
    /// # Errors
    /// See [`OfflineError`].
    pub fn open(
        env: &Env,
        within: &Path,
        dirs: &[PathBuf],
        limit: ReplayLimit,
        preferred: Option<NodeId>,
    ) -> Result<Self, OfflineError> {
        let dirs = distinct(dirs);
        let locks = dirs.iter().map(|dir| copy::lock(dir)).collect::<Result<Vec<_>, _>>()?;
        let copies = copy::folder(within).map_err(OfflineError::at(within))?;
        let mut nodes: Vec<StoppedNode> = Vec::new();
        for (i, (dir, lock)) in dirs.iter().zip(locks).enumerate() {
            let node = StoppedNode::open(env, dir, &copies.path().join(i.to_string()), lock)?;
            if nodes.iter().any(|other| other.cluster_id() != node.cluster_id()) {
                return Err(OfflineError::OtherCluster(dir.clone()));
            }
            if nodes.iter().any(|other| other.id() == node.id()) {
                return Err(OfflineError::SameNode { dir: dir.clone(), node: node.id() });
            }
            nodes.push(node);
        }
        let marks: Result<BTreeMap<_, _>, OfflineError> =
            nodes.iter().map(|node| Ok((node.id(), node.marks()?))).collect();
        let old_copies = old_copies(&marks?);
        if let Some(node) = preferred.filter(|preferred| nodes.iter().all(|node| node.id() != *preferred)) {
            return Err(OfflineError::NotGiven(node));
        }
        let choice =
            Choice { prefers_old_copies: preferred.is_some_and(|node| old_copies.contains(&node)), old_copies };
        let (mut machine, directory) = DirectoryMachine::new();
        let directory_summary = restore(&nodes, &choice, GroupId::DIRECTORY, &mut machine, limit)?;
        let directory = directory.borrow().clone();
        let directory_records = machine.snapshot().collect();
        let env = env.clone();
        Ok(Self { env, limit, nodes, choice, directory, directory_records, directory_summary, _copies: copies })
    }

    /// Returns the node that can become the new cluster.
    ///
    /// # Panics
    /// If no directory was given.
    pub fn node_id(&self) -> NodeId {
        self.nodes[0].id()
    }

    /// The cluster's directory.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Returns the surviving replicas of the directory.
    pub fn directory_summary(&self) -> &ReplicaSummary {
        &self.directory_summary
    }

    /// All shards of the cluster.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.directory.cluster.as_ref().map_or(0, |cluster| cluster.shards)).map(ShardId)
    }

    /// Restores a shard's state machine from its most recent replica. The machine is unchanged if there is no replica.
    ///
    /// # Errors
    /// See [`OfflineError`].
    pub fn restore(&self, shard: ShardId, machine: &mut dyn Machine) -> Result<ReplicaSummary, OfflineError> {
        restore(&self.nodes, &self.choice, shard.group(), machine, self.limit)
    }

    /// Compares a shard's best true replica with its best old copy. If the old copy has client writes that the true
    /// replica lacks, returns what only the true replica has and what only the old copy has.
    ///
    /// # Errors
    /// See [`OfflineError`].
    pub fn fork(
        &self,
        shard: ShardId,
        describe: fn(&[u8]) -> CommandInfo,
    ) -> Result<Option<[OwnWrites; 2]>, OfflineError> {
        let best = |prefers_old_copies| {
            Choice { old_copies: self.choice.old_copies.clone(), prefers_old_copies }.best(&self.nodes, shard.group())
        };
        let (Some((_, original)), Some((_, copy))) = (best(false)?, best(true)?) else { return Ok(None) };
        if original.id() == copy.id() {
            return Ok(None);
        }
        let read =
            |node: &StoppedNode| Commands::read(node, shard.group(), describe).map_err(OfflineError::at(node.dir()));
        let original = read(original)?;
        let copy = read(copy)?;
        Ok(Some([original.missing_in(&copy), copy.missing_in(&original)]).filter(|[_, copy]| copy.entries > 0))
    }
}

/// Removes duplicates. A shell pattern for the other directories may also match the first one.
fn distinct(dirs: &[PathBuf]) -> Vec<PathBuf> {
    let mut seen = BTreeSet::new();
    let is_new = |dir: &&PathBuf| seen.insert(dir.canonicalize().unwrap_or_else(|_| dir.to_path_buf()));
    dirs.iter().filter(is_new).cloned().collect()
}

/// Returns the nodes whose data is an old copy, judged by the start marks that the other nodes have recorded.
fn old_copies(records: &BTreeMap<NodeId, MarkRecord>) -> BTreeSet<NodeId> {
    let is_old = |node: NodeId, marks: &[StartMark]| {
        let mut known = records.values().filter_map(|record| record.others.get(&node));
        known.any(|known| is_old_copy(marks, known))
    };
    records.iter().filter(|(node, record)| is_old(**node, &record.marks)).map(|(node, _)| *node).collect()
}

/// Restores the machine from the best replica.
fn restore(
    nodes: &[StoppedNode],
    choice: &Choice,
    group: GroupId,
    machine: &mut dyn Machine,
    limit: ReplayLimit,
) -> Result<ReplicaSummary, OfflineError> {
    let mut summary = ReplicaSummary::default();
    for node in nodes {
        let Some(last) = node.last(group).map_err(OfflineError::at(node.dir()))? else { continue };
        summary.replicas.insert(node.id(), last.index);
        summary.old_copies.extend(choice.old_copies.get(&node.id()));
    }
    let Some((_, node)) = choice.best(nodes, group)? else { return Ok(summary) };
    let (committed, applied) = node.restore(group, machine, limit).map_err(OfflineError::at(node.dir()))?;
    summary.best = Some(node.id());
    summary.applied = applied.last.map(|id| id.index);
    summary.committed = committed;
    summary.voters = applied.membership.voter_ids().collect();
    summary.is_complete = is_complete(applied.membership.get_joint_config(), &summary);
    Ok(summary)
}

/// Returns whether the lost voters are too few to have committed anything among themselves.
///
/// During a membership change, the old set of voters decides. It must accept every entry, and the lost nodes may not
/// have learned of the change.
fn is_complete(voter_sets: &[BTreeSet<NodeId>], left: &ReplicaSummary) -> bool {
    voter_sets.first().is_some_and(|voters| {
        let lost = voters.iter().filter(|voter| left.has_lost(**voter)).count();
        2 * lost <= voters.len()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::NodeStart;

    #[test]
    fn a_directory_that_is_named_twice_is_read_once() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let missing = dir.path().join("missing");
        let dir = dir.path().to_owned();
        let named = [dir.clone(), dir.join("."), missing.clone(), dir.join("")];
        assert_eq!(distinct(&named), [dir, missing]);
    }

    #[test]
    fn an_old_copy_lacks_marks_that_another_node_knows() {
        let mark = |boot_id, number| StartMark { boot_id, nonce: boot_id, number };
        let record = |marks: &[StartMark], others: &[(NodeId, StartMark)]| {
            let start = |mark: &StartMark| NodeStart { marks: vec![*mark], ..NodeStart::default() };
            let others = others.iter().map(|(node, mark)| (*node, start(mark))).collect();
            MarkRecord { marks: marks.to_vec(), others, ..MarkRecord::default() }
        };
        // Node 3 has seen a later start of node 1. The copies know only older starts of all nodes.
        let old = [(2, mark(1, 4)), (3, mark(1, 4))];
        let records = BTreeMap::from([
            (1, record(&[mark(1, 5)], &old)),
            (2, record(&[mark(1, 4), mark(2, 6)], &[(1, mark(1, 5))])),
            (3, record(&[mark(1, 9)], &[(1, mark(2, 7)), (2, mark(2, 6))])),
        ]);
        assert_eq!(old_copies(&records), BTreeSet::from([1]));
        assert!(old_copies(&BTreeMap::from([(1, record(&[mark(1, 5)], &old))])).is_empty(), "nobody knows better");
    }

    /// The sets of voters, the surviving nodes, and whether these have every acknowledged entry.
    type Case<'a> = (&'a [&'a [NodeId]], &'a [NodeId], bool);

    #[test]
    fn nothing_is_missing_unless_a_majority_is_lost() {
        let left = |nodes: &[NodeId]| ReplicaSummary {
            replicas: nodes.iter().map(|node| (*node, 7)).collect(),
            ..ReplicaSummary::default()
        };
        let table: &[Case<'_>] = &[
            (&[&[1]], &[1], true),
            (&[&[1]], &[2], false),
            // Both had to accept everything.
            (&[&[1, 2]], &[2], true),
            (&[&[1, 2, 3]], &[3], false),
            (&[&[1, 2, 3]], &[1, 3], true),
            (&[&[1, 2, 3, 4]], &[1], false),
            (&[&[1, 2, 3, 4]], &[1, 4], true),
            // Nodes 1 and 2 may have elected a leader without knowing that node 3 was to be alone.
            (&[&[1, 2, 3], &[3]], &[3], false),
            (&[&[1, 2, 3], &[3]], &[1, 2], true),
            (&[&[3], &[1, 2, 3]], &[3], true),
            (&[&[1, 2, 3], &[1, 2, 4]], &[3], false),
            (&[], &[1], false),
        ];
        for (sets, nodes, expected) in table {
            let sets: Vec<BTreeSet<NodeId>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
            assert_eq!(is_complete(&sets, &left(nodes)), *expected, "{sets:?}, {nodes:?} left");
        }
        // Old copies of nodes 1 and 2 don't tell what the two accepted later.
        let voters = BTreeSet::from([1, 2, 3]);
        let left = ReplicaSummary { voters: voters.clone(), old_copies: [1, 2].into(), ..left(&[1, 2, 3]) };
        assert!(!is_complete(&[voters], &left));
        assert_eq!(left.may_have_more(), BTreeSet::from([1, 2]));
    }
}
