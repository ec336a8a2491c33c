//! The cluster that a client knows.
//!
//! A node whose volume is not mounted may form another cluster at its old address. That one knows none of the
//! campaigns and tokens: it would refuse outcomes for good. Nodes name their cluster in the head of each answer, so
//! that the client notices, and does without such a node. Each call names the cluster that it is meant for: another one
//! carries out nothing.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

/// The header with the id of a cluster, in hexadecimal digits.
pub(super) const CLUSTER: &str = "andante-cluster";
/// As many digits tell two clusters apart.
const DIGITS: usize = 16;

/// Why a node can't be used.
#[derive(Debug, thiserror::Error)]
#[error("it belongs to another cluster than before. If that is intended, restart this client")]
pub(super) struct OtherCluster;

/// Why a new client does not know its cluster.
#[derive(Debug, thiserror::Error)]
#[error(
    "the addresses belong to different clusters, and neither has most of them. `andante cluster status` shows which is \
     which"
)]
pub(super) struct TwoClusters;

/// The client's cluster: the first one that it meets. If more addresses began in another one, it is that: the node that
/// was met first may be the one that is wrong.
pub(super) struct Home {
    /// 0: none is known yet.
    cluster: AtomicU64,
    /// Whether a call that reads or writes has relied on it.
    is_chosen: AtomicBool,
    addresses: Box<[Named]>,
}

/// The clusters that the node at an address named; 0: none.
#[derive(Default)]
struct Named {
    first: AtomicU64,
    latest: AtomicU64,
}

impl Home {
    pub(super) fn new(addresses: usize) -> Self {
        Self {
            cluster: AtomicU64::new(0),
            is_chosen: AtomicBool::new(false),
            addresses: (0..addresses).map(|_| Named::default()).collect(),
        }
    }

    /// Forgets what an address has named, because another one takes its place.
    pub(super) fn forget(&self, address: usize) {
        let Named { first, latest } = &self.addresses[address];
        [first, latest].into_iter().for_each(|named| named.store(0, Ordering::Relaxed));
    }

    /// The clusters that the addresses named last, each with the number of its addresses. The most frequent one is first.
    fn tally(&self) -> Vec<(usize, u64)> {
        let latest = self.addresses.iter().map(|named| named.latest.load(Ordering::Relaxed));
        let mut named: Vec<u64> = latest.filter(|cluster| *cluster != 0).collect();
        named.sort_unstable();
        let mut tally: Vec<_> = named.chunk_by(|one, other| one == other).map(|same| (same.len(), same[0])).collect();
        tally.sort_unstable_by(|one, other| other.cmp(one));
        tally
    }

    /// Whether more than half of this many addresses have named the same cluster.
    pub(super) fn has_majority(&self, addresses: usize) -> bool {
        self.tally().first().is_some_and(|(count, _)| 2 * count > addresses)
    }

    /// Chooses the cluster that most addresses name, before the first call that reads or writes.
    ///
    /// # Errors
    /// Two clusters have equally many addresses.
    pub(super) fn choose(&self) -> Result<(), TwoClusters> {
        if self.is_chosen.load(Ordering::Relaxed) {
            return Ok(());
        }
        match self.tally()[..] {
            [(most, _), (next, _), ..] if most == next => return Err(TwoClusters),
            [(_, cluster), ..] => self.cluster.store(cluster, Ordering::Relaxed),
            [] => {}
        }
        self.addresses
            .iter()
            .for_each(|named| named.first.store(named.latest.load(Ordering::Relaxed), Ordering::Relaxed));
        self.is_chosen.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// What calls carry, once the cluster is known.
    pub(super) fn header(&self) -> Option<MetadataValue<Ascii>> {
        let cluster = self.cluster.load(Ordering::Relaxed);
        if cluster == 0 { None } else { format!("{cluster:0DIGITS$x}").parse().ok() }
    }

    /// Whether the node at an address named another cluster last.
    pub(super) fn lacks(&self, address: usize) -> bool {
        let latest = self.addresses[address].latest.load(Ordering::Relaxed);
        latest != 0 && latest != self.cluster.load(Ordering::Relaxed)
    }

    /// Whether an answer from an address comes from the client's cluster. `None`: it does not say.
    pub(super) fn has(&self, address: usize, answer: &MetadataMap) -> Option<bool> {
        let named = answer.get(CLUSTER)?.to_str().ok()?;
        let cluster = u64::from_str_radix(named.get(..DIGITS)?, 16).ok()?;
        let Named { first, latest } = &self.addresses[address];
        latest.store(cluster, Ordering::Relaxed);
        // It fails if this is not the first one.
        let _ = first.compare_exchange(0, cluster, Ordering::Relaxed, Ordering::Relaxed);
        let home = self.cluster.load(Ordering::Relaxed);
        let began_in = |cluster| {
            let began = |named: &&Named| named.first.load(Ordering::Relaxed) == cluster;
            self.addresses.iter().filter(began).count()
        };
        if home == 0 || (home != cluster && began_in(cluster) > began_in(home)) {
            self.cluster.store(cluster, Ordering::Relaxed);
        }
        Some(!self.lacks(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(cluster: &str) -> MetadataMap {
        let mut answer = MetadataMap::new();
        answer.insert(CLUSTER, cluster.repeat(32).parse().expect("digits"));
        answer
    }

    #[test]
    fn a_new_client_chooses_no_cluster_in_a_tie_and_a_later_tie_changes_nothing() {
        let ours = answer("a");
        let other = answer("b");
        let home = Home::new(2);
        home.has(0, &other);
        home.has(1, &ours);
        assert!(!home.has_majority(2) && home.choose().is_err());
        home.has(0, &ours);
        assert!(home.has_majority(2) && home.choose().is_ok());
        assert_eq!((home.has(0, &other), home.choose().is_ok()), (Some(false), true));
        assert_eq!(home.header().expect("it is known"), "a".repeat(16));
    }

    #[test]
    fn the_first_cluster_counts_unless_more_nodes_began_in_another_one() {
        let ours = answer("a");
        let other = answer("b");
        let home = Home::new(3);
        assert_eq!(home.header(), None);
        assert_eq!(home.has(0, &MetadataMap::new()), None, "an old node");
        for (address, from, expected, what) in [
            (0, &ours, true, "the first one"),
            (1, &ours, true, "another of its nodes"),
            (0, &other, false, "it has come back without its data"),
            (1, &other, false, "so has the second one"),
            (2, &other, false, "the third one was never elsewhere"),
            (0, &ours, true, "it has found its data"),
        ] {
            assert_eq!(home.has(address, from), Some(expected), "{what}");
        }
        assert_eq!(home.header().expect("it is known"), "a".repeat(16));

        let home = Home::new(3);
        for (address, from, expected, what) in [
            (0, &other, true, "a client that was started later meets the wrong one first"),
            (1, &ours, false, "one against one"),
            (2, &ours, true, "two against one"),
        ] {
            assert_eq!(home.has(address, from), Some(expected), "{what}");
        }
        assert_eq!([0, 1, 2].map(|address| home.lacks(address)), [true, false, false]);
    }
}
