//! A node's table of all shards and their leaders. It is read without locks.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use andante_actor::shard::Shard;
use andante_cluster::{NodeId, ShardId, directory::MAX_SHARDS, host::Leadership};

/// Words of a set of shards.
pub(crate) const SET_WORDS: usize = MAX_SHARDS as usize / 64;

/// All shards of the cluster, by id.
pub struct Shards {
    slots: Box<[Slot]>,
}

struct Slot {
    shard: Arc<Shard>,
    /// The leader; 0: none is known.
    leader: AtomicU64,
    /// The latest known leader; 0: none was.
    last_leader: AtomicU64,
}

/// Where a shard is scored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// On this node.
    Local,
    /// On another node.
    Remote(NodeId),
    /// No leader is known.
    NoLeader,
}

fn known(node: &AtomicU64) -> Option<NodeId> {
    Some(node.load(Ordering::Acquire)).filter(|node| *node != 0)
}

/// The cells of this node are preferred to a remote leader.
fn route(scores_locally: bool, leader: Option<NodeId>, me: NodeId) -> Route {
    match leader {
        _ if scores_locally => Route::Local,
        Some(node) if node != me => Route::Remote(node),
        _ => Route::NoLeader,
    }
}

impl Shards {
    /// From all shards in the order of their ids.
    pub(crate) fn new(shards: Vec<Arc<Shard>>) -> Self {
        let slot = |shard| {
            let [leader, last_leader] = [0; 2].map(AtomicU64::new);
            Slot { shard, leader, last_leader }
        };
        Self { slots: shards.into_iter().map(slot).collect() }
    }

    /// Number of shards.
    pub fn count(&self) -> usize {
        self.slots.len()
    }

    /// The shards on this node, empty where it has no replica.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Shard>> {
        self.slots.iter().map(|slot| &slot.shard)
    }

    /// A shard on this node; `None` if the id is unknown.
    pub fn get(&self, shard: ShardId) -> Option<&Arc<Shard>> {
        Some(&self.slot(shard)?.shard)
    }

    /// Sets the leader.
    pub(crate) fn set_leader(&self, shard: ShardId, me: NodeId, leadership: Leadership) {
        let leader = match leadership {
            Leadership::Leader { .. } => me,
            Leadership::Follower { leader } => leader.unwrap_or(0),
        };
        if let Some(slot) = self.slot(shard) {
            slot.leader.store(leader, Ordering::Release);
            if leader != 0 {
                slot.last_leader.store(leader, Ordering::Release);
            }
        }
    }

    /// The leader, if one is known.
    pub fn leader(&self, shard: ShardId) -> Option<NodeId> {
        known(&self.slot(shard)?.leader)
    }

    /// The latest known leader.
    pub(crate) fn last_leader(&self, shard: ShardId) -> Option<NodeId> {
        known(&self.slot(shard)?.last_leader)
    }

    /// Where a shard is scored at this monotonic time. It is scored here if this node leads it or recently got an
    /// answer from its leader.
    pub fn route(&self, shard: ShardId, me: NodeId, now_ms: u64) -> Route {
        let follows = |slot: &Slot| slot.shard.local.may_issue(now_ms);
        let follows = || self.slot(shard).is_some_and(follows);
        route(self.scores(shard, now_ms) || follows(), self.leader(shard), me)
    }

    /// Whether this node runs the shard's actors and has not been without a quorum for long.
    pub(crate) fn scores(&self, shard: ShardId, now_ms: u64) -> bool {
        self.slot(shard).is_some_and(|slot| slot.shard.hosts_actors() && slot.shard.local.may_issue(now_ms))
    }

    fn slot(&self, shard: ShardId) -> Option<&Slot> {
        self.slots.get(shard.0 as usize)
    }
}

/// A set of shards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ShardSet([u64; SET_WORDS]);

impl ShardSet {
    /// From its words.
    pub(crate) fn from_words(words: [u64; SET_WORDS]) -> Self {
        Self(words)
    }

    /// Whether a shard is in it.
    pub(crate) fn has(&self, shard: ShardId) -> bool {
        self.0.get(shard.0 as usize / 64).is_some_and(|word| word & (1 << (shard.0 % 64)) != 0)
    }

    /// Adds a shard; ignores ids beyond [`MAX_SHARDS`].
    pub(crate) fn put(&mut self, shard: ShardId) {
        if let Some(word) = self.0.get_mut(shard.0 as usize / 64) {
            *word |= 1 << (shard.0 % 64);
        }
    }

    /// Number of shards in it.
    pub(crate) fn len(&self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }

    /// Whether no shard is in it.
    pub(crate) fn is_empty(&self) -> bool {
        self.0 == [0; SET_WORDS]
    }

    /// All of them, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = ShardId> + '_ {
        // Each request reads the stale shards, of which there are usually none.
        let end = if self.is_empty() { 0 } else { MAX_SHARDS };
        (0..end).map(ShardId).filter(|shard| self.has(*shard))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_what_was_put_in_and_nothing_else() {
        let mut set = ShardSet::default();
        assert!(set.is_empty());
        [255, 0, 64, 63, 64, 256, 9_999].map(ShardId).into_iter().for_each(|shard| set.put(shard));
        assert_eq!(set.iter().map(|shard| shard.0).collect::<Vec<_>>(), [0, 63, 64, 255]);
        assert_eq!(
            (set.len(), set.has(ShardId(63)), set.has(ShardId(62)), set.has(ShardId(256))),
            (4, true, false, false)
        );
    }

    #[test]
    fn shards_are_scored_locally_if_possible_and_else_by_their_leader() {
        for (scores_locally, leader, expected) in [
            (true, Some(1), Route::Local),
            (true, None, Route::Local),
            (true, Some(2), Route::Local),
            (false, Some(2), Route::Remote(2)),
            (false, None, Route::NoLeader),
            // This node leads, but its cells do not issue tokens yet.
            (false, Some(1), Route::NoLeader),
        ] {
            assert_eq!(route(scores_locally, leader, 1), expected, "{scores_locally} {leader:?}");
        }
    }
}
