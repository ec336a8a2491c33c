//! Finds the shards whose replicas have different books at the same log index.

use std::collections::BTreeMap;

use andante_cluster::NodeId;

use super::Condition;

/// A shard whose replicas differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The shard.
    pub shard: u32,
    /// The latest log index at which they are known to differ.
    pub index: u64,
    /// The nodes that agree with each other, if they are more than half of those that were compared.
    pub majority: Vec<NodeId>,
    /// All other nodes.
    pub others: Vec<NodeId>,
}

impl Difference {
    /// The nodes whose replicas are wrong. Without a majority, that is not known of any.
    pub fn damaged(&self) -> &[NodeId] {
        if self.majority.is_empty() { &[] } else { &self.others }
    }
}

/// Compares the digests that the nodes have reported.
pub fn differences(conditions: &BTreeMap<NodeId, Condition>) -> Vec<Difference> {
    let mut reported: BTreeMap<(u32, u64), Vec<(NodeId, u64)>> = BTreeMap::new();
    for (node, condition) in conditions {
        for taken in &condition.digests {
            reported.entry((taken.shard, taken.index)).or_default().push((*node, taken.digest));
        }
    }
    let mut found = BTreeMap::new();
    for ((shard, index), digests) in reported {
        let is_usual = |digest: u64| 2 * digests.iter().filter(|(_, other)| *other == digest).count() > digests.len();
        let nodes = |usual: bool| digests.iter().filter(move |(_, own)| is_usual(*own) == usual).map(|(node, _)| *node);
        let majority: Vec<_> = nodes(true).collect();
        let others: Vec<_> = nodes(false).collect();
        // While a digest is still being computed, the previous comparison may be the only one with a majority.
        let is_less_clear = |known: &Difference| majority.is_empty() && !known.majority.is_empty();
        if !others.is_empty() && !found.get(&shard).is_some_and(is_less_clear) {
            found.insert(shard, Difference { shard, index, majority, others });
        }
    }
    found.into_values().collect()
}

/// Whether a node's latest digest of a shard equals that of another replica. A node that has just started has none.
pub fn agrees(conditions: &BTreeMap<NodeId, Condition>, node: NodeId, shard: u32) -> bool {
    let own = conditions.get(&node).and_then(|own| own.digests.iter().find(|taken| taken.shard == shard));
    own.is_some_and(|own| conditions.iter().any(|(other, condition)| *other != node && condition.digests.contains(own)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_base::records::BookDigest;

    /// Each node has pairs of index and digest for shard 5.
    fn compare(nodes: &[&[(u64, u64)]]) -> Vec<(u64, Vec<NodeId>, Vec<NodeId>)> {
        let condition = |digests: &&[(u64, u64)]| Condition {
            digests: digests.iter().map(|&(index, digest)| BookDigest { shard: 5, index, digest }).collect(),
            ..Condition::default()
        };
        let found = differences(&(1..).zip(nodes.iter().map(condition)).collect());
        found.into_iter().map(|found| (found.index, found.majority, found.others)).collect()
    }

    #[test]
    fn only_digests_of_the_same_index_are_compared() {
        assert_eq!(compare(&[&[(20, 2), (10, 1)], &[(10, 1)], &[(30, 3), (20, 2)], &[]]), []);
        assert_eq!(compare(&[&[(10, 1)], &[(10, 9)], &[(10, 1)]]), [(10, vec![1, 3], vec![2])]);
        assert_eq!(compare(&[&[(10, 1)], &[(10, 9)], &[]]), [(10, vec![], vec![1, 2])]);
    }

    #[test]
    fn a_difference_stays_while_one_node_is_still_computing_the_next_digest() {
        let right = &[(20, 2), (10, 1)][..];
        let wrong = &[(20, 8), (10, 9)][..];
        assert_eq!(compare(&[right, right, &wrong[1..]]), [(10, vec![1, 2], vec![3])]);
        assert_eq!(compare(&[right, &right[1..], wrong]), [(10, vec![1, 2], vec![3])]);
        assert_eq!(compare(&[right, right, wrong]), [(20, vec![1, 2], vec![3])]);
    }
}
