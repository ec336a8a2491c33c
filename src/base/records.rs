//! Records of the node in the directory (`andante.node.v1`).
#![allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all)]

include!("records/generated/andante.node.v1.rs");

/// Never shows the key.
impl std::fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let TokenKey { id, published_ms, retired_ms, .. } = self;
        write!(f, "TokenKey({id}, published {published_ms}, retired {retired_ms})")
    }
}

/// Lag of a node's catalog.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CatalogLag {
    /// Shards with which it is not in sync.
    pub shards_behind: u32,
    /// Largest lag behind a shard, in log entries.
    pub entries: u64,
}
