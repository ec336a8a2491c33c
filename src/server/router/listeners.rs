//! Frequency caps on many nodes: each learns what the others have handed out.
//!
//! With its next exchange a node tells the leader of a campaign's shard which tokens it handed out to whom. The leader passes
//! that on to all others when they call. So a token counts everywhere after about a second; until then, nodes that serve one
//! listener at the same moment may each hand out up to the cap. Outcomes come with the log, from then on the book counts.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use andante_cluster::{NodeId, ShardId};
use parking_lot::Mutex;

use super::Router;
use crate::{actor::side::HandedOut, peer::v1};

/// Tokens in one message; the others wait for the next one.
const TOKENS_MAX: usize = 16_384;
/// Tokens that a leader keeps for others. A node that missed more, because it was cut off, counts them by their outcomes.
const KEPT_MAX: usize = 65_536;
/// Positions of one start of a node; the next start counts from a higher one.
const POSITIONS_BITS: u32 = 40;

/// What this node passes on, and what it knows from others.
pub(super) struct Listeners {
    kept: Mutex<Kept>,
    /// The latest position that each leader has told.
    known: Mutex<BTreeMap<NodeId, u64>>,
}

/// The latest tokens, with the nodes that told them.
struct Kept {
    tokens: VecDeque<(NodeId, HandedOut)>,
    /// Position of the first one.
    first: u64,
}

impl Listeners {
    /// For this start of the node.
    pub(super) fn new(boot_id: u64) -> Self {
        let kept = Kept { tokens: VecDeque::new(), first: boot_id << POSITIONS_BITS };
        Self { kept: Mutex::new(kept), known: Mutex::default() }
    }

    /// Keeps tokens that a node handed out, for all others.
    fn keep(&self, node: NodeId, tokens: Vec<HandedOut>) {
        let mut kept = self.kept.lock();
        kept.tokens.extend(tokens.into_iter().map(|token| (node, token)));
        let forgotten = kept.tokens.len().saturating_sub(KEPT_MAX);
        kept.tokens.drain(..forgotten);
        kept.first += forgotten as u64;
    }

    /// The tokens of others from a position on, and the position behind them. An unknown position is that of an earlier
    /// start.
    fn since(&self, position: u64, node: NodeId) -> (Vec<HandedOut>, u64) {
        let kept = self.kept.lock();
        let (first, end) = (kept.first, kept.first + kept.tokens.len() as u64);
        let from = if (first..=end).contains(&position) { position } else { first };
        let until = end.min(from + TOKENS_MAX as u64);
        let news = kept.tokens.range((from - first) as usize..(until - first) as usize);
        (news.filter(|(of, _)| *of != node).map(|(_, token)| *token).collect(), until)
    }

    /// Up to where this node knows the tokens that a leader keeps.
    pub(super) fn known(&self, leader: NodeId) -> u64 {
        self.known.lock().get(&leader).copied().unwrap_or_default()
    }

    /// A replica on this node can count from now on: it learns all that the leaders keep.
    fn learn_anew(&self) {
        self.known.lock().clear();
    }
}

impl Router {
    /// Keeps for other nodes what the cells of the shards that this node leads have handed out. `alone`: there are none.
    pub(super) fn keep_handed_out(&self, alone: bool) {
        for shard in self.shards.iter().filter(|shard| shard.side.has_owners() || alone) {
            let tokens = shard.side.take_handed_out();
            if !alone {
                self.listeners.keep(self.me, tokens);
            }
        }
    }

    /// Whether the cells of a shard can count for frequency caps, because they follow a replica on this node.
    pub(super) fn set_knows_listeners(&self, shard: ShardId, knows: bool) {
        if knows {
            self.listeners.learn_anew();
        }
        self.side(shard).set_knows_listeners(knows);
    }

    /// What the cells of these shards have handed out since the last call: for the node that leads them.
    pub(super) fn take_handed_out(&self, shards: &[ShardId]) -> Vec<v1::HandedOut> {
        let tokens = shards.iter().flat_map(|shard| self.side(*shard).take_handed_out());
        let mut tokens: Vec<_> = tokens.map(to_wire).collect();
        self.put_back_handed_out(tokens.split_off(tokens.len().min(TOKENS_MAX)));
        tokens
    }

    /// Other nodes don't know of these tokens yet.
    pub(super) fn put_back_handed_out(&self, tokens: Vec<v1::HandedOut>) {
        for token in tokens {
            self.side(self.host.shard_of(token.campaign)).tell_handed_out(from_wire(token));
        }
    }

    /// Another node has told which tokens of this one's campaigns it handed out, and asks for those of others. Returns them,
    /// and the position behind them.
    pub(super) fn share_listeners(
        &self,
        node: NodeId,
        tokens: Vec<v1::HandedOut>,
        position: u64,
    ) -> (Vec<v1::HandedOut>, u64) {
        let tokens: Vec<HandedOut> = tokens.into_iter().take(TOKENS_MAX).map(from_wire).collect();
        self.count_listeners(&tokens);
        self.listeners.keep(node, tokens);
        let (news, position) = self.listeners.since(position, node);
        (news.into_iter().map(to_wire).collect(), position)
    }

    /// A leader has answered with what others handed out between two positions.
    pub(super) fn learn_listeners(&self, leader: NodeId, tokens: Vec<v1::HandedOut>, positions: Range<u64>) {
        self.count_listeners(&tokens.into_iter().map(from_wire).collect::<Vec<_>>());
        let mut known = self.listeners.known.lock();
        // Unless it has to learn all of it anew.
        if known.get(&leader).copied().unwrap_or_default() == positions.start {
            known.insert(leader, positions.end);
        }
    }

    /// Counts tokens of other nodes for the frequency caps, but only where this node has a replica: it must learn of their
    /// outcomes, too.
    fn count_listeners(&self, tokens: &[HandedOut]) {
        for HandedOut { campaign, incarnation, number, sequence, listener, at_ms } in tokens {
            let Some(shard) = self.shards.get(self.host.shard_of(*campaign)) else { continue };
            let Some(cell) = shard.cell(*campaign).filter(|cell| cell.incarnation == *incarnation) else { continue };
            // While the book is read, no outcome is applied.
            let book = shard.book();
            if book.campaign(*campaign).is_some_and(|campaign| campaign.awaits_outcome(*number, *sequence)) {
                cell.handed_out_elsewhere(*listener, (*number, *sequence), *at_ms);
            }
        }
    }
}

fn to_wire(token: HandedOut) -> v1::HandedOut {
    let HandedOut { campaign, incarnation, number, sequence, listener, at_ms } = token;
    v1::HandedOut { campaign, incarnation, number, sequence, listener, at_ms }
}

fn from_wire(token: v1::HandedOut) -> HandedOut {
    let v1::HandedOut { campaign, incarnation, number, sequence, listener, at_ms } = token;
    HandedOut { campaign, incarnation, number, sequence, listener, at_ms }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(sequence: u32) -> HandedOut {
        HandedOut { campaign: 1, incarnation: 1, number: 1, sequence, listener: 7, at_ms: 5 }
    }

    fn sequences(tokens: &[HandedOut]) -> Vec<u32> {
        tokens.iter().map(|token| token.sequence).collect()
    }

    #[test]
    fn each_node_gets_the_tokens_of_all_others_once() {
        let listeners = Listeners::new(3);
        listeners.keep(1, vec![token(0), token(1)]);
        listeners.keep(2, vec![token(2)]);
        let (news, position) = listeners.since(0, 2);
        assert_eq!(sequences(&news), [0, 1]);
        assert_eq!(listeners.since(position, 2), (Vec::new(), position));
        listeners.keep(1, vec![token(3)]);
        assert_eq!(sequences(&listeners.since(position, 2).0), [3]);
        assert_eq!(sequences(&listeners.since(position, 3).0), [3]);
        let after_a_restart = Listeners::new(4);
        after_a_restart.keep(1, vec![token(4)]);
        assert_eq!(sequences(&after_a_restart.since(position, 2).0), [4]);
    }

    #[test]
    fn what_is_kept_and_sent_is_bounded() {
        let listeners = Listeners::new(1);
        let count = KEPT_MAX as u32 + 10;
        listeners.keep(1, (0..count).map(token).collect());
        let (mut position, mut got) = (0, Vec::new());
        loop {
            let (news, next) = listeners.since(position, 2);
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
