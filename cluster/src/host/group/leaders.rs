//! The leaders of all groups, with or without a replica on this node.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use tokio::{sync::watch, time::Instant};

use super::Leadership;
use crate::{GroupId, NodeId, placement::leaders::SLOW_ELECTION};

/// What this node knows about the leader of one group.
#[derive(Debug, Default)]
struct Known {
    /// Leadership and term according to the replica here; `None`: there is none.
    local: Option<(u64, Leadership)>,
    /// The node that last reported that it leads, and its term.
    reported: Option<(u64, NodeId)>,
    /// Since when it has no leader, if it had one before.
    leaderless_since: Option<Instant>,
}

struct Entry {
    known: Mutex<Known>,
    published: watch::Sender<Leadership>,
}

/// The leaders of all groups, from the replicas here and from the reports of the peers. The higher term wins.
pub(crate) struct LeaderTable {
    me: NodeId,
    entries: Vec<Entry>,
    /// Nodes without a connection: their groups have no leader that this node can reach.
    down: RwLock<BTreeSet<NodeId>>,
    /// When each node last connected or disconnected; nodes that never did are missing.
    changed_at: RwLock<BTreeMap<NodeId, Instant>>,
    /// When this node first saw each node in the directory.
    listed_at: RwLock<BTreeMap<NodeId, Instant>>,
    /// Nodes that are about to stop.
    leaving: RwLock<BTreeSet<NodeId>>,
    /// Nodes whose disks are nearly full.
    full: RwLock<BTreeSet<NodeId>>,
    /// When a slow election last ended.
    slow_election: RwLock<Option<Instant>>,
    led_changes: watch::Sender<u64>,
}

/// Whether a group has a leader that is known.
fn is_led(leadership: &Leadership) -> bool {
    !matches!(leadership, Leadership::Follower { leader: None })
}

/// The leadership that follows from all sources.
fn conclude(known: &Known, me: NodeId, down: &BTreeSet<NodeId>) -> Leadership {
    let (term, leader) = match known.local {
        Some((_, leads @ Leadership::Leader { .. })) => return leads,
        Some((term, Leadership::Follower { leader })) => (term, leader),
        None => (0, None),
    };
    let leader = match known.reported {
        Some((reported_term, node)) if reported_term > term || (reported_term == term && leader.is_none()) => {
            Some(node)
        }
        _ => leader,
    };
    // Whether this node leads is decided by its own replica, never by a report.
    Leadership::Follower { leader: leader.filter(|node| *node != me && !down.contains(node)) }
}

/// Adds a node to a set or removes it. Takes the write lock only for a change, which is rare.
fn set_member(set: &RwLock<BTreeSet<NodeId>>, node: NodeId, is_member: bool) {
    if set.read().contains(&node) != is_member {
        let mut set = set.write();
        if is_member {
            set.insert(node)
        } else {
            set.remove(&node)
        };
    }
}

impl LeaderTable {
    /// A table of the directory and `shards` shards.
    pub(crate) fn new(me: NodeId, shards: u32) -> Self {
        let entry =
            || Entry { known: Mutex::default(), published: watch::Sender::new(Leadership::Follower { leader: None }) };
        Self {
            me,
            entries: (0..=shards).map(|_| entry()).collect(),
            down: RwLock::default(),
            changed_at: RwLock::default(),
            listed_at: RwLock::default(),
            leaving: RwLock::default(),
            full: RwLock::default(),
            slow_election: RwLock::default(),
            led_changes: watch::Sender::new(0),
        }
    }

    /// The leadership of a group; `None`: there is no such group.
    pub(crate) fn watch(&self, group: GroupId) -> Option<watch::Receiver<Leadership>> {
        Some(self.entry(group)?.published.subscribe())
    }

    fn entry(&self, group: GroupId) -> Option<&Entry> {
        self.entries.get(group.0 as usize)
    }

    fn update(&self, entry: &Entry, change: impl FnOnce(&mut Known)) {
        let down = self.down.read();
        // Published under the lock, so that updates are published in order.
        let mut known = entry.known.lock();
        change(&mut known);
        let now = conclude(&known, self.me, &down);
        let was_led = is_led(&entry.published.borrow());
        if was_led && !is_led(&now) {
            known.leaderless_since = Some(Instant::now());
        } else if is_led(&now)
            && let Some(since) = known.leaderless_since.take()
            && since.elapsed() >= SLOW_ELECTION
        {
            *self.slow_election.write() = Some(Instant::now());
        }
        let led = |leadership: &Leadership| matches!(leadership, Leadership::Leader { .. });
        let mut led_changed = false;
        entry.published.send_if_modified(|before| {
            led_changed = before != &now && (led(before) || led(&now));
            std::mem::replace(before, now) != now
        });
        if led_changed {
            self.led_changes.send_modify(|count| *count += 1);
        }
    }

    /// Sets the term and leadership according to the replica here; `None`: the replica was removed.
    pub(crate) fn set_local(&self, group: GroupId, local: Option<(u64, Leadership)>) {
        if let Some(entry) = self.entry(group) {
            self.update(entry, |known| known.local = local);
        }
    }

    /// A node reports that it leads exactly these groups.
    pub(crate) fn set_reported(&self, from: NodeId, groups: &[(GroupId, u64)]) {
        let led: BTreeMap<GroupId, u64> = groups.iter().copied().collect();
        for (group, entry) in (0..).map(GroupId).zip(&self.entries) {
            self.update(entry, |known| match (led.get(&group), known.reported) {
                (Some(term), reported) if reported.is_none_or(|(before, _)| before <= *term) => {
                    known.reported = Some((*term, from));
                }
                (None, Some((_, node))) if node == from => known.reported = None,
                _ => {}
            });
        }
    }

    /// The connection to a node was opened or closed.
    pub(crate) fn set_reachable(&self, node: NodeId, reachable: bool) {
        let changed = {
            let mut down = self.down.write();
            let mut changed_at = self.changed_at.write();
            let changed = if reachable { down.remove(&node) } else { down.insert(node) };
            // The first connection changes nothing in `down`.
            if changed || !changed_at.contains_key(&node) {
                changed_at.insert(node, Instant::now());
            }
            changed
        };
        if changed {
            self.entries.iter().for_each(|entry| self.update(entry, |_| {}));
        }
    }

    /// Whether a node is connected, and for how long it has been connected or disconnected. `None`: it never was
    /// connected, or is this node.
    pub(crate) fn reachable(&self, node: NodeId) -> Option<(bool, Duration)> {
        // Both locks at once: state and time must belong together.
        let down = self.down.read();
        let changed_at = self.changed_at.read();
        changed_at.get(&node).map(|at| (!down.contains(&node), at.elapsed()))
    }

    /// The directory lists these nodes.
    pub(crate) fn set_listed(&self, nodes: impl Iterator<Item = NodeId>) {
        let mut listed_at = self.listed_at.write();
        let now = Instant::now();
        *listed_at = nodes.map(|node| (node, listed_at.get(&node).copied().unwrap_or(now))).collect();
    }

    /// Drops what is known about the nodes that were removed from the cluster.
    pub(crate) fn forget(&self, is_removed: impl Fn(NodeId) -> bool) {
        for nodes in [&self.down, &self.leaving, &self.full] {
            nodes.write().retain(|node| !is_removed(*node));
        }
        self.changed_at.write().retain(|node, _| !is_removed(*node));
    }

    /// How long a node has been disconnected (one that never was connected: since the directory lists it). `None`: it
    /// is connected.
    pub(crate) fn away(&self, node: NodeId) -> Option<Duration> {
        match self.reachable(node) {
            Some((true, _)) => None,
            Some((false, since)) => Some(since),
            None => Some(self.listed_at.read().get(&node).map_or(Duration::ZERO, Instant::elapsed)),
        }
    }

    /// A node is about to stop, so that it must not become a leader; or it has started again.
    pub(crate) fn set_leaving(&self, node: NodeId, leaving: bool) {
        set_member(&self.leaving, node, leaving);
    }

    /// Whether a node is about to stop.
    pub(crate) fn is_leaving(&self, node: NodeId) -> bool {
        self.leaving.read().contains(&node)
    }

    /// A node's disk is nearly full, or not any more.
    pub(crate) fn set_full(&self, node: NodeId, full: bool) {
        set_member(&self.full, node, full);
    }

    /// The nodes whose disks are nearly full.
    pub(crate) fn full(&self) -> BTreeSet<NodeId> {
        self.full.read().clone()
    }

    /// When an election was last slow; now, if a group has been without a leader for too long although it has a quorum.
    pub(crate) fn slow_election(&self, has_quorum: impl Fn(GroupId) -> bool) -> Option<Instant> {
        let is_slow = |entry: &Entry| {
            let since = entry.known.lock().leaderless_since;
            since.is_some_and(|since| since.elapsed() >= SLOW_ELECTION)
        };
        let mut groups = (0..).map(GroupId).zip(&self.entries);
        if groups.any(|(group, entry)| is_slow(entry) && has_quorum(group)) {
            return Some(Instant::now());
        }
        *self.slow_election.read()
    }

    /// The groups that this node leads, and their terms.
    pub(crate) fn led(&self) -> Vec<(GroupId, u64)> {
        let led = (0..).map(GroupId).zip(&self.entries).filter_map(|(group, entry)| match *entry.published.borrow() {
            Leadership::Leader { term } => Some((group, term)),
            Leadership::Follower { .. } => None,
        });
        led.collect()
    }

    /// Changes whenever this node starts or stops leading a group.
    pub(crate) fn led_changes(&self) -> watch::Receiver<u64> {
        self.led_changes.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const G: GroupId = GroupId(2);

    fn follows(leader: Option<NodeId>) -> Leadership {
        Leadership::Follower { leader }
    }

    #[test]
    fn the_higher_term_wins_and_only_the_replica_here_says_that_this_node_leads() {
        let table = LeaderTable::new(1, 4);
        let seen = table.watch(G).expect("a group");
        assert!(table.watch(GroupId(5)).is_none());
        table.set_reported(2, &[(G, 7)]);
        assert_eq!(*seen.borrow(), follows(Some(2)), "without a replica here the report counts");
        table.set_reported(3, &[(G, 6)]);
        assert_eq!(*seen.borrow(), follows(Some(2)), "an older term");
        table.set_local(G, Some((8, follows(None))));
        assert_eq!(*seen.borrow(), follows(None), "a newer term without a leader yet");
        table.set_reported(3, &[(G, 8)]);
        assert_eq!(*seen.borrow(), follows(Some(3)));
        table.set_local(G, Some((9, Leadership::Leader { term: 9 })));
        assert_eq!(*seen.borrow(), Leadership::Leader { term: 9 });
        assert_eq!(table.led(), [(G, 9)]);
        table.set_reported(2, &[(G, 10)]);
        assert_eq!(*seen.borrow(), Leadership::Leader { term: 9 }, "its own replica decides");
        table.set_local(G, Some((9, follows(None))));
        assert_eq!(*seen.borrow(), follows(Some(2)));
    }

    #[test]
    fn a_node_that_leads_no_more_or_is_gone_is_no_leader() {
        let table = LeaderTable::new(1, 4);
        let seen = table.watch(G).expect("a group");
        table.set_reported(2, &[(G, 7)]);
        table.set_reported(3, &[]);
        assert_eq!(*seen.borrow(), follows(Some(2)), "a report of another node changes nothing");
        table.set_reachable(2, false);
        assert_eq!(*seen.borrow(), follows(None));
        table.set_reachable(2, true);
        assert_eq!(*seen.borrow(), follows(Some(2)));
        table.set_reported(2, &[]);
        assert_eq!(*seen.borrow(), follows(None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_away_since_it_disconnected_and_not_since_it_connected() {
        let table = LeaderTable::new(1, 4);
        let hour = Duration::from_secs(3_600);
        assert_eq!(table.reachable(2), None);
        table.set_reachable(2, true);
        tokio::time::advance(hour).await;
        assert_eq!(table.reachable(2), Some((true, hour)));
        table.set_reachable(2, false);
        assert_eq!(table.reachable(2), Some((false, Duration::ZERO)));
        tokio::time::advance(hour).await;
        table.set_reachable(2, false);
        assert_eq!((table.reachable(2), table.away(2)), (Some((false, hour)), Some(hour)), "reported twice");
        table.set_reachable(2, true);
        assert_eq!(table.away(2), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_never_connected_is_away_since_the_directory_lists_it() {
        let table = LeaderTable::new(1, 4);
        let hour = Duration::from_secs(3_600);
        table.set_listed([1, 2].into_iter());
        tokio::time::advance(hour).await;
        table.set_listed([1, 2, 3].into_iter());
        assert_eq!([2, 3, 4].map(|node| table.away(node)), [Some(hour), Some(Duration::ZERO), Some(Duration::ZERO)]);
        table.set_listed([1, 3].into_iter());
        assert_eq!(table.away(2), Some(Duration::ZERO), "it was forgotten");
    }
    #[tokio::test(start_paused = true)]
    async fn a_group_that_is_long_without_a_leader_has_a_slow_election() {
        let table = LeaderTable::new(1, 4);
        let slow = |has_quorum: bool| table.slow_election(|_| has_quorum);
        tokio::time::advance(2 * SLOW_ELECTION).await;
        assert_eq!(slow(true), None, "it has not had a leader yet");
        table.set_reported(2, &[(G, 7)]);
        table.set_reported(2, &[]);
        tokio::time::advance(SLOW_ELECTION / 2).await;
        table.set_reported(3, &[(G, 8)]);
        table.set_reported(3, &[]);
        assert_eq!(slow(true), None, "the next leader came soon");
        tokio::time::advance(SLOW_ELECTION).await;
        assert_eq!([true, false].map(slow), [Some(Instant::now()), None], "without a quorum there is no election");
        table.set_reported(2, &[(G, 9)]);
        let ended = Instant::now();
        tokio::time::advance(SLOW_ELECTION).await;
        assert_eq!(slow(true), Some(ended));
    }
}
