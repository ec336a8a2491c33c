//! Tells the nodes with a replica of a shard which tokens the others have issued, so that frequency caps hold across
//! nodes. A node without a replica issues no such tokens, so it gets none. The tokens of requests with a history are not
//! counted by any node.
//!
//! With its next call, a node tells the shard's leader which tokens it issued to which listeners. The leader passes
//! them on to the other replicas when they call. A token therefore counts on all of them after about a second. Until then,
//! nodes that serve the same listener at the same time may each issue tokens up to the cap. Once a token has an
//! outcome, the book counts it.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use andante_actor::cell::IssuedToken;
use andante_cluster::{NodeId, ShardId};
use parking_lot::Mutex;

use super::Exchange;
use crate::{peer::v1, topology::Topology};

/// Tokens in one message; the others wait for the next one.
const TOKENS_MAX: usize = 16_384;
/// Tokens that a leader keeps for others. A node that missed more, because it was cut off, counts them by their
/// outcomes.
const KEPT_MAX: usize = 65_536;
/// After a call with such tokens, a node expects more of them from the same leader for this long.
const EXPECTED_FOR_MS: u64 = 10_000;
/// The low bits of a position count tokens. The high bits hold the boot id, so positions grow across restarts.
const POSITIONS_BITS: u32 = 40;

/// The tokens that this node passes on as a leader, and how far it has read those of other leaders.
pub(super) struct Listeners {
    kept: Mutex<Kept>,
    /// The latest position that this node has received from each leader.
    known: Mutex<BTreeMap<NodeId, u64>>,
    /// The monotonic time of the latest call to each leader that has sent or brought tokens.
    shared_ms: Mutex<BTreeMap<NodeId, u64>>,
}

/// The latest tokens, each with the node that issued it.
struct Kept {
    tokens: VecDeque<(NodeId, IssuedToken)>,
    /// Position of the first one.
    first: u64,
}

impl Listeners {
    /// For this start of the node.
    pub(super) fn new(boot_id: u64) -> Self {
        let kept = Kept { tokens: VecDeque::new(), first: boot_id << POSITIONS_BITS };
        Self { kept: Mutex::new(kept), known: Mutex::default(), shared_ms: Mutex::default() }
    }

    /// Records that a call to this leader has sent or brought tokens.
    pub(super) fn note_shared(&self, leader: NodeId, monotonic_ms: u64) {
        self.shared_ms.lock().insert(leader, monotonic_ms);
    }

    /// Whether this node should call a leader often, because nodes have lately issued tokens that it must count.
    pub(super) fn expects_more(&self, leader: NodeId, monotonic_ms: u64) -> bool {
        self.shared_ms.lock().get(&leader).is_some_and(|shared_ms| monotonic_ms < shared_ms + EXPECTED_FOR_MS)
    }

    /// Keeps the tokens that a node has issued, for all other nodes.
    fn keep(&self, node: NodeId, tokens: Vec<IssuedToken>) {
        let mut kept = self.kept.lock();
        kept.tokens.extend(tokens.into_iter().map(|token| (node, token)));
        let forgotten = kept.tokens.len().saturating_sub(KEPT_MAX);
        kept.tokens.drain(..forgotten);
        kept.first += forgotten as u64;
    }

    /// The tokens from `position` on that `node` counts and has not issued itself, and the position after them. An unknown
    /// position dates from an earlier start of this node, and reading then starts at the oldest token.
    fn since(&self, position: u64, node: NodeId, counts: impl Fn(&IssuedToken) -> bool) -> (Vec<IssuedToken>, u64) {
        let kept = self.kept.lock();
        let first = kept.first;
        let end = kept.first + kept.tokens.len() as u64;
        let from = if (first..=end).contains(&position) { position } else { first };
        let until = end.min(from + TOKENS_MAX as u64);
        let news = kept.tokens.range((from - first) as usize..(until - first) as usize);
        (news.filter(|(of, token)| *of != node && counts(token)).map(|(_, token)| *token).collect(), until)
    }

    /// The position up to which this node has read a leader's tokens.
    pub(super) fn known(&self, leader: NodeId) -> u64 {
        self.known.lock().get(&leader).copied().unwrap_or_default()
    }

    /// Reads all leaders' tokens again from the start, because a new local replica needs them.
    fn learn_anew(&self) {
        self.known.lock().clear();
    }
}

impl Exchange {
    /// Keeps the tokens that were issued for the shards that this node leads. If the node is `alone` in its cluster, it
    /// drops them.
    pub(super) fn keep_issued(&self, alone: bool) {
        for shard in self.topology.shards.iter().filter(|shard| shard.local.hosts_actors() || alone) {
            let tokens = shard.local.take_issued();
            if !alone {
                self.listeners.keep(self.topology.me, tokens);
            }
        }
    }

    /// Records whether a shard's cells can enforce frequency caps. They can while a local replica is in sync.
    pub fn set_knows_listeners(&self, shard: ShardId, knows: bool) {
        if knows {
            self.listeners.learn_anew();
        }
        self.topology.local(shard).set_knows_listeners(knows);
    }

    /// Removes and returns the tokens that these shards' cells have issued, for their leader.
    pub(super) fn take_issued(&self, shards: &[ShardId]) -> Vec<v1::HandedOut> {
        let tokens = shards.iter().flat_map(|shard| self.topology.local(*shard).take_issued());
        let mut tokens: Vec<_> = tokens.map(to_wire).collect();
        self.put_back_issued(tokens.split_off(tokens.len().min(TOKENS_MAX)));
        tokens
    }

    /// Queues tokens again that were not sent.
    pub(super) fn put_back_issued(&self, tokens: Vec<v1::HandedOut>) {
        for token in tokens {
            self.topology.local(self.topology.host.shard_of(token.campaign)).queue_issued(from_wire(token));
        }
    }

    /// Those of these shards whose tokens this node cannot count.
    pub(super) fn uncounted(&self, shards: &[ShardId]) -> Vec<u32> {
        shards.iter().filter(|shard| !self.topology.host.has_replica(**shard)).map(|shard| shard.0).collect()
    }

    /// Counts and keeps the tokens that `node` has issued. Returns those of the other nodes from `position` on, except in
    /// its `uncounted` shards, and the position after them.
    pub(super) fn share_listeners(
        &self,
        node: NodeId,
        tokens: Vec<v1::HandedOut>,
        position: u64,
        uncounted: &[u32],
    ) -> (Vec<v1::HandedOut>, u64) {
        let tokens: Vec<IssuedToken> = tokens.into_iter().take(TOKENS_MAX).map(from_wire).collect();
        count_listeners(&self.topology, &tokens);
        self.listeners.keep(node, tokens);
        let counts = |token: &IssuedToken| !uncounted.contains(&self.topology.host.shard_of(token.campaign).0);
        let (news, position) = self.listeners.since(position, node, counts);
        (news.into_iter().map(to_wire).collect(), position)
    }

    /// Counts the tokens that a leader has sent for this range of positions.
    pub(super) fn learn_listeners(&self, leader: NodeId, tokens: Vec<v1::HandedOut>, positions: Range<u64>) {
        count_listeners(&self.topology, &tokens.into_iter().map(from_wire).collect::<Vec<_>>());
        let mut known = self.listeners.known.lock();
        // Keep the position if it was reset during the call.
        if known.get(&leader).copied().unwrap_or_default() == positions.start {
            known.insert(leader, positions.end);
        }
    }
}

/// Counts other nodes' tokens for the frequency caps. This needs a local replica, because the cell must see their
/// outcomes too.
pub(crate) fn count_listeners(topology: &Topology, tokens: &[IssuedToken]) {
    for IssuedToken { campaign, incarnation, number, sequence, listener, at_ms } in tokens {
        let Some(shard) = topology.shards.get(topology.host.shard_of(*campaign)) else { continue };
        let Some(cell) = shard.cell(*campaign).filter(|cell| cell.incarnation == *incarnation) else { continue };
        // The book's lock keeps an outcome from being applied in between.
        let book = shard.book();
        if book.campaign(*campaign).is_some_and(|campaign| campaign.awaits_outcome(*number, *sequence)) {
            cell.frequency_cap().issued_elsewhere(*listener, (*number, *sequence), *at_ms);
        }
    }
}

fn to_wire(token: IssuedToken) -> v1::HandedOut {
    let IssuedToken { campaign, incarnation, number, sequence, listener, at_ms } = token;
    v1::HandedOut { campaign, incarnation, number, sequence, listener, at_ms }
}

fn from_wire(token: v1::HandedOut) -> IssuedToken {
    let v1::HandedOut { campaign, incarnation, number, sequence, listener, at_ms } = token;
    IssuedToken { campaign, incarnation, number, sequence, listener, at_ms }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(sequence: u32) -> IssuedToken {
        IssuedToken { campaign: 1, incarnation: 1, number: 1, sequence, listener: 7, at_ms: 5 }
    }

    fn all(_: &IssuedToken) -> bool {
        true
    }

    fn sequences(tokens: &[IssuedToken]) -> Vec<u32> {
        tokens.iter().map(|token| token.sequence).collect()
    }

    #[test]
    fn each_node_gets_the_tokens_of_all_others_once() {
        let listeners = Listeners::new(3);
        listeners.keep(1, vec![token(0), token(1)]);
        listeners.keep(2, vec![token(2)]);
        let (news, position) = listeners.since(0, 2, all);
        assert_eq!(sequences(&news), [0, 1]);
        assert_eq!(listeners.since(position, 2, all), (Vec::new(), position));
        listeners.keep(1, vec![token(3)]);
        assert_eq!(sequences(&listeners.since(position, 2, all).0), [3]);
        assert_eq!(sequences(&listeners.since(position, 3, all).0), [3]);
        let after_a_restart = Listeners::new(4);
        after_a_restart.keep(1, vec![token(4)]);
        assert_eq!(sequences(&after_a_restart.since(position, 2, all).0), [4]);
    }

    #[test]
    fn a_node_skips_the_tokens_that_it_does_not_count_and_can_read_them_later() {
        let listeners = Listeners::new(3);
        listeners.keep(1, vec![token(0), IssuedToken { campaign: 2, ..token(1) }, token(2)]);
        let (news, position) = listeners.since(0, 2, |token| token.campaign == 2);
        assert_eq!(sequences(&news), [1]);
        assert_eq!(listeners.since(position, 2, all), (Vec::new(), position));
        assert_eq!(sequences(&listeners.since(0, 2, all).0), [0, 1, 2]);
    }

    #[test]
    fn what_is_kept_and_sent_is_bounded() {
        let listeners = Listeners::new(1);
        let count = KEPT_MAX as u32 + 10;
        listeners.keep(1, (0..count).map(token).collect());
        let mut position = 0;
        let mut got = Vec::new();
        loop {
            let (news, next) = listeners.since(position, 2, all);
            if news.is_empty() {
                break;
            }
            assert!(news.len() <= TOKENS_MAX);
            got.extend(sequences(&news));
            position = next;
        }
        assert_eq!(got, (10..count).collect::<Vec<_>>());
    }
}
