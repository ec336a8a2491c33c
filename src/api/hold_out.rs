//! The rule that assigns listeners to the hold-out group.
//!
//! The nodes and all clients use the same rule, and `src/client/tests/hold_outs.tsv` checks them. It must never change,
//! because listeners would then change groups in the middle of a flight.

use sha2::{Digest as _, Sha256};

/// The bits of a hash that an `f64` holds exactly.
const POINT_BITS: u32 = f64::MANTISSA_DIGITS;

/// Whether a listener belongs to the share that this salt selects.
pub fn contains(share: f64, salt: &str, listener_id: &str) -> bool {
    share > 0.0 && point(salt, listener_id) < share
}

/// Maps a listener to a number from 0 up to 1. The server sorts listeners into buckets with another hash function, so
/// both groups spread over all its buckets.
fn point(salt: &str, listener_id: &str) -> f64 {
    let first = listener_hash(salt, listener_id);
    (first >> (u64::BITS - POINT_BITS)) as f64 / (1_u64 << POINT_BITS) as f64
}

/// The first eight bytes of the SHA-256 of the salt, a zero byte and the id, as a big-endian number. With a node's address as
/// the salt, it also tells the clients which node gets a listener's slates.
pub fn listener_hash(salt: &str, listener_id: &str) -> u64 {
    let digest = Sha256::new().chain_update(salt).chain_update([0]).chain_update(listener_id).finalize();
    u64::from_be_bytes(std::array::from_fn(|i| digest[i]))
}
