//! What a node has learned about the network between itself and each peer.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::NodeId;

/// A link that breaks within this time of coming back may be losing its large packets.
const FLAPS_WITHIN: Duration = Duration::from_secs(30);
/// For this long after that, new connections to the peer use small packets.
const SMALL_PACKETS_FOR: Duration = Duration::from_secs(600);
/// For this long after a link has broken again, its peer counts as running unless its machine refuses a connection.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(5);

/// How a peer's machine reacted to an attempt to connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reaction {
    Accepted,
    /// It accepted the connection, but the handshake timed out. That is usual on an overloaded link.
    Stalled,
    Refused,
    Silent,
}

/// The connections to a peer that go through a third node.
struct Detour {
    via: NodeId,
    /// Cancelling it closes these connections.
    closed: CancellationToken,
}

#[derive(Default)]
struct Path {
    is_linked: bool,
    /// The peer is serve-only, so it is no part of any majority.
    is_serve_only: bool,
    /// The nodes that the peer reaches directly, according to its latest notice.
    reaches: BTreeSet<NodeId>,
    detour: Option<Detour>,
    /// The reaction to the latest direct attempt since the link was opened or broke.
    reaction: Option<Reaction>,
    /// Most nodes lost the peer while this node was still linked to them.
    is_missed_by_most: bool,
    /// When the link last broke, or came back after that.
    disturbed_at: Option<Instant>,
    flapped_at: Option<Instant>,
}

/// The paths to all peers.
#[derive(Default)]
pub(super) struct Paths(Mutex<BTreeMap<NodeId, Path>>);

impl Paths {
    /// Keeps a path for exactly these peers.
    pub(super) fn set_peers(&self, peers: impl Iterator<Item = NodeId>) {
        let mut paths = self.0.lock();
        let mut known = std::mem::take(&mut *paths);
        paths.extend(peers.map(|peer| (peer, known.remove(&peer).unwrap_or_default())));
    }

    /// Records which peers are serve-only.
    pub(super) fn set_serve_only(&self, is_serve_only: impl Fn(NodeId) -> bool) {
        self.0.lock().iter_mut().for_each(|(peer, path)| path.is_serve_only = is_serve_only(*peer));
    }

    /// The peers that are serve-only.
    pub(super) fn serve_only(&self) -> BTreeSet<NodeId> {
        self.peers_with(|path| path.is_serve_only)
    }

    fn change(&self, peer: NodeId, change: impl FnOnce(&mut Path)) {
        self.0.lock().get_mut(&peer).map(change);
    }

    /// Records that the link to a peer was opened or has broken.
    pub(super) fn set_linked(&self, peer: NodeId, is_linked: bool) {
        self.change(peer, |path| {
            (path.is_linked, path.reaction, path.is_missed_by_most) = (is_linked, None, false);
            let now = Instant::now();
            if is_linked {
                path.disturbed_at = path.disturbed_at.and(Some(now));
            } else {
                path.reaches.clear();
                if path.disturbed_at.replace(now).is_some_and(|before| now - before < FLAPS_WITHIN) {
                    path.flapped_at = Some(now);
                }
            }
        });
    }

    /// Records which nodes a linked peer reaches directly.
    pub(super) fn set_reaches(&self, peer: NodeId, reaches: BTreeSet<NodeId>) {
        let mut paths = self.0.lock();
        let Some(path) = paths.get_mut(&peer) else { return };
        path.reaches = reaches;
        if paths.values().all(|path| path.is_linked && !path.is_missed_by_most) {
            return;
        }
        let counted = || paths.values().filter(|path| !path.is_serve_only);
        let linked = || counted().filter(|path| path.is_linked);
        if 2 * (linked().count() + 1) > counted().count() + 1 {
            let reached: BTreeSet<NodeId> = linked().flat_map(|path| &path.reaches).copied().collect();
            for (node, path) in paths.iter_mut() {
                path.is_missed_by_most = !path.is_linked && !reached.contains(node);
            }
        }
    }

    /// Records how a peer's machine reacted to a direct attempt.
    pub(super) fn set_reaction(&self, peer: NodeId, reaction: Reaction) {
        self.change(peer, |path| {
            // A node that was down and does not answer yet is still starting.
            let is_starting = reaction == Reaction::Stalled && path.reaction == Some(Reaction::Refused);
            if !is_starting {
                path.reaction = Some(reaction);
            }
        });
    }

    /// The peers that may be running although this node has no link to them. Connections to them time out or their links
    /// keep breaking, and no other node has confirmed that they are down.
    pub(super) fn out_of_reach(&self) -> BTreeSet<NodeId> {
        let may_run = |path: &Path| match path.reaction {
            Some(Reaction::Silent | Reaction::Stalled) => true,
            Some(Reaction::Refused) => false,
            Some(Reaction::Accepted) | None => path.flapped_at.is_some_and(|at| at.elapsed() < RECONNECTS_WITHIN),
        };
        self.peers_with(|path| !path.is_linked && !path.is_missed_by_most && may_run(path))
    }

    /// The linked peers to which this node connects directly.
    pub(super) fn direct(&self) -> BTreeSet<NodeId> {
        self.peers_with(|path| path.is_linked && path.detour.is_none())
    }

    /// The peers to which this node connects through a third node.
    pub(super) fn detoured(&self) -> BTreeSet<NodeId> {
        self.peers_with(|path| path.detour.is_some())
    }

    /// The nodes that can pass a connection on to a peer.
    pub(super) fn relays(&self, peer: NodeId) -> BTreeSet<NodeId> {
        self.peers_with(|path| path.is_linked && path.detour.is_none() && path.reaches.contains(&peer))
    }

    fn peers_with(&self, is_so: impl Fn(&Path) -> bool) -> BTreeSet<NodeId> {
        self.0.lock().iter().filter(|(_, path)| is_so(path)).map(|(peer, _)| *peer).collect()
    }

    /// The node through which the connections to a peer go.
    pub(super) fn via(&self, peer: NodeId) -> Option<NodeId> {
        Some(self.0.lock().get(&peer)?.detour.as_ref()?.via)
    }

    /// Records that a connection to a peer goes through `via`. Returns the token that closes it when the direct path
    /// works again, or when `stopped` is cancelled.
    pub(super) fn begin_detour(&self, peer: NodeId, via: NodeId, stopped: &CancellationToken) -> CancellationToken {
        let mut paths = self.0.lock();
        let Some(path) = paths.get_mut(&peer) else { return stopped.child_token() };
        let detour = path.detour.get_or_insert_with(|| Detour { via, closed: stopped.child_token() });
        detour.via = via;
        detour.closed.child_token()
    }

    /// Closes the connections that go to a peer through a third node. Their users then connect directly.
    pub(super) fn end_detour(&self, peer: NodeId) {
        self.change(peer, |path| path.detour.take().into_iter().for_each(|detour| detour.closed.cancel()));
    }

    /// Whether new connections to a peer should use small packets.
    pub(super) fn needs_small_packets(&self, peer: NodeId) -> bool {
        let flapped_at = self.0.lock().get(&peer).and_then(|path| path.flapped_at);
        flapped_at.is_some_and(|at| at.elapsed() < SMALL_PACKETS_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The paths of node 1, which is linked to nodes 2 and 3.
    fn linked() -> Paths {
        let paths = Paths::default();
        paths.set_peers([2, 3].into_iter());
        for (peer, other) in [(2, 3), (3, 2)] {
            paths.set_linked(peer, true);
            paths.set_reaches(peer, [1, other].into());
        }
        paths
    }

    fn lose(paths: &Paths, peer: NodeId, is_silent: bool) {
        paths.set_linked(peer, false);
        paths.set_reaction(peer, if is_silent { Reaction::Silent } else { Reaction::Refused });
    }

    #[test]
    fn only_a_node_that_reaches_the_peer_is_a_relay() {
        let paths = linked();
        lose(&paths, 3, true);
        assert_eq!(paths.relays(3), [2].into());
        paths.set_reaches(2, [1].into());
        assert_eq!(paths.relays(3), [].into());
    }

    #[test]
    fn the_end_of_a_detour_closes_its_connections() {
        let paths = linked();
        let closed = paths.begin_detour(3, 2, &CancellationToken::new());
        assert_eq!((paths.via(3), paths.direct(), closed.is_cancelled()), (Some(2), [2].into(), false));
        paths.end_detour(3);
        assert_eq!((paths.via(3), paths.direct(), closed.is_cancelled()), (None, [2, 3].into(), true));
    }

    #[test]
    fn a_peer_is_out_of_reach_unless_it_refuses_connections_or_most_nodes_miss_it() {
        let cut_off = linked();
        lose(&cut_off, 2, true);
        lose(&cut_off, 3, true);
        assert_eq!(cut_off.out_of_reach(), [2, 3].into());

        let killed = linked();
        lose(&killed, 2, false);
        lose(&killed, 3, false);
        assert_eq!(killed.out_of_reach(), [].into());

        let one_after_the_other = linked();
        lose(&one_after_the_other, 3, true);
        one_after_the_other.set_reaches(2, [1].into());
        lose(&one_after_the_other, 2, true);
        assert_eq!(one_after_the_other.out_of_reach(), [2].into());
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_whose_link_keeps_breaking_is_out_of_reach_while_it_reconnects() {
        let paths = linked();
        for expected in [BTreeSet::new(), [2, 3].into()] {
            for peer in [2, 3] {
                paths.set_linked(peer, true);
                paths.set_linked(peer, false);
            }
            assert_eq!(paths.out_of_reach(), expected);
        }
        paths.set_reaction(2, Reaction::Accepted);
        paths.set_reaction(3, Reaction::Refused);
        assert_eq!(paths.out_of_reach(), [2].into());
        tokio::time::advance(RECONNECTS_WITHIN).await;
        assert_eq!(paths.out_of_reach(), [].into());
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_behind_an_overloaded_link_is_out_of_reach_but_a_starting_one_is_not() {
        let paths = linked();
        paths.set_linked(2, false);
        lose(&paths, 3, false);
        for peer in [2, 3] {
            paths.set_reaction(peer, Reaction::Stalled);
        }
        tokio::time::advance(2 * FLAPS_WITHIN).await;
        assert_eq!(paths.out_of_reach(), [2].into());
        paths.set_linked(2, true);
        paths.set_linked(2, false);
        assert_eq!(paths.out_of_reach(), [2].into(), "the link came back only for a moment");
    }

    #[tokio::test(start_paused = true)]
    async fn packets_get_small_for_a_while_when_a_link_breaks_twice_in_a_row() {
        let paths = linked();
        paths.set_linked(2, false);
        tokio::time::advance(FLAPS_WITHIN).await;
        paths.set_linked(2, false);
        assert!(!paths.needs_small_packets(2));
        paths.set_linked(2, false);
        assert!(paths.needs_small_packets(2) && !paths.needs_small_packets(3));
        tokio::time::advance(SMALL_PACKETS_FOR).await;
        assert!(!paths.needs_small_packets(2));
    }
}
