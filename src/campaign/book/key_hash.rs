//! A hasher for maps whose keys are hashes.

use std::hash::{BuildHasherDefault, Hasher};

/// For maps whose keys are 64-bit hashes, or pairs of them.
pub type KeyState = BuildHasherDefault<KeyHasher>;

/// Mixes the bits of a key. Hash maps index by the low bits, and these also choose the shard, so the keys of one shard
/// would otherwise crowd into a fraction of a map's buckets.
#[derive(Debug, Default)]
pub struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn finish(&self) -> u64 {
        let product = self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ (product >> 32)
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("only u64 keys are hashed");
    }

    fn write_u64(&mut self, key: u64) {
        self.0 = self.0.rotate_left(32) ^ key;
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, hash::BuildHasher};

    use super::*;
    use crate::token::campaign_key;

    #[test]
    fn the_keys_of_one_shard_spread_over_all_buckets() {
        let keys = (0..4_096).map(|i| campaign_key(&format!("c{i}")) & !0xfff);
        let buckets: BTreeSet<u64> = keys.map(|key| KeyState::default().hash_one(key) % 1_024).collect();
        assert!(buckets.len() > 980, "{} of 1,024", buckets.len());
    }
}
