//! The hashes by which the book knows campaigns and tracks.

use xxhash_rust::xxh3::xxh3_64;

/// The bits of a track's hash that a token keeps. Two of a campaign's 500 tracks share them once in nine million
/// campaigns.
pub const TRACK_MASK: u64 = (1 << 40) - 1;

/// The hash of a campaign's name: its key everywhere, and (modulo 4096) its bucket. Fixed for ever.
pub fn campaign_key(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

/// The hash of a track's id. Fixed for ever.
#[inline]
pub fn track_key(track_id: impl AsRef<[u8]>) -> u64 {
    xxh3_64(track_id.as_ref())
}
