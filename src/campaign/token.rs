//! Placement tokens. A token proves that money was reserved for one placement.
//!
//! Numbers are big-endian, and the layout of a version never changes. Nodes mint version 2 at feature level 4, and
//! version 3 from level 5 on. Earlier versions stay valid.
//!
//! | field | bytes in version 1 | bytes in version 2 | bytes in version 3 |
//! |---|---|---|---|
//! | version | 1 | 1 | 1 |
//! | key id | 1 | 1 | 1 |
//! | incarnation of the cluster, with [`Origin::has_history`] as its top bit in version 3 | 4 | 4 | 4 |
//! | campaign: hash of its name | 8 | 8 | 8 |
//! | incarnation of the campaign | 4 | 4 | 4 |
//! | allowance | 4 | 4 | 4 |
//! | sequence number within the allowance | 4 | 2 | 2 |
//! | listener: hash of the id, encrypted in version 3 | 8 | 8 | 8 |
//! | surface: low bits of its hash in version 1, its number later | 2 | 2 | 2 |
//! | expiry, UTC milliseconds | 6 | | |
//! | market: two letters | | 2 | 2 |
//! | arm | | 2 | 2 |
//! | track: low bits of its hash | | 5 | 5 |
//! | time of issue, UTC seconds | | 4 | 4 |
//! | flags: 1 for a hold-out, 2 if the request set its own hold time, 4 if it counts for lift, and 8 times its [`Method`] | | 1 | 1 |
//! | MAC of the placement id | | | 6 |
//! | MAC: BLAKE3 keyed hash of all bytes before it, truncated | 16 | 16 | 10 |
//! | total | 58 | 64 | 64 |
//!
//! The MAC shows that this cluster minted the token. The ledger decides whether it bills. In version 3, one more keyed
//! hash of the fields without the listener gives both the MAC of the placement id and the mask that encrypts the
//! listener.

mod id;

use std::{
    cmp::Ordering,
    fmt,
    ops::{Deref, Range},
};

use constant_time_eq::constant_time_eq;
use xxhash_rust::xxh3::xxh3_64;

use self::id::derive;
pub use self::id::{IdError, id_in_feed, seal_of};
pub use crate::book::keys::{TRACK_MASK, campaign_key, track_key};
use crate::{
    lift::Method,
    limits::ALLOWANCE_TOKENS_MAX,
    packed::{Reader, Writer},
};

/// The first byte of a quote. No token begins with it, so a quote can never settle.
pub const QUOTE_VERSION: u8 = 0x52;
/// The length of a token of version 1.
pub const TOKEN_V1_BYTES: usize = 58;
/// The length of a token of version 2 or 3.
pub const TOKEN_V2_BYTES: usize = 64;
/// The most keys that are valid at once. A late window keeps several retired keys in use.
pub const TOKEN_KEYS_MAX: usize = 16;

const MAC_BYTES: usize = 16;
/// In version 3, the MAC of the placement id takes this many of the MAC's bytes. Whoever knows only an id must still
/// guess 80 bits to bill it, with one report for each guess.
const ID_MAC_BYTES: usize = 6;
/// Where versions 2 and 3 have the fields from the campaign to the sequence number, the listener, and the [`Origin`].
const POSITION: Range<usize> = 6..24;
const LISTENER: Range<usize> = 24..32;
const ORIGIN_BYTES: Range<usize> = 32..48;
/// The expiry has 48 bits: enough until the year 10889.
const EXPIRY_MAX_MS: u64 = (1 << 48) - 1;
const HOLD_OUT: u64 = 1;
const OWN_HOLD: u64 = 2;
const MEASURED: u64 = 4;
const METHOD_SHIFT: u32 = 3;
/// The flags have no free bit, and a new version would break the programs that derive placement ids from tokens. The
/// incarnation of a cluster counts its restores, so it never reaches this bit.
const HAS_HISTORY: u32 = 1 << 31;

const _: () = assert!(ALLOWANCE_TOKENS_MAX <= 1 << 16, "a sequence number has two bytes in version 2");

/// The hash of a listener's id. Fixed for ever.
pub fn listener_hash(listener_id: &str) -> u64 {
    xxh3_64(listener_id.as_bytes())
}

/// The name under which a listener appears in the feed and the decision log. Without the key, nobody can tell which
/// listener it belongs to.
pub fn pseudonym(key: &[u8; 32], listener: u64) -> impl Deref<Target = str> + use<> {
    let mut name = blake3::keyed_hash(key, &listener.to_be_bytes()).to_hex();
    name.truncate(16);
    name
}

/// The hash of a surface. Fixed for ever.
pub fn surface_hash(surface: &str) -> u64 {
    xxh3_64(surface.as_bytes())
}

/// The content of a token. Key id and cluster incarnation belong to [`TokenKeys`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TokenFields {
    /// Hash of the campaign's name ([`campaign_key`]).
    pub campaign: u64,
    /// Incarnation of the campaign.
    pub incarnation: u32,
    /// Number of the allowance.
    pub number: u32,
    /// Sequence number within the allowance, from 0.
    pub sequence: u32,
    /// Hash of the listener's id ([`listener_hash`]).
    pub listener: u64,
    /// The fields that depend on the version.
    pub details: TokenDetails,
}

/// The fields of a token that depend on its version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenDetails {
    /// Version 1.
    V1 {
        /// The low bits of the surface's hash.
        surface: u16,
        /// The token is billable until then, in UTC milliseconds. Later than 2^48-1 counts as that.
        expiry_ms: u64,
    },
    /// Version 2.
    V2(Origin),
    /// Version 3, which encrypts the listener and seals the placement id.
    V3(Origin),
}

/// Where and how a placement was made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Origin {
    /// The number that the directory has assigned to the surface, or 0 if it has none.
    pub surface: u16,
    /// The two letters of the market.
    pub market: [u8; 2],
    /// The arm of the caller's experiment.
    pub arm: u16,
    /// The hash of the track. A token keeps the bits in [`TRACK_MASK`].
    pub track: u64,
    /// The time of issue, in UTC seconds.
    pub issued_s: u32,
    /// Whether the token is a hold-out, which never bills.
    pub hold_out: bool,
    /// Whether the request set its own hold time.
    pub own_hold: bool,
    /// Whether the token counts for lift.
    pub measured: bool,
    /// How it counts for lift.
    pub method: Method,
    /// Whether the request carried the listener's history. Only version 3 keeps it, and a placement id does not.
    pub has_history: bool,
}

impl Origin {
    #[inline]
    fn write(self, token: &mut Writer) -> &mut Writer {
        let Self { surface, market, arm, track, issued_s, hold_out, own_hold, measured, method, .. } = self;
        let flags = (u64::from(hold_out) * HOLD_OUT)
            | (u64::from(own_hold) * OWN_HOLD)
            | (u64::from(measured) * MEASURED)
            | (method.to_bits() << METHOD_SHIFT);
        token.put(2, surface).bytes(&market).put(2, arm).put(5, track).put(4, issued_s).put(1, flags)
    }

    #[inline]
    fn read(read: &mut Reader<'_>) -> Self {
        let surface = read.take(2) as u16;
        let market = (read.take(2) as u16).to_be_bytes();
        let arm = read.take(2) as u16;
        let track = read.take(5);
        let issued_s = read.take(4) as u32;
        let flags = read.take(1);
        let [hold_out, own_hold, measured] = [HOLD_OUT, OWN_HOLD, MEASURED].map(|flag| flags & flag != 0);
        let method = Method::from_bits(flags >> METHOD_SHIFT);
        Self { surface, market, arm, track, issued_s, hold_out, own_hold, measured, method, has_history: false }
    }
}

impl TokenFields {
    /// Whether the token is a hold-out.
    pub fn is_hold_out(&self) -> bool {
        matches!(self.details, TokenDetails::V2(origin) | TokenDetails::V3(origin) if origin.hold_out)
    }
}

/// Why bytes are not a token of this cluster. A retry helps only after [`TokenError::KeyAhead`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// Not as long as a token of its version.
    #[error("the token is incomplete or is not a token. A token has {TOKEN_V1_BYTES} or {TOKEN_V2_BYTES} bytes")]
    Length,
    /// The bytes begin like a quote.
    #[error("this is a quote. Report the token of a placement")]
    Quote,
    /// Of a version this program does not know.
    #[error("unknown token version")]
    Version,
    /// Minted with a key that is not, or no longer, valid.
    #[error("the token's key is unknown. The key has expired or was dropped, or another cluster issued the token")]
    Key,
    /// Minted with the key after the newest one known here, or by a later incarnation of the cluster: this node may be
    /// behind the others. Retry.
    #[error("this node does not know the token's key yet")]
    KeyAhead,
    /// Damaged or forged.
    #[error("the token is damaged, or it was issued by another cluster")]
    Mac,
    /// Minted before the cluster was restored from a backup that lacks its key, or so long before that the key has expired.
    #[error("the token was issued before the cluster was restored, and its key has expired or was not in the backup")]
    ClusterIncarnation,
}

/// Why keys can't be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenKeysError {
    /// None, or more than [`TOKEN_KEYS_MAX`].
    #[error("1 to {TOKEN_KEYS_MAX} token keys are needed")]
    Count,
    /// Two keys have the same id.
    #[error("two token keys have the same id")]
    SameId,
    /// The current key is not among them.
    #[error("the current token key is missing")]
    NoCurrent,
}

/// The keys that are valid now, and the cluster's incarnation. They sign and verify tokens and quotes.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenKeys {
    cluster_incarnation: u32,
    keys: Vec<(u8, [u8; 32])>,
    /// Position of the key that mints.
    current: usize,
    former: Vec<FormerKeys>,
}

/// A cluster from which this one was restored. Its keys only verify.
#[derive(Clone, PartialEq, Eq)]
pub struct FormerKeys {
    /// The id of that cluster.
    pub cluster_id: [u8; 16],
    /// The incarnation in its tokens.
    pub incarnation: u32,
    /// Its keys by id. There are none once its tokens can no longer bill.
    pub keys: Vec<(u8, [u8; 32])>,
}

impl TokenKeys {
    /// The id of the key made after the one with this id: 1 to 255, then from 1 again.
    pub fn id_after(id: u8) -> u8 {
        id.checked_add(1).unwrap_or(1)
    }

    /// Keys by id, in the order of their creation. The key with the id `current` mints, all of them open tokens.
    ///
    /// # Errors
    /// When the keys are none or too many, share an id, or lack the current one.
    pub fn new(cluster_incarnation: u32, keys: Vec<(u8, [u8; 32])>, current: u8) -> Result<Self, TokenKeysError> {
        if keys.is_empty() || keys.len() > TOKEN_KEYS_MAX {
            return Err(TokenKeysError::Count);
        }
        if keys.iter().enumerate().any(|(i, (id, _))| keys[..i].iter().any(|(other, _)| other == id)) {
            return Err(TokenKeysError::SameId);
        }
        let current = keys.iter().position(|(id, _)| *id == current).ok_or(TokenKeysError::NoCurrent)?;
        Ok(Self { cluster_incarnation, keys, current, former: Vec::new() })
    }

    /// Also accepts the tokens and placement ids of these clusters.
    pub fn with_former(self, former: Vec<FormerKeys>) -> Self {
        Self { former, ..self }
    }

    /// The ids of the clusters from which this one was restored.
    pub fn former_clusters(&self) -> impl Iterator<Item = &[u8; 16]> {
        self.former.iter().map(|former| &former.cluster_id)
    }

    /// The former clusters' keys with this id, each with the incarnation that it has signed for.
    fn former_keys(&self, key_id: u8) -> impl Iterator<Item = (u32, &[u8; 32])> {
        self.former.iter().filter_map(move |former| {
            let (_, key) = former.keys.iter().find(|(id, _)| *id == key_id)?;
            Some((former.incarnation, key))
        })
    }

    /// The incarnation of the cluster these keys mint for.
    pub fn cluster_incarnation(&self) -> u32 {
        self.cluster_incarnation
    }

    /// Creates a token with the current key. Its version follows from `fields.details`.
    pub fn mint(&self, fields: &TokenFields) -> Vec<u8> {
        let (version, sequence_bytes) = match fields.details {
            TokenDetails::V1 { .. } => (1u8, 4),
            TokenDetails::V2(_) => (2, 2),
            TokenDetails::V3(_) => (3, 2),
        };
        let mut token = Writer::with_capacity(TOKEN_V2_BYTES);
        let has_history = matches!(fields.details, TokenDetails::V3(origin) if origin.has_history);
        let incarnation = self.cluster_incarnation | (u32::from(has_history) * HAS_HISTORY);
        token.put(1, version).put(1, self.current_id()).put(4, incarnation);
        token.put(8, fields.campaign).put(4, fields.incarnation);
        token.put(4, fields.number).put(sequence_bytes, fields.sequence).put(8, fields.listener);
        match fields.details {
            TokenDetails::V1 { surface, expiry_ms } => token.put(2, surface).put(6, expiry_ms.min(EXPIRY_MAX_MS)),
            TokenDetails::V2(origin) | TokenDetails::V3(origin) => origin.write(&mut token),
        };
        let mut token = token.finish();
        if version < 3 {
            return self.sign(token, MAC_BYTES);
        }
        let derived = derive(self.current_key(), self.cluster_incarnation, &token[POSITION], &token[ORIGIN_BYTES]);
        token[LISTENER].copy_from_slice(&(fields.listener ^ derived.listener_mask).to_be_bytes());
        token.extend_from_slice(&derived.mac);
        self.sign(token, MAC_BYTES - ID_MAC_BYTES)
    }

    /// The content of an authentic token.
    ///
    /// # Errors
    /// When the bytes are not a token of this cluster, or of one from which it was restored.
    pub fn open(&self, token: &[u8]) -> Result<TokenFields, TokenError> {
        let version = match (token.first(), token.len()) {
            (Some(&version @ 1), TOKEN_V1_BYTES) | (Some(&version @ (2 | 3)), TOKEN_V2_BYTES) => version,
            (Some(&QUOTE_VERSION), _) => return Err(TokenError::Quote),
            (Some(0 | 4..), TOKEN_V1_BYTES | TOKEN_V2_BYTES) => return Err(TokenError::Version),
            _ => return Err(TokenError::Length),
        };
        let mut read = Reader::new(&token[1..]);
        let key_id = read.take(1) as u8;
        let marked = read.take(4) as u32;
        let cluster_incarnation = marked & !HAS_HISTORY;
        let mac_bytes = if version == 3 { MAC_BYTES - ID_MAC_BYTES } else { MAC_BYTES };
        let key = self.signer(key_id, cluster_incarnation, token, mac_bytes)?;
        let campaign = read.take(8);
        let incarnation = read.take(4) as u32;
        let number = read.take(4) as u32;
        let sequence = read.take(if version == 1 { 4 } else { 2 }) as u32;
        let mut listener = read.take(8);
        let details = match version {
            1 => TokenDetails::V1 { surface: read.take(2) as u16, expiry_ms: read.take(6) },
            2 => TokenDetails::V2(Origin::read(&mut read)),
            _ => {
                listener ^= derive(key, cluster_incarnation, &token[POSITION], &token[ORIGIN_BYTES]).listener_mask;
                TokenDetails::V3(Origin { has_history: marked & HAS_HISTORY != 0, ..Origin::read(&mut read) })
            }
        };
        Ok(TokenFields { campaign, incarnation, number, sequence, listener, details })
    }

    /// The key that has signed a token with this key id and this incarnation of its cluster.
    #[inline]
    fn signer(&self, key_id: u8, incarnation: u32, token: &[u8], mac_bytes: usize) -> Result<&[u8; 32], TokenError> {
        let own = self.verify(key_id, token, mac_bytes);
        let age = incarnation.cmp(&self.cluster_incarnation);
        if own.is_ok() && age == Ordering::Equal {
            return self.key(key_id);
        }
        for (former_incarnation, key) in self.former_keys(key_id) {
            if former_incarnation == incarnation && is_signed(key, token, mac_bytes) {
                return Ok(key);
            }
        }
        Err(match (own, age) {
            (Ok(()) | Err(TokenError::Key | TokenError::KeyAhead), Ordering::Less) => TokenError::ClusterIncarnation,
            (Err(error), _) => error,
            (Ok(()), _) => TokenError::KeyAhead,
        })
    }

    /// The key with this id. The error is `Key` or `KeyAhead`.
    pub(crate) fn key(&self, key_id: u8) -> Result<&[u8; 32], TokenError> {
        self.keys.iter().find(|(id, _)| *id == key_id).map(|(_, key)| key).ok_or_else(|| {
            // Keys are in the order of their creation.
            let is_ahead = self.keys.last().is_some_and(|(newest, _)| key_id == Self::id_after(*newest));
            if is_ahead { TokenError::KeyAhead } else { TokenError::Key }
        })
    }

    /// The key that signs.
    pub(crate) fn current_key(&self) -> &[u8; 32] {
        &self.keys[self.current].1
    }

    /// The id of the key that signs.
    pub(crate) fn current_id(&self) -> u8 {
        self.keys[self.current].0
    }

    /// Appends the first `mac_bytes` of the body's MAC under the current key.
    pub(crate) fn sign(&self, mut body: Vec<u8>, mac_bytes: usize) -> Vec<u8> {
        let mac = blake3::keyed_hash(self.current_key(), &body);
        body.extend_from_slice(&mac.as_bytes()[..mac_bytes]);
        body
    }

    /// Checks that the last `mac_bytes` of `signed` are the MAC of the rest. The error is `Key`, `KeyAhead` or `Mac`.
    pub(crate) fn verify(&self, key_id: u8, signed: &[u8], mac_bytes: usize) -> Result<(), TokenError> {
        if is_signed(self.key(key_id)?, signed, mac_bytes) { Ok(()) } else { Err(TokenError::Mac) }
    }
}

#[inline]
fn is_signed(key: &[u8; 32], signed: &[u8], mac_bytes: usize) -> bool {
    let (body, mac) = signed.split_at(signed.len() - mac_bytes);
    constant_time_eq(&blake3::keyed_hash(key, body).as_bytes()[..mac_bytes], mac)
}

/// Never shows a key.
impl fmt::Debug for TokenKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<u8> = self.keys.iter().map(|(id, _)| *id).collect();
        f.debug_struct("TokenKeys")
            .field("cluster_incarnation", &self.cluster_incarnation)
            .field("ids", &ids)
            .field("current", &ids[self.current])
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
