//! The addresses of nodes.

use std::collections::BTreeMap;

use crate::NodeId;

/// The directory's addresses, overridden by those that nodes have announced since.
#[derive(Debug, Default)]
pub(super) struct AddressBook {
    directory: BTreeMap<NodeId, String>,
    announced: BTreeMap<NodeId, String>,
}

impl AddressBook {
    /// Sets the directory's addresses. A node's announcement is dropped when the directory's entry for it changes, and
    /// when the node was removed. `newest` is the highest node id that the directory has assigned.
    pub(super) fn set_directory(&mut self, addresses: BTreeMap<NodeId, String>, newest: NodeId) {
        let is_removed = |node: &NodeId| *node <= newest && !addresses.contains_key(node);
        self.announced.retain(|node, _| self.directory.get(node) == addresses.get(node) && !is_removed(node));
        self.directory = addresses;
    }

    pub(super) fn announce(&mut self, node: NodeId, address: String) {
        self.announced.insert(node, address);
    }

    /// Like [`announce`](Self::announce), but never adds a node, so a late message of a removed node has no effect.
    pub(super) fn correct(&mut self, node: NodeId, address: String) {
        if self.get(node).is_some_and(|known| known != address) {
            self.announce(node, address);
        }
    }

    /// The node's announced address and the one in the directory.
    pub(super) fn both(&self, node: NodeId) -> impl Iterator<Item = &String> {
        self.announced.get(&node).into_iter().chain(self.directory.get(&node))
    }

    pub(super) fn get(&self, node: NodeId) -> Option<&str> {
        self.both(node).next().map(String::as_str)
    }

    pub(super) fn all(&self) -> BTreeMap<NodeId, String> {
        let mut all = self.directory.clone();
        all.extend(self.announced.clone());
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses<const N: usize>(nodes: [(NodeId, &str); N]) -> BTreeMap<NodeId, String> {
        nodes.map(|(node, address)| (node, address.to_owned())).into()
    }

    #[test]
    fn an_announced_address_wins_until_the_directorys_entry_changes() {
        let mut book = AddressBook::default();
        book.set_directory(addresses([(1, "a:1"), (2, "b:1")]), 2);
        book.announce(2, "b:2".into());
        book.announce(3, "c:1".into());
        assert_eq!(book.all(), addresses([(1, "a:1"), (2, "b:2"), (3, "c:1")]));
        book.set_directory(addresses([(1, "a:9"), (2, "b:1")]), 2);
        assert_eq!(book.all(), addresses([(1, "a:9"), (2, "b:2"), (3, "c:1")]), "the entries of 2 and 3 are unchanged");
        book.set_directory(addresses([(1, "a:9"), (2, "b:3"), (3, "c:2")]), 3);
        assert_eq!(book.all(), addresses([(1, "a:9"), (2, "b:3"), (3, "c:2")]));
        book.set_directory(addresses([(1, "a:9")]), 3);
        assert_eq!(book.all(), addresses([(1, "a:9")]), "the others were removed");
        assert_eq!((book.get(1), book.get(2)), (Some("a:9"), None));
    }

    #[test]
    fn a_removed_node_does_not_stay_or_come_back() {
        let mut book = AddressBook::default();
        book.set_directory(addresses([(1, "a:1")]), 1);
        book.announce(2, "b:1".into());
        // Node 2 joined and was removed between the two copies of the directory.
        book.set_directory(addresses([(1, "a:1")]), 2);
        book.correct(2, "b:2".into());
        book.correct(1, "a:2".into());
        assert_eq!(book.all(), addresses([(1, "a:2")]));
    }
}
