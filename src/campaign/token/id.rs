//! The bytes of a placement id. They are the fields of its token that a reversal needs.
//!
//! | field | bytes | versions of the token |
//! |---|---|---|
//! | campaign, its incarnation, allowance and sequence number | 18 | all |
//! | surface, market, arm, track and time of issue | 15 | 2 and 3 |
//! | *seal*: the flags, the id's MAC and the key id | 8 | 3 |
//!
//! Only an id with a seal proves that this cluster has made the placement.

use constant_time_eq::constant_time_eq;

use super::{ID_MAC_BYTES, Origin, TOKEN_V2_BYTES, TokenDetails, TokenError, TokenFields, TokenKeys};
use crate::{
    packed::{Reader, Writer},
    proto::Outcome,
};

const SEALED_BYTES: usize = 41;
/// The bytes before the id's MAC.
const FIELDS_BYTES: usize = 34;
/// The first byte of the hashed input. No token or quote begins with it.
const DOMAIN: u8 = 0xfe;

/// Why a placement id cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    /// Its token has version 1 or 2.
    #[error(
        "the placement was made before the cluster reached feature level 5, so its id cannot be verified. Reverse it \
         with its token"
    )]
    Unsealed,
    /// Its key is not, or no longer, valid.
    #[error("the placement id is mistyped, its key has expired or was dropped, or another cluster issued it")]
    Key,
    /// This node may not have received its key yet. Retry.
    #[error("this node does not know the key of the placement id yet")]
    KeyAhead,
    /// It is damaged or forged.
    #[error("the placement id is mistyped, or another cluster issued it")]
    Mac,
}

/// The seal of a token's id, or 0 if it has none.
#[inline]
pub fn seal_of(token: &[u8]) -> u64 {
    match token {
        [3, key_id, ..] if token.len() == TOKEN_V2_BYTES => {
            (Reader::new(&token[47..]).take(7) << 8) | u64::from(*key_id)
        }
        _ => 0,
    }
}

/// The id of the placement in a row of the feed. The row's outcome lacks the campaign and its incarnation.
pub fn id_in_feed(campaign: u64, incarnation: u32, outcome: &Outcome) -> Vec<u8> {
    let mut id = Writer::with_capacity(SEALED_BYTES);
    id.put(8, campaign).put(4, incarnation).put(4, outcome.number).put(2, outcome.sequence);
    // A token of version 1 has neither a track nor a market.
    if (outcome.track, outcome.market) != (0, 0) {
        id.put(2, outcome.surface).put(2, outcome.market).put(2, outcome.arm);
        id.put(5, outcome.track).put(4, outcome.issued_s);
    }
    if outcome.seal != 0 {
        id.put(8, outcome.seal);
    }
    id.finish()
}

/// What a key derives from the fields of an id. No two tokens have the same fields, so no two share a mask.
pub(super) struct Derived {
    pub(super) mac: [u8; ID_MAC_BYTES],
    /// The token has the listener's hash XOR this number.
    pub(super) listener_mask: u64,
}

/// `position` has the 18 bytes from the campaign on, and `origin` the 16 bytes from the surface to the flags.
#[inline]
pub(super) fn derive(key: &[u8; 32], cluster_incarnation: u32, position: &[u8], origin: &[u8]) -> Derived {
    let mut input = [DOMAIN; 5 + FIELDS_BYTES];
    input[1..5].copy_from_slice(&cluster_incarnation.to_be_bytes());
    input[5..23].copy_from_slice(position);
    input[23..].copy_from_slice(origin);
    let hash = blake3::keyed_hash(key, &input);
    let (mac, rest) = hash.as_bytes().split_first_chunk().expect("a hash has 32 bytes");
    Derived { mac: *mac, listener_mask: Reader::new(rest).take(8) }
}

impl TokenKeys {
    /// The content of an authentic id, with 0 as the listener, and the id's seal.
    ///
    /// # Errors
    /// The bytes are not a sealed id of this cluster, or of one from which it was restored.
    pub fn open_id(&self, id: &[u8]) -> Result<(TokenFields, u64), IdError> {
        let id: &[u8; SEALED_BYTES] = id.try_into().map_err(|_| IdError::Unsealed)?;
        let key_id = id[SEALED_BYTES - 1];
        let has_sealed = |(incarnation, key): (u32, &[u8; 32])| {
            let mac = derive(key, incarnation, &id[..18], &id[18..FIELDS_BYTES]).mac;
            constant_time_eq(&mac, &id[FIELDS_BYTES..SEALED_BYTES - 1])
        };
        let own = self.key(key_id);
        let is_own = own.is_ok_and(|key| has_sealed((self.cluster_incarnation, key)));
        if !is_own && !self.former_keys(key_id).any(has_sealed) {
            return Err(match own {
                Ok(_) => IdError::Mac,
                Err(TokenError::KeyAhead) => IdError::KeyAhead,
                Err(_) => IdError::Key,
            });
        }
        let mut read = Reader::new(id);
        let campaign = read.take(8);
        let incarnation = read.take(4) as u32;
        let number = read.take(4) as u32;
        let sequence = read.take(2) as u32;
        let details = TokenDetails::V3(Origin::read(&mut read));
        let seal = Reader::new(&id[FIELDS_BYTES - 1..]).take(8);
        Ok((TokenFields { campaign, incarnation, number, sequence, listener: 0, details }, seal))
    }
}
