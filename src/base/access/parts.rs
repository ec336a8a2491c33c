//! How the access tokens are spread over the directory's settings.
//!
//! The first part keeps all operators' tokens, so that one write can check that an operator remains, and the tokens from
//! before feature level 5. Any other token goes into the part that its id names, or into the next one
//! that has room.

use andante_cluster::directory::MAX_SETTING_BYTES;

/// The number of parts. All their tokens fit into one gRPC message.
pub(super) const PARTS: usize = 48;
pub(super) const FIRST: usize = 0;
/// The most tokens in one part. Without owners, that many fit into a setting even with the longest names.
pub(super) const TOKENS_PER_PART_MAX: usize = 500;

/// The name of a part's setting.
pub(super) fn setting(part: usize) -> String {
    if part == FIRST { "access_tokens".into() } else { format!("access_tokens/{part}") }
}

/// The names of all settings with access tokens. A node whose directory has none of them creates a first operator's token.
pub fn token_settings() -> impl Iterator<Item = String> {
    (0..PARTS).map(setting)
}

/// All parts but the first, in the order in which the token with this id tries them.
pub(super) fn further(id: u64) -> impl Iterator<Item = usize> {
    let own = (id % (PARTS as u64 - 1)) as usize;
    (0..PARTS - 1).map(move |step| 1 + (own + step) % (PARTS - 1))
}

/// The share of a part that tokens of this number and size take.
pub(super) fn fill(tokens: usize, bytes: usize) -> f64 {
    (tokens as f64 / TOKENS_PER_PART_MAX as f64).max(bytes as f64 / MAX_SETTING_BYTES as f64)
}
